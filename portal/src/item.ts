// One thing with all that is known of it, or a list, read again when the site has moved on.

import { useEffect, useState } from "react";
import { item, written } from "./api.ts";
import { then } from "./moment.ts";
import { isReadable, link, site } from "./stream.ts";

interface Reading<T> {
  path: string | null;
  value: T | null;
  error: Error | null;
}

/** At most so often, while much happens elsewhere. */
const READ_EVERY_MS = 1_000;
/** A long list less often: 20,000 disks each 10 s. */
const REST_PER_ENTRY_MS = 0.5;

/** Without a `path` nothing is read. */
export function useItem<T>(path: string | null): Reading<T> {
  const [reading, setReading] = useState<Reading<T>>({ path, value: null, error: null });
  useEffect(() => {
    if (path === null) return undefined;
    const stop = new AbortController();
    let [seen, isWaiting, rest] = [-1, false, READ_EVERY_MS];
    const read = () => {
      const seq = Math.max(site.value.seq, written.value);
      if (isWaiting || seq === seen || !isReadable(link.value)) return;
      [seen, isWaiting] = [seq, true];
      item<T>(then(path), stop.signal)
        .then((value) => {
          if (Array.isArray(value)) rest = Math.max(READ_EVERY_MS, value.length * REST_PER_ENTRY_MS);
          setReading({ path, value, error: null });
        })
        .catch((error: unknown) => {
          if (!stop.signal.aborted)
            setReading((before) => ({ path, value: before.path === path ? before.value : null, error: error as Error }));
        })
        .finally(() =>
          setTimeout(() => {
            isWaiting = false;
            if (!stop.signal.aborted) read();
          }, rest),
        );
    };
    read();
    const ends = [site.subscribe(read), link.subscribe(read), written.subscribe(read)];
    return () => {
      stop.abort();
      for (const end of ends) end();
    };
  }, [path]);
  return reading.path === path ? reading : { path, value: null, error: null };
}
