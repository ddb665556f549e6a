// Texts that others wrote: guests, above all. React shows them as text and never as markup; what is left are characters that turn the
// order of what stands around them, or hide.

const TURNING = /[\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g;

/** For bodies before they are read as JSON, where such characters stand as themselves. */
export function withoutTurning(json: string): string {
  return json.replace(TURNING, "\ufffd");
}

/** A name as a word of a command line. */
export function shellWord(name: string): string {
  return /^[\p{L}\p{M}\p{N}._+/-]+$/u.test(name) ? name : `'${name.replaceAll("'", `'\\''`)}'`;
}
