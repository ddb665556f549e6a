// Typed client for the `/v1` API, and its error types.

import { takePrefetched } from "./prefetch.ts";
import { sanitizeJson } from "./sanitize.ts";
import type { Role } from "./users.ts";
import { expectedNamesHeader, invalidateNames, recordResponseNames } from "./shown-names.ts";
import { Signal } from "./signal.ts";
import type { Schema } from "./schemas.ts";
import { withProjectParam } from "./projects/selection.ts";

/** RFC 9457 problem details from hostd: `detail` gives the failure and its cause, `action` the next step. */
export type Problem = Schema<"Problem">;

export class ApiError extends Error {
  constructor(readonly problem: Problem) {
    super(problem.detail);
  }

  get code(): string {
    return this.problem.type.replace("urn:quorate:problem:", "");
  }
}

/** No host responded. */
export class NetworkError extends Error {}

/** Whether the same request may succeed later. */
export const isTransient = (error: unknown) => error instanceof NetworkError || (error instanceof ApiError && error.problem.status === 503);

/** Whether a write certainly had no effect. After any other error, such as a proxy's timeout, it may have succeeded. */
export const isRejection = (error: unknown) => error instanceof ApiError && error.problem.status >= 400 && error.problem.status < 500;

/** `purpose` is the user's site role. `user` means no site role: the user sees only the VMs on which they have a role. */
export type Session = Schema<"SessionView"> & { purpose: Role | "user" };

/** Directory names, grouped by sign-in method. */
export type SignInMethods = Schema<"SignInWays">;

/** A write request. */
export interface WriteRequest {
  method: "POST" | "PUT" | "PATCH" | "DELETE";
  path: string;
  body?: object;
  /** The name under which the user has selected the object of `path`, if the page may show another one by now. */
  displayedName?: string;
}

export type WriteResult = Schema<"WriteAnswer">;

/** The seq of this page's last write. Not every write changes a row, so the stream may report it seconds later. */
export const lastWriteSeq = new Signal(0);

let writeAbortController = new AbortController();
/** Returns a signal that aborts on this page's next write, and is already aborted while a write is in flight. */
export const nextWriteSignal = () => writeAbortController.signal;

/** The number of writes and other POST requests that await their response. */
export const writesInFlight = new Signal(0);

function trackInFlight<T>(response: Promise<T>): Promise<T> {
  writesInFlight.set(writesInFlight.value + 1);
  return response.finally(() => writesInFlight.set(writesInFlight.value - 1));
}

const JSON_HEADERS = { "content-type": "application/json" };
/** Makes the host add the sentence of each event. */
export const DESCRIBE_EVENTS_HEADER = { "quorate-describe": "true" };
const RETRY_DELAYS_MS = [200, 500, 1_000, 2_000, 4_000];

export async function apiFetch(path: string, init: RequestInit = {}): Promise<Response> {
  const pendingResponse = takePrefetched(path, init) ?? fetch(withProjectParam(path), { credentials: "same-origin", ...init });
  const response = await pendingResponse.catch((error: unknown) => {
    throw init.signal?.aborted ? error : new NetworkError(String(error));
  });
  if (response.ok) return response;
  throw new ApiError(await problemOf(response));
}

async function problemOf(response: Response): Promise<Problem> {
  const { status, statusText } = response;
  const fallback = { type: "", title: statusText, status, detail: `${status} ${statusText}`.trim() };
  const body: unknown = await response.json().catch(() => null);
  return typeof body === "object" && body !== null && "detail" in body ? { ...fallback, ...(body as Problem) } : fallback;
}

export async function read<T>(path: string, signal?: AbortSignal): Promise<T> {
  const response = await apiFetch(path, signal ? { signal } : {});
  const body = JSON.parse(sanitizeJson(await response.text())) as T;
  recordResponseNames(path, body);
  return body;
}

/** Reads one entity or a list. */
export async function readItem<T>(path: string, signal?: AbortSignal): Promise<T> {
  const result = await read<{ item: T } | { items: T }>(path, signal);
  return "item" in result ? result.item : result.items;
}

/**
 * Reads an item for a write that replaces it. The read includes every completed write, and its texts are not sanitized,
 * because they are written back.
 */
export async function readLatestItem<T>(path: string): Promise<T> {
  const result = (await (await apiFetch(`${path}?consistency=linearizable`)).json()) as { item: T } | { items: T };
  return "item" in result ? result.item : result.items;
}

export function post(path: string, body: object, signal: AbortSignal | null = null): Promise<Response> {
  return apiFetch(path, { method: "POST", headers: JSON_HEADERS, body: JSON.stringify(body), signal });
}

/** Sends an idempotent write. If the cluster is busy or electing a leader, retries with the same key. */
export function write<T = WriteResult>(writeRequest: WriteRequest): Promise<T> {
  writeAbortController.abort();
  return trackInFlight(send<T>(writeRequest)).finally(() => (writeAbortController = new AbortController()));
}

/** "Retry" repeats a request for the objects that the user selected, even if the page has caught up since. */
const namesOfRequest = new WeakMap<WriteRequest, string>();

async function send<T>(request: WriteRequest): Promise<T> {
  const { method, path, body = {}, displayedName } = request;
  const names = namesOfRequest.get(request) ?? expectedNamesHeader(path, body, displayedName);
  namesOfRequest.set(request, names);
  const headers = { ...JSON_HEADERS, "idempotency-key": crypto.randomUUID(), ...(names !== "" && { "quorate-expected-names": names }) };
  for (let attempt = 0; ; attempt += 1) {
    try {
      const response = await apiFetch(path, { method, headers, body: JSON.stringify(body) });
      const result = JSON.parse(sanitizeJson(await response.text())) as T & WriteResult;
      if ("name" in body) invalidateNames(names);
      lastWriteSeq.set(result.seq);
      return result;
    } catch (error) {
      if (error instanceof ApiError && error.code === "renamed") invalidateNames(names);
      const delayMs = RETRY_DELAYS_MS[attempt];
      if (!isTransient(error) || delayMs === undefined) throw error;
      await new Promise((resolve) => setTimeout(resolve, delayMs));
    }
  }
}

/** Returns what a write would do now, without applying it. */
export function dryRun({ path, method, body }: WriteRequest, signal?: AbortSignal): Promise<WriteResult> {
  const headers = { ...JSON_HEADERS, ...DESCRIBE_EVENTS_HEADER };
  const init = { method, headers, body: JSON.stringify({ ...body, dry_run: true }), ...(signal && { signal }) };
  return apiFetch(path, init).then(async (response) => JSON.parse(sanitizeJson(await response.text())) as WriteResult);
}

/** Sends a POST request with a JSON body. */
export async function postJson<T>(path: string, body: object): Promise<T> {
  return JSON.parse(sanitizeJson(await trackInFlight(post(path, body).then((response) => response.text())))) as T;
}

export const session = {
  get: () => read<Session>("/v1/session"),
  byToken: (secret: string) => postJson<Session>("/v1/session", { secret }),
  signInMethods: (signal: AbortSignal) => read<SignInMethods>("/v1/session/ways", signal),
  byPassword: (credentials: { directory: string; user: string; password: string; code?: string }) =>
    postJson<Session>("/v1/session/password", credentials),
  changePassword: (change: { old: string; new: string; code?: string }) =>
    apiFetch("/v1/session/password", { method: "PUT", headers: JSON_HEADERS, body: JSON.stringify(change) }),
  end: async (signal: AbortSignal) => {
    await apiFetch("/v1/session", { method: "DELETE", signal });
  },
};
