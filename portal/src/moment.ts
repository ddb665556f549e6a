// A past moment of the site, where the address names one: `/at/41/vms/web1`, or a time in place of the seq. Everything is then as it was, and
// nothing can be done.

const IN_PATH = /^\/at\/([^/]+)/;

const named = typeof location === "undefined" ? null : IN_PATH.exec(location.pathname);

/** `null`: now. */
export const moment: string | null = named ? decodeURIComponent(named[1] ?? "") : null;

/** What all pages of that moment have in front of their path. */
export const base = named?.[0] ?? "";

/** The same page at another moment. */
export function pageAt(then: string | null): string {
  const page = location.pathname.slice(base.length) || "/";
  return `${then === null ? "" : `/at/${encodeURIComponent(then)}`}${page}${location.search}`;
}

/** Reads of that moment. */
export function then(path: string): string {
  return moment === null ? path : `${path}${path.includes("?") ? "&" : "?"}at=${encodeURIComponent(moment)}`;
}
