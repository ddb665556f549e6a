// A list that the server searches, filters, sorts and pages, so that its length does not affect the browser.

import { useEffect, useState } from "react";
import { read } from "../../api.ts";
import { useLiveResource } from "../../item.ts";
import { changeQuery, firstPage, lastPageOf, type ListQuery, PAGE_SIZE } from "./list-query.ts";

const SEARCH_DEBOUNCE_MS = 150;

export interface ServerList<T> {
  /** The current page. */
  value: T[] | null;
  error: Error | null;
  /** The number of matches on all pages. */
  total: number;
  query: ListQuery;
  change: (change: Partial<ListQuery>) => void;
}

interface PageResponse<T> {
  items: T[];
  total: number;
}

/** The host sorts all matches for each page, so a long list is refreshed less often. */
const countMatches = ({ total }: { total: number }) => total;

function pagePath(path: string, { search, sort, filters, page }: ListQuery): string {
  const parameters = new URLSearchParams({ limit: String(PAGE_SIZE), offset: String(page * PAGE_SIZE) });
  if (sort !== "" && sort !== "none") parameters.set("sort", sort);
  if (search !== "") parameters.set("q", search);
  for (const [field, value] of Object.entries(filters)) if (value !== "") parameters.append("filter", `${field}:${value}`);
  return `${path}${path.includes("?") ? "&" : "?"}${parameters}`;
}

/** Without a `path` nothing is read. The order `none` is the route's own. */
export function useServerList<T>(path: string | null, initialSort = "name"): ServerList<T> {
  const [query, setQuery] = useState(firstPage(initialSort));
  const [search, setSearch] = useState("");
  useEffect(() => {
    const timer = setTimeout(() => setSearch(query.search.trim()), SEARCH_DEBOUNCE_MS);
    return () => clearTimeout(timer);
  }, [query.search]);
  const { value, error } = useLiveResource<PageResponse<T>>(path && pagePath(path, { ...query, search }), countMatches, read);

  // The previous page stays until the next one arrives, so that the table does not flicker or lose the focus.
  const [previous, setPrevious] = useState({ path, value });
  if (value && value !== previous.value) setPrevious({ path, value });
  const displayedPage = value ?? (previous.path === path && !error ? previous.value : null);

  const lastPage = value ? lastPageOf(value.total, PAGE_SIZE) : query.page;
  if (query.page > lastPage) setQuery({ ...query, page: lastPage });
  return {
    value: displayedPage?.items ?? null,
    error,
    total: displayedPage?.total ?? 0,
    query,
    change: (change) => setQuery(changeQuery(query, change)),
  };
}
