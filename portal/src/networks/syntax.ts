// The text forms of VLANs, ports, addresses, routes, rates and per-host uplinks, as the CLI accepts them. Each parser returns
// `null` for malformed text, and leaves the checks of values to the server.

import type { StaticRoute } from "./host-config.ts";
import type { Range } from "./networks.ts";

const MAX_RATE_KBPS = 2 ** 32 - 1;
const MAC = /^[0-9a-f]{2}(?::[0-9a-f]{2}){5}$/i;
const VLAN = /^\d{1,4}$/;
const PORT = /^\d{1,5}$/;
const IPV4 = /^\d{1,3}(?:\.\d{1,3}){3}$/;
const IPV4_SUBNET = /^\d{1,3}(?:\.\d{1,3}){3}\/\d{1,2}$/;
const CIDR = /^(?:\d{1,3}(?:\.\d{1,3}){3}|[0-9a-f]*:[0-9a-f:.]+)(?:\/\d{1,3})?$/i;
/** The units of a rate with their size in kbit/s, largest first. */
const RATE_UNITS = [
  ["Gbit", 1_000_000],
  ["Mbit", 1000],
  ["kbit", 1],
] as const;

export const MAX_PORT = 65_535;
export const MAX_METRIC = 2 ** 32 - 1;

/** Splits a list at commas and spaces, except for the spaces around `-` and `=`. */
const splitList = (text: string) =>
  text
    .replace(/\s*([-=])\s*/g, "$1")
    .split(/[\s,]+/)
    .filter(Boolean);

/** Returns 0, the API's value for untagged, for an empty text. */
export function parseVlan(text: string): number | null {
  return text.trim() === "" || VLAN.test(text.trim()) ? Number(text) : null;
}

function parseRanges(text: string, boundPattern: RegExp): Range<string>[] | null {
  const ranges = splitList(text).map((part) => part.split("-"));
  if (!ranges.every((bounds) => bounds.length <= 2 && bounds.every((it) => boundPattern.test(it)))) return null;
  return ranges.map(([first = "", last = first]) => ({ first, last }));
}

export const parseMacRanges = (text: string) => parseRanges(text, MAC);

function parseNumberRanges(text: string, boundPattern: RegExp): Range<number>[] | null {
  return parseRanges(text, boundPattern)?.map(({ first, last }) => ({ first: Number(first), last: Number(last) })) ?? null;
}

export const parseTrunk = (text: string) => parseNumberRanges(text, VLAN);

export function parsePorts(text: string): Range<number>[] | null {
  const ranges = parseNumberRanges(text, PORT);
  // An empty list means all ports, so it must not result from stray separators.
  if (ranges?.length === 0 && text.trim() !== "") return null;
  return ranges?.every(({ first, last }) => Math.max(first, last) <= MAX_PORT) ? ranges : null;
}

/** Parses one port or one ascending range. */
export function parsePortRange(text: string): Range<number> | null {
  const [range, ...extraRanges] = parsePorts(text) ?? [];
  return range && extraRanges.length === 0 && range.first >= 1 && range.first <= range.last ? range : null;
}

/** Returns `undefined` for an empty text. */
export function parseIpv4Range(text: string): Range<string> | null | undefined {
  if (text.trim() === "") return undefined;
  const [range = null, ...extraRanges] = parseRanges(text, IPV4) ?? [];
  return extraRanges.length === 0 ? range : null;
}

export const formatAddressRange = ({ first, last }: Range<string>) => `${first}-${last}`;

export function formatRanges(ranges: readonly Range<number>[], separator = ", "): string {
  return ranges.map(({ first, last }) => (first === last ? first : `${first}-${last}`)).join(separator);
}

export function parseHostUplinks(text: string): Record<string, string> | null {
  const pairs = splitList(text).map((part) => part.split("="));
  const uplinks = Object.fromEntries(pairs.map(([host = "", uplink = ""]) => [host, uplink]));
  const hasDuplicates = Object.keys(uplinks).length < pairs.length;
  return !hasDuplicates && pairs.every((pair) => pair.length === 2 && !pair.includes("")) ? uplinks : null;
}

