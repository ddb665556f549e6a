// What can be asked of a VM and of a host: the request, and the command that does the same. Whether it is possible now, the cluster says.

import type { Problem, Wish } from "../api.ts";
import { shellWord } from "../clean.ts";

/** `GET /v1/vms/{vm}/actions`, and that of hosts. */
export type Possibility = "possible" | "pointless" | { refused: Problem };
export type Possibilities<A extends string> = Partial<Record<A, Possibility>>;

export interface Action {
  method?: Wish["method"];
  path: string;
  body?: object;
  command: string;
  /** Something is lost by it, so it is asked about first. */
  isLossy?: true;
}

export const VM_ACTIONS = {
  start: { path: "/start", command: "start" },
  resume: { path: "/resume", command: "resume" },
  shut_down: { path: "/stop", body: { mode: "shutdown" }, command: "stop" },
  migrate: { path: "/migrate", command: "migrate" },
  cancel_migration: { path: "/cancel-migration", command: "cancel-migration" },
  suspend: { path: "/suspend", command: "suspend" },
  pause: { path: "/pause", command: "pause" },
  reset: { path: "/reset", command: "reset", isLossy: true },
  power_off: { path: "/stop", body: { mode: "power_off" }, command: "stop --power-off", isLossy: true },
  delete: { method: "DELETE", path: "", command: "delete", isLossy: true },
} satisfies Record<string, Action>;
export type VmAction = keyof typeof VM_ACTIONS;

export const HOST_ACTIONS = {
  maintenance: { path: "/maintenance", command: "maintenance" },
  call_back: { path: "/call-back", command: "activate --call-back" },
  activate: { path: "/activate", command: "activate" },
  confirm_off: { path: "/fence", body: { is_off: true }, command: "fence --is-off", isLossy: true },
  remove: { method: "DELETE", path: "", command: "remove", isLossy: true },
} satisfies Record<string, Action>;
export type HostAction = keyof typeof HOST_ACTIONS;

function wishOf(collection: string, id: string | number, { method = "POST", path, body = {} }: Action): Wish {
  return { method, path: `/v1/${collection}/${id}${path}`, body };
}

export const vmWish = (id: string, action: VmAction): Wish => wishOf("vms", id, VM_ACTIONS[action]);
export const hostWish = (id: number, action: HostAction): Wish => wishOf("hosts", id, HOST_ACTIONS[action]);

export function isLossy(action: Action): boolean {
  return action.isLossy === true;
}

/** `quorate vm stop web1 --power-off`. */
export function commandOf(noun: "vm" | "host", name: string, { command }: Action): string {
  const [verb = "", ...options] = command.split(" ");
  return ["quorate", noun, verb, shellWord(name), ...options].join(" ");
}
