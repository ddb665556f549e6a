// Fetches an entity's details or a list, and refetches when the site changes.

import { useEffect, useState } from "react";
import { isTransient, readItem, lastWriteSeq } from "./api.ts";
import { withPointInTime } from "./point-in-time.ts";
import { waitForRefresh } from "./refresh.ts";
import { isReadable, streamState, site } from "./stream.ts";

interface ResourceState<T> {
  path: string | null;
  value: T | null;
  /** Distinguishes a `null` item from one that is still loading. */
  isLoaded: boolean;
  error: Error | null;
}

const LOADING = { value: null, isLoaded: false, error: null };

const lengthOf = (value: unknown) => (Array.isArray(value) ? value.length : null);

/**
 * Without a `path` nothing is read. `countEntries` is for an item that contains a long list, and `load` for a response
 * that has more than the item. Both must be constants.
 */
export function useLiveResource<T>(
  path: string | null,
  countEntries: (value: T) => number | null = lengthOf,
  load: (path: string, signal: AbortSignal) => Promise<T> = readItem,
): ResourceState<T> {
  const [state, setState] = useState<ResourceState<T>>({ path, ...LOADING });
  useEffect(() => {
    if (path === null) return undefined;
    const controller = new AbortController();
    let [fetchedSeq, isFetching] = [-1, false];
    const read = () => {
      const seq = Math.max(site.value.seq, lastWriteSeq.value);
      if (isFetching || seq === fetchedSeq || !isReadable(streamState.value)) return;
      [fetchedSeq, isFetching] = [seq, true];
      let scannedEntries = 0;
      void load(withPointInTime(path), controller.signal)
        .then((value) => {
          const entries = countEntries(value);
          // Even a short list is a selection or a count of the VMs or their disks.
          if (entries !== null) scannedEntries = entries + site.value.vms.size;
          setState({ path, value, isLoaded: true, error: null });
        })
        .catch((error: unknown) => {
          // The site may not change again, for example after a host has rolled back its network.
          if (isTransient(error)) fetchedSeq = -1;
          if (!controller.signal.aborted)
            setState((before) => ({ ...(before.path === path ? before : LOADING), path, error: error as Error }));
        })
        .then(async () => {
          await waitForRefresh(scannedEntries, controller.signal);
          isFetching = false;
          if (!controller.signal.aborted) read();
        });
    };
    read();
    const unsubscribers = [site.subscribe(read), streamState.subscribe(read), lastWriteSeq.subscribe(read)];
    return () => {
      controller.abort();
      for (const unsubscribe of unsubscribers) unsubscribe();
    };
  }, [path, countEntries, load]);
  return state.path === path ? state : { path, ...LOADING };
}
