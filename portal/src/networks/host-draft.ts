// Edits of a host's network configuration, which are collected and then applied as one change. The server validates the
// result.

import { baseMode, type BondForm, bondFormOf, type BondMode, parseBondOptions } from "./bond-options.ts";
import {
  type HostConfig,
  type HostInterface,
  interfaceOf,
  type InterfaceKind,
  isManaged,
  type KindName,
  kindName,
  lowerInterfacesOf,
  type ReportedNic,
  upperInterfacesOf,
} from "./host-config.ts";
import { withoutDefaults } from "./host-options.ts";
import { formatRoute, MAX_METRIC, parseCount, parseHostAddresses, parseIps, parseRoutes } from "./syntax.ts";

export interface HostDraft {
  /** The configuration from which the edits started. */
  base: HostConfig;
  config: HostConfig;
}

type Settings = Omit<HostInterface, "kind" | "bond">;

const NO_SETTINGS: Settings = { mtu: null, addresses: [], dhcp: false, autoconf: false, gateways: [], routes: [], dns: [] };
const MAX_VLAN = 4094;
const MAX_MTU = 65_535;

/** The fields that define an interface's kind. */
export interface InterfaceKindForm {
  kind: KindName;
  /** The members, the port or the parent. For a NIC: the NIC itself. */
  lower: string[];
  mode: BondMode;
  bond: BondForm;
  vlan: string;
}

export type SettingsForm = Record<"mtu" | "addresses" | "gateways" | "metric" | "routes" | "dns", string> &
  Record<"dhcp" | "autoconf" | "onlink", boolean>;

/** Without `name`, returns the form of a new interface. The first one is usually a bond on the management NIC. */
export function kindFormOf({ config }: HostDraft, nics: readonly ReportedNic[], name: string | null): InterfaceKindForm {
  const form: InterfaceKindForm = { kind: "bond", lower: [], mode: "active-backup", bond: {}, vlan: "" };
  if (name === null) {
    const management = isManaged(config) ? [] : nics.filter(({ roles }) => roles.includes("management"));
    return { ...form, lower: management.map((nic) => nic.name) };
  }
  const { kind = "nic", bond } = interfaceOf(config, name) ?? {};
  if (kind === "nic") return { ...form, kind, lower: [name] };
  return {
    ...form,
    kind: kindName(kind),
    lower: lowerInterfacesOf(kind),
    ...("bond" in kind && { mode: bond?.mode ?? kind.bond.mode, bond: bondFormOf(bond) }),
    ...("vlan" in kind && { vlan: String(kind.vlan.id) }),
  };
}

/** Returns the candidates for `InterfaceKindForm.lower`. `edited` is `null` for a new interface. */
export function lowerInterfaceChoices(
  { base, config }: HostDraft,
  nics: readonly ReportedNic[],
  kind: KindName,
  editedName: string | null,
): string[] {
  // The report has no kinds, so a bond or bridge is recognized by its definition or by its members.
  const isVirtual = (name: string) => (interfaceOf(base, name)?.kind ?? "nic") !== "nic" || nics.some(({ master }) => master === name);
  const configuredNames = Object.entries(config.interfaces).flatMap(([name, it]) => [name, ...lowerInterfacesOf(it.kind)]);
  const names = new Set([...nics.map(({ name }) => name).filter((name) => !isVirtual(name)), ...configuredNames]);
  const isCandidate = (name: string) => {
    const candidateKind = kindName(interfaceOf(config, name)?.kind ?? "nic");
    const upperKinds = upperInterfacesOf(config, name).flatMap((upper) => (upper.name === editedName ? [] : [upper.kind]));
    if (upperKinds.includes("bond")) return false;
    switch (kind) {
      case "nic":
        return name === editedName || !interfaceOf(config, name);
      case "bond":
        return candidateKind === "nic" && upperKinds.length === 0;
      case "bridge":
        return candidateKind !== "bridge" && !upperKinds.includes("bridge");
      case "vlan":
        return candidateKind !== "vlan";
    }
  };
  return [...names].filter(isCandidate).sort((one, other) => one.localeCompare(other, "en", { numeric: true }));
}

