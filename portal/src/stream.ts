// The live connection: streams `GET /v1/rows` with `fetch`, publishes updates, reconnects when the stream ends, and
// reports how stale the page is.

import { call, type Problem, Refusal } from "./api.ts";
import { withoutTurning } from "./clean.ts";
import { Frames } from "./frames.ts";
import { moment, then } from "./moment.ts";
import type { Rows, Synced } from "./rows.ts";
import { Signal } from "./signal.ts";
import { changed, EMPTY, type Site } from "./site.ts";

/**
 * `opening`: nothing is shown yet. `old`: the data is as of `heard`. `past`: a historical view that the user selected.
 */
export type Freshness = "opening" | "live" | "old" | "paused" | "past" | "signed-out";

export interface Link {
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
const OLD_AFTER_MS = 5_000;
const RETRY_MAX_MS = 8_000;
/** The minimum interval between renders, regardless of the update rate. */
const RENDER_INTERVAL_MS = 100;

export const site = new Signal<Site>(EMPTY);
const NOTHING: Link = { freshness: "opening", heard: 0, host: "", error: null, connections: 0 };
export const link = new Signal<Link>(NOTHING);

let connection: AbortController | null = null;
let growingOld: ReturnType<typeof setTimeout> | undefined;

/** Connects, also after a pause or sign-out. The previous rows stay visible until the new set is complete. */
export function connect(): void {
  connection?.abort();
  connection = new AbortController();
  void keep(connection.signal);
}

/** Freezes the displayed data until the next `connect`. */
export function pause(): void {
  connection?.abort();
  stopAgeing();
  updateLink({ freshness: "paused" });
}

/** Clears all data so that the next user to sign in cannot see it. */
export function forget(): void {
  pause();
  site.set(EMPTY);
  link.set(NOTHING);
}

function updateLink(news: Partial<Link>): void {
  link.set({ ...link.value, ...news });
}

function stopAgeing(): void {
  clearTimeout(growingOld);
  growingOld = undefined;
}

function growOld(): void {
  if (link.value.freshness === "live") updateLink({ freshness: "old" });
}

async function keep(signal: AbortSignal): Promise<void> {
  const isOver = () => signal.aborted;
  for (let tries = 0; !isOver(); tries += 1) {
    const before = link.value.heard;
    try {
      await listen(signal);
    } catch (error) {
      if (isOver()) return;
      if (error instanceof Refusal && error.problem.status === 401) {
        stopAgeing();
        updateLink({ freshness: "signed-out", error: null });
        return;
      }
      updateLink({ error: error as Error });
    }
    if (isOver() || link.value.freshness === "past") return;
    growingOld ??= setTimeout(growOld, OLD_AFTER_MS);
    if (link.value.heard !== before) tries = 0;
    // Add jitter so that clients do not all reconnect at once when a host recovers.
    await sleep(Math.min(RETRY_MAX_MS, 250 * 2 ** tries) * (0.5 + Math.random() / 2), signal);
  }
}

function sleep(ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((done) => {
    const wake = () => {
      clearTimeout(timer);
      signal.removeEventListener("abort", wake);
      done();
    };
    const timer = setTimeout(wake, ms);
    signal.addEventListener("abort", wake);
  });
}

/** Runs one connection until it closes. */
async function listen(signal: AbortSignal): Promise<void> {
  const own = new AbortController();
  signal.addEventListener("abort", () => own.abort(), { signal: own.signal });
  const hangUp = () => {
    growOld();
    own.abort();
  };
  let idleTimer = setTimeout(hangUp, IDLE_TIMEOUT_MS);
  const scene = new Scene();
  try {
    const response = await call(then("/v1/rows"), { signal: own.signal });
    const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
    const frames = new Frames();
    for (;;) {
      const piece = await reader?.read();
      if (!piece || piece.done) return;
      clearTimeout(idleTimer);
      idleTimer = setTimeout(hangUp, IDLE_TIMEOUT_MS);
      for (const { event, data } of frames.push(piece.value)) hear(scene, event, JSON.parse(withoutTurning(data)));
    }
  } finally {
    clearTimeout(idleTimer);
    scene.close();
    own.abort();
  }
}

function hear(scene: Scene, event: string, body: unknown): void {
  switch (event) {
    case "rows":
      scene.take(body as Rows);
      break;
    case "synced":
      stopAgeing();
      scene.show();
      updateLink({
        ...(moment === null ? { freshness: "live", heard: Date.now() } : { freshness: "past", heard: (body as Synced).at }),
        host: (body as Synced).host,
        error: null,
        connections: link.value.connections + 1,
      });
      break;
    case "bookmark":
      if (!scene.isWhole) break;
      updateLink({ heard: Date.now() });
      scene.take(body as Rows);
      break;
    case "closed":
      throw new Refusal(body as Problem);
  }
}

/** Whether details of the displayed data can be fetched from a host. */
export function isReadable({ freshness }: Link): boolean {
  return freshness === "live" || freshness === "past";
}

/** The rows of one connection: buffered until complete, then rendered at a limited rate. */
class Scene {
  isWhole = false;
  private readonly waiting: Rows[] = [];
  private drawing: ReturnType<typeof setTimeout> | undefined;

  take(rows: Rows): void {
    this.waiting.push(rows);
    if (this.isWhole) this.drawing ??= setTimeout(() => this.draw(), RENDER_INTERVAL_MS);
  }

  show(): void {
    this.isWhole = true;
    site.set(changed(EMPTY, this.waiting.splice(0)));
  }

  close(): void {
    if (this.drawing) this.draw();
  }

  private draw(): void {
    clearTimeout(this.drawing);
    this.drawing = undefined;
    updateLink({ heard: Date.now() });
    site.set(changed(site.value, this.waiting.splice(0)));
  }
}
