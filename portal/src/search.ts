// VM search, such as `web status:paused host:n2`. All terms must match.

import { type HostRow, VM_STATUSES, type VmRow } from "./rows.ts";

export interface SearchResults {
  rows: VmRow[];
  /** The total number of matches; `rows` holds the first ones. */
  count: number;
}

export const COLUMNS = ["name", "status", "host", "address", "vcpus", "memory", "since"] as const;
export type Column = (typeof COLUMNS)[number];
export interface Sorting {
  by: Column;
  down: boolean;
}

type Order = (a: VmRow, b: VmRow) => number;

interface Names {
  hosts: ReadonlyMap<number, HostRow>;
  /** The displayed status label. The API name of the status also matches. */
  status: (row: VmRow) => string;
}

const FIELDS = ["status", "host", "name", "address"] as const;
type Field = (typeof FIELDS)[number];

interface Term {
  field: Field | null;
  text: string;
}

export function find(vms: Iterable<VmRow>, query: string, names: Names, order: Order, limit: number): SearchResults {
  const terms = termsOf(query);
  const matching = terms.length === 0 ? [...vms] : [...vms].filter((row) => terms.every((term) => has(row, term, names)));
  return firstOf(matching, order, limit);
}

/** A partial sort: of 20,000 rows, most are compared only with the last of the first `limit`. */
export function firstOf(all: readonly VmRow[], order: Order, limit: number): SearchResults {
  const rows: VmRow[] = [];
  for (const row of all) insert(rows, row, order, limit);
  return { rows, count: all.length };
}

/** Natural sort order: 2 before 10. */
export const byName = new Intl.Collator(undefined, { numeric: true }).compare;

export function orderOf({ by, down }: Sorting, hosts: ReadonlyMap<number, HostRow>): Order {
  const hostName = ({ host }: VmRow) => (host === null ? "" : (hosts.get(host)?.name ?? ""));
  const orders: Record<Column, Order> = {
    name: (a, b) => byName(a.name, b.name),
    status: (a, b) => VM_STATUSES.indexOf(a.status) - VM_STATUSES.indexOf(b.status),
    host: (a, b) => byName(hostName(a), hostName(b)),
    address: (a, b) => byName(a.addresses[0] ?? "", b.addresses[0] ?? ""),
    vcpus: (a, b) => a.vcpus - b.vcpus,
    memory: (a, b) => a.memory_mib - b.memory_mib,
    since: (a, b) => (a.since_ms ?? 0) - (b.since_ms ?? 0),
  };
  const order = orders[by];
  return (a, b) => (down ? order(b, a) : order(a, b)) || byName(a.name, b.name);
}

function termsOf(query: string): Term[] {
  const catalog = plain(query).split(/\s+/).filter(Boolean);
  return catalog.map((word) => {
    const field = FIELDS.find((field) => word.startsWith(`${field}:`)) ?? null;
    return { field, text: field ? word.slice(field.length + 1) : word };
  });
}

function has(row: VmRow, { field, text }: Term, names: Names): boolean {
  const host = () => (row.host === null ? "" : plain(names.hosts.get(row.host)?.name ?? ""));
  switch (field) {
    case "status":
      return plain(row.status).startsWith(text) || plain(names.status(row)).replaceAll(" ", "").startsWith(text);
    case "host":
      return host() === text;
    case "name":
      return plain(row.name).includes(text);
    case "address":
      return row.addresses.some((address) => address.startsWith(text));
    case null:
      return (
        plain(row.name).includes(text) ||
        row.addresses.some((address) => address.includes(text)) ||
        host().includes(text) ||
        (row.guest_host_name !== undefined && plain(row.guest_host_name).includes(text)) ||
        (row.guest_os !== undefined && plain(row.guest_os).includes(text)) ||
        row.id.startsWith(text)
      );
  }
}

/** Normalizes text, because a Korean syllable may be precomposed or decomposed. */
function plain(text: string): string {
  return text.normalize("NFC").toLowerCase();
}

function insert(rows: VmRow[], row: VmRow, order: Order, limit: number): void {
  const last = rows.at(-1);
  if (rows.length === limit && last && order(row, last) >= 0) return;
  let [low, high] = [0, rows.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    const other = rows[middle];
    if (other && order(row, other) >= 0) low = middle + 1;
    else high = middle;
  }
  rows.splice(low, 0, row);
  if (rows.length > limit) rows.pop();
}
