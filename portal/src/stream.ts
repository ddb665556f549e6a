// The live connection: reads `GET /v1/rows` by `fetch`, hands on what comes, and connects again when it ends. It says how old the page is.

import { call, type Problem, Refusal } from "./api.ts";
import { withoutTurning } from "./clean.ts";
import { Frames } from "./frames.ts";
import { moment, then } from "./moment.ts";
import type { Rows, Synced } from "./rows.ts";
import { Signal } from "./signal.ts";
import { changed, EMPTY, type Site } from "./site.ts";

/** `opening`: nothing was shown yet. `old`: what is shown is as of `heard`. `past`: a moment that somebody chose. */
export type Freshness = "opening" | "live" | "old" | "paused" | "past" | "signed-out";

export interface Link {
  freshness: Freshness;
  /** When a host last said that nothing was left out; by the clock of this machine, as people compare it with theirs. */
  heard: number;
  /** Name of the serving host. */
  host: string;
  /** Why there is no connection now, where that is known. */
  error: Error | null;
  /** How often a host answered since the page was loaded. */
  connections: number;
}

/** Hosts say something every 5 s: a connection that is silent for longer is dead. */
const SILENT_MS = 8_000;
const OLD_AFTER_MS = 5_000;
const RETRY_MAX_MS = 8_000;
/** Pages are drawn at most so often, however much happens. */
const DRAW_EVERY_MS = 100;

export const site = new Signal<Site>(EMPTY);
const NOTHING: Link = { freshness: "opening", heard: 0, host: "", error: null, connections: 0 };
export const link = new Signal<Link>(NOTHING);

let connection: AbortController | null = null;
let growingOld: ReturnType<typeof setTimeout> | undefined;

/** Connects, after having been paused or signed out too. The rows of before are shown until all of the new ones are there. */
export function connect(): void {
  connection?.abort();
  connection = new AbortController();
  void keep(connection.signal);
}

/** What is shown stays as it is until the next `connect`. */
export function pause(): void {
  connection?.abort();
  stopAgeing();
  tell({ freshness: "paused" });
}

/** Nothing is left for who signs in next. */
export function forget(): void {
  pause();
  site.set(EMPTY);
  link.set(NOTHING);
}

function tell(news: Partial<Link>): void {
  link.set({ ...link.value, ...news });
}

function stopAgeing(): void {
  clearTimeout(growingOld);
  growingOld = undefined;
}

function growOld(): void {
  if (link.value.freshness === "live") tell({ freshness: "old" });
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
        tell({ freshness: "signed-out", error: null });
        return;
      }
      tell({ error: error as Error });
    }
    if (isOver() || link.value.freshness === "past") return;
    growingOld ??= setTimeout(growOld, OLD_AFTER_MS);
    if (link.value.heard !== before) tries = 0;
    // Not all tabs of all people at once, when a host comes back.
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

/** One connection, to its end. */
async function listen(signal: AbortSignal): Promise<void> {
  const own = new AbortController();
  signal.addEventListener("abort", () => own.abort(), { signal: own.signal });
  const hangUp = () => {
    growOld();
    own.abort();
  };
  let patience = setTimeout(hangUp, SILENT_MS);
  const scene = new Scene();
  try {
    const response = await call(then("/v1/rows"), { signal: own.signal });
    const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
    const frames = new Frames();
    for (;;) {
      const piece = await reader?.read();
      if (!piece || piece.done) return;
      clearTimeout(patience);
      patience = setTimeout(hangUp, SILENT_MS);
      for (const { event, data } of frames.push(piece.value)) hear(scene, event, JSON.parse(withoutTurning(data)));
    }
  } finally {
    clearTimeout(patience);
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
      tell({
        ...(moment === null ? { freshness: "live", heard: Date.now() } : { freshness: "past", heard: (body as Synced).at }),
        host: (body as Synced).host,
        error: null,
        connections: link.value.connections + 1,
      });
      break;
    case "bookmark":
      if (!scene.isWhole) break;
      tell({ heard: Date.now() });
      scene.take(body as Rows);
      break;
    case "closed":
      throw new Refusal(body as Problem);
  }
}

/** Whether hosts can be asked for more of what is shown. */
export function isReadable({ freshness }: Link): boolean {
  return freshness === "live" || freshness === "past";
}

/** The rows of one connection: hidden until they are whole, then drawn now and then. */
class Scene {
  isWhole = false;
  private readonly waiting: Rows[] = [];
  private drawing: ReturnType<typeof setTimeout> | undefined;

  take(rows: Rows): void {
    this.waiting.push(rows);
    if (this.isWhole) this.drawing ??= setTimeout(() => this.draw(), DRAW_EVERY_MS);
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
    tell({ heard: Date.now() });
    site.set(changed(site.value, this.waiting.splice(0)));
  }
}
