// The connection to a part of a guest, kept up for as long as the page is open: connects again when a host or the connection is lost, and waits for a
// guest that does not run.

import { item, type Problem, Refusal } from "../api.ts";
import type { VmStatus } from "../rows.ts";
import { Signal } from "../signal.ts";
import type { VmView } from "../views.ts";

export type Part = "console" | "screen";
export type State =
  | { is: "connecting" | "connected" | "ended" }
  /** For a host to start on. */
  | { is: "waits" }
  /** It tries again. `why`: in a host's words, or nothing where none answers. */
  | { is: "lost"; why: string }
  /** Another try would be refused too. */
  | { is: "refused"; problem: Pick<Problem, "status" | "detail"> };

/** Hosts send something every 5 s, if only an empty frame: a connection that is silent for longer is dead. */
const SILENT_MS = 12_000;
const LOOK_AGAIN_MS = 2_000;
const RETRY_MAX_MS = 8_000;
const AT_REST: Partial<Record<VmStatus, "ended" | "waits">> = { Down: "ended", Suspended: "ended", WaitForLaunch: "waits" };
const GUEST_ENDED = 1_000;
const BROKEN = 1_006;
/** A last frame that says no has this and the status of HTTP for a code. */
const REFUSED = 4_000;
/** What another try does not change: nobody is signed in, may not, there is no such VM. */
const FINAL: ReadonlySet<number> = new Set([401, 403, 404]);

export class Line {
  readonly state = new Signal<State>({ is: "connecting" });
  /** What the VM is called, which may change. */
  readonly name: Signal<string>;

  /** `vm`: name or id. `join` is given each connection to the guest, before anything of the guest's comes. */
  constructor(
    private readonly part: Part,
    private vm: string,
    private readonly join: (socket: WebSocket) => void,
  ) {
    this.name = new Signal(vm);
  }

  /** Of the VM, in the API. */
  get path(): string {
    return `/v1/vms/${encodeURIComponent(this.vm)}`;
  }

  async keep(): Promise<void> {
    for (let tries = 0; this.state.value.is !== "refused"; tries += 1) {
      const runs = await this.look();
      if (runs === false || (runs && (await this.connect()))) tries = 0;
      // Not all pages of all people at once, when a host comes back.
      await sleep(runs === false ? LOOK_AGAIN_MS : Math.min(RETRY_MAX_MS, 250 * 2 ** tries) * (0.5 + Math.random() / 2));
    }
  }

  /** Whether the guest runs. `null`: that is not known. */
  private async look(): Promise<boolean | null> {
    try {
      const vm = await item<VmView>(this.path);
      this.vm = vm.id;
      this.name.set(vm.name);
      const rest = AT_REST[vm.status];
      if (rest) this.tell({ is: rest });
      return !rest;
    } catch (error) {
      this.lose(error instanceof Refusal ? error.problem : { status: 0, detail: "" });
      return null;
    }
  }

  /** One connection, to its end. Whether there was one. */
  private connect(): Promise<boolean> {
    const socket = new WebSocket(`${location.origin.replace(/^http/, "ws")}${this.path}/${this.part}`);
    socket.binaryType = "arraybuffer";
    return new Promise((done) => {
      const listening = new AbortController();
      const { signal } = listening;
      let wasHeard = false;
      const end = (code: number, reason: string) => {
        clearTimeout(patience);
        listening.abort();
        if (code === GUEST_ENDED) this.tell({ is: "ended" });
        else this.lose({ status: code - REFUSED, detail: code > REFUSED ? reason : "" });
        done(wasHeard);
      };
      const hangUp = () => {
        socket.close();
        // A host that lost its power does not answer that.
        end(BROKEN, "");
      };
      let patience = setTimeout(hangUp, SILENT_MS);
      const hear = () => {
        // The first frame says that the guest is there, and has no bytes.
        if (!wasHeard) this.join(socket);
        wasHeard = true;
        this.tell({ is: "connected" });
        clearTimeout(patience);
        patience = setTimeout(hangUp, SILENT_MS);
      };
      socket.addEventListener("message", hear, { signal });
      socket.addEventListener("close", ({ code, reason }) => end(code, reason), { signal });
    });
  }

  private lose({ status, detail }: Pick<Problem, "status" | "detail">): void {
    this.tell(FINAL.has(status) ? { is: "refused", problem: { status, detail } } : { is: "lost", why: detail });
  }

  /** Only news, or a button would be another one under the pointer. */
  private tell(state: State): void {
    if (JSON.stringify(state) !== JSON.stringify(this.state.value)) this.state.set(state);
  }
}

function sleep(ms: number): Promise<void> {
  return new Promise((done) => setTimeout(done, ms));
}
