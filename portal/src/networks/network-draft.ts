// The form state for a network of either kind, and its conversion to a request body and to CLI options.

import { parseWhole } from "../admin/draft.ts";
import { shellQuote } from "../sanitize.ts";
import type { NetworkView } from "./networks.ts";
import { formatHostUplinks, parseHostUplinks, parseVlan } from "./syntax.ts";

type Switch = "on" | "off";

export interface NetworkDraft {
  kind: NetworkView["kind"];
  mtu: string;
  subnet: string;
  nat: Switch;
  encryption: Switch;
  ipv6: Switch;
  allow: string;
  vlan: string;
  uplink: string;
  hostUplinks: string;
  required: Switch;
}

/** The API's `NetworkPatch`. */
interface NetworkPatch {
  mtu?: number;
  subnet?: string;
  nat?: boolean;
  encrypted?: boolean;
  ipv6?: boolean;
  allow?: string[];
  /** 0 is untagged. */
  vlan?: number;
  /** An empty uplink restores the default. */
  uplink?: string;
  host_uplinks?: Record<string, string>;
  required?: boolean;
}

/** The API's defaults. The host selects the subnet and the MTU of an overlay. */
const DEFAULTS: NetworkDraft = {
  kind: "overlay",
  mtu: "",
  subnet: "",
  nat: "on",
  encryption: "on",
  ipv6: "off",
  allow: "",
  vlan: "",
  uplink: "",
  hostUplinks: "",
  required: "off",
};

export const onOff = (isOn: boolean): Switch => (isOn ? "on" : "off");

export function draftOf(network: NetworkView | null): NetworkDraft {
  if (!network) return DEFAULTS;
  const common = { ...DEFAULTS, kind: network.kind, mtu: String(network.mtu) };
  if (network.kind === "overlay") {
    const { subnet, nat, encrypted, ipv6_subnet, allow } = network;
    return { ...common, subnet, nat: onOff(nat), encryption: onOff(encrypted), ipv6: onOff(Boolean(ipv6_subnet)), allow: allow.join(", ") };
  }
  const { vlan, uplink, host_uplinks, required } = network;
  return {
    ...common,
    vlan: String(vlan ?? ""),
    uplink: uplink ?? "",
    hostUplinks: formatHostUplinks(host_uplinks).join(", "),
    required: onOff(required),
  };
}

/** Returns `undefined` for an empty field and `null` for a malformed one. The host enforces the range. */
export const parseMtu = (text: string) => (text.trim() === "" ? undefined : parseWhole(text, 0, Number.MAX_SAFE_INTEGER));

/** Returns the settings that differ from `initial`, or `null` if a field is malformed. */
export function changesOf(draft: NetworkDraft, initial: NetworkDraft): NetworkPatch | null {
  const changes = draft.kind === "overlay" ? overlayChanges(draft, initial) : physicalChanges(draft, initial);
  const mtu = parseMtu(draft.mtu);
  if (mtu === null) return null;
  return changes && { ...changes, ...(mtu !== undefined && String(mtu) !== initial.mtu && { mtu }) };
}

function overlayChanges(draft: NetworkDraft, initial: NetworkDraft): NetworkPatch {
  const subnet = draft.subnet.trim();
  const allow = draft.allow.split(/[\s,]+/).filter(Boolean);
  return {
    ...(subnet !== "" && subnet !== initial.subnet && { subnet }),
    ...(draft.nat !== initial.nat && { nat: draft.nat === "on" }),
    ...(draft.encryption !== initial.encryption && { encrypted: draft.encryption === "on" }),
    ...(draft.ipv6 !== initial.ipv6 && { ipv6: draft.ipv6 === "on" }),
    ...(allow.join(", ") !== initial.allow && { allow }),
  };
}

function physicalChanges(draft: NetworkDraft, initial: NetworkDraft): NetworkPatch | null {
  const vlan = parseVlan(draft.vlan);
  const wanted = parseHostUplinks(draft.hostUplinks);
  if (vlan === null || wanted === null) return null;
  const uplink = draft.uplink.trim();
  const previous = parseHostUplinks(initial.hostUplinks) ?? {};
  const changedHosts = Object.keys({ ...previous, ...wanted }).filter((host) => previous[host] !== wanted[host]);
  // The API infers the kind from the fields, so a new physical network specifies its VLAN even if it is untagged.
  const isNew = initial.kind !== "physical";
  return {
    ...((isNew || vlan !== parseVlan(initial.vlan)) && { vlan }),
    ...(uplink !== initial.uplink && { uplink }),
    ...(changedHosts.length > 0 && { host_uplinks: Object.fromEntries(changedHosts.map((host) => [host, wanted[host] ?? ""])) }),
    ...(draft.required !== initial.required && { required: draft.required === "on" }),
  };
}

export function cliOptions(patch: NetworkPatch): string[] {
  const { subnet, mtu, nat, encrypted, ipv6, allow, vlan, uplink, host_uplinks = {}, required } = patch;
  return [
    ...(subnet === undefined ? [] : [`--subnet ${shellQuote(subnet)}`]),
    ...(vlan === undefined ? [] : [`--vlan ${vlan || "none"}`]),
    ...(uplink === undefined ? [] : [`--uplink ${uplink ? shellQuote(uplink) : "''"}`]),
    ...Object.entries(host_uplinks).map(([host, name]) => `--uplink ${shellQuote(host)}=${name && shellQuote(name)}`),
    ...(mtu === undefined ? [] : [`--mtu ${mtu}`]),
    ...(nat === undefined ? [] : [`--nat ${onOff(nat)}`]),
    ...(encrypted === undefined ? [] : [`--encrypt ${onOff(encrypted)}`]),
    ...(ipv6 === undefined ? [] : [`--ipv6 ${onOff(ipv6)}`]),
    ...(allow?.length === 0 ? ["--no-allow"] : (allow ?? []).map((cidr) => `--allow ${shellQuote(cidr)}`)),
    ...(required === undefined ? [] : [`--required ${onOff(required)}`]),
  ];
}
