// What a write would do, or why it would be refused, while somebody still fills in a form.

import { useEffect, useState } from "react";
import { Refusal, tryOut, untilWrite, type Wish } from "../api.ts";
import type { EventView } from "../events.ts";
import { Followed } from "../parts/log.tsx";
import { Refused } from "../parts/refused.tsx";
import { useWords } from "../words/index.ts";

export interface Foreseen {
  /** `null` until it was tried. */
  events: readonly EventView[] | null;
  error: Error | null;
}

const NOTHING: Foreseen = { events: null, error: null };
/** After the last key. */
const STILL_MS = 250;

/** `null`: there is nothing to try yet. */
export function useOutlook(wish: Wish | null): Foreseen {
  const [outlook, setOutlook] = useState<Foreseen>(NOTHING);
  const text = wish && JSON.stringify(wish);
  useEffect(() => {
    if (text === null) return undefined;
    const stop = new AbortController();
    // Behind the write itself, a trial would be refused for what that has just made.
    const overtaken = untilWrite();
    overtaken.addEventListener("abort", () => stop.abort(), { signal: stop.signal });
    const timer = setTimeout(() => {
      if (overtaken.aborted) {
        setOutlook(NOTHING);
        return;
      }
      tryOut(JSON.parse(text) as Wish, stop.signal).then(
        ({ events = [] }) => setOutlook({ events, error: null }),
        (error: unknown) => {
          if (!stop.signal.aborted) setOutlook({ events: null, error: error as Error });
        },
      );
    }, STILL_MS);
    return () => {
      clearTimeout(timer);
      stop.abort();
    };
  }, [text]);
  return text === null ? NOTHING : outlook;
}

export function Outlook({ events, error }: Foreseen) {
  const words = useWords();
  return (
    <div className="outlook" aria-live="polite">
      {error && <Refused error={error} />}
      {events && events.length > 0 && (
        <>
          <h3>{words.doing.willFollow}</h3>
          <Followed events={events} />
        </>
      )}
    </div>
  );
}

/** The field of a form that a refusal is about, as the rules call it. */
export function fieldOf(error: Error | null): string | null {
  if (!(error instanceof Refusal)) return null;
  if (error.code === "name-taken") return "vm name";
  return error.problem.params?.field ?? null;
}
