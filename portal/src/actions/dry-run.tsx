// Dry-runs a write while the user fills in a form, to show its effects or why it would be rejected.

import { useEffect, useState } from "react";
import { ApiError, dryRun, nextWriteSignal, type WriteRequest } from "../api.ts";
import type { EventView } from "../events.ts";
import { EventList } from "../components/log.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { site } from "../stream.ts";
import { isPlaceholderRejection } from "../vms/planned-disk.ts";

export interface DryRunResult {
  /** `null` until the dry run completes. */
  events: readonly EventView[] | null;
  error: Error | null;
}

const EMPTY_RESULT: DryRunResult = { events: null, error: null };
/** The delay after the last keystroke. */
const DEBOUNCE_MS = 250;

/** Pass `null` while there is no request to check. */
export function useDryRun(writeRequest: WriteRequest | null): DryRunResult {
  const [result, setResult] = useState<DryRunResult & { seq?: number; requestJson?: string }>(EMPTY_RESULT);
  const [retriedAtSeq, setRetriedAtSeq] = useState(0);
  const requestJson = writeRequest && JSON.stringify(writeRequest);
  // The cause of a rejection can go away, for example when a job ends. The next change of the site repeats the dry run once.
  useEffect(() => {
    if (!result.error) return undefined;
    let isRetried = false;
    const retry = () => {
      if (isRetried || site.value.seq === result.seq) return;
      isRetried = true;
      setRetriedAtSeq(site.value.seq);
    };
    retry();
    return site.subscribe(retry);
  }, [result]);
  useEffect(() => {
    if (requestJson === null) return undefined;
    const controller = new AbortController();
    // A dry run that follows the real write would conflict with the entity just created.
    const writeSignal = nextWriteSignal();
    writeSignal.addEventListener("abort", () => controller.abort(), { signal: controller.signal });
    const timer = setTimeout(() => {
      if (writeSignal.aborted) {
        setResult(EMPTY_RESULT);
        return;
      }
      const { seq } = site.value;
      const request = JSON.parse(requestJson) as WriteRequest;
      dryRun(request, controller.signal).then(
        ({ events = [] }) => setResult({ events, error: null }),
        (error: unknown) => {
          if (!controller.signal.aborted)
            setResult(isPlaceholderRejection(request, error) ? EMPTY_RESULT : { events: null, error: error as Error, seq, requestJson });
        },
      );
    }, DEBOUNCE_MS);
    return () => {
      clearTimeout(timer);
      controller.abort();
    };
  }, [requestJson, retriedAtSeq]);
  // The rejection of earlier input must not block the corrected one.
  return requestJson === null || (result.error && result.requestJson !== requestJson) ? EMPTY_RESULT : result;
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
