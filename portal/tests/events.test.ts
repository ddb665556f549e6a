// Failed requests on the Events page, on the VM's page and in the overview; severity and search.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { ERROR_KINDS, severityOf, WARNING_KINDS } from "../src/event-filter.ts";
import { button, axeViolations, launch, rootOn, visit } from "./browser.ts";
import { Site, until } from "./site.ts";

test("the portal and SNMP traps give an event the same severity", () => {
  const source = readFileSync("../hostd/service/src/webhooks/notification.rs", "utf8");
  // rustfmt wraps a long match arm before a `|`, or puts its value in a block.
  const joined = source.replace(/\n\s*\|/g, " |").replace(/=> \{\s*(Severity::\w+)\s*\}/g, "=> $1,");
  const lines = joined.split("\n");
  const kinds = (severity: string) =>
    lines.filter((line) => line.endsWith(`=> Severity::${severity},`)).flatMap((line) => line.match(/(?<=")[A-Z]\w+/g) ?? []);
  assert.deepEqual(new Set(kinds("Error")), new Set(ERROR_KINDS));
  assert.deepEqual(new Set(kinds("Warning")), new Set(WARNING_KINDS));
});

test("an overlay status is a warning only if it has errors or unreachable hosts", () => {
  const severity = (problems: object) => {
    const status = { public_key: null, errors: {}, unreachable_encrypted: [], unreachable_plain: [], ...problems };
    const position = { seq: 1, position: 0, cursor: "", origin: 1 };
    const event = { ...position, at: "", kind: "HostOverlayChanged", entities: ["host/1"], actor: "host/1", data: { host: 1, status } };
    return severityOf({ seq: 1, at: 0, actor: event.actor, address: null, events: [event] });
  };
  const statuses = [{}, { errors: { lab: "EPERM" } }, { unreachable_encrypted: [2] }, { unreachable_plain: [2] }];
  assert.deepEqual(statuses.map(severity), ["normal", "warning", "warning", "warning"]);
});

test("a rejected start is a warning that the search, the VM's history and the overview show", async (context) => {
  const site = await Site.create();
  context.after(() => site.close());
  const browser = await launch(site.first);
  context.after(() => browser.close());
  for (const name of ["huge1", "huge2"]) {
    site.first.quorate("vm", "create", name, "--kernel", site.image("kernel"), "--memory", "4TiB");
    assert.throws(() => site.first.quorate("vm", "start", name), /no host can run/);
  }
  const { page } = await visit(browser, { as: await rootOn(browser, site.first) });
  const lines = page.locator(".log > li");
  const failure = (name: string) => lines.filter({ hasText: `Warning: Request by root on n1 to start VM ${name} failed` });

  await page.goto(`${site.first.url}/events`);
  await failure("huge2").waitFor();
  await page.getByLabel("Search events").fill("HUGE1");
  await until("only the creation and the start of huge1 are listed", async () => assert.equal(await lines.count(), 2));
  await button(page, "Warnings and errors").click();
  await until("only the start is listed", async () => assert.equal(await lines.count(), 1));
  assert.match(await failure("huge1").innerText(), /no host can run VM huge1/);
  assert.deepEqual(await axeViolations(page), []);

  for (const path of ["/vms/huge1/events", "/"]) {
    await page.goto(site.first.url + path);
    await failure("huge1").waitFor();
  }

  site.first.quorate("vm", "delete", "huge2");
  await page.goto(`${site.first.url}/events`);
  await lines.filter({ hasText: "VM huge2 deleted" }).waitFor();
  await lines.filter({ hasText: "VM huge1 created" }).getByRole("link", { name: "huge1" }).waitFor();
  const korean = await visit(browser, { as: await rootOn(browser, site.first), language: "ko" });
  await korean.page.goto(`${site.first.url}/events`);
  await korean.page.getByText("huge2 가상 머신 삭제").waitFor();
});
