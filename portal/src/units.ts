// Binary size units. Separate from `format.ts`, which needs a browser, so that the catalogs also load in Node.js.

const STEPS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"] as const;
const MIB = 2;

/** `step`: the index of the unit of `amount`. */
export function scaled(amount: number, step = MIB): [size: number, unit: string] {
  let size = amount;
  while (size >= 1024 && step < STEPS.length - 1) [size, step] = [size / 1024, step + 1];
  return [size, STEPS[step] ?? ""];
}
