// Sorts the results of a VM search, and builds searches for links and filters. Only hosts evaluate a search: see
// `live-search.ts`.

import { VM_STATUSES, type VmRow, type VmStatus } from "./rows.ts";
import type { Site } from "./site.ts";

export interface SearchResults<T> {
  rows: T[];
  /** The total number of matches; `rows` holds the first ones. */
  count: number;
}

type Comparator<T> = (a: T, b: T) => number;

/** Returns the rows with these IDs, or all rows for `null`. An ID has no row if the stream is ahead or behind. */
export function vmRowsByIds(vms: Site["vms"], ids: readonly string[] | null): VmRow[] {
  return ids ? ids.flatMap((id) => vms.get(id) ?? []) : [...vms.values()];
}

/** A partial sort: of 20,000 rows, most are compared only with the last of the first `limit`. */
export function firstSorted<T>(items: readonly T[], compare: Comparator<T>, limit: number): SearchResults<T> {
  const rows: T[] = [];
  for (const row of items) insertSorted(rows, row, compare, limit);
  return { rows, count: items.length };
}

/** Natural sort order: 2 before 10. */
export const compareNames = new Intl.Collator(undefined, { numeric: true }).compare;

const isKeyword = (word: string | undefined, keyword: string) => word?.toLowerCase() === keyword;

/** The path of the list of the VMs whose `field` is `name`. */
export function vmSearchUrl(field: "tag" | "host" | "cluster", name: string): string {
  const value = isKeyword(name, "and") || isKeyword(name, "or") ? `"${name}"` : name;
  return `/vms?q=${encodeURIComponent(`${field}=${value}`)}`;
}

/** The status that `query` requires, if any, and the rest of it, to which another condition can be appended. */
export function splitStatusFilter(query: string): { status: VmStatus | null; rest: string } {
  const terms = topLevelTerms(query);
  // `and` binds more tightly than `or`.
  if (terms.some((term) => isKeyword(term, "or"))) return { status: null, rest: `(${terms.join(" ")})` };
  for (const [position, term] of terms.entries()) {
    const value = /^status[:=](\w+)$/i.exec(term)?.[1];
    const status = VM_STATUSES.find((it) => isKeyword(value, it.toLowerCase()));
    if (status === undefined || isKeyword(terms[position - 1], "not")) continue;
    const conjunction = position === 0 ? 1 : position - 1;
    const remainingTerms = terms.filter((other, index) => index !== position && !(index === conjunction && isKeyword(other, "and")));
    return { status, rest: remainingTerms.join(" ") };
  }
  return { status: null, rest: terms.join(" ") };
}

/** Splits at the spaces outside quotation marks and parentheses. */
function topLevelTerms(query: string): string[] {
  const terms: string[] = [];
  let [term, depth] = ["", 0];
  for (const token of query.match(/"[^"]*"|'[^']*'|[^]/g) ?? []) {
    if (token === "(" || token === ")") depth += token === "(" ? 1 : -1;
    if (depth > 0 || token.trim() !== "") term += token;
    else {
      terms.push(term);
      term = "";
    }
  }
  return [...terms, term].filter(Boolean);
}

function insertSorted<T>(rows: T[], row: T, compare: Comparator<T>, limit: number): void {
  const last = rows.at(-1);
  if (rows.length === limit && last !== undefined && compare(row, last) >= 0) return;
  let [low, high] = [0, rows.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    const middleRow = rows[middle];
    if (middleRow !== undefined && compare(row, middleRow) >= 0) low = middle + 1;
    else high = middle;
  }
  rows.splice(low, 0, row);
  if (rows.length > limit) rows.pop();
}
