// The connection to a guest's serial or graphical console, maintained while the page is open. Reconnects after a host
// or connection failure, and waits if the guest is not running.

import { readItem, type Problem, ApiError } from "../api.ts";
import type { VmStatus } from "../rows.ts";
import { onSignOutElsewhere } from "../sign-out.ts";
import { Signal } from "../signal.ts";
import type { VmDetails } from "../vms/details.ts";

export type ConsoleKind = "console" | "screen";
export type ConnectionState =
  | { kind: "connecting" | "connected" | "ended" }
  /** The VM is waiting for a host to start on. */
  | { kind: "waiting" }
  /** Reconnecting. `reason` is the host's error message, or empty if no host responds. */
  | { kind: "disconnected"; reason: string }
  /** A permanent error: a retry would also be rejected. */
  | { kind: "rejected"; problem: Pick<Problem, "status" | "detail"> };

/** Hosts send at least an empty frame every 5 s, so a connection that is idle for longer is dead. */
const IDLE_TIMEOUT_MS = 12_000;
const POLL_INTERVAL_MS = 2_000;
const RETRY_MAX_MS = 8_000;
const RETRY_INITIAL_MS = 250;
const STATE_OF_INACTIVE_VM: Partial<Record<VmStatus, "ended" | "waiting">> = {
  Down: "ended",
  Suspended: "ended",
  WaitForLaunch: "waiting",
};
const CLOSE_GUEST_ENDED = 1_000;
const CLOSE_ABNORMAL = 1_006;
/** The close code of a rejected connection is this value plus the HTTP status. */
const CLOSE_REJECTED_BASE = 4_000;
/** Statuses that a retry cannot fix: not authenticated, permission denied, VM not found. */
const FATAL_HTTP_STATUSES: ReadonlySet<number> = new Set([401, 403, 404]);

export class ConsoleConnection {
  readonly state = new Signal<ConnectionState>({ kind: "connecting" });
  /** The VM's name, which may change. */
  readonly name: Signal<string>;
  /** The VM as it was just before the current connection. */
  details: VmDetails | null = null;

  /** `vm`: name or ID. `onConnected` is called with each new connection before any guest data is delivered. */
  constructor(
    private readonly kind: ConsoleKind,
    private vm: string,
    private readonly onConnected: (socket: WebSocket) => void,
  ) {
    this.name = new Signal(vm);
  }

  /** The VM's API path. */
  get path(): string {
    return `/v1/vms/${encodeURIComponent(this.vm)}`;
  }

  async run(): Promise<void> {
    // The connection would stay open until a host has ended the session, and the page would keep the guest's screen.
    onSignOutElsewhere(() => location.reload());
    for (let attempts = 0; this.state.value.kind !== "rejected"; attempts += 1) {
      const isRunning = await this.pollIsRunning();
      const hasReceivedData = isRunning && (await this.connectUntilClosed());
      if (isRunning === false || hasReceivedData) attempts = 0;
      // Add jitter so that clients do not all reconnect at once when a host recovers.
      await sleep(
        isRunning === false ? POLL_INTERVAL_MS : Math.min(RETRY_MAX_MS, RETRY_INITIAL_MS * 2 ** attempts) * (0.5 + Math.random() / 2),
      );
    }
  }

  /** Checks whether the guest is running. Returns `null` if unknown. */
  private async pollIsRunning(): Promise<boolean | null> {
    try {
      const vm = await readItem<VmDetails>(this.path);
      this.details = vm;
      this.vm = vm.id;
      this.name.set(vm.name);
      const inactiveState = STATE_OF_INACTIVE_VM[vm.status];
      if (inactiveState) this.updateState({ kind: inactiveState });
      return !inactiveState;
    } catch (error) {
      this.handleDisconnect(error instanceof ApiError ? error.problem : { status: 0, detail: "" });
      return null;
    }
  }

  /** Runs one connection until it closes. Returns whether it was established. */
  private connectUntilClosed(): Promise<boolean> {
    const socket = new WebSocket(`${location.origin.replace(/^http/, "ws")}${this.path}/${this.kind}`);
    socket.binaryType = "arraybuffer";
    return new Promise((resolve) => {
      const listeners = new AbortController();
      const { signal } = listeners;
      let hasReceived = false;
      const onClosed = (code: number, reason: string) => {
        clearTimeout(idleTimer);
        listeners.abort();
        if (code === CLOSE_GUEST_ENDED) this.updateState({ kind: "ended" });
        else this.handleDisconnect({ status: code - CLOSE_REJECTED_BASE, detail: code > CLOSE_REJECTED_BASE ? reason : "" });
        resolve(hasReceived);
      };
      const onIdleTimeout = () => {
        socket.close();
        // A host that lost power never completes the close handshake.
        onClosed(CLOSE_ABNORMAL, "");
      };
      let idleTimer = setTimeout(onIdleTimeout, IDLE_TIMEOUT_MS);
      const onMessage = () => {
        // The first frame is empty and confirms that the guest is connected.
        if (!hasReceived) this.onConnected(socket);
        hasReceived = true;
        this.updateState({ kind: "connected" });
        clearTimeout(idleTimer);
        idleTimer = setTimeout(onIdleTimeout, IDLE_TIMEOUT_MS);
      };
      socket.addEventListener("message", onMessage, { signal });
      socket.addEventListener("close", ({ code, reason }) => onClosed(code, reason), { signal });
    });
  }

  private handleDisconnect({ status, detail }: Pick<Problem, "status" | "detail">): void {
    this.updateState(
      FATAL_HTTP_STATUSES.has(status) ? { kind: "rejected", problem: { status, detail } } : { kind: "disconnected", reason: detail },
    );
  }

  /** Publishes only changed states, because a redraw would replace the button under the pointer. */
  private updateState(state: ConnectionState): void {
    if (JSON.stringify(state) !== JSON.stringify(this.state.value)) this.state.set(state);
  }
}

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
