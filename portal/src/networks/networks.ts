// Overlay networks and their allocated addresses, from `/v1/networks`.

import { useEffect, useState } from "react";
import { item } from "../api.ts";
import { withPointInTime } from "../point-in-time.ts";
import { useSession } from "../session.ts";

export interface NetworkView {
  name: string;
  vni: number;
  subnet: string;
  gateway: string;
  domain: string;
  mtu: number;
  nat: boolean;
  encrypted: boolean;
  /** CIDRs of hosts, storage servers and fence devices that guests may reach. These are denied by default. */
  allow: string[];
  used_addresses: number;
  total_addresses: number;
  problems: { host_name: string; message: string }[];
}

export interface AddressView {
  ip: string;
  mac: string;
  vm: string;
  vm_name: string;
  nic: string;
  dns_name: string | null;
  host_name: string | null;
}

export interface NetworkDetails extends NetworkView {
  addresses: AddressView[];
}

/** The network that `quorate init` creates, and that a new VM is connected to unless the user selects another. */
export const DEFAULT_NETWORK = "default";

export const networkPage = (name: string) => `/networks/${encodeURIComponent(name)}`;
export const networkApiPath = (name: string) => `/v1${networkPage(name)}`;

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
