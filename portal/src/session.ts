// Who looks: by the link of `quorate web`, whose secret stands behind `#`, by a token, a password or a provider, or by a session of before.

import { Refusal, type Session, session } from "./api.ts";
import { comeBack } from "./oidc.ts";
import { Signal, useSignal } from "./signal.ts";
import { connect, forget, link } from "./stream.ts";

export type Visit = { state: "asking" } | { state: "in"; session: Session } | { state: "out"; error: Error | null; hasEnded?: boolean };

export const visit = new Signal<Visit>({ state: "asking" });

const NOBODY: Session = { name: "", purpose: "user", can_sign_out: false };

export function useSession(): Session {
  return useSignal(visit, (it) => (it.state === "in" ? it.session : NOBODY));
}

/** False: they see some VMs, and neither hosts nor events. */
export function useSeesSite(): boolean {
  return useSession().purpose !== "user";
}

const IN_LINK = /^#signin=(.+)$/;

export async function begin(): Promise<void> {
  const secret = IN_LINK.exec(location.hash)?.[1];
  // Out of the address bar and the history before anything else.
  if (secret !== undefined) history.replaceState(null, "", location.pathname + location.search);
  link.subscribe(follow);
  const attempt = secret === undefined ? comeBack() : session.begin(decodeURIComponent(secret));
  if (attempt) return signIn(attempt);
  await session.get().then(comeIn, (error: unknown) => stayOut(error instanceof Refusal && error.problem.status === 401 ? null : error));
}

let connections = 0;

/** A stream ends with its session, and begins anew when its reader has other roles. */
function follow(): void {
  const isAnew = link.value.connections > Math.max(1, connections);
  ({ connections } = link.value);
  // Without an answer the stream has ended again, and the next one asks.
  if (isAnew)
    session.get().then(
      (session) => visit.value.state === "in" && visit.set({ state: "in", session }),
      () => undefined,
    );
  if (link.value.freshness !== "signed-out") return;
  visit.set({ state: "out", error: null, hasEnded: true });
  forget();
}

export function signIn(attempt: Promise<Session>): Promise<void> {
  return attempt.then(comeIn, stayOut);
}

function comeIn(session: Session): void {
  visit.set({ state: "in", session });
  connect();
}

export function stayOut(error: unknown): void {
  visit.set({ state: "out", error: error as Error | null });
}

export async function signOut(): Promise<void> {
  // The page forgets in any case; the host does when it answers, or after 12 hours.
  const error = await session.end().then(
    () => null,
    (error: unknown) => error as Error,
  );
  visit.set({ state: "out", error });
  forget();
}
