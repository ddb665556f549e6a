// VM and host actions, each with its request and equivalent CLI command. The cluster reports which are currently
// available.

import type { Problem, WriteRequest } from "../api.ts";
import { shellQuote } from "../sanitize.ts";

/** From `GET /v1/vms/{vm}/actions` and the equivalent host route. */
export type Availability = "possible" | "pointless" | { refused: Problem };
export type Availabilities<A extends string> = Partial<Record<A, Availability>>;

export const rejectionOf = (availability: Availability | undefined) =>
  typeof availability === "object" ? availability.refused : undefined;

export interface Action {
  method?: WriteRequest["method"];
  path: string;
  body?: object;
  command: string;
  /** The action is destructive and requires confirmation. */
  isDestructive?: true;
}

export const VM_ACTIONS = {
  start: { path: "/start", command: "start" },
  resume: { path: "/resume", command: "resume" },
  shut_down: { path: "/stop", body: { mode: "shutdown" }, command: "stop" },
  reboot: { path: "/reboot", command: "reboot" },
  migrate: { path: "/migrate", command: "migrate" },
  cancel_migration: { path: "/cancel-migration", command: "cancel-migration" },
  suspend: { path: "/suspend", command: "suspend" },
  pause: { path: "/pause", command: "pause" },
  reset: { path: "/reset", command: "reset", isDestructive: true },
  power_off: { path: "/stop", body: { mode: "power_off" }, command: "stop --power-off", isDestructive: true },
  delete: { method: "DELETE", path: "", command: "delete", isDestructive: true },
} satisfies Record<string, Action>;
export type VmAction = keyof typeof VM_ACTIONS;

export const HOST_ACTIONS = {
  maintenance: { path: "/maintenance", command: "maintenance" },
  call_back: { path: "/call-back", command: "activate --fail-back" },
  activate: { path: "/activate", command: "activate" },
  confirm_off: { path: "/fence", body: { is_off: true }, command: "fence --confirm-off", isDestructive: true },
  remove: { method: "DELETE", path: "", command: "delete", isDestructive: true },
} satisfies Record<string, Action>;
export type HostAction = keyof typeof HOST_ACTIONS;

function requestOf(collection: string, id: string | number, { method = "POST", path, body = {} }: Action): WriteRequest {
  return { method, path: `/v1/${collection}/${id}${path}`, body };
}

export const vmRequest = (id: string, action: VmAction): WriteRequest => requestOf("vms", id, VM_ACTIONS[action]);
export const hostRequest = (id: number, action: HostAction): WriteRequest => requestOf("hosts", id, HOST_ACTIONS[action]);

export function isDestructive(action: Action): boolean {
  return action.isDestructive === true;
}

/** Builds the CLI command, such as `quorate vm stop web1 --power-off`. */
export function commandOf(noun: "vm" | "host", name: string, { command }: Action): string {
  const [verb = "", ...options] = command.split(" ");
  return ["quorate", noun, verb, shellQuote(name), ...options].join(" ");
}
