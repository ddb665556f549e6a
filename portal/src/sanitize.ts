// Sanitizes untrusted text, mainly from guests. React never renders it as markup, so the remaining risk is
// bidirectional control characters and invisible characters.

const INVISIBLE_CHARACTERS = /[\u061c\u200b\u200e\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g;

/** Sanitizes a response body before JSON parsing; these characters appear there unescaped. */
export function sanitizeJson(json: string): string {
  return json.replace(INVISIBLE_CHARACTERS, "\ufffd");
}

/** Quotes a name as a shell argument. */
export function shellQuote(name: string): string {
  return /^[\p{L}\p{M}\p{N}._+/-]+$/u.test(name) ? name : `'${name.replaceAll("'", `'\\''`)}'`;
}
