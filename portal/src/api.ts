// Typed calls of `/v1`, and how it says no.

import { withoutTurning } from "./clean.ts";
import type { EventView } from "./events.ts";
import type { Role } from "./people.ts";
import { Signal } from "./signal.ts";

/** RFC 9457, as hostd writes it: `detail` says what happened and why, `action` what to do. */
export interface Problem {
  type: string;
  title: string;
  status: number;
  detail: string;
  action?: string;
  /** What `detail` names; `field` is that of a form. */
  params?: Readonly<Record<string, string>>;
}

export class Refusal extends Error {
  constructor(readonly problem: Problem) {
    super(problem.detail);
  }

  get code(): string {
    return this.problem.type.replace("urn:quorate:problem:", "");
  }
}

/** No host answered at all. */
export class Unreachable extends Error {}

export interface Session {
  name: string;
  /** Their role on the site; `user`: none, and they see the VMs that they have one on. */
  purpose: Role | "user";
  expires?: string;
  can_sign_out: boolean;
  can_change_password?: true;
  can_create_vms?: true;
}

/** Names of directories, by how people sign in there. */
export interface Ways {
  password: string[];
  oidc: string[];
}

/** What a write asks for. */
export interface Wish {
  method: "POST" | "PUT" | "PATCH" | "DELETE";
  path: string;
  body?: object;
}

export interface Written {
  seq: number;
  /** Of what was created. */
  id: string | null;
  /** Of a dry run: what would follow. */
  events?: EventView[];
}

/** The seq of the last write from this page. Not each changes a row, so the stream may say it seconds later. */
export const written = new Signal(0);

let noWrite = new AbortController();
/** Ends with the next write from this page, and has ended while one is under way. */
export const untilWrite = () => noWrite.signal;

const JSON_BODY = { "content-type": "application/json" };
const AGAIN_AFTER_MS = [200, 500, 1_000, 2_000, 4_000];

export async function call(path: string, init: RequestInit = {}): Promise<Response> {
  const response = await fetch(path, { credentials: "same-origin", ...init }).catch((error: unknown) => {
    throw init.signal?.aborted ? error : new Unreachable(String(error));
  });
  if (response.ok) return response;
  throw new Refusal(await problemOf(response));
}

async function problemOf(response: Response): Promise<Problem> {
  const { status, statusText } = response;
  const unknown = { type: "", title: statusText, status, detail: `${status} ${statusText}`.trim() };
  const body: unknown = await response.json().catch(() => null);
  return typeof body === "object" && body !== null && "detail" in body ? { ...unknown, ...(body as Problem) } : unknown;
}

export async function read<T>(path: string, signal?: AbortSignal): Promise<T> {
  const response = await call(path, signal ? { signal } : {});
  return JSON.parse(withoutTurning(await response.text())) as T;
}

/** One thing, or a list. */
export async function item<T>(path: string, signal?: AbortSignal): Promise<T> {
  const answer = await read<{ item: T } | { items: T }>(path, signal);
  return "item" in answer ? answer.item : answer.items;
}

function post(path: string, body: object): Promise<Response> {
  return call(path, { method: "POST", headers: JSON_BODY, body: JSON.stringify(body) });
}

/** Has something changed, once: a cluster that is busy, or elects, is asked again with the same key. */
export function write<T = Written>(wish: Wish): Promise<T> {
  noWrite.abort();
  return send<T>(wish).finally(() => (noWrite = new AbortController()));
}

async function send<T>({ method, path, body = {} }: Wish): Promise<T> {
  const headers = { ...JSON_BODY, "idempotency-key": crypto.randomUUID() };
  for (let tries = 0; ; tries += 1) {
    try {
      const response = await call(path, { method, headers, body: JSON.stringify(body) });
      const answer = JSON.parse(withoutTurning(await response.text())) as T & Written;
      written.set(answer.seq);
      return answer;
    } catch (error) {
      const wait = AGAIN_AFTER_MS[tries];
      const mayPass = error instanceof Unreachable || (error instanceof Refusal && error.problem.status === 503);
      if (!mayPass || wait === undefined) throw error;
      await new Promise((done) => setTimeout(done, wait));
    }
  }
}

/** What a write would do now. Nothing is done. */
export function tryOut({ path, method, body }: Wish, signal?: AbortSignal): Promise<Written> {
  const init = { method, headers: JSON_BODY, body: JSON.stringify({ ...body, dry_run: true }), ...(signal && { signal }) };
  return call(path, init).then(async (response) => JSON.parse(withoutTurning(await response.text())) as Written);
}

/** A question that has a body. */
export async function ask<T>(path: string, body: object): Promise<T> {
  return JSON.parse(withoutTurning(await (await post(path, body)).text())) as T;
}

export const session = {
  get: () => read<Session>("/v1/session"),
  begin: (secret: string) => ask<Session>("/v1/session", { secret }),
  ways: () => read<Ways>("/v1/session/ways"),
  byPassword: (shown: { directory: string; user: string; password: string }) => ask<Session>("/v1/session/password", shown),
  changePassword: (change: { old: string; new: string }) =>
    call("/v1/session/password", { method: "PUT", headers: JSON_BODY, body: JSON.stringify(change) }),
  end: async () => {
    await call("/v1/session", { method: "DELETE" });
  },
};
