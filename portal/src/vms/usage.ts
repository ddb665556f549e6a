// The current CPU and memory use in the VM list. Samples are not in the rows, because they would change every row of a
// site four times a minute. Only the rows on the screen request them, so the load does not grow with the site.

import { type RefObject, useEffect, useState } from "react";
import { read } from "../api.ts";
import type { Chart } from "../components/charts.tsx";

export interface Usage {
  cpu_percent: number;
  memory_percent?: number;
}

/** Hosts take a sample this often. */
const READ_INTERVAL_MS = 15_000;
/** Rows that only scroll past, or that the next keystroke of a search replaces, request nothing. */
const VISIBILITY_DEBOUNCE_MS = 300;

/** Requests run one at a time, so that they leave the browser's connections to the user's actions. */
let queue: Promise<unknown> = Promise.resolve();
/** An unreachable host must not hold up the queue. */
const TIMEOUT_MS = 2_000;

/** The cells of a row share one request. */
const pending = new Map<string, { result: Promise<Usage | null>; signal: AbortSignal }>();

function latestUsage(vm: string, signal: AbortSignal): Promise<Usage | null> {
  const inFlight = pending.get(vm);
  if (inFlight && !inFlight.signal.aborted) return inFlight.result;
  const request = async () => {
    if (signal.aborted) return null;
    const chart = await read<Chart>(`/v1/vms/${vm}/usage?minutes=1`, AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]));
    return chart.points.at(-1) ?? null;
  };
  // Without a sample the cells stay empty.
  const result = queue.then(request).catch(() => null);
  pending.set(vm, { result, signal });
  queue = result.then(() => pending.delete(vm));
  return result;
}

/** Pass `null` for a VM that has no current usage. */
export function useUsage(vm: string | null, element: RefObject<HTMLElement | null>): Usage | null {
  const [latest, setLatest] = useState<{ vm: string; usage: Usage | null } | null>(null);
  useEffect(() => {
    if (vm === null || !element.current) return undefined;
    let controller = new AbortController();
    const poll = (signal: AbortSignal, delayMs: number) => {
      const update = async () => {
        const usage = document.hidden ? null : await latestUsage(vm, signal);
        if (signal.aborted) return;
        setLatest({ vm, usage });
        poll(signal, READ_INTERVAL_MS);
      };
      setTimeout(() => signal.aborted || void update(), delayMs);
    };
    const observer = new IntersectionObserver((entries) => {
      controller.abort();
      controller = new AbortController();
      if (entries.at(-1)?.isIntersecting) poll(controller.signal, VISIBILITY_DEBOUNCE_MS);
    });
    observer.observe(element.current);
    return () => {
      observer.disconnect();
      controller.abort();
    };
  }, [vm, element]);
  return latest?.vm === vm ? latest.usage : null;
}
