import assert from "node:assert/strict";
import { test } from "node:test";
import { refreshIntervalMs } from "../src/refresh-interval.ts";
import { shellQuote, sanitizeJson } from "../src/sanitize.ts";
import { SseParser } from "../src/sse.ts";
import type { Rows, VmRow } from "../src/rows.ts";
import { applyChanges, EMPTY_SITE } from "../src/site.ts";

test("frames do not depend on the chunk boundaries of the stream", () => {
  const text = 'event: rows\ndata: {"a":1}\n\n: a comment\n\nevent: synced\ndata: 1\ndata: 2\n\nevent: rows\ndata: not yet';
  const whole = new SseParser().push(text);
  assert.deepEqual(whole, [
    { event: "rows", data: '{"a":1}' },
    { event: "synced", data: "1\n2" },
  ]);
  for (let size = 1; size < 20; size += 1) {
    const frames = new SseParser();
    const chunks = text.match(new RegExp(`[^]{1,${size}}`, "g")) ?? [];
    assert.deepEqual(
      chunks.flatMap((chunk) => frames.push(chunk)),
      whole,
      `chunks of ${size}`,
    );
  }
});

test("a row replaces the row with the same id, and unchanged data keeps its identity", () => {
  const row = (id: string, name: string) => ({ id, name }) as VmRow;
  const rows = (seq: number, more: Partial<Rows>): Rows => ({ seq, at: 0, ...more });
  const before = applyChanges(EMPTY_SITE, [rows(1, { vms: [row("a", "old"), row("b", "b")] })]);
  const after = applyChanges(before, [rows(2, { vms: [row("a", "new")] }), rows(3, { gone: { vms: ["b"] } })]);
  assert.deepEqual([...after.vms.values()], [row("a", "new")]);
  assert.equal(after.seq, 3);
  assert.equal(after.hosts, before.hosts);
  assert.equal(before.vms.size, 2, "the previous state is not mutated");
});

test("bidi and invisible characters are replaced", () => {
  assert.equal(sanitizeJson("safe\u202egnp.exe"), "safe\ufffdgnp.exe");
  assert.equal(sanitizeJson("한국어 büro"), "한국어 büro");
});

test("a name is quoted as one shell argument", () => {
  assert.equal(shellQuote("web-1.büro"), "web-1.büro");
  assert.equal(shellQuote("a'; rm b"), "'a'\\''; rm b'");
});

test("a long list is refreshed less often, except after the user's own write", () => {
  assert.deepEqual(
    [0, 1_000, 20_000, 60_000].map((entries) => refreshIntervalMs(entries, Infinity)),
    [1_000, 1_000, 20_000, 30_000],
  );
  assert.deepEqual(
    [0, 6_000, 600_000].map((sinceWriteMs) => refreshIntervalMs(20_000, sinceWriteMs)),
    [1_000, 3_000, 20_000],
  );
});
