// The project that requests carry.

import assert from "node:assert/strict";
import { test } from "node:test";
import { clearProject, selectProject, withProjectParam } from "../src/projects/selection.ts";

test("a page whose reload was canceled keeps writing to the project that it shows", () => {
  let stored: string | null = "mango";
  Object.assign(globalThis, {
    sessionStorage: { getItem: () => stored, setItem: (_: string, name: string) => (stored = name), removeItem: () => (stored = null) },
    location: { pathname: "/new-vm", reload: () => undefined },
  });
  for (const next of [null, "lychee"]) {
    selectProject(next);
    assert.deepEqual([withProjectParam("/v1/vms"), stored], ["/v1/vms?project=mango", next]);
  }
  clearProject();
  assert.equal(withProjectParam("/v1/vms"), "/v1/vms");
});
