// The form state for a network of any kind, and its conversion to a request body and to CLI options.

import { parseIntegerInRange } from "../admin/draft.ts";
import { shellQuote } from "../sanitize.ts";
import { kindOf, type NetworkKind, type NetworkView, type Range } from "./networks.ts";
import { formatAddressRange, formatHostUplinks, parseHostUplinks, parseIpv4Range, parseVlan } from "./syntax.ts";

type OnOff = "on" | "off";

export interface NetworkDraft {
  kind: NetworkKind;
  mtu: string;
  subnet: string;
  nat: OnOff;
  encryption: OnOff;
  ipv6: OnOff;
  allow: string;
  router: string;
  outboundAddresses: string;
  outboundIpv6: OnOff;
  vlan: string;
  uplink: string;
  hostUplinks: string;
  required: OnOff;
}

/** The API's `NetworkPatch`. */
interface NetworkPatch {
  /** Only for a new network. */
  layer2?: true;
  mtu?: number;
  subnet?: string;
  nat?: boolean;
  encrypted?: boolean;
  ipv6?: boolean;
  allow?: string[];
  router?: string | null;
  outbound_addresses?: Range<string> | null;
  outbound_ipv6?: boolean;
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
  router: "",
  outboundAddresses: "",
  outboundIpv6: "off",
  vlan: "",
  uplink: "",
  hostUplinks: "",
  required: "off",
};

export const onOff = (isOn: boolean): OnOff => (isOn ? "on" : "off");

export function draftOf(network: NetworkView | null): NetworkDraft {
  if (!network) return DEFAULTS;
  const common = { ...DEFAULTS, kind: kindOf(network), mtu: String(network.mtu) };
  if (network.kind === "overlay") {
    const { subnet, nat, encrypted, ipv6_subnet, allow, options } = network;
    return {
      ...common,
      subnet,
      nat: onOff(nat),
      encryption: onOff(encrypted),
      ipv6: onOff(Boolean(ipv6_subnet)),
      allow: allow.join(", "),
      router: options?.router ?? "",
      outboundAddresses: options?.outbound_addresses ? formatAddressRange(options.outbound_addresses) : "",
      outboundIpv6: onOff(options?.outbound_ipv6 === true),
    };
  }
  const { vlan, uplink, host_uplinks, required, layer2 } = network;
  if (layer2) return { ...common, encryption: onOff(layer2.encrypted), required: onOff(required) };
  return {
    ...common,
    vlan: String(vlan ?? ""),
    uplink: uplink ?? "",
    hostUplinks: formatHostUplinks(host_uplinks).join(", "),
    required: onOff(required),
  };
}

/** Returns `undefined` for an empty field and `null` for a malformed one. The host enforces the range. */
export const parseMtu = (text: string) => (text.trim() === "" ? undefined : parseIntegerInRange(text, 0, Number.MAX_SAFE_INTEGER));

/** Returns the settings that differ from `initial`, or `null` if a field is malformed. */
export function changesOf(draft: NetworkDraft, initial: NetworkDraft): NetworkPatch | null {
  const changes = { overlay: overlayChanges, layer2: layer2Changes, physical: physicalChanges }[draft.kind](draft, initial);
  const mtu = parseMtu(draft.mtu);
  if (mtu === null) return null;
  return changes && { ...changes, ...(mtu !== undefined && String(mtu) !== initial.mtu && { mtu }) };
}

