// Keeps the results of a VM search current. The host evaluates the search, so the CLI and the portal have one language.

import { useEffect, useState } from "react";
import { isTransient, readItem } from "./api.ts";
import { withPointInTime } from "./point-in-time.ts";
import { waitForRefresh } from "./refresh.ts";
import { Signal, useSignal } from "./signal.ts";
import { site, sleep, streamState } from "./stream.ts";
import { selectedProject } from "./projects/selection.ts";

export interface Matches {
  query: string;
  /** `null` if the query is empty, which matches every VM. */
  ids: readonly string[] | null;
}

export interface SearchState {
  /** The last successful search, which stays while a later one is pending or has failed. `null` before the first. */
  matches: Matches | null;
  failure: { query: string; error: Error } | null;
}

interface SearchSource {
  find: (query: string, signal: AbortSignal) => Promise<string[]>;
  /** Changes whenever the results may have changed. */
  version: () => number;
  waitForRefresh: (signal: AbortSignal) => Promise<void>;
}

/** `error`: an incomplete query such as `tag=` is invalid, so its error waits until the user has stopped typing. */
const DELAYS_MS = { debounce: 120, error: 700 };

const ALL_VMS: SearchState = { matches: { query: "", ids: null }, failure: null };

/** The rows include all projects, so only a host can list the VMs of the selected one. */
const matchesAll = (query: string) => query === "" && selectedProject() === null;

export class LiveSearch {
  readonly state: Signal<SearchState>;

  constructor(
    initialQuery: string,
    private readonly source: SearchSource,
    private readonly delaysMs = DELAYS_MS,
  ) {
    this.state = new Signal(matchesAll(initialQuery) ? ALL_VMS : { matches: null, failure: null });
  }

  /** Searches for `query`, and again after changes, until the returned function is called. */
  watchQuery(query: string): () => void {
    const stop = new AbortController();
    if (matchesAll(query)) this.state.set(ALL_VMS);
    else void this.searchLoop(query, stop.signal);
    return () => stop.abort();
  }

  private async searchLoop(query: string, signal: AbortSignal): Promise<void> {
    const publish = (change: Partial<SearchState>) => {
      if (!signal.aborted) this.state.set({ ...this.state.value, ...change });
    };
    let searchedVersion: number | null = null;
    await sleep(this.delaysMs.debounce, signal);
    while (!signal.aborted) {
      const version = this.source.version();
      try {
        if (version !== searchedVersion) publish({ matches: { query, ids: await this.source.find(query, signal) }, failure: null });
        searchedVersion = version;
      } catch (error) {
        await sleep(this.delaysMs.error, signal);
        publish({ failure: { query, error: error as Error } });
        if (!isTransient(error)) return;
      }
      await this.source.waitForRefresh(signal);
    }
  }
}

/** A search builds no views, so it scans this many VMs in the time that a list takes for one entry. */
const VMS_PER_SCANNED_ENTRY = 4;

const API_SEARCH_SOURCE: SearchSource = {
  find: (search, signal) => {
    // While updates are paused, the results must match the rows that the page still shows.
    const at = streamState.value.freshness === "paused" && { at: String(site.value.seq) };
    return readItem<string[]>(withPointInTime(`/v1/search/vms?${new URLSearchParams({ search, ...at })}`), signal);
  },
  // The seq also covers fields that no row has, such as the description.
  version: () => site.value.seq,
  waitForRefresh: (signal) => waitForRefresh(site.value.vms.size / VMS_PER_SCANNED_ENTRY, signal),
};

/** `isPending`: the state still belongs to an earlier query. */
export function useVmSearch(input: string): SearchState & { isPending: boolean } {
  const query = input.trim();
  const [search] = useState(() => new LiveSearch(query, API_SEARCH_SOURCE));
  useEffect(() => search.watchQuery(query), [search, query]);
  const state = useSignal(search.state);
  return { ...state, isPending: (state.failure ?? state.matches)?.query !== query };
}
