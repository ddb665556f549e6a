// A host's own network from `/v1/hosts/{host}/network`, and the roles of subnets from `/v1/network-roles`.

import type { Schema } from "../schemas.ts";
import type { BondOptions } from "./bond-options.ts";

export type InterfaceKind = Schema<"InterfaceKind">;

export const KIND_NAMES = ["bond", "bridge", "vlan", "nic"] as const;
export type KindName = (typeof KIND_NAMES)[number];

export type StaticRoute = Schema<"StaticRoute"> & { metric?: number };

/** A definition with its options, each of which is absent at its default. */
export interface HostInterface extends Schema<"HostInterface"> {
  routes: StaticRoute[];
  bond?: BondOptions;
  metric?: number;
  onlink?: boolean;
}

export interface HostConfig {
  interfaces: Record<string, HostInterface>;
}

export const NETWORK_ROLES = ["migration", "display", "storage"] as const;
export type NetworkRole = (typeof NETWORK_ROLES)[number];

/** An interface of any kind, as the host last reported it. */
export type ReportedNic = Schema<"HostNicView">;

export type PendingChange = Schema<"PendingChange">;

export type HostNetworkView = Schema<"HostNetworkView">;

export type NetworkRoleView = Schema<"NetworkRoleView">;

export const UNMANAGED: HostConfig = { interfaces: {} };

export const hostNetworkPath = (host: number) => `/v1/hosts/${host}/network`;

export const isManaged = ({ interfaces }: HostConfig) => Object.keys(interfaces).length > 0;

/** Ignores inherited properties, because `constructor` is a valid interface name. */
export const interfaceOf = ({ interfaces }: HostConfig, name: string) => (Object.hasOwn(interfaces, name) ? interfaces[name] : undefined);

export function kindName(kind: InterfaceKind): KindName {
  return kind === "nic" ? kind : "bond" in kind ? "bond" : "bridge" in kind ? "bridge" : "vlan";
}

/** Returns the members, the port or the parent. */
export function lowerInterfacesOf(kind: InterfaceKind): string[] {
  return kind === "nic" ? [] : "bond" in kind ? kind.bond.members : "bridge" in kind ? [kind.bridge.port] : [kind.vlan.parent];
}

/** Returns the interfaces directly on top of `name`. */
export function upperInterfacesOf({ interfaces }: HostConfig, name: string): { name: string; kind: KindName }[] {
  const upperInterfaces = Object.entries(interfaces).filter(([, { kind }]) => lowerInterfacesOf(kind).includes(name));
  return upperInterfaces.map(([upper, { kind }]) => ({ name: upper, kind: kindName(kind) }));
}
