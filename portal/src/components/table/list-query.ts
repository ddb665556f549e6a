// Searches, filters, sorts and pages a list in the browser.

import { compareNames, firstSorted } from "../../search.ts";
import { type Column, columnId, filterId, textOf, valueOf } from "./columns.ts";

export const PAGE_SIZE = 50;

export interface ListQuery {
  search: string;
  /** The ID of a column, after `-` for descending order. Any other text keeps the order of the rows. */
  sort: string;
  /** Required values by filter ID. An empty one matches every row. */
  filters: Readonly<Record<string, string>>;
  /** Starts at 0. */
  page: number;
}

export interface ListPage<T> {
  rows: readonly T[];
  /** The number of matches on all pages. */
  total: number;
  page: number;
}

interface Options<T> {
  pageSize: number;
  searchText?: ((row: T) => string) | undefined;
}

export const firstPage = (sort: string): ListQuery => ({ search: "", sort, filters: {}, page: 0 });
export const lastPageOf = (total: number, pageSize: number) => Math.max(0, Math.ceil(total / pageSize) - 1);
export const isFiltered = ({ search, filters }: ListQuery) => search !== "" || Object.values(filters).some(Boolean);

/** Every other change returns to the first page. */
export const changeQuery = (query: ListQuery, change: Partial<ListQuery>): ListQuery => ({ ...query, page: 0, ...change });

export function pageOf<T>(allRows: readonly T[], columns: readonly Column<T>[], query: ListQuery, options: Options<T>): ListPage<T> {
  const { pageSize, searchText } = options;
  const matches = isFiltered(query) ? allRows.filter(matcherOf(columns, query, searchText)) : allRows;
  const page = Math.min(query.page, lastPageOf(matches.length, pageSize));
  const comparator = comparatorOf(columns, query.sort);
  return { rows: firstSorted(matches, comparator, (page + 1) * pageSize).rows.slice(page * pageSize), total: matches.length, page };
}

function matcherOf<T>(columns: readonly Column<T>[], { search, filters }: ListQuery, searchText: Options<T>["searchText"]) {
  const terms = search.toLowerCase().split(/\s+/);
  // The digits of a size or a time are not what the user sees.
  const searchableColumns = columns.filter(({ format }) => format === undefined || format === "number");
  const filteredColumns = columns.filter((column) => filters[filterId(column)]);
  return (row: T) => {
    const text = [...searchableColumns.map((column) => textOf(column, row)), searchText?.(row)].join(" ").toLowerCase();
    return (
      terms.every((term) => text.includes(term)) && filteredColumns.every((column) => textOf(column, row) === filters[filterId(column)])
    );
  };
}

function comparatorOf<T>(columns: readonly Column<T>[], sort: string): (a: T, b: T) => number {
  const sortColumn = columns.find((column) => columnId(column) === sort.replace(/^-/, ""));
  if (!sortColumn) return () => 0;
  const direction = sort.startsWith("-") ? -1 : 1;
  return (a, b) =>
    compare(valueOf(sortColumn, a), valueOf(sortColumn, b), direction) || compare(valueOf(columns[0], a), valueOf(columns[0], b), 1);
}

/** Empty cells come last in both directions. */
function compare(a: string | number | null, b: string | number | null, direction: number): number {
  if (a === b) return 0;
  if (a === null || b === null) return a === null ? 1 : -1;
  return direction * (typeof a === "number" && typeof b === "number" ? a - b : compareNames(String(a), String(b)));
}
