// Fetches an entity's details or a list, and refetches when the site changes.

import { useEffect, useState } from "react";
import { isTransient, item, lastWriteSeq } from "./api.ts";
import { withPointInTime } from "./point-in-time.ts";
import { isReadable, streamState, site } from "./stream.ts";

interface Reading<T> {
  path: string | null;
  value: T | null;
  /** Distinguishes a `null` item from one that is still loading. */
  isLoaded: boolean;
  error: Error | null;
}

const LOADING = { value: null, isLoaded: false, error: null };

/** The minimum interval between reads on a busy site. */
const READ_INTERVAL_MS = 1_000;
/** Long lists are read less often: every 10 s for 20,000 disks. */
const DELAY_PER_ENTRY_MS = 0.5;

const lengthOf = (value: unknown) => (Array.isArray(value) ? value.length : 0);

/**
 * Without a `path` nothing is read. `countEntries` is for an item that contains a long list, and `load` for a response
 * that has more than the item. Both must be constants.
 */
export function useItem<T>(
  path: string | null,
  countEntries: (value: T) => number = lengthOf,
  load: (path: string, signal: AbortSignal) => Promise<T> = item,
): Reading<T> {
  const [reading, setReading] = useState<Reading<T>>({ path, ...LOADING });
  useEffect(() => {
    if (path === null) return undefined;
    const stop = new AbortController();
    let [seen, isWaiting, rest] = [-1, false, READ_INTERVAL_MS];
    const read = () => {
      const seq = Math.max(site.value.seq, lastWriteSeq.value);
      if (isWaiting || seq === seen || !isReadable(streamState.value)) return;
      [seen, isWaiting] = [seq, true];
      load(withPointInTime(path), stop.signal)
        .then((value) => {
          rest = Math.max(READ_INTERVAL_MS, countEntries(value) * DELAY_PER_ENTRY_MS);
          setReading({ path, value, isLoaded: true, error: null });
        })
        .catch((error: unknown) => {
          // The site may not change again, for example after a host has rolled back its network.
          if (isTransient(error)) seen = -1;
          if (!stop.signal.aborted) setReading((before) => ({ ...(before.path === path ? before : LOADING), path, error: error as Error }));
        })
        .finally(() => pause(rest));
    };
    // The user's own write ends the pause of a long list early.
    const pause = (remainingMs: number) => {
      setTimeout(() => {
        if (stop.signal.aborted) return;
        isWaiting = remainingMs > READ_INTERVAL_MS && lastWriteSeq.value <= seen;
        if (isWaiting) pause(remainingMs - READ_INTERVAL_MS);
        else read();
      }, READ_INTERVAL_MS);
    };
    read();
    const ends = [site.subscribe(read), streamState.subscribe(read), lastWriteSeq.subscribe(read)];
    return () => {
      stop.abort();
      for (const end of ends) end();
    };
  }, [path, countEntries, load]);
  return reading.path === path ? reading : { path, ...LOADING };
}
