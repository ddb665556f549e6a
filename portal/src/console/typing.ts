// A text as keys that are pressed one after the other. Guests know keys by their place, so what can be typed is what a US keyboard has.

const RETURN = 0xff0d;
const TAB = 0xff09;

/** Keysyms, or the letters that no key writes. */
export function keysOf(text: string): { keys: number[] } | { unknown: string } {
  const letters = Array.from(text.replace(/\r\n?/g, "\n"));
  const unknown = letters.filter((letter) => !/[\n\t -~]/.test(letter));
  if (unknown.length > 0) return { unknown: [...new Set(unknown)].join(" ") };
  return { keys: letters.map((letter) => ({ "\n": RETURN, "\t": TAB })[letter] ?? letter.charCodeAt(0)) };
}
