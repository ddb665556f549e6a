// Detects that the host serves a different portal version, for example after an upgrade while the page was open.

import { Signal } from "./signal.ts";
import { streamState } from "./stream.ts";

export const hasNewPortalVersion = new Signal(false);

const loadedScriptPath = document.querySelector<HTMLScriptElement>('script[src*="/portal-"]')?.getAttribute("src") ?? "";

/** Checks the version after each reconnection. */
export function watchVersion(): void {
  let seenConnections = 1;
  streamState.subscribe(() => {
    const { connectionCount } = streamState.value;
    if (connectionCount > seenConnections) void checkVersion();
    seenConnections = Math.max(seenConnections, connectionCount);
  });
}

async function checkVersion(): Promise<void> {
  const response = await fetch("/").catch(() => null);
  if (response?.ok) hasNewPortalVersion.set(!(await response.text()).includes(loadedScriptPath));
}
