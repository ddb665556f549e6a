// Waits between two reads of the same data.

import { lastWriteSeq } from "./api.ts";
import { MIN_INTERVAL_MS, refreshIntervalMs } from "./refresh-interval.ts";
import { sleep } from "./stream.ts";

let ownWriteAt = -Infinity;
lastWriteSeq.subscribe(() => (ownWriteAt = performance.now()));

/** Does not end while the page is hidden, unless `signal` aborts. */
export async function waitForRefresh(scannedEntries: number, signal: AbortSignal): Promise<void> {
  for (let waitedMs = MIN_INTERVAL_MS; !signal.aborted; waitedMs += MIN_INTERVAL_MS) {
    await sleep(MIN_INTERVAL_MS, signal);
    if (!document.hidden && waitedMs >= refreshIntervalMs(scannedEntries, performance.now() - ownWriteAt)) return;
  }
}
