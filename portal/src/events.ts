// The event log grouped by command: one request from a user or host, with all the events that it produced.

import { useEffect, useState } from "react";
import { apiFetch, DESCRIBE_EVENTS_HEADER } from "./api.ts";
import { sanitizeJson } from "./sanitize.ts";
import { SseParser } from "./sse.ts";
import { pointInTime } from "./point-in-time.ts";
import { waitForRefresh } from "./refresh.ts";
import { isReadable, streamState, site } from "./stream.ts";
import type { Schema } from "./schemas.ts";

export type EventView = Schema<"EventView">;

/** All events of one seq. */
export interface CommandEvents {
  seq: number;
  at: number;
  actor: string;
  address: string | null;
  events: EventView[];
}

interface Log {
  /** Newest first; `null` until loaded. */
  commands: CommandEvents[] | null;
  /** The commands up to this seq are not loaded. */
  after: number;
  error: Error | null;
}

type Filter = "entity" | "actor" | "kind";

/** The number of batches in the first read and in each "older" page. Few batches match a filter, so it covers more. */
const PAGE_SIZES = { none: 200, kind: 10_000, entity: Infinity, actor: Infinity };
/** Describing and rendering a command costs about as much as this many entries of a list. */
const SCANNED_ENTRIES_PER_COMMAND = 50;
/** New commands displace the oldest ones beyond this limit. */
const MAX_COMMANDS = 2_000;

/**
 * Follows the tail of the log; `loadOlder` loads earlier commands, by default one page. `term` filters by entity (`vm/<id>`),
 * by actor or by kinds. A component that changes the filter needs a new `key`.
 */
export function useLog(term?: string, filterBy: Filter = "entity"): Log & { hasMore: boolean; loadOlder: (batches?: number) => void } {
  const [log, setLog] = useState<Log>({ commands: null, after: 0, error: null });
  const pageSize = PAGE_SIZES[term ? filterBy : "none"];
  useEffect(() => {
    const controller = new AbortController();
    let [newestSeq, isFetching, lastReadAtMs] = [-1, false, 0];
    const fetchNewer = () => {
      const { seq } = site.value;
      if (isFetching || seq === newestSeq || !isReadable(streamState.value)) return;
      isFetching = true;
      const commandsPerSecond = newestSeq < 0 || term ? 0 : (1000 * (seq - newestSeq)) / (performance.now() - lastReadAtMs);
      lastReadAtMs = performance.now();
      // That many commands would displace all that are shown.
      const needsReload = newestSeq < 0 || (!term && seq - newestSeq > MAX_COMMANDS);
      const after = needsReload ? Math.max(0, seq - pageSize) : newestSeq;
      void readAfter(after, term ? { [filterBy]: term } : {}, controller.signal, pointInTime === null ? Infinity : seq)
        .then((commands) => {
          newestSeq = Math.max(seq, commands.at(-1)?.seq ?? 0);
          setLog((before) => prependCommands(needsReload ? { ...before, commands: null, after } : before, commands));
        })
        .catch((error: unknown) => {
          if (!controller.signal.aborted) setLog((before) => ({ ...before, error: error as Error }));
        })
        .then(async () => {
          await waitForRefresh(commandsPerSecond * SCANNED_ENTRIES_PER_COMMAND, controller.signal);
          isFetching = false;
          if (!controller.signal.aborted) fetchNewer();
        });
    };
    fetchNewer();
    const unsubscribers = [site.subscribe(fetchNewer), streamState.subscribe(fetchNewer)];
    return () => {
      controller.abort();
      for (const unsubscribe of unsubscribers) unsubscribe();
    };
  }, [term, filterBy, pageSize]);
  const loadOlder = (batches = pageSize) => {
    const [last, after] = [log.after, Math.max(0, log.after - batches)];
    readAfter(after, term ? { [filterBy]: term } : {}, undefined, last).then(
      // The response to a second click must not add the same commands again.
      (olderCommands) =>
        setLog((log) =>
          log.after === last ? { commands: [...(log.commands ?? []), ...olderCommands.toReversed()], after, error: null } : log,
        ),
      (error: unknown) => setLog((log) => ({ ...log, error: error as Error })),
    );
  };
  return { ...log, hasMore: log.after > 0, loadOlder };
}

/** Adds `newer`, which is oldest first. The commands that the user has loaded stay as many as they are. */
function prependCommands({ commands, after }: Log, newer: CommandEvents[]): Log {
  const merged = [...newer.toReversed(), ...(commands ?? [])];
  const limit = Math.max(MAX_COMMANDS, commands?.length ?? 0);
  return { commands: merged.slice(0, limit), after: merged[limit]?.seq ?? after, error: null };
}

function readAfter(after: number, filter: Record<string, string>, signal?: AbortSignal, lastSeq?: number): Promise<CommandEvents[]> {
  return readLog({ after_seq: String(after), ...filter }, signal, lastSeq);
}

/** Reads `GET /v1/events` for this query, oldest first, up to batch `last` or the newest batch. */
export async function readLog(query: Record<string, string>, signal?: AbortSignal, lastSeq = Infinity): Promise<CommandEvents[]> {
  const init = { headers: DESCRIBE_EVENTS_HEADER, signal: signal ?? null };
  const response = await apiFetch(`/v1/events?${new URLSearchParams({ ...query, follow: "false" })}`, init);
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  const parser = new SseParser();
  const commands: CommandEvents[] = [];
  for (;;) {
    const chunk = await reader?.read();
    if (!chunk || chunk.done) return commands;
    for (const frame of parser.push(chunk.value)) {
      if (frame.event !== "event") continue;
      const event = JSON.parse(sanitizeJson(frame.data)) as EventView;
      if (event.seq > lastSeq) {
        void reader?.cancel();
        return commands;
      }
      appendEvent(commands, event);
    }
  }
}

function appendEvent(commands: CommandEvents[], event: EventView): void {
  const { seq, at, actor, address } = event;
  const last = commands.at(-1);
  if (last?.seq === seq) last.events.push(event);
  else commands.push({ seq, at: Date.parse(at), actor, address: address ?? null, events: [event] });
}

/** Whether a user issued the command, as opposed to a host's report or automatic action. */
export function isUserCommand({ actor, events }: CommandEvents): boolean {
  // The actor of a failed request is the host that recorded it.
  if (events.some(({ kind, data }) => kind === "RequestFailed" && data.caller !== "anonymous")) return true;
  return /^(root@|token\/|user\/)/.test(actor);
}
