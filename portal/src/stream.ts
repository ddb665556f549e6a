// The live connection: streams `GET /v1/rows` with `fetch`, publishes updates, reconnects when the stream ends, and
// reports how stale the page is.

import { apiFetch, type Problem, ApiError } from "./api.ts";
import { sanitizeJson } from "./sanitize.ts";
import { SseParser } from "./sse.ts";
import { pointInTime, withPointInTime } from "./point-in-time.ts";
import type { Rows, Synced } from "./rows.ts";
import { recordRowNames } from "./shown-names.ts";
import { Signal } from "./signal.ts";
import { applyChanges, EMPTY_SITE, type Site } from "./site.ts";

/**
 * `connecting`: nothing is shown yet. `stale`: the data is as of `lastMessageAt`. `point-in-time`: a historical view that the user selected.
 */
export type Freshness = "connecting" | "live" | "stale" | "paused" | "point-in-time" | "signed-out";

export interface StreamState {
  freshness: Freshness;
  /** When a host last confirmed that the data was current. Uses the local clock, which the user compares it with. */
  lastMessageAt: number;
  /** Name of the serving host. */
  host: string;
  /** The cause of the disconnection, if known. */
  error: Error | null;
  /** The number of successful connections since the page was loaded. */
  connectionCount: number;
}

/** Hosts send data every 5 s, so a connection that is idle for longer is dead. */
const IDLE_TIMEOUT_MS = 8_000;
const STALE_AFTER_MS = 5_000;
const RETRY_MAX_MS = 8_000;
const RETRY_BASE_MS = 250;
/** The minimum interval between renders, regardless of the update rate. */
const RENDER_INTERVAL_MS = 100;

export const site = new Signal<Site>(EMPTY_SITE);
site.subscribe(() => recordRowNames(site.value));
const INITIAL_STREAM_STATE: StreamState = { freshness: "connecting", lastMessageAt: 0, host: "", error: null, connectionCount: 0 };
export const streamState = new Signal<StreamState>(INITIAL_STREAM_STATE);

let connection: AbortController | null = null;
let staleTimer: ReturnType<typeof setTimeout> | undefined;

/** Connects, also after a pause or sign-out. The previous rows stay visible until the new set is complete. */
export function connectStream(): void {
  connection?.abort();
  connection = new AbortController();
  void reconnectLoop(connection.signal);
}

/** Freezes the displayed data until the next `connectStream`. */
export function pauseStream(): void {
  connection?.abort();
  stopStaleTimer();
  updateStreamState({ freshness: "paused" });
}

/** Clears all data so that the next user to sign in cannot see it. */
export function clearSite(): void {
  pauseStream();
  site.set(EMPTY_SITE);
  streamState.set(INITIAL_STREAM_STATE);
}

function updateStreamState(changes: Partial<StreamState>): void {
  streamState.set({ ...streamState.value, ...changes });
}

function stopStaleTimer(): void {
  clearTimeout(staleTimer);
  staleTimer = undefined;
}

function markStale(): void {
  if (streamState.value.freshness === "live") updateStreamState({ freshness: "stale" });
}

async function reconnectLoop(signal: AbortSignal): Promise<void> {
  const isAborted = () => signal.aborted;
  for (let attempts = 0; !isAborted(); attempts += 1) {
    const previousMessageAt = streamState.value.lastMessageAt;
    try {
      await readStream(signal);
    } catch (error) {
      if (isAborted()) return;
      if (error instanceof ApiError && error.problem.status === 401) {
        stopStaleTimer();
        updateStreamState({ freshness: "signed-out", error: null });
        return;
      }
      updateStreamState({ error: error as Error });
    }
    if (isAborted() || streamState.value.freshness === "point-in-time") return;
    staleTimer ??= setTimeout(markStale, STALE_AFTER_MS);
    if (streamState.value.lastMessageAt !== previousMessageAt) attempts = 0;
    // Add jitter so that clients do not all reconnect at once when a host recovers.
    await sleep(Math.min(RETRY_MAX_MS, RETRY_BASE_MS * 2 ** attempts) * (0.5 + Math.random() / 2), signal);
  }
}

/** Ends early when `signal` aborts. */
export function sleep(ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", wake);
      resolve();
    };
    const timer = setTimeout(wake, ms);
    signal.addEventListener("abort", wake);
  });
}

/** Runs one connection until it closes. */
async function readStream(signal: AbortSignal): Promise<void> {
  const controller = new AbortController();
  signal.addEventListener("abort", () => controller.abort(), { signal: controller.signal });
  const onIdleTimeout = () => {
    markStale();
    controller.abort();
  };
  let idleTimer = setTimeout(onIdleTimeout, IDLE_TIMEOUT_MS);
  const rowBuffer = new RowBuffer();
  try {
    const response = await apiFetch(withPointInTime("/v1/rows"), { signal: controller.signal });
    const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
    const parser = new SseParser();
    for (;;) {
      const chunk = await reader?.read();
      if (!chunk || chunk.done) return;
      clearTimeout(idleTimer);
      idleTimer = setTimeout(onIdleTimeout, IDLE_TIMEOUT_MS);
      for (const { event, data } of parser.push(chunk.value)) handleEvent(rowBuffer, event, JSON.parse(sanitizeJson(data)));
    }
  } finally {
    clearTimeout(idleTimer);
    rowBuffer.close();
    controller.abort();
  }
}

function handleEvent(rowBuffer: RowBuffer, event: string, body: unknown): void {
  switch (event) {
    case "rows":
      rowBuffer.enqueue(body as Rows);
      break;
    case "synced":
      stopStaleTimer();
      rowBuffer.publishSnapshot();
      updateStreamState({
        ...(pointInTime === null
          ? { freshness: "live", lastMessageAt: Date.now() }
          : { freshness: "point-in-time", lastMessageAt: (body as Synced).at }),
        host: (body as Synced).host,
        error: null,
        connectionCount: streamState.value.connectionCount + 1,
      });
      break;
    case "bookmark":
      if (!rowBuffer.isSynced) break;
      updateStreamState({ lastMessageAt: Date.now() });
      rowBuffer.enqueue(body as Rows);
      break;
    case "closed":
      throw new ApiError(body as Problem);
  }
}

/** Whether details of the displayed data can be fetched from a host. */
export function isReadable({ freshness }: StreamState): boolean {
  return freshness === "live" || freshness === "point-in-time";
}

/** The rows of one connection: buffered until complete, then rendered at a limited rate. */
class RowBuffer {
  isSynced = false;
  private readonly pendingRows: Rows[] = [];
  private flushTimer: ReturnType<typeof setTimeout> | undefined;

  enqueue(rows: Rows): void {
    this.pendingRows.push(rows);
    if (this.isSynced) this.flushTimer ??= setTimeout(() => this.flush(), RENDER_INTERVAL_MS);
  }

  publishSnapshot(): void {
    this.isSynced = true;
    site.set(applyChanges(EMPTY_SITE, this.pendingRows.splice(0)));
  }

  close(): void {
    if (this.flushTimer) this.flush();
  }

  private flush(): void {
    clearTimeout(this.flushTimer);
    this.flushTimer = undefined;
    updateStreamState({ lastMessageAt: Date.now() });
    site.set(applyChanges(site.value, this.pendingRows.splice(0)));
  }
}
