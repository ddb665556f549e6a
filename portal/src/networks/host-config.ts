// A host's own network from `/v1/hosts/{host}/network`, and the roles of subnets from `/v1/network-roles`.

export const BOND_MODES = ["active-backup", "802.3ad"] as const;
export type BondMode = (typeof BOND_MODES)[number];

export type InterfaceKind =
  "nic" | { bond: { mode: BondMode; members: string[] } } | { bridge: { port: string } } | { vlan: { parent: string; id: number } };

export const KIND_NAMES = ["bond", "bridge", "vlan", "nic"] as const;
export type KindName = (typeof KIND_NAMES)[number];

export interface StaticRoute {
  to: string;
  via: string;
}

export interface HostInterface {
  kind: InterfaceKind;
  mtu: number | null;
  addresses: string[];
  dhcp: boolean;
  /** IPv6 SLAAC. */
  autoconf: boolean;
  gateways: string[];
  routes: StaticRoute[];
  dns: string[];
}

export interface HostConfig {
  /** Empty if Quorate does not manage the host's network. A NIC that only carries other interfaces needs no entry. */
  interfaces: Record<string, HostInterface>;
}

export const NETWORK_ROLES = ["migration", "display", "storage"] as const;
export type NetworkRole = (typeof NETWORK_ROLES)[number];

/** An interface of any kind, as the host last reported it. */
export interface ReportedNic {
  name: string;
  mac: string | null;
  speed_mbps: number | null;
  master: string | null;
  addresses: string[];
  roles: (NetworkRole | "management")[];
}

export interface PendingChange {
  /** The seq of the request. */
  order: number;
  change: { config: HostConfig; timeout_s: number; discard: boolean; skip_checks: boolean };
  step: "trial" | "awaits_confirmation" | "confirmed" | "cancelled";
}

export interface HostNetworkView {
  host_name: string;
  config: HostConfig;
  nics: ReportedNic[];
  pending: PendingChange | null;
  last: { order: number; failure: string | null } | null;
  /** The paths of Quorate's network files that were modified on the host. */
  edited: string[];
  is_restored: boolean;
}

export interface NetworkRoleView {
  cluster: number;
  cluster_name: string;
  role: NetworkRole;
  subnet: string;
  hosts_without_address: string[];
}

export const UNMANAGED: HostConfig = { interfaces: {} };

export const hostNetworkPath = (host: number) => `/v1/hosts/${host}/network`;

export const isManaged = ({ interfaces }: HostConfig) => Object.keys(interfaces).length > 0;

/** Ignores inherited properties, because `constructor` is a valid interface name. */
export const interfaceOf = ({ interfaces }: HostConfig, name: string) => (Object.hasOwn(interfaces, name) ? interfaces[name] : undefined);

export function kindName(kind: InterfaceKind): KindName {
  return kind === "nic" ? kind : "bond" in kind ? "bond" : "bridge" in kind ? "bridge" : "vlan";
}

/** Returns the members, the port or the parent. */
export function lowerOf(kind: InterfaceKind): string[] {
  return kind === "nic" ? [] : "bond" in kind ? kind.bond.members : "bridge" in kind ? [kind.bridge.port] : [kind.vlan.parent];
}

/** Returns the interfaces directly on top of `name`. */
export function upperOf({ interfaces }: HostConfig, name: string): { name: string; kind: KindName }[] {
  const found = Object.entries(interfaces).filter(([, { kind }]) => lowerOf(kind).includes(name));
  return found.map(([upper, { kind }]) => ({ name: upper, kind: kindName(kind) }));
}
