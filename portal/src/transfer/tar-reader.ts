// Lists the regular files of a tar archive from its headers alone: ustar, and the long names and sizes of GNU and pax.

import { readBytes, hasMagic, isAllZero, roundUp } from "./bytes.ts";
import { TransferError } from "./errors.ts";

const BLOCK_BYTES = 512;
const EXTENSION_MAX_BYTES = 1 << 20;
const HEADERS_MAX = 100_000;
/** The offset and length of the header's fields. */
const FIELDS = {
  name: { offset: 0, length: 100 },
  size: { offset: 124, length: 12 },
  checksum: { offset: 148, length: 8 },
  type: { offset: 156, length: 1 },
  prefix: { offset: 345, length: 155 },
} as const;
const MAGIC_OFFSET = 257;
const BASE_256_FLAG = 0x80;
const ASCII_SPACE = 0x20;
const GNU_LONG_NAME = "L";
const GNU_LONG_LINK = "K";
const GNU_SPARSE = "S";
const PAX_HEADER = "x";
const PAX_GLOBAL_HEADER = "g";
const REGULAR_TYPES = ["", "0", "7"];
/** A GNU long name or link name, and a pax header for the next member or for all. */
const EXTENSION_TYPES = [GNU_LONG_NAME, GNU_LONG_LINK, PAX_HEADER, PAX_GLOBAL_HEADER];

export interface TarMember {
  path: string;
  content: Blob;
}

const fieldOf = (header: Uint8Array, name: keyof typeof FIELDS) =>
  header.subarray(FIELDS[name].offset, FIELDS[name].offset + FIELDS[name].length);
const decodeCString = (bytes: Uint8Array) => new TextDecoder().decode(bytes).split("\0", 1)[0] ?? "";
const sumBytes = (bytes: Uint8Array) => bytes.reduce((sum, byte) => sum + byte, 0);

/** Reads an octal number, or GNU's base 256 for 8 GiB and more. Returns NaN for anything else. */
function parseNumericField(field: Uint8Array): number {
  if (field[0] === BASE_256_FLAG) return field.subarray(1).reduce((value, byte) => value * 256 + byte, 0);
  const digits = decodeCString(field).trim();
  return /^[0-7]*$/.test(digits) ? parseInt(digits || "0", 8) : NaN;
}

/** The checksum counts its own field as spaces. */
function hasValidChecksum(header: Uint8Array): boolean {
  const field = fieldOf(header, "checksum");
  return parseNumericField(field) === sumBytes(header) - sumBytes(field) + field.length * ASCII_SPACE;
}

/** GNU's format has another magic, and other data in place of the prefix. */
function pathOf(header: Uint8Array): string {
  const prefix = hasMagic(header, "ustar\0", MAGIC_OFFSET) ? decodeCString(fieldOf(header, "prefix")) : "";
  return (prefix && `${prefix}/`) + decodeCString(fieldOf(header, "name"));
}

/** Parses records of the form `LENGTH KEY=VALUE\n`. Returns `null` if they are malformed. */
function paxRecords(data: Uint8Array): [key: string, value: string][] | null {
  const records: [string, string][] = [];
  for (let rest = data; rest.length > 0 && rest[0] !== 0;) {
    const length = Number(decodeCString(rest.subarray(0, Math.max(0, rest.indexOf(ASCII_SPACE)))));
    const [, key, value = ""] = /^\d+ ([^=]+)=(.*)\n$/s.exec(new TextDecoder().decode(rest.subarray(0, length))) ?? [];
    if (key === undefined) return null;
    records.push([key, value]);
    rest = rest.subarray(length);
  }
  return records;
}

export const hasTarMagic = async (file: Blob) => hasMagic(await readBytes(file.slice(0, BLOCK_BYTES)), "ustar", MAGIC_OFFSET);

/** Reads all headers, so that a truncated archive fails before anything is created. */
export async function tarMembers(archive: Blob, name: string): Promise<TarMember[]> {
  const members: TarMember[] = [];
  const truncatedError = () => new TransferError((texts) => texts.truncatedArchive(name));
  let overrides = new Map<string, string>();
  for (let offset = 0, count = 0; offset < archive.size; count += 1) {
    const damagedError = () => new TransferError((texts) => (count === 0 ? texts.noArchive(name) : texts.damagedArchive(name, offset)));
    const header = await readBytes(archive.slice(offset, offset + BLOCK_BYTES));
    if (isAllZero(header) && count > 0) break;
    if (header.length < BLOCK_BYTES && count > 0) throw truncatedError();
    if (!hasValidChecksum(header) || count > HEADERS_MAX) throw damagedError();
    const type = decodeCString(fieldOf(header, "type"));
    const isExtension = EXTENSION_TYPES.includes(type);
    const size = !isExtension && overrides.has("size") ? Number(overrides.get("size")) : parseNumericField(fieldOf(header, "size"));
    if (!Number.isSafeInteger(size) || size < 0 || (isExtension && size > EXTENSION_MAX_BYTES)) throw damagedError();
    // The stored bytes of a sparse member are not its content.
    if (type === GNU_SPARSE || [...overrides.keys()].some((key) => key.startsWith("GNU.sparse."))) {
      throw new TransferError((texts) => texts.sparseArchive(name));
    }
    const start = offset + BLOCK_BYTES;
    if (start + size > archive.size) throw truncatedError();
    const content = archive.slice(start, start + size);
    if (type === GNU_LONG_NAME) overrides.set("path", decodeCString(await readBytes(content)));
    if (type === PAX_HEADER) {
      const records = paxRecords(await readBytes(content));
      if (!records) throw damagedError();
      overrides = new Map([...overrides, ...records]);
    }
    if (REGULAR_TYPES.includes(type)) members.push({ path: overrides.get("path") ?? pathOf(header), content });
    if (!isExtension) overrides = new Map();
    offset = start + roundUp(size, BLOCK_BYTES);
  }
  return members;
}
