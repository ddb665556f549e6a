// Checks that the message catalogs cover the server's events and notices.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { ko } from "../src/i18n/ko.tsx";

/** Returns the first capture of each match of `pattern` in the Rust sources below `dir`, which may also be one file. */
function findInRust(dir: string, pattern: RegExp): string[] {
  const files = dir.endsWith(".rs") ? [dir] : readdirSync(dir, { recursive: true, encoding: "utf8" }).map((name) => join(dir, name));
  const texts = files.filter((path) => path.endsWith(".rs")).map((path) => readFileSync(path, "utf8"));
  return texts.flatMap((text) => [...text.matchAll(pattern)].map(([, capture = ""]) => capture));
}

test("every event kind has a Korean sentence", () => {
  const kinds = findInRust("../statemachine/src", /^ {4}\d+ ([A-Z]\w+) (?:version \d+ )?level \d+/gm);
  assert.ok(kinds.length > 70, `too few matches in events.rs: ${kinds.join(" ")}`);
  assert.deepEqual(
    kinds.filter((kind) => !ko.event[kind]),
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

test("the rules of VM states and the scheduler define no reason outside the tables", () => {
  assert.deepEqual(findInRust("../statemachine/src/decide", /wrong_state\(\w+, "([^"]+)"\)/g), []);
  assert.deepEqual(findInRust("../statemachine/src/scheduler", /Some\("([^"]+)"\.to_owned\(\)\)/g), []);
});

/** Field names, actors, parameters of reasons and snapshot descriptions. */
const PHRASES_WITHOUT_CODE = [
  "Makes the next backup incremental",
  "The data that this site had when another one took the VM over",
  "The disks before a live restore that was not completed",
  "The disks before a live restore, kept until that restore is complete",
  "a machine that is not a host",
  "bytes of user data",
  "given a memory target",
  "id in the directory",
  "name in the directory",
  "quorate disk detach {name} {vm_name}",
  "quorate vm set {vm_name} --cdrom none",
  "read-only or shareable disk",
  "root on host {host}",
  "the leader task on host {host}",
];

test("a rule takes every text of four or more words from the reason tables", () => {
  // Only the last alternative captures. The others skip unit tests, comments, characters, panic messages and lint reasons.
  const literal = /#\[cfg\(test\)\][^]*|\/\/.*|'(?:\\.|[^'\\])'|(?:expect\(|reason = )"[^"]*"|"((?:[^"\\]|\\[^])*)"/g;
  const phrases = findInRust("../statemachine/src/decide", literal).filter((text) => text.split(" ").length >= 4);
  assert.deepEqual([...new Set(phrases)].sort(), PHRASES_WITHOUT_CODE);
});
