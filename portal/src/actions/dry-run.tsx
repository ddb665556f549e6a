// Dry-runs a write while the user fills in a form, to show its effects or why it would be rejected.

import { useEffect, useState } from "react";
import { ApiError, dryRun, abortOnWrite, type WriteRequest } from "../api.ts";
import type { EventView } from "../events.ts";
import { EventList } from "../components/log.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { site } from "../stream.ts";
import { rejectsPlaceholder } from "../vms/planned-disk.ts";

export interface DryRunResult {
  /** `null` until the dry run completes. */
  events: readonly EventView[] | null;
  error: Error | null;
}

const NOTHING: DryRunResult = { events: null, error: null };
/** The delay after the last keystroke. */
const DEBOUNCE_MS = 250;

/** Pass `null` while there is no request to check. */
export function useDryRun(writeRequest: WriteRequest | null): DryRunResult {
  const [outlook, setOutlook] = useState<DryRunResult & { seq?: number; text?: string }>(NOTHING);
  const [retriedAt, setRetriedAt] = useState(0);
  const text = writeRequest && JSON.stringify(writeRequest);
  // The cause of a rejection can go away, for example when a job ends. The next change of the site repeats the dry run once.
  useEffect(() => {
    if (!outlook.error) return undefined;
    let isRetried = false;
    const retry = () => {
      if (isRetried || site.value.seq === outlook.seq) return;
      isRetried = true;
      setRetriedAt(site.value.seq);
    };
    retry();
    return site.subscribe(retry);
  }, [outlook]);
  useEffect(() => {
    if (text === null) return undefined;
    const stop = new AbortController();
    // A dry run that follows the real write would conflict with the entity just created.
    const overtaken = abortOnWrite();
    overtaken.addEventListener("abort", () => stop.abort(), { signal: stop.signal });
    const timer = setTimeout(() => {
      if (overtaken.aborted) {
        setOutlook(NOTHING);
        return;
      }
      const { seq } = site.value;
      const request = JSON.parse(text) as WriteRequest;
      dryRun(request, stop.signal).then(
        ({ events = [] }) => setOutlook({ events, error: null }),
        (error: unknown) => {
          if (!stop.signal.aborted)
            setOutlook(rejectsPlaceholder(request, error) ? NOTHING : { events: null, error: error as Error, seq, text });
        },
      );
    }, DEBOUNCE_MS);
    return () => {
      clearTimeout(timer);
      stop.abort();
    };
  }, [text, retriedAt]);
  // The rejection of earlier input must not block the corrected one.
  return text === null || (outlook.error && outlook.text !== text) ? NOTHING : outlook;
}

/** `limit` is the number of events to list. */
export function DryRunPreview({ events, error, limit = Infinity }: DryRunResult & { limit?: number }) {
  const catalog = useCatalog();
  return (
    <div className="outlook" aria-live="polite">
      {error && <RequestError error={error} />}
      {events && events.length > 0 && (
        <>
          <h3>{catalog.actions.expectedResult}</h3>
          <EventList events={events.slice(0, limit)} />
          {events.length > limit && <p className="aside">{catalog.more(events.length - limit)}</p>}
        </>
      )}
    </div>
  );
}

/** Returns the field that a validation error refers to, by its server-side name. */
export function fieldOf(error: Error | null): string | null {
  if (!(error instanceof ApiError)) return null;
  return error.problem.params?.field ?? null;
}
