// Parses the text of form fields. Limits are the server's business; only text that no request could express fails here.

const MIB_PER_GIB = 1024;
const GUEST_PAGE_MIB = 2;
const MIB_BYTES = 2 ** 20;
const U32_MAX = 2 ** 32 - 1;

export class FieldSyntaxError extends Error {
  constructor(
    readonly field: string,
    readonly expected: "value" | "upload" | "integer" | "size" | "topology" | "probe",
  ) {
    super(`${field}: expected ${expected}`);
  }
}

/** Returns the result of `build`, or the syntax error that it throws. */
export function catchSyntaxError<T>(build: () => T): [value: T, error: null] | [value: null, error: FieldSyntaxError] {
  try {
    return [build(), null];
  } catch (error) {
    if (error instanceof FieldSyntaxError) return [null, error];
    throw error;
  }
}

export function parseInteger(field: string, text: string, min = 0): number {
  const value = /^\s*[+-]?\d+\s*$/.test(text) ? Number(text) : NaN;
  if (!(value >= min && value <= U32_MAX)) throw new FieldSyntaxError(field, "integer");
  return value;
}

export const parseOptionalInteger = (field: string, text: string) => (text.trim() === "" ? null : parseInteger(field, text));

function parseGibAsMib(field: string, gib: string): number {
  const value = gib.trim() === "" ? NaN : Number(gib);
  if (!(value > 0 && value <= U32_MAX / MIB_PER_GIB)) throw new FieldSyntaxError(field, "size");
  return value * MIB_PER_GIB;
}

/** Guest memory is a multiple of the 2 MiB page size. Only a fraction is rounded: the server rejects an odd number of MiB. */
export function parseMemoryMib(field: string, gib: string): number {
  const mib = parseGibAsMib(field, gib);
  return Number.isInteger(mib) ? mib : Math.round(mib / GUEST_PAGE_MIB) * GUEST_PAGE_MIB;
}

export const parseDiskBytes = (field: string, gib: string) => Math.round(parseGibAsMib(field, gib)) * MIB_BYTES;
export const gibOfMib = (mib: number) => String(mib / MIB_PER_GIB);
/** Rounds up to whole GiB. */
export const gibOfBytes = (bytes: number) => Math.ceil(bytes / MIB_BYTES / MIB_PER_GIB);

export const MEMORY_UNITS = ["MiB", "GiB"] as const;

export interface MemoryInput {
  text: string;
  unit: (typeof MEMORY_UNITS)[number];
}

/** Text that is no size stays as it is, so that the form reports it. */
export const gibOfInput = ({ text, unit }: MemoryInput) => (unit === "MiB" && Number(text) > 0 ? gibOfMib(Number(text)) : text);

/** Chooses the unit in which the size is a whole number. */
export const inputOfGib = (gib: string): MemoryInput =>
  Number(gib) % 1 > 0 ? { text: String(Number(gib) * MIB_PER_GIB), unit: "MiB" } : { text: gib, unit: "GiB" };

export const splitWords = (text: string) => text.split(/[\s,]+/).filter(Boolean);
export const nonEmptyLines = (text: string) => text.split("\n").flatMap((line) => line.trim() || []);
