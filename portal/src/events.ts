// The event log grouped by command: one request from a user or host, with all the events that it produced.

import { useCallback, useEffect, useRef, useState } from "react";
import { call } from "./api.ts";
import { sanitizeJson } from "./sanitize.ts";
import { SseParser } from "./sse.ts";
import { pointInTime } from "./point-in-time.ts";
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
  /** Older commands may exist. */
  hasMore: boolean;
  error: Error | null;
}

/** The number of batches in the first read and in each "older" page. */
const PAGE_SIZE = 200;
const READ_INTERVAL_MS = 1_000;
/** Use `quorate events` to search beyond this limit. */
const SHOWN_MAX = 2_000;

/** Follows the tail of the log; `older` loads earlier commands. `term` filters by entity (`vm/<id>`) or by actor. */
export function useLog(term?: string, by: "entity" | "actor" = "entity"): Log & { older: () => void } {
  const [log, setLog] = useState<Log>({ commands: null, hasMore: false, error: null });
  const oldest = useRef(0);
  useEffect(() => {
    const stop = new AbortController();
    let [newest, isWaiting] = [-1, false];
    const follow = () => {
      const { seq } = site.value;
      if (isWaiting || seq === newest || !isReadable(streamState.value)) return;
      isWaiting = true;
      // A filtered result is small and is served from an index.
      const after = newest >= 0 ? newest : term ? 0 : Math.max(0, seq - PAGE_SIZE);
      if (newest < 0) oldest.current = after;
      readAfter(after, term ? { [by]: term } : {}, stop.signal, pointInTime === null ? Infinity : seq)
        .then((commands) => {
          newest = Math.max(seq, commands.at(-1)?.seq ?? 0);
          setLog((before) => ({
            commands: [...commands.reverse(), ...(before.commands ?? [])].slice(0, SHOWN_MAX),
            hasMore: oldest.current > 0,
            error: null,
          }));
        })
        .catch((error: unknown) => {
          if (!stop.signal.aborted) setLog((before) => ({ ...before, error: error as Error }));
        })
        .finally(() =>
          setTimeout(() => {
            isWaiting = false;
            if (!stop.signal.aborted) follow();
          }, READ_INTERVAL_MS),
        );
    };
    follow();
    const ends = [site.subscribe(follow), streamState.subscribe(follow)];
    return () => {
      stop.abort();
      for (const end of ends) end();
    };
  }, [term, by]);
  const older = useCallback(() => {
    const [before, after] = [oldest.current, Math.max(0, oldest.current - PAGE_SIZE)];
    readAfter(after, term ? { [by]: term } : {}, undefined, before)
      .then((commands) => {
        oldest.current = after;
        setLog((log) => ({ commands: [...(log.commands ?? []), ...commands.reverse()], hasMore: after > 0, error: null }));
      })
      .catch((error: unknown) => setLog((log) => ({ ...log, error: error as Error })));
  }, [term, by]);
  return { ...log, older };
}

function readAfter(after: number, filter: Record<string, string>, signal?: AbortSignal, last?: number): Promise<CommandEvents[]> {
  return readLog({ after_seq: String(after), ...filter }, signal, last);
}

/** Reads `GET /v1/events` for this query, oldest first, up to batch `last` or the newest batch. */
export async function readLog(query: Record<string, string>, signal?: AbortSignal, last = Infinity): Promise<CommandEvents[]> {
  const response = await call(`/v1/events?${new URLSearchParams({ ...query, follow: "false" })}`, signal ? { signal } : {});
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  const frames = new SseParser();
  const commands: CommandEvents[] = [];
  for (;;) {
    const piece = await reader?.read();
    if (!piece || piece.done) return commands;
    for (const frame of frames.push(piece.value)) {
      if (frame.event !== "event") continue;
      const event = JSON.parse(sanitizeJson(frame.data)) as EventView;
      if (event.seq > last) {
        void reader?.cancel();
        return commands;
      }
      add(commands, event);
    }
  }
}

function add(commands: CommandEvents[], event: EventView): void {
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
