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

/** Without a `path` nothing is read. */
export function useItem<T>(path: string | null): Reading<T> {
  const [reading, setReading] = useState<Reading<T>>({ path, value: null, error: null });
  useEffect(() => {
    if (path === null) return undefined;
    const stop = new AbortController();
    let [seen, isWaiting] = [-1, false];
    const read = () => {
      const seq = Math.max(site.value.seq, written.value);
      if (isWaiting || seq === seen || !isReadable(link.value)) return;
      [seen, isWaiting] = [seq, true];
      item<T>(then(path), stop.signal)
        .then((value) => setReading({ path, value, error: null }))
        .catch((error: unknown) => {
          if (!stop.signal.aborted)
            setReading((before) => ({ path, value: before.path === path ? before.value : null, error: error as Error }));
        })
        .finally(() =>
          setTimeout(() => {
            isWaiting = false;
            if (!stop.signal.aborted) read();
          }, READ_EVERY_MS),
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
