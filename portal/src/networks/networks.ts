// Overlays, layer 2 overlays and physical networks from `/v1/networks`, and MAC pools from `/v1/mac-pools`.

import { useEffect, useState } from "react";
import { readItem } from "../api.ts";
import { withPointInTime } from "../point-in-time.ts";
import { useSession } from "../session.ts";
import type { Schema } from "../schemas.ts";

export type OverlayNetwork = Extract<NetworkView, { kind: "overlay" }>;

/** Includes layer 2 overlays. Their `uplink` names a tunnel, and is not shown. */
export type PhysicalNetwork = Extract<NetworkView, { kind: "physical" | "layer2" }>;

export type NetworkView = Schema<"NetworkView">;

export const NETWORK_KINDS = ["overlay", "layer2", "physical"] as const;

export type NetworkKind = (typeof NETWORK_KINDS)[number];

/** A host of 0.4 reports a layer 2 overlay as a physical network. */
export const kindOf = (network: NetworkView): NetworkKind => (network.layer2 ? "layer2" : network.kind);

/** Both bounds are included. */
export interface Range<T> {
  first: T;
  last: T;
}

export const NIC_FILTERS = ["mac", "vlan", "none"] as const;

export type NicProfile = Schema<"NicProfile">;

export type ProfileOptions = Schema<"ProfileOptions">;

export type AdditionalAddresses = Schema<"FurtherAddressesView">;

export type AddressView = Schema<"AddressView">;

export type NicView = Schema<"NicView">;

/** An overlay network has only `addresses`, and a physical network only `nics`. */
export type NetworkDetails = Schema<"NetworkDetails">;

export type HostCheck = Schema<"HostCheck">;

export type NetworkCheck = Schema<"NetworkCheck">;

export type PathCheck = Schema<"PathCheck">;

export type Verdict = Schema<"TrafficVerdict">;

export type TrafficExplanation = Schema<"TrafficExplanation">;

export type MacPoolView = Schema<"MacPoolView">;

/** The profile that every physical network has. A VM's spec omits it. */
export const DEFAULT_PROFILE = "default";

/** The network that `quorate init` creates, and that a new VM is connected to unless the user selects another. */
export const DEFAULT_NETWORK = "default";

export const networkPage = (name: string) => `/networks/${encodeURIComponent(name)}`;
export const networkApiPath = (name: string) => `/v1${networkPage(name)}`;
export const nicApiPath = (vm: string, nic: string) => `/v1/vms/${vm}/nics/${encodeURIComponent(nic)}`;

/** Returns the subnet of an overlay network or the VLAN of a physical one, to show beside its name. */
export function segmentOf(network: NetworkView, texts: { untagged: string; layer2: string }): string {
  if (network.layer2) return texts.layer2;
  if (network.kind === "overlay") return network.subnet;
  return network.vlan === null ? texts.untagged : `VLAN ${network.vlan}`;
}

const NO_NETWORKS: readonly NetworkView[] = [];

/** The networks to offer in a form or a search: `null` while loading, and empty if the user may not list them. */
export function useNetworkChoices(isEnabled = true): readonly NetworkView[] | null {
  const { purpose, can_create_vms } = useSession();
  const shouldFetch = isEnabled && (purpose !== "user" || can_create_vms === true);
  const [networks, setNetworks] = useState<readonly NetworkView[] | null>(null);
  useEffect(() => {
    if (!shouldFetch) return undefined;
    const controller = new AbortController();
    // If the request fails, the form still accepts a host bridge.
    readItem<NetworkView[]>(withPointInTime("/v1/networks"), controller.signal).then(setNetworks, () => {
      if (!controller.signal.aborted) setNetworks(NO_NETWORKS);
    });
    return () => controller.abort();
  }, [shouldFetch]);
  return shouldFetch ? networks : NO_NETWORKS;
}
