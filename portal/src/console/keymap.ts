// Converts text to a sequence of key presses. Guests identify keys by position, so only the characters of a US keyboard
// can be typed.

const KEYSYM_RETURN = 0xff0d;
const KEYSYM_TAB = 0xff09;

/** Returns the keysyms, or the characters that no key produces. */
export function textToKeysyms(text: string): { keys: number[] } | { unknown: string } {
  const characters = Array.from(text.replace(/\r\n?/g, "\n"));
  const unknown = characters.filter((character) => !/[\n\t -~]/.test(character));
  if (unknown.length > 0) return { unknown: [...new Set(unknown)].join(" ") };
  return { keys: characters.map((character) => ({ "\n": KEYSYM_RETURN, "\t": KEYSYM_TAB })[character] ?? character.charCodeAt(0)) };
}
