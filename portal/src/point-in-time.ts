// The historical view selected by the URL: `/at/41/vms/web1`, or a time instead of the seq. It shows the state at that
// point and is read-only.

const POINT_IN_TIME_PATTERN = /^\/at\/([^/]+)/;

const pathMatch = typeof location === "undefined" ? null : POINT_IN_TIME_PATTERN.exec(location.pathname);

/** `null` means the live view. */
export const pointInTime = pathMatch ? decodeURIComponent(pathMatch[1] ?? "") : null;

/** The path prefix of all pages in this view. */
export const routerBase = pathMatch?.[0] ?? "";

/** Returns the URL of the current page at another point in time. */
export function pageUrlAt(time: string | null): string {
  const page = location.pathname.slice(routerBase.length) || "/";
  return `${time === null ? "" : `/at/${encodeURIComponent(time)}`}${page}${location.search}`;
}

/** Adds the selected point in time to an API path. */
export function withPointInTime(path: string): string {
  return pointInTime === null ? path : `${path}${path.includes("?") ? "&" : "?"}at=${encodeURIComponent(pointInTime)}`;
}