export function defaultName(config: HostConfig, { kind, lower: [lower = ""], vlan }: InterfaceKindForm): string {
  if (kind === "nic") return lower;
  if (kind === "vlan") return lower && vlan.trim() && `${lower}.${vlan.trim()}`;
  const prefix = kind === "bond" ? "bond" : "br";
  let index = 0;
  while (interfaceOf(config, `${prefix}${index}`)) index += 1;
  return `${prefix}${index}`;
}

/** Returns the members or the port that `name` gains. Their settings move to `name`, because they cannot have addresses. */
function newlyAttached(config: HostConfig, name: string, { kind, lower }: Pick<InterfaceKindForm, "kind" | "lower">): string[] {
  const previousLower = lowerInterfacesOf(interfaceOf(config, name)?.kind ?? "nic");
  return kind === "bond" || kind === "bridge" ? lower.filter((it) => !previousLower.includes(it)) : [];
}

function mergeSettings(one: Settings, other: Settings): Settings {
  return {
    mtu: one.mtu ?? other.mtu,
    addresses: [...new Set([...one.addresses, ...other.addresses])],
    dhcp: one.dhcp || other.dhcp,
    autoconf: one.autoconf || other.autoconf,
    gateways: [...new Set([...one.gateways, ...other.gateways])],
    routes: [...one.routes, ...other.routes],
    dns: [...new Set([...one.dns, ...other.dns])],
    ...withoutDefaults({ metric: one.metric ?? other.metric, onlink: one.onlink ?? other.onlink }),
  };
}

/**
 * Returns the initial settings of `name`: its own, and those of the members or the port that it gains. `addressesMovedFrom` lists
 * the latter. `usesReportedAddresses` is set if addresses come from the host's report, which has no gateways and does not mark leases.
 */
export function initialSettings({ base, config }: HostDraft, nics: readonly ReportedNic[], name: string, form: InterfaceKindForm) {
  // The reported addresses of a managed interface are already in the draft, were deleted from it, or are leases.
  const isConfigured = (it: string) =>
    [base, config].some(
      (hostConfig) => interfaceOf(hostConfig, it) ?? upperInterfacesOf(hostConfig, it).some(({ kind }) => kind !== "vlan"),
    );
  const reportedAddresses = (it: string) => (isConfigured(it) ? [] : (nics.find((nic) => nic.name === it)?.addresses ?? []));
  const settingsOf = (it: string): Settings => interfaceOf(config, it) ?? { ...NO_SETTINGS, addresses: reportedAddresses(it) };
  const attached = newlyAttached(config, name, form);
  const {
    mtu,
    addresses,
    gateways,
    metric,
    onlink = false,
    routes,
    dns,
    dhcp,
    autoconf,
  } = attached.map(settingsOf).reduce(mergeSettings, settingsOf(name));
  const settings: SettingsForm = {
    mtu: String(mtu ?? ""),
    addresses: addresses.join(", "),
    gateways: gateways.join(", "),
    metric: String(metric ?? ""),
    onlink,
    routes: routes.map(formatRoute).join(", "),
    dns: dns.join(", "),
    dhcp,
    autoconf,
  };
  return {
    settings,
    addressesMovedFrom: attached.filter((it) => hasAddresses(settingsOf(it))),
    usesReportedAddresses: [name, ...attached].some((it) => reportedAddresses(it).length > 0),
  };
}

const hasAddresses = ({ addresses, dhcp, autoconf }: Settings) => addresses.length > 0 || dhcp || autoconf;

export const parseVlanId = (text: string) => parseCount(text, MAX_VLAN);
export const isValidMtu = (text: string) => text.trim() === "" || parseCount(text, MAX_MTU) !== null;
export const isValidMetric = (text: string) => text.trim() === "" || parseCount(text, MAX_METRIC) !== null;

function parseKind({ kind, lower, mode, vlan }: InterfaceKindForm): InterfaceKind | null {
  const [first] = lower;
  if (first === undefined) return null;
  if (kind === "nic") return kind;
  if (kind === "bond") return { bond: { mode: baseMode(mode), members: lower } };
  if (kind === "bridge") return { bridge: { port: first } };
  const id = parseVlanId(vlan);
  return id === null ? null : { vlan: { parent: first, id } };
}

