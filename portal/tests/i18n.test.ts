// Checks that the message catalogs cover the server's events, notices and rejection reasons.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { en } from "../src/i18n/en.tsx";
import { ko } from "../src/i18n/ko.tsx";
import { reasonInKorean } from "../src/i18n/reasons-ko.ts";

/** Returns the first capture of each match of `pattern` in the Rust sources below `dir`. */
function findInRust(dir: string, pattern: RegExp): string[] {
  const files = readdirSync(dir, { recursive: true, encoding: "utf8" }).filter((name) => name.endsWith(".rs"));
  const texts = files.map((name) => readFileSync(join(dir, name), "utf8"));
  return texts.flatMap((text) => [...text.matchAll(pattern)].map(([, capture = ""]) => capture));
}

test("every event kind has a message", () => {
  const kinds = findInRust("../statemachine/src", /^ {4}\d+ ([A-Z]\w+) (?:version \d+ )?level \d+/gm);
  assert.ok(kinds.length > 70, `too few matches in events.rs: ${kinds.join(" ")}`);
  assert.deepEqual(
    kinds.filter((kind) => !en.event(kind) || !ko.event(kind)),
    [],
  );
});

test("every notice and alarm has a Korean translation", () => {
  const dirs = [".", "api", "node", "agent", "service", "rest"].map((crate) => `../hostd/${crate}/src`);
  const codes = dirs.flatMap((dir) => findInRust(dir, /Message::new\(\s*"([a-z-]+)"/g));
  assert.ok(codes.length > 20, `too few matches in the sources: ${codes.join(" ")}`);
  assert.deepEqual(
    codes.filter((code) => !ko.messages[code]),
    [],
  );
});

test("VM state and scheduler rejection reasons have Korean translations", () => {
  const states = findInRust("../statemachine/src/decide", /wrong_state\(\w+, "([^"]+)"\)/g);
  const hosts = findInRust("../statemachine/src/scheduler", /Some\("([^"]+)"\.to_owned\(\)\)/g);
  assert.ok(states.length > 4 && hosts.length > 3, `too few matches in the sources: ${[...states, ...hosts].join("; ")}`);
  assert.deepEqual(
    [...states, ...hosts].filter((why) => /[a-z]{4}/.test(reasonInKorean(why))),
    [],
  );
  assert.equal(
    reasonInKorean("n1: in maintenance; n2: 2048 MiB requested, 12 of 1024 MiB free; and 3 more hosts"),
    "n1: 유지 보수 중; n2: 2048 MiB 필요, 1024 MiB 중 12 MiB 남음; 외 호스트 3대",
  );
});
