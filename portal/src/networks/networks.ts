// Overlay and physical networks from `/v1/networks`, and MAC pools from `/v1/mac-pools`.

import { useEffect, useState } from "react";
import { item } from "../api.ts";
import { withPointInTime } from "../point-in-time.ts";
import { useSession } from "../session.ts";

interface NetworkBase {
  name: string;
  mtu: number;
  problems: { host_name: string; message: string }[];
}

export interface OverlayNetwork extends NetworkBase {
  kind: "overlay";
  vni: number;
  subnet: string;
  /** `null` while IPv6 is off. */
  ipv6_subnet: string | null;
  gateway: string;
  domain: string;
  nat: boolean;
  encrypted: boolean;
  /** CIDRs of hosts, storage servers and fence devices that guests may reach. These are denied by default. */
  allow: string[];
  used_addresses: number;
  total_addresses: number;
}

export interface PhysicalNetwork extends NetworkBase {
  kind: "physical";
  /** `null` is the interface with each host's cluster address. */
  uplink: string | null;
  /** The uplinks of single hosts, by host name. */
  host_uplinks: Record<string, string>;
  /** `null` is untagged. */
  vlan: number | null;
  required: boolean;
  profiles: Record<string, NicProfile>;
}

export type NetworkView = OverlayNetwork | PhysicalNetwork;

/** Both bounds are included. */
export interface Range<T> {
  first: T;
  last: T;
}

export const NIC_FILTERS = ["mac", "vlan", "none"] as const;

export interface NicProfile {
  filter: (typeof NIC_FILTERS)[number];
  /** The VLANs whose tagged frames pass. */
  trunk: Range<number>[];
}

export interface AddressView {
  ip: string;
  ipv6: string | null;
  mac: string;
  vm: string;
  vm_name: string;
  nic: string;
  dns_name: string | null;
  host_name: string | null;
}

export interface NicView {
  vm: string;
  vm_name: string;
  nic: string;
  mac: string;
  profile: string;
  link_up: boolean;
  host_name: string | null;
}

/** An overlay network has only `addresses`, and a physical network only `nics`. */
export type NetworkDetails = NetworkView & { addresses: AddressView[]; nics: NicView[] };

export interface HostCheck {
  host_name: string;
  /** The number of other hosts that this host exchanges frames with. */
  peers: number;
  problem: string | null;
}

export interface NetworkCheck {
  hosts: HostCheck[];
}

export type Verdict = "allowed" | "unknown" | "blocked";

export interface TrafficExplanation {
  /** The worst verdict of the steps. */
  verdict: Verdict;
  steps: { verdict: Verdict; text: string }[];
}

export interface MacPoolView {
  cluster: number;
  cluster_name: string;
  /** Empty if the cluster has no pool. */
  ranges: Range<string>[];
  used_addresses: number;
  total_addresses: number;
}

/** The profile that every physical network has. A VM's spec omits it. */
export const DEFAULT_PROFILE = "default";

/** The network that `quorate init` creates, and that a new VM is connected to unless the user selects another. */
export const DEFAULT_NETWORK = "default";

export const networkPage = (name: string) => `/networks/${encodeURIComponent(name)}`;
export const networkApiPath = (name: string) => `/v1${networkPage(name)}`;
export const nicApiPath = (vm: string, nic: string) => `/v1/vms/${vm}/nics/${encodeURIComponent(nic)}`;

/** Returns the subnet of an overlay network or the VLAN of a physical one, to show beside its name. */
export function segmentOf(network: NetworkView, texts: { untagged: string }): string {
  if (network.kind === "overlay") return network.subnet;
  return network.vlan === null ? texts.untagged : `VLAN ${network.vlan}`;
}

const NO_NETWORKS: readonly NetworkView[] = [];

/** The networks to offer in a form or a search: `null` while loading, and empty if the user may not list them. */
export function useNetworkChoices(isWanted = true): readonly NetworkView[] | null {
  const { purpose, can_create_vms } = useSession();
  const isRead = isWanted && (purpose !== "user" || can_create_vms === true);
  const [networks, setNetworks] = useState<readonly NetworkView[] | null>(null);
  useEffect(() => {
    if (!isRead) return undefined;
    const stop = new AbortController();
    // If the request fails, the form still accepts a host bridge.
    item<NetworkView[]>(withPointInTime("/v1/networks"), stop.signal).then(setNetworks, () => {
      if (!stop.signal.aborted) setNetworks(NO_NETWORKS);
    });
    return () => stop.abort();
  }, [isRead]);
  return isRead ? networks : NO_NETWORKS;
}
