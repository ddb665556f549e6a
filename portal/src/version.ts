// Detects that the host serves a different portal version, for example after an upgrade while the page was open.

import { Signal } from "./signal.ts";
import { link } from "./stream.ts";

export const isOutdated = new Signal(false);

const own = document.querySelector<HTMLScriptElement>("script[src]")?.getAttribute("src") ?? "";

/** Checks the version after each reconnection. */
export function watchVersion(): void {
  let known = 1;
  link.subscribe(() => {
    const { connections } = link.value;
    if (connections > known) void look();
    known = Math.max(known, connections);
  });
}

async function look(): Promise<void> {
  const response = await fetch("/").catch(() => null);
  if (response?.ok) isOutdated.set(!(await response.text()).includes(own));
}
