// To a provider of OpenID Connect, and back. This tab alone remembers that it went, so nobody else's link signs it in.

import { ask, Refusal, type Session } from "./api.ts";

const BACK = "/signed-in";
const KEPT = "quorate.oidc";

interface Trip {
  directory: string;
  state: string;
  verifier: string;
  /** The page that was asked for. */
  page: string;
}

export async function leaveFor(directory: string): Promise<void> {
  const start = { directory, redirect_uri: location.origin + BACK };
  const { url, state, verifier } = await ask<{ url: string; state: string; verifier: string }>("/v1/session/oidc/start", start);
  sessionStorage.setItem(KEPT, JSON.stringify({ directory, state, verifier, page: location.href } satisfies Trip));
  location.assign(url);
}

/** `null`: this browser does not come from a provider. */
export function comeBack(): Promise<Session> | null {
  if (location.pathname !== BACK) return null;
  const said = new URLSearchParams(location.search);
  const trip = JSON.parse(sessionStorage.getItem(KEPT) ?? "null") as Trip | null;
  sessionStorage.removeItem(KEPT);
  history.replaceState(null, "", trip?.page ?? "/");
  if (trip?.state !== said.get("state")) return refused("foreign-sign-in", "this sign-in was not begun in this tab; begin it again");
  const { directory, verifier } = trip;
  const code = said.get("code");
  if (code === null)
    return refused("directory-failed", `directory ${directory}: ${said.get("error_description") ?? said.get("error") ?? ""}`);
  return ask<Session>("/v1/session/oidc", { directory, verifier, code, redirect_uri: location.origin + BACK });
}

function refused(type: string, detail: string): Promise<never> {
  return Promise.reject(new Refusal({ type, title: "", status: 401, detail }));
}
