// How often an open page repeats a read while the site keeps changing.

export const MIN_INTERVAL_MS = 1_000;
const MAX_INTERVAL_MS = 30_000;
const INTERVAL_PER_ENTRY_MS = 1;

/**
 * The interval grows with the entries that the host scans, so that an open page costs it about the same on any site. It
 * is short after the user's own write, whose job may be about to end.
 */
export function refreshIntervalMs(scannedEntries: number, sinceOwnWriteMs: number): number {
  return Math.max(MIN_INTERVAL_MS, Math.min(scannedEntries * INTERVAL_PER_ENTRY_MS, sinceOwnWriteMs / 2, MAX_INTERVAL_MS));
}
