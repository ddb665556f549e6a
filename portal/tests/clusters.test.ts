// The cluster forms' knowledge of the API. `actions.test.ts` uses the forms in a browser.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { CPU_MODELS } from "../src/clusters/clusters.ts";
import { formatLimit, parseLimit } from "../src/clusters/limits.ts";

test("a cluster can select every CPU model but host-nested", () => {
  const models = readFileSync("../common/guest/src/cpu.rs", "utf8").match(/(?<=rename = ")[^"]+/g) ?? [];
  assert.deepEqual(new Set([...CPU_MODELS, "host-nested"]), new Set(models));
});

test("an empty limit is unlimited, and a mistyped one is invalid", () => {
  const memory = (text: string) => parseLimit("memory_mib", text);
  assert.deepEqual([" ", "0", " 1.5", "8GiB", "-1", "1,5", "9".repeat(20)].map(memory), [
    null,
    0,
    1536,
    undefined,
    undefined,
    undefined,
    undefined,
  ]);
  assert.equal(parseLimit("vcpus", "1.5"), undefined);
  assert.equal(parseLimit("storage_bytes", formatLimit("storage_bytes", 17 << 20)), 17 << 20);
});
