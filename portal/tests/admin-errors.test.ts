// Checks the errors of the administration forms against the sentences in the server's sources.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { replaceCliHints } from "../src/admin/errors.ts";
import { adminInEnglish } from "../src/i18n/admin-en.ts";

const SOURCES = [
  ...["power", "upgrade", "affinity", "webhook", "storage/domain", "storage/pool"].map((name) => `statemachine/src/decide/${name}.rs`),
  ...["power", "domains", "webhooks"].map((name) => `hostd/service/src/operations/${name}.rs`),
  "hostd/api/src/affinity.rs",
];

const TABLES = ["host", "network", "placement", "request", "storage", "vm"]
  .map((name) => readFileSync(`../statemachine/src/reasons/${name}.rs`, "utf8"))
  .join("");

/** The row that defines a reason. */
const rowOf = (name: string) => new RegExp(String.raw`^ {4}${name}\b[^]*?";$`, "m").exec(TABLES)?.[0] ?? "";

/** The string literals, with a sample value for each placeholder. */
const sentences = SOURCES.flatMap((path) => {
  const code = readFileSync(`../${path}`, "utf8")
    .replace(/^ *\/\/.*/gm, "")
    .replace(/reasons::(\w+)/g, (_, name: string) => rowOf(name));
  const literals = [...code.matchAll(/"((?:[^"\\]|\\[^])*)"/g)].map(([, text = ""]) => text.replace(/\\\n */g, ""));
  return literals.map((text) => text.replace("{guests}", "2 guests").replace(/\{\w*(?::\?)?\}/g, "7"));
});

test("no error of an administration form names a CLI command or flag", () => {
  const namesCli = (text: string) => /quorate [a-z]|[ (]--[a-z]/.test(text);
  assert.ok(sentences.filter(namesCli).length > 15, "too few matches in the sources");
  assert.deepEqual(sentences.map((text) => replaceCliHints(text, adminInEnglish)).filter(namesCli), []);
  const reason = { why: "VM web1 is using it; run `quorate vm stop web1`", "why.code": "domain-used-by-vm" };
  assert.equal(replaceCliHints(reason.why, adminInEnglish, reason), "VM web1 is using it; shut that VM down first");
  assert.equal(replaceCliHints("no domain is active; see `quorate storage list`; retry", adminInEnglish), "no domain is active; retry");
});
