import assert from "node:assert/strict";
import { test } from "node:test";
import type { HostRow, VmRow } from "../src/rows.ts";
import { find, orderOf } from "../src/search.ts";

const vm = (name: string, more: Partial<VmRow> = {}): VmRow => ({
  id: name,
  name,
  status: "Up",
  cluster: 1,
  host: null,
  vcpus: 1,
  memory_mib: 512,
  addresses: [],
  ...more,
});
const hosts = new Map([[1, { id: 1, name: "n1" } as HostRow]]);
const names = { hosts, status: (row: VmRow) => (row.status === "Paused" ? "일시 정지" : row.status) };
const vms = [
  vm("web10"),
  vm("web2", { host: 1, addresses: ["10.0.3.17", "2001:db8::17"] }),
  vm("db1", { status: "Paused", memory_mib: 4096, guest_os: "Debian GNU/Linux 13" }),
  vm("서버"),
];
const found = (query: string, limit = 100, by: "name" | "memory" = "name", down = false) => {
  const { rows, count } = find(vms, query, names, orderOf({ by, down }, hosts), limit);
  return [rows.map((row) => row.name).join(" "), count];
};

test("names are sorted naturally and limited", () => {
  assert.deepEqual(found("web"), ["web2 web10", 2]);
  assert.deepEqual(found("", 2), ["db1 web2", 4]);
  assert.deepEqual(found("", 1, "memory", true), ["db1", 4]);
});

test("all terms must match, in any field or in the named field", () => {
  assert.deepEqual(found("WEB 2001:db8"), ["web2", 1]);
  assert.deepEqual(found("host:n1"), ["web2", 1]);
  assert.deepEqual(found("host:n"), ["", 0]);
  assert.deepEqual(found("debian 13"), ["db1", 1]);
});

test("a status matches by its API name and by its localized name", () => {
  assert.deepEqual(found("status:paused"), ["db1", 1]);
  assert.deepEqual(found("status:일시"), ["db1", 1]);
});

test("Hangul matches in any Unicode normalization form", () => {
  assert.deepEqual(found("서버".normalize("NFD")), ["서버", 1]);
});
