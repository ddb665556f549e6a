// Converts between the options of a fence agent and the fields of the form.

/** The options that have a field of their own, by the names that current agents use. */
export const MAIN_OPTIONS = ["ip", "ipport", "username", "plug"] as const;
export type MainOptions = Record<(typeof MAIN_OPTIONS)[number], string>;

export function splitOptions(options: Readonly<Record<string, string>>): MainOptions & { other: string } {
  const { ip = "", ipport = "", username = "", plug = "", ...other } = options;
  const lines = Object.entries(other).map((pair) => pair.join("="));
  return { ip, ipport, username, plug, other: lines.join("\n") };
}

/** Returns the first line that is not `KEY=VALUE`, or that repeats a key, instead of the options. */
export function joinOptions(main: MainOptions, other: string): { options: Record<string, string> } | { badLine: string } {
  const options = new Map<string, string>(MAIN_OPTIONS.flatMap((key) => (main[key].trim() ? [[key, main[key].trim()]] : [])));
  for (const line of other.split("\n").filter((it) => it.trim())) {
    const [, key, value] = /^\s*([^=\s]+)\s*=\s*(.*?)\s*$/.exec(line) ?? [];
    if (key === undefined || value === undefined || options.has(key)) return { badLine: line.trim() };
    options.set(key, value);
  }
  return { options: Object.fromEntries(options) };
}
