// Checks the translations of reasons against the tables in statemachine/src/reasons.

import assert from "node:assert/strict";
import { globSync, readdirSync, readFileSync } from "node:fs";
import { test } from "node:test";
import { fieldOfError, REMEDY_BY_CODE, replaceCliHints } from "../src/admin/errors.ts";
import { ApiError, type Problem } from "../src/api.ts";
import { ko } from "../src/i18n/ko.tsx";
import { PLACEHOLDER, resolvedReasonCount, rewriteReason, STORED_REASONS } from "../src/i18n/reason.ts";
import { reasonsInKorean } from "../src/i18n/reasons-ko.ts";
import { FENCE_DEVICE_REASONS, needsFenceDevice } from "../src/overview/alert-groups.ts";
import type { Language } from "../src/settings.ts";
import { SUGGESTIONS } from "../src/vms/rejection.ts";

type Templates = Readonly<Record<string, string>>;

const TABLES = "../statemachine/src/reasons";
const ROW = /^ {4}(\w+)(?:\([^)]*\))? =\s+"((?:[^"\\]|\\[^])*)";/gm;
const rows = readdirSync(TABLES).flatMap((file) => [...readFileSync(`${TABLES}/${file}`, "utf8").matchAll(ROW)]);
const english: Templates = Object.fromEntries(rows.map(([, name = "", text = ""]) => [name.toLowerCase().replaceAll("_", "-"), text]));
const translations: Record<Exclude<Language, "en">, Templates> = { ko: reasonsInKorean };

function parametersByCode(templates: Templates) {
  const namesIn = (text: string) => new Set([...text.matchAll(PLACEHOLDER)].map(([, , name]) => name));
  return Object.fromEntries(Object.entries(templates).map(([code, text]) => [code, namesIn(text)]));
}

test("every reason has a translation with the same parameters in every language", () => {
  for (const templates of Object.values(translations)) assert.deepEqual(parametersByCode(templates), parametersByCode(english));
});

test("the stored reasons are those of the server", () => {
  for (const [code, text] of Object.entries(STORED_REASONS)) assert.equal(text, english[code]);
});

test("the codes that forms act on are those of the server", () => {
  const files = globSync("src/**/*.tsx");
  const keys = files.flatMap((file) => [...readFileSync(file, "utf8").matchAll(/"why:([\w-]+)"/g)]);
  assert.ok(keys.length > 0);
  for (const [, code = ""] of keys) assert.ok(code in english, code);
  for (const [, codes] of SUGGESTIONS) for (const code of codes) assert.ok(code in english, code);
});

test("a step of the portal replaces the advice of a reason, whatever its wording", () => {
  for (const code of Object.keys(REMEDY_BY_CODE)) assert.match(english[code] ?? "", /; /, code);
  const why = "it runs; reworded; EIO";
  const params = { why, "why.code": "list", "why.0": "it runs; reworded", "why.0.code": "vm-not-stopped", "why.1": "EIO" };
  assert.equal(replaceCliHints(why, ko.admin, params), `it runs; ${ko.admin.remedies.stopVm}; EIO`);
});

test("an error goes to a form field by its field or its codes", () => {
  const fields = { ca: ["CA certificate"], password: ["why:ldap-bind-rejected"], address: ["directory-failed"] };
  const fieldOf = (params: Record<string, string>) => {
    const problem: Problem = { type: "urn:quorate:problem:directory-failed", title: "", status: 502, detail: "certificate", params };
    return fieldOfError(new ApiError(problem), fields);
  };
  assert.equal(fieldOf({ field: "CA certificate" }), "ca");
  assert.equal(fieldOf({ "why.code": "with-subject", "why.why.code": "ldap-bind-rejected" }), "password");
  assert.equal(fieldOf({}), "address");
});

test("a reason is translated by its code, and parameters are inserted verbatim", () => {
  const first = { "why.0": "reworded", "why.0.code": "host-lacks-label", "why.0.label": "{label}$&" };
  assert.equal(ko.reason({ why: "reworded; EIO", "why.code": "list", ...first, "why.1": "EIO" }), "{label}$& 레이블 없음; EIO");
});

test("a reason with an unknown code or a missing parameter stays in English", () => {
  for (const code of ["from-a-newer-host", "host-lacks-label"]) assert.equal(ko.reason({ why: "text", "why.code": code }), "text");
});

test("a form replaces the command in a translated reason with its own step", () => {
  const reason = { why: "it runs; run `quorate vm stop web`", "why.code": "vm-not-stopped", "why.vm": "web" };
  const shown = ko.reason(rewriteReason(reason, (text) => replaceCliHints(text, ko.admin, reason)));
  assert.equal(shown, `이 작업을 하려면 중지되어 있어야 합니다. ${ko.admin.remedies.stopVm}`);
});

test("the code of a text is requested once", async (context) => {
  const body = JSON.stringify({ params: { why: "text", "why.code": "host-in-maintenance" } });
  const fetched = context.mock.fn(() => Promise.resolve(new Response(body)));
  globalThis.fetch = fetched;
  assert.deepEqual(["text", "text"].map(ko.reason), ["text", "text"]);
  await new Promise<void>((resolve) => resolvedReasonCount.subscribe(resolve));
  assert.deepEqual([ko.reason("text"), fetched.mock.callCount()], ["유지 보수 중", 1]);
});

test("an alert offers a fence device by the code of its reason", async () => {
  for (const code of FENCE_DEVICE_REASONS) assert.ok(code in english, code);
  const body = JSON.stringify({ params: { "why.code": "list", "why.1.code": "add-fence-device" } });
  globalThis.fetch = () => Promise.resolve(new Response(body));
  const alert = { code: "ha-unprotected-on-host", params: { host: "n1", why: "any wording" }, text: "" };
  assert.equal(needsFenceDevice(alert), false);
  await new Promise<void>((resolve) => resolvedReasonCount.subscribe(resolve));
  assert.equal(needsFenceDevice(alert), true);
});
