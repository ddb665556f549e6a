// Numbers in form fields.

/** Non-numeric input is left for the server's validation to report. */
export function parseInteger(text: string): number {
  return Math.max(0, Math.trunc(Number(text)) || 0);
}
