// A sign-out that survives a failed request. A script cannot delete the session cookie, so the page sets a second cookie
// with which hosts reject that session. It stays, across reloads and closed tabs, until a host has ended the session.

import { ApiError, NetworkError, session } from "./api.ts";
import { Signal } from "./signal.ts";

/** `SIGN_OUT_COOKIE` in hostd. */
const COOKIE = "__Host-quorate-sign-out";
/** No session lasts longer. */
const SESSION_MAX_AGE_S = 12 * 60 * 60;
/** Longer than a host waits for a leader. */
const REQUEST_TIMEOUT_MS = 10_000;
const RETRY_INTERVAL_MS = 2_000;
const NO_SESSION_STATUSES = [401, 422];

let channel: BroadcastChannel | undefined;
const signOutChannel = () => (channel ??= new BroadcastChannel("quorate.sign-out"));

/** Some browsers drop a secure cookie on the plain HTTP port of `quorate web`. */
let isPendingWithoutCookie = false;

const hasCookie = () => document.cookie.split("; ").includes(`${COOKIE}=pending`);
export const isSignOutPending = () => isPendingWithoutCookie || hasCookie();

function setPending(isPending: boolean): void {
  document.cookie = `${COOKIE}=pending; Path=/; Max-Age=${isPending ? SESSION_MAX_AGE_S : 0}; Secure; SameSite=Strict`;
  isPendingWithoutCookie = isPending && !hasCookie();
}

/** Whether an attempt to end the session has failed, and none has succeeded since. */
export const isSignOutDelayed = new Signal(false);

/** Calls `listener` when the user signs out in another tab. */
export function onSignOutElsewhere(listener: () => void): void {
  signOutChannel().addEventListener("message", listener);
}

export function beginSignOut(): void {
  setPending(true);
  signOutChannel().postMessage(null);
}

async function endSession(): Promise<void> {
  if (!isSignOutPending()) return;
  try {
    await session.end(AbortSignal.timeout(REQUEST_TIMEOUT_MS));
  } catch (error) {
    if (!(error instanceof ApiError)) throw new NetworkError(String(error));
    // Either the session has already ended, or the credential is not a session.
    if (!NO_SESSION_STATUSES.includes(error.problem.status)) throw error;
  }
  setPending(false);
}

/**
 * Ends the session of a pending sign-out, or throws. It must precede a sign-in, which would replace the only copy of
 * that session's cookie. The lock keeps another tab's late attempt from ending the new session.
 */
export async function completeSignOut(): Promise<void> {
  try {
    if (isSignOutPending()) await navigator.locks.request(COOKIE, endSession);
  } finally {
    isSignOutDelayed.set(isSignOutPending());
  }
}

/** Repeats `completeSignOut` until it succeeds. */
export async function retrySignOut(): Promise<void> {
  for (;;) {
    try {
      await completeSignOut();
      return;
    } catch {
      await new Promise((resolve) => setTimeout(resolve, RETRY_INTERVAL_MS));
    }
  }
}
