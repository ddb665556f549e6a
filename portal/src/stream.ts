// The live connection: streams `GET /v1/rows` with `fetch`, publishes updates, reconnects when the stream ends, and
// reports how stale the page is.

import { call, type Problem, ApiError } from "./api.ts";
import { sanitizeJson } from "./sanitize.ts";
import { SseParser } from "./sse.ts";
import { pointInTime, withPointInTime } from "./point-in-time.ts";
import type { Rows, Synced } from "./rows.ts";
import { recordRowNames } from "./shown-names.ts";
import { Signal } from "./signal.ts";
import { applyChanges, EMPTY, type Site } from "./site.ts";

/**
 * `opening`: nothing is shown yet. `old`: the data is as of `heard`. `past`: a historical view that the user selected.
 */
export type Freshness = "opening" | "live" | "old" | "paused" | "past" | "signed-out";

export interface StreamState {
  freshness: Freshness;
  /** When a host last confirmed that the data was current. Uses the local clock, which the user compares it with. */
  heard: number;
  /** Name of the serving host. */
  host: string;
  /** The cause of the disconnection, if known. */
  error: Error | null;
  /** The number of successful connections since the page was loaded. */
  connections: number;
}

/** Hosts send data every 5 s, so a connection that is idle for longer is dead. */
const IDLE_TIMEOUT_MS = 8_000;
const STALE_AFTER_MS = 5_000;
const RETRY_MAX_MS = 8_000;
const RETRY_BASE_MS = 250;
/** The minimum interval between renders, regardless of the update rate. */
const RENDER_INTERVAL_MS = 100;

export const site = new Signal<Site>(EMPTY);
site.subscribe(() => recordRowNames(site.value));
const INITIAL_STREAM_STATE: StreamState = { freshness: "opening", heard: 0, host: "", error: null, connections: 0 };
export const streamState = new Signal<StreamState>(INITIAL_STREAM_STATE);

let connection: AbortController | null = null;
let staleTimer: ReturnType<typeof setTimeout> | undefined;

/** Connects, also after a pause or sign-out. The previous rows stay visible until the new set is complete. */
export function connect(): void {
  connection?.abort();
  connection = new AbortController();
  void reconnectLoop(connection.signal);
}

/** Freezes the displayed data until the next `connect`. */
export function pause(): void {
  connection?.abort();
  stopStaleTimer();
  updateStreamState({ freshness: "paused" });
}

/** Clears all data so that the next user to sign in cannot see it. */
export function clearSite(): void {
  pause();
  site.set(EMPTY);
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
  if (streamState.value.freshness === "live") updateStreamState({ freshness: "old" });
}

async function reconnectLoop(signal: AbortSignal): Promise<void> {
  const isAborted = () => signal.aborted;
  for (let attempts = 0; !isAborted(); attempts += 1) {
    const previousMessageAt = streamState.value.heard;
    try {
      await listen(signal);
    } catch (error) {
      if (isAborted()) return;
      if (error instanceof ApiError && error.problem.status === 401) {
        stopStaleTimer();
        updateStreamState({ freshness: "signed-out", error: null });
        return;
      }
      updateStreamState({ error: error as Error });
    }
    if (isAborted() || streamState.value.freshness === "past") return;
    staleTimer ??= setTimeout(markStale, STALE_AFTER_MS);
    if (streamState.value.heard !== previousMessageAt) attempts = 0;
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
async function listen(signal: AbortSignal): Promise<void> {
  const controller = new AbortController();
  signal.addEventListener("abort", () => controller.abort(), { signal: controller.signal });
  const onIdleTimeout = () => {
    markStale();
    controller.abort();
  };
  let idleTimer = setTimeout(onIdleTimeout, IDLE_TIMEOUT_MS);
  const rowBuffer = new RowBuffer();
  try {
    const response = await call(withPointInTime("/v1/rows"), { signal: controller.signal });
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
      rowBuffer.take(body as Rows);
      break;
    case "synced":
      stopStaleTimer();
      rowBuffer.show();
      updateStreamState({
        ...(pointInTime === null ? { freshness: "live", heard: Date.now() } : { freshness: "past", heard: (body as Synced).at }),
        host: (body as Synced).host,
        error: null,
        connections: streamState.value.connections + 1,
      });
      break;
    case "bookmark":
      if (!rowBuffer.isWhole) break;
      updateStreamState({ heard: Date.now() });
      rowBuffer.take(body as Rows);
      break;
    case "closed":
      throw new ApiError(body as Problem);
  }
}

/** Whether details of the displayed data can be fetched from a host. */
export function isReadable({ freshness }: StreamState): boolean {
  return freshness === "live" || freshness === "past";
}

/** The rows of one connection: buffered until complete, then rendered at a limited rate. */
class RowBuffer {
  isWhole = false;
  private readonly waiting: Rows[] = [];
  private drawing: ReturnType<typeof setTimeout> | undefined;

  take(rows: Rows): void {
    this.waiting.push(rows);
    if (this.isWhole) this.drawing ??= setTimeout(() => this.draw(), RENDER_INTERVAL_MS);
  }

  show(): void {
    this.isWhole = true;
    site.set(applyChanges(EMPTY, this.waiting.splice(0)));
  }

  close(): void {
    if (this.drawing) this.draw();
  }

  private draw(): void {
    clearTimeout(this.drawing);
    this.drawing = undefined;
    updateStreamState({ heard: Date.now() });
    site.set(applyChanges(site.value, this.waiting.splice(0)));
  }
}
