// Networks in the global search.

import assert from "node:assert/strict";
import { test } from "node:test";
import { openTab } from "../browser.ts";
import { tableOf } from "../table.ts";
import { heading, link, open, showOverlay } from "./fixture.ts";

test("global search finds a network, whose addresses link to their VMs", async () => {
  const { page, context, consoleErrors } = await open("/");
  await heading(page, "Overview").waitFor();
  await page.keyboard.press("Control+k");
  await page.getByRole("combobox").fill("lab");
  await page.getByRole("option", { name: "Network lab" }).click();
  await heading(page, "lab").waitFor();
  const rows = tableOf(page, "Addresses").locator("tbody");
  await link(rows, "db2").waitFor();
  await page.getByText(showOverlay("lab").ipv6_subnet ?? assert.fail("IPv6 is off"), { exact: true }).waitFor();
  await page.getByText("Address 10.231.1.50 on network lab assigned to NIC net0 of VM db1").waitFor();
  await page.getByLabel("VM, IP address, MAC address, host").fill("10.231.1.50");
  await link(rows, "db2").waitFor({ state: "detached" });
  assert.match(await rows.innerText(), /db1\s+10\.231\.1\.50\s+fd[0-9a-f:]+\s+net0\s+(?:[0-9a-f]{2}:){5}[0-9a-f]{2}\s+db1\.lab\.internal/);
  await link(rows, "db1").click();
  await heading(page, "db1").waitFor();
  await openTab(page, "Hardware");
  await link(tableOf(page, "NICs"), "default").click();
  await heading(page, "default").waitFor();
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});