function overlayChanges(draft: NetworkDraft, initial: NetworkDraft): NetworkPatch | null {
  const outbound = parseIpv4Range(draft.outboundAddresses);
  if (outbound === null) return null;
  // The CLI reads `none` as no router, so it could not name a router with that name.
  const router = draft.router.trim() === "none" ? "" : draft.router.trim();
  const subnet = draft.subnet.trim();
  const allow = draft.allow.split(/[\s,]+/).filter(Boolean);
  return {
    ...(subnet !== "" && subnet !== initial.subnet && { subnet }),
    ...(draft.nat !== initial.nat && { nat: draft.nat === "on" }),
    ...(draft.encryption !== initial.encryption && { encrypted: draft.encryption === "on" }),
    ...(draft.ipv6 !== initial.ipv6 && { ipv6: draft.ipv6 === "on" }),
    ...(allow.join(", ") !== initial.allow && { allow }),
    ...(router !== initial.router && { router: router || null }),
    ...((outbound ? formatAddressRange(outbound) : "") !== initial.outboundAddresses && { outbound_addresses: outbound ?? null }),
    ...(draft.outboundIpv6 !== initial.outboundIpv6 && { outbound_ipv6: draft.outboundIpv6 === "on" }),
  };
}

function layer2Changes(draft: NetworkDraft, initial: NetworkDraft): NetworkPatch {
  const isNew = initial.kind !== "layer2";
  return {
    ...(isNew && { layer2: true }),
    ...(draft.encryption !== initial.encryption && { encrypted: draft.encryption === "on" }),
    ...(!isNew && draft.required !== initial.required && { required: draft.required === "on" }),
  };
}

function physicalChanges(draft: NetworkDraft, initial: NetworkDraft): NetworkPatch | null {
  const vlan = parseVlan(draft.vlan);
  const newUplinks = parseHostUplinks(draft.hostUplinks);
  if (vlan === null || newUplinks === null) return null;
  const uplink = draft.uplink.trim();
  const oldUplinks = parseHostUplinks(initial.hostUplinks) ?? {};
  const changedHosts = Object.keys({ ...oldUplinks, ...newUplinks }).filter((host) => oldUplinks[host] !== newUplinks[host]);
  // The API infers the kind from the fields, so a new physical network specifies its VLAN even if it is untagged.
  const isNew = initial.kind !== "physical";
  return {
    ...((isNew || vlan !== parseVlan(initial.vlan)) && { vlan }),
    ...(uplink !== initial.uplink && { uplink }),
    ...(changedHosts.length > 0 && { host_uplinks: Object.fromEntries(changedHosts.map((host) => [host, newUplinks[host] ?? ""])) }),
    ...(draft.required !== initial.required && { required: draft.required === "on" }),
  };
}

export function cliOptions(patch: NetworkPatch): string[] {
  const { subnet, mtu, nat, encrypted, ipv6, allow, vlan, uplink, host_uplinks = {}, required } = patch;
  const { layer2, router, outbound_addresses, outbound_ipv6 } = patch;
  return [
    ...(layer2 ? ["--layer2"] : []),
    ...(subnet === undefined ? [] : [`--subnet ${shellQuote(subnet)}`]),
    ...(vlan === undefined ? [] : [`--vlan ${vlan || "none"}`]),
    ...(uplink === undefined ? [] : [`--uplink ${uplink ? shellQuote(uplink) : "''"}`]),
    ...Object.entries(host_uplinks).map(([host, name]) => `--uplink ${shellQuote(host)}=${name && shellQuote(name)}`),
    ...(mtu === undefined ? [] : [`--mtu ${mtu}`]),
    ...(nat === undefined ? [] : [`--nat ${onOff(nat)}`]),
    ...(encrypted === undefined ? [] : [`--encrypt ${onOff(encrypted)}`]),
    ...(ipv6 === undefined ? [] : [`--ipv6 ${onOff(ipv6)}`]),
    ...(allow?.length === 0 ? ["--no-allow"] : (allow ?? []).map((cidr) => `--allow ${shellQuote(cidr)}`)),
    ...(router === undefined ? [] : [`--router ${shellQuote(router ?? "none")}`]),
    ...(outbound_addresses === undefined
      ? []
      : [`--outbound-addresses ${outbound_addresses ? formatAddressRange(outbound_addresses) : "none"}`]),
    ...(outbound_ipv6 === undefined ? [] : [`--outbound-ipv6 ${onOff(outbound_ipv6)}`]),
    ...(required === undefined ? [] : [`--required ${onOff(required)}`]),
  ];
}
