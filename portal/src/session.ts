// The user's session. Sign-in uses a `quorate web` link (secret in the URL fragment), a token, a password, an OIDC
// provider or an existing session.

import { ApiError, type Session, session } from "./api.ts";
import { completeRedirect } from "./oidc.ts";
import { beginSignOut, completeSignOut, isSignOutPending, onSignOutElsewhere, retrySignOut } from "./sign-out.ts";
import { Signal, useSignal } from "./signal.ts";
import { connectStream, clearSite, streamState } from "./stream.ts";
import { loadProjects, visibleProjects } from "./projects/projects.ts";
import { clearProject } from "./projects/selection.ts";

export type AuthState =
  { state: "loading" } | { state: "signed-in"; session: Session } | { state: "signed-out"; error: Error | null; hasEnded?: boolean };

export const authState = new Signal<AuthState>({ state: "loading" });

const ANONYMOUS: Session = { name: "", purpose: "user", can_sign_out: false };

export function useSession(): Session {
  return useSignal(authState, (it) => (it.state === "signed-in" ? it.session : ANONYMOUS));
}

/** If false, the user sees some VMs but no hosts or events. */
export function useCanViewSite(): boolean {
  return useSession().purpose !== "user";
}

const SIGN_IN_FRAGMENT = /^#signin=(.+)$/;

export async function initSession(): Promise<void> {
  const secret = SIGN_IN_FRAGMENT.exec(location.hash)?.[1];
  // Remove the secret from the address bar and the history first.
  if (secret !== undefined) history.replaceState(null, "", location.pathname + location.search);
  streamState.subscribe(onStreamStateChange);
  onSignOutElsewhere(signOutLocally);
  if (secret !== undefined) return signIn(() => session.byToken(decodeURIComponent(secret)));
  const redirect = completeRedirect();
  if (redirect) return signIn(redirect);
  if (isSignOutPending()) {
    signOutLocally();
    return;
  }
  await session
    .get()
    .then(setSignedIn, (error: unknown) => setSignedOut(error instanceof ApiError && error.problem.status === 401 ? null : error));
}

let seenConnectionCount = 0;

/** The stream ends with its session, and restarts when the user's roles change. */
function onStreamStateChange(): void {
  const isRestart = streamState.value.connectionCount > Math.max(1, seenConnectionCount);
  seenConnectionCount = streamState.value.connectionCount;
  // If this request fails, the stream has ended again and the next connection retries it.
  if (isRestart) void loadProjects();
  if (isRestart)
    session.get().then(
      (session) => authState.value.state === "signed-in" && authState.set({ state: "signed-in", session }),
      () => undefined,
    );
  if (streamState.value.freshness !== "signed-out") return;
  authState.set({ state: "signed-out", error: null, hasEnded: true });
  clearSite();
}

export function signIn(attempt: () => Promise<Session | null>): Promise<void> {
  const fail = (error: unknown) => {
    setSignedOut(error);
    void retrySignOut();
  };
  return completeSignOut()
    .then(attempt)
    .then((session) => (session ? setSignedIn(session) : setSignedOut(null)), fail);
}

async function setSignedIn(session: Session): Promise<void> {
  visibleProjects.set([]);
  const projects = loadProjects();
  // Without a site role, the projects determine which pages exist.
  if (session.purpose === "user") await projects;
  authState.set({ state: "signed-in", session });
  connectStream();
}

export function setSignedOut(error: unknown): void {
  authState.set({ state: "signed-out", error: error as Error | null });
}

export function signOut(): void {
  beginSignOut();
  signOutLocally();
}

/** Clears the page at once, and ends the session as soon as a host responds. */
function signOutLocally(): void {
  setSignedOut(null);
  clearProject();
  clearSite();
  void retrySignOut();
}