export const formatHostUplinks = (uplinks: Record<string, string>) => Object.entries(uplinks).map(([host, uplink]) => `${host}=${uplink}`);

/** Adds the prefix length to single addresses, because the API accepts only CIDRs. */
export function parseCidrs(text: string): string[] | null {
  const parts = splitList(text);
  if (!parts.every((part) => CIDR.test(part))) return null;
  return parts.map((part) => (part.includes("/") ? part : `${part}/${part.includes(":") ? 128 : 32}`));
}

export function parseIpv4Cidrs(text: string): string[] | null {
  const cidrs = parseCidrs(text);
  return cidrs?.every((it) => IPV4_SUBNET.test(it)) ? cidrs : null;
}

/** Omits the prefix length of single addresses. */
export const formatIpv4Cidrs = (cidrs: readonly string[], separator = ", ") => cidrs.map((it) => it.replace(/\/32$/, "")).join(separator);

const hasPrefix = (text: string) => CIDR.test(text) && text.includes("/");
const isIp = (text: string) => CIDR.test(text) && !text.includes("/");

/** Requires the prefix length, because an address with a guessed one could disconnect a host. */
export function parseHostAddresses(text: string): string[] | null {
  const parts = splitList(text);
  return parts.every(hasPrefix) ? parts : null;
}

export function parseIps(text: string): string[] | null {
  const parts = splitList(text);
  return parts.every(isIp) ? parts : null;
}

export const parseIpv4 = (text: string) => IPV4.exec(text.trim())?.[0] ?? null;
export const parseIpv4Subnet = (text: string) => IPV4_SUBNET.exec(text.trim())?.[0] ?? null;

/** Parses `CIDR via IP [metric N]`, as `ip route` prints it, separated by commas. */
export function parseRoutes(text: string): StaticRoute[] | null {
  const parts = text.split(",").filter((part) => part.trim() !== "");
  const matches = parts.map((part) => /^(\S+)\s+via\s+(\S+)(?:\s+metric\s+(\d+))?$/.exec(part.trim()) ?? []);
  const routes = matches.map(([, to = "", via = "", metric]) => ({
    to,
    via,
    ...(metric && { metric: parseCount(metric, MAX_METRIC) ?? 0 }),
  }));
  return routes.every(({ to, via, metric }) => hasPrefix(to) && isIp(via) && metric !== 0) ? routes : null;
}

export const formatRoute = ({ to, via, metric }: StaticRoute) => `${to} via ${via}${metric === undefined ? "" : ` metric ${metric}`}`;

/** Parses a whole number from 1 to `max`. */
export function parseCount(text: string, max: number): number | null {
  const count = /^\d+$/.test(text.trim()) ? Number(text) : 0;
  return count >= 1 && count <= max ? count : null;
}

/** Returns kbit/s. Only an empty text gives 0, the API's value for no limit. */
export function parseRate(text: string): number | null {
  if (text.trim() === "") return 0;
  const [, amount, unit = ""] = /^(\d+(?:\.\d+)?) *([a-z]+)(?:\/s)?$/i.exec(text.trim()) ?? [];
  const [, kbpsPerUnit = 0] = RATE_UNITS.find(([name]) => name.toLowerCase() === unit.toLowerCase()) ?? [];
  const kbps = Math.round(Number(amount) * kbpsPerUnit);
  return kbps > 0 && kbps <= MAX_RATE_KBPS ? kbps : null;
}

/** Uses the largest unit that shows the rate exactly, as the CLI does. No limit gives an empty text. */
export function formatRate(kbps: number): string {
  const unit = RATE_UNITS.find(([, kbpsPerUnit]) => kbps % kbpsPerUnit === 0);
  return unit && kbps > 0 ? `${kbps / unit[1]}${unit[0]}` : "";
}

/** Appends the port to `VM`, `VM@ADDRESS` or `ADDRESS`. An IPv6 address then needs brackets. */
export function formatEndpoint(endpoint: string, port: number | null): string {
  return port === null ? endpoint : `${endpoint.replace(/[^@]*:.*/, "[$&]")}:${port}`;
}
