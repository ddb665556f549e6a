// The browser's part of the VM search: sorting, building searches, and following a host's responses.

import assert from "node:assert/strict";
import { test } from "node:test";
import { NetworkError } from "../src/api.ts";
import { LiveSearch } from "../src/live-search.ts";
import type { VmRow } from "../src/rows.ts";
import { vmRowsByIds, vmSearchUrl, splitStatusFilter } from "../src/search.ts";
import { until } from "./site.ts";

const vm = (name: string): [string, VmRow] => [
  name,
  { id: name, name, status: "Up", cluster: 1, host: null, vcpus: 1, memory_mib: 512, addresses: [] },
];
const vms = new Map([vm("web10"), vm("web2"), vm("db1")]);

test("a found ID without a row is skipped", () => {
  const names = (ids: string[] | null) => vmRowsByIds(vms, ids).map((row) => row.name);
  assert.deepEqual(names(["web10", "not streamed yet", "web2"]), ["web10", "web2"]);
  assert.deepEqual(names(null), ["web10", "web2", "db1"]);
});

test("a link searches for exactly one name", () => {
  const query = (tag: string) => new URLSearchParams(vmSearchUrl("tag", tag).split("?")[1]).get("q");
  assert.deepEqual(["c++", "or", "운영"].map(query), ["tag=c++", 'tag="or"', "tag=운영"]);
});

test("a status filter leaves the rest of a search valid and unchanged in meaning", () => {
  for (const [query, status, rest] of [
    ["", null, ""],
    ["STATUS:Up web", "Up", "web"],
    ["name=web* and status=down and tag=prod", "Down", "name=web* and tag=prod"],
    ["status=paused and web", "Paused", "web"],
    ["not status=up", null, "not status=up"],
    ["tag=a or status=up", null, "(tag=a or status=up)"],
    ["(tag=a or tag=b) status=up", "Up", "(tag=a or tag=b)"],
    ['description="up or  status=up"', null, 'description="up or  status=up"'],
  ] as const) {
    assert.deepEqual(splitStatusFilter(query), { status, rest }, query);
  }
});

/** A search whose requests the test settles. The mock host ignores aborts, like a response that has already arrived. */
function mockSearch() {
  const requests: { query: string; resolve: (ids: string[]) => void; reject: (error: Error) => void }[] = [];
  const host = {
    seq: 1,
    version: () => host.seq,
    waitForRefresh: () => new Promise<void>((done) => setTimeout(done, 1)),
    find: (query: string) => new Promise<string[]>((resolve, reject) => requests.push({ query, resolve, reject })),
  };
  const search = new LiveSearch("", host, { debounce: 1, error: 20 });
  const states: unknown[] = [];
  search.state.subscribe(() => states.push(search.state.value.failure?.error.message ?? search.state.value.matches?.ids));
  let stop: (() => void) | undefined;
  const type = (query: string) => {
    stop?.();
    stop = search.watchQuery(query);
  };
  const nextRequest = () => until("a request is sent", () => requests.shift() ?? assert.fail());
  const shown = (...expected: unknown[]) => until("the states are published", () => assert.deepEqual(states, expected));
  return { host, search, requests, type, nextRequest, shown };
}

test("a search is debounced, ignores a stale response, and repeats only after a change", async (context) => {
  const { host, requests, type, nextRequest, shown } = mockSearch();
  context.after(() => type(""));
  for (const query of ["w", "we"]) type(query);
  const stale = await nextRequest();
  type("web");
  const current = await nextRequest();
  assert.deepEqual([stale.query, current.query], ["we", "web"]);
  current.resolve(["web1"]);
  stale.resolve(["web1", "west"]);
  await shown(["web1"]);
  assert.equal(requests.length, 0);
  host.seq += 1;
  (await nextRequest()).resolve(["web1", "web2"]);
  await shown(["web1"], ["web1", "web2"]);
});

test("a search error appears only if the user stops typing, and a network error is retried", async (context) => {
  const { search, type, nextRequest, shown } = mockSearch();
  context.after(() => type(""));
  type("tag=");
  (await nextRequest()).reject(new Error("no value"));
  // The search receives the error before the next keystroke.
  await Promise.resolve();
  type("tag=prod");
  (await nextRequest()).reject(new NetworkError("no response"));
  (await nextRequest()).resolve(["web1"]);
  await shown("no response", ["web1"]);
  type("tag=prod (");
  (await nextRequest()).reject(new Error("not closed"));
  await shown("no response", ["web1"], "not closed");
  assert.deepEqual(search.state.value.matches, { query: "tag=prod", ids: ["web1"] });
});