/** Returns `null` if a field is missing or malformed. */
export function parseInterface(kindForm: InterfaceKindForm, form: SettingsForm): HostInterface | null {
  const kind = parseKind(kindForm);
  const [addresses, gateways, dns] = [parseHostAddresses(form.addresses), parseIps(form.gateways), parseIps(form.dns)];
  const routes = parseRoutes(form.routes);
  const bond = kindForm.kind === "bond" ? parseBondOptions(kindForm.mode, kindForm.bond) : {};
  if (!kind || !addresses || !gateways || !routes || !dns || !bond || !isValidMtu(form.mtu) || !isValidMetric(form.metric)) return null;
  const options = withoutDefaults({ bond, metric: parseCount(form.metric, MAX_METRIC), onlink: form.onlink });
  return {
    kind,
    mtu: parseCount(form.mtu, MAX_MTU),
    addresses,
    dhcp: form.dhcp,
    autoconf: form.autoconf,
    gateways,
    routes,
    dns,
    ...options,
  };
}

function configOf(interfaces: Map<string, HostInterface>): HostConfig {
  return { interfaces: Object.fromEntries([...interfaces].sort(([one], [other]) => (one < other ? -1 : 1))) };
}

/** Adds or replaces an interface, and clears the settings that `initialSettings` moved to it. */
export function withInterface(config: HostConfig, name: string, definition: HostInterface): HostConfig {
  const interfaces = new Map(Object.entries(config.interfaces));
  const kind = kindName(definition.kind);
  for (const lower of newlyAttached(config, name, { kind, lower: lowerInterfacesOf(definition.kind) })) {
    const { kind: lowerKind = "nic", mtu = null, bond } = interfaces.get(lower) ?? {};
    if (lowerKind === "nic" && (kind === "bond" || mtu === null)) interfaces.delete(lower);
    else interfaces.set(lower, { kind: lowerKind, ...NO_SETTINGS, mtu, ...(bond && { bond }) });
  }
  return configOf(interfaces.set(name, definition));
}

/** A bond, bridge or VLAN interface must stay while another interface is on top of it. */
export const isRemovable = (config: HostConfig, name: string) =>
  interfaceOf(config, name)?.kind === "nic" || upperInterfacesOf(config, name).length === 0;

/** The addresses of a bond or bridge move to its first member or its port, so that the host stays reachable. */
export function withoutInterface(config: HostConfig, name: string): HostConfig {
  const interfaces = new Map(Object.entries(config.interfaces));
  const removed = interfaces.get(name);
  interfaces.delete(name);
  const [lower] = removed && hasAddresses(removed) && kindName(removed.kind) !== "vlan" ? lowerInterfacesOf(removed.kind) : [];
  if (removed && lower !== undefined) {
    const lowerInterface = interfaces.get(lower) ?? { kind: "nic", ...NO_SETTINGS };
    interfaces.set(lower, { ...lowerInterface, ...mergeSettings(lowerInterface, removed) });
  }
  return configOf(interfaces);
}

export type Difference = "added" | "changed" | "removed";

/** Returns every interface of either configuration, with the way in which the draft differs from its base. */
export function diffInterfaces({ base, config }: HostDraft): { name: string; definition: HostInterface; difference: Difference | null }[] {
  const combined = configOf(new Map([...Object.entries(base.interfaces), ...Object.entries(config.interfaces)]));
  return Object.entries(combined.interfaces).map(([name, definition]) => {
    const [before, after] = [interfaceOf(base, name), interfaceOf(config, name)];
    const difference = !before ? "added" : !after ? "removed" : canonicalJson(before) === canonicalJson(after) ? null : "changed";
    return { name, definition, difference };
  });
}

/** JSON with sorted keys, because the server's key order may differ from that of the form. */
function canonicalJson(definition: HostInterface): string {
  return JSON.stringify(definition, (_, value: unknown) =>
    typeof value === "object" && value !== null && !Array.isArray(value) ? Object.fromEntries(Object.entries(value).sort()) : value,
  );
}
