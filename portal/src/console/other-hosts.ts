// Links to the same page on other hosts, in case this host fails. Not needed with `quorate web`, which fails over
// automatically, or behind a custom DNS name, which has separate failover.

import { apiFetch, session } from "../api.ts";
import { sanitizeJson } from "../sanitize.ts";
import { createElement } from "./dom.ts";

const MAX_HOST_LINKS = 3;

export async function otherHostLinks(): Promise<HTMLAnchorElement[]> {
  if ((await session.get()).purpose === "user") return [];
  const { items } = JSON.parse(sanitizeJson(await (await apiFetch("/v1/hosts")).text())) as { items: { name: string; address: string }[] };
  if (!items.some(({ address }) => address === location.host)) return [];
  const alternativeHosts = items.filter(({ address }) => address !== location.host).slice(0, MAX_HOST_LINKS);
  return alternativeHosts.map(({ name, address }) => createElement("a", { href: `https://${address}${location.pathname}` }, name));
}
