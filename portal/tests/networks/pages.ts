// The network pages: bulk actions, accessibility and problems.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { NetworkView } from "../../src/networks/networks.ts";
import { axeViolations, button, visit } from "../browser.ts";
import { until } from "../site.ts";
import { rowOf } from "../table.ts";
import { assertAccessibleAndFits, browser, link, listNames, open, quorate, root, sheet, showNetwork, site } from "./fixture.ts";

test("a bulk deletion names its security groups, and reports the one that is in use", async () => {
  for (const name of ["old-10", "old-2"]) quorate(`security-group create ${name}`);
  const { page, context, dialog } = await open("/security-groups");
  for (const name of ["web", "old-10", "old-2"]) await rowOf(page, name).getByRole("checkbox").check();
  await button(page, "Delete").click();
  await dialog.waitFor();
  assert.deepEqual(await dialog.getByRole("listitem").allInnerTexts(), ["old-2", "old-10", "web"]);
  await dialog.locator("[type=submit]").click();
  await page
    .getByRole("status")
    .getByText(/^web: .*in use/)
    .waitFor();
  await until("the unused groups are deleted", () => assert.deepEqual(listNames("security-group"), ["db", "web"]));
  await context.close();
});

test("network pages are accessible and fit a phone", async () => {
  for (const options of [{}, { theme: "dark" }, { width: 320 }, { theme: "dark", language: "ko", width: 320 }] as const) {
    const { page, context, consoleErrors } = await visit(browser, { ...options, as: root });
    for (const [path, loaded] of [
      ["/networks", "[data-row]"],
      ["/networks/lab", ".log li"],
      ["/networks/office", ".log li"],
      ["/security-groups", "[data-row]"],
      ["/security-groups/web", ".log li"],
      ["/inbound-access", "[data-table=floating-ips] [data-row]"],
      ["/vms/isolated/hardware", "[data-table=vm-nics] [data-row]"],
      ["/new-vm", "option[value='network:lab']"],
    ] as const) {
      await page.goto(site.first.url + path);
      await page.locator(loaded).first().waitFor({ state: "attached" });
      await assertAccessibleAndFits(page, path);
    }
    assert.deepEqual(consoleErrors(), []);
    await context.close();
  }
});

test("a network's problems are listed as plain text", async () => {
  const message = "<img src=x onerror=alert(1)> cannot create the bridge";
  const items: NetworkView[] = [{ ...showNetwork("lab"), problems: [{ host_name: "n1", message }] }];
  const { page, context } = await visit(browser, { as: root });
  // The response is mocked, because the test cannot make a network fail on a host.
  await page.route("**/v1/networks", (route) => route.fulfill({ json: { applied_seq: 1, items } }));
  await page.goto(`${site.first.url}/networks`);
  await rowOf(page, "lab").getByText(message).waitFor();
  assert.equal(await link(rowOf(page, "lab"), "n1").getAttribute("href"), "/hosts/n1");
  assert.equal(await page.locator("img").count(), 0);
  assert.deepEqual(await axeViolations(page), []);
  await sheet.take(page, "problems");
  await context.close();
});
