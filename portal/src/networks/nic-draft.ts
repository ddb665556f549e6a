// The form state for a new NIC, and its conversion to a request and to a `--nic` argument.

import { shellQuote } from "../sanitize.ts";
import type { Nic } from "../views.ts";
import { DEFAULT_NETWORK, DEFAULT_PROFILE, type NetworkView } from "./networks.ts";

const NETWORK = "network:";

/** The prefix keeps a network named `none` or `bridge` distinct from those choices. */
export type NicSource = "none" | "bridge" | `network:${string}`;

export interface NicDraft {
  /** `null` until the user selects a source, because the default depends on the networks that exist. */
  source: NicSource | null;
  bridge: string;
  /** The pinned address. If empty, the network allocates one. */
  ip: string;
  /** The profile on a physical network. */
  profile: string;
  /** `null` is up, and hides the field. Only the copy of a disconnected NIC has a value. */
  link: "up" | "down" | null;
}

export type SelectedNic = NicDraft & { source: NicSource };

export const EMPTY_NIC: NicDraft = { source: null, bridge: "", ip: "", profile: DEFAULT_PROFILE, link: null };

export const networkSource = (name: string): NicSource => `${NETWORK}${name}`;
export const networkOf = (source: NicSource) => (source.startsWith(NETWORK) ? source.slice(NETWORK.length) : null);

/** Selects the default network, as the CLI does. Without it, an optional NIC is omitted. */
export function withDefaultSource(draft: NicDraft, networks: readonly NetworkView[], isOptional: boolean): SelectedNic {
  const [first] = networks;
  if (!first) return { ...draft, source: draft.source === "none" ? "bridge" : (draft.source ?? "bridge") };
  const hasDefault = networks.some(({ name }) => name === DEFAULT_NETWORK);
  const fallback = isOptional ? "none" : networkSource(first.name);
  return { ...draft, source: draft.source ?? (hasDefault ? networkSource(DEFAULT_NETWORK) : fallback) };
}

/** Copies another VM's NIC, except for a pinned address, because that VM still holds it. */
export function copyNic(nic: Nic | undefined): NicDraft {
  if (!nic) return { ...EMPTY_NIC, source: "none" };
  return {
    source: nic.network ? networkSource(nic.network) : "bridge",
    bridge: nic.bridge,
    ip: "",
    profile: nic.profile ?? DEFAULT_PROFILE,
    link: nic.link_down ? "down" : null,
  };
}

/** Returns the NIC's fields in a VM spec, or `null` if the form specifies no NIC. */
export function nicFields({ source, bridge, ip, profile, link }: SelectedNic): Record<string, string | true> | null {
  const network = networkOf(source);
  const linkField = link === "down" && { link_down: true as const };
  if (network !== null)
    return { network, ...(ip.trim() && { ip: ip.trim() }), ...(profile !== DEFAULT_PROFILE && { profile }), ...linkField };
  return source === "bridge" && bridge.trim() ? { bridge: bridge.trim(), ...linkField } : null;
}

/** Returns the same fields in CLI syntax, such as `network=default,ip=10.88.0.7`. */
export function nicArgument(nic: SelectedNic): string {
  return Object.entries(nicFields(nic) ?? { bridge: "BRIDGE" })
    .map(([key, value]) => (key === "link_down" ? "link=down" : `${key}=${shellQuote(String(value))}`))
    .join(",");
}
