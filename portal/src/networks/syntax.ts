// The text forms of VLANs, ranges and per-host uplinks, as the CLI accepts them. Each parser returns `null` for malformed
// text, and leaves the checks of values to the server.

import type { Range } from "./networks.ts";

const MAC = /^[0-9a-f]{2}(?::[0-9a-f]{2}){5}$/i;
const VLAN = /^\d{1,4}$/;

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

function parseRanges(text: string, bound: RegExp): Range<string>[] | null {
  const ranges = splitList(text).map((part) => part.split("-"));
  if (!ranges.every((bounds) => bounds.length <= 2 && bounds.every((it) => bound.test(it)))) return null;
  return ranges.map(([first = "", last = first]) => ({ first, last }));
}

export const parseMacRanges = (text: string) => parseRanges(text, MAC);

export function parseTrunk(text: string): Range<number>[] | null {
  return parseRanges(text, VLAN)?.map(({ first, last }) => ({ first: Number(first), last: Number(last) })) ?? null;
}

export const formatMacRange = ({ first, last }: Range<string>) => `${first}-${last}`;

export function formatTrunk(trunk: readonly Range<number>[], separator = ", "): string {
  return trunk.map(({ first, last }) => (first === last ? first : `${first}-${last}`)).join(separator);
}

export function parseHostUplinks(text: string): Record<string, string> | null {
  const pairs = splitList(text).map((part) => part.split("="));
  const uplinks = Object.fromEntries(pairs.map(([host = "", uplink = ""]) => [host, uplink]));
  const hasDuplicates = Object.keys(uplinks).length < pairs.length;
  return !hasDuplicates && pairs.every((pair) => pair.length === 2 && !pair.includes("")) ? uplinks : null;
}

export const formatHostUplinks = (uplinks: Record<string, string>) => Object.entries(uplinks).map(([host, uplink]) => `${host}=${uplink}`);
