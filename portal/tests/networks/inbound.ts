// The API address, floating IP addresses and port forwards.

import assert from "node:assert/strict";
import { test } from "node:test";
import { button, openTab } from "../browser.ts";
import { SPARE_ADDRESS } from "../browser-namespace.ts";
import { rowAction, rowNames, rowOf } from "../table.ts";
import { confirm, heading, link, listFloatingIps, listForwards, open, quorate, select, signIn, submit, textbox } from "./fixture.ts";

test("the API address is set, a floating IP address is allocated and moved, and a port is forwarded", async () => {
  const { page, context, dialog } = await open("/networks");
  await link(page, "Inbound access").click();
  await button(page, "Set API address").click();
  await textbox(dialog, "IP address").fill(SPARE_ADDRESS);
  await submit(page, `quorate site address set ${SPARE_ADDRESS}`);

  await button(page, "Add floating IP range").click();
  await textbox(dialog, "Subnet").fill("192.0.2.0/24");
  await textbox(dialog, "First address").fill("192.0.2.100");
  await textbox(dialog, "Last address").fill("192.0.2.109");
  await textbox(dialog, "Gateway").fill("192.0.2");
  assert.ok(await dialog.locator("[type=submit]").isDisabled(), "a mistyped gateway must not become none");
  await textbox(dialog, "Gateway").fill("192.0.2.1");
  await submit(page, "quorate network floating range set office 192.0.2.100-192.0.2.109 --subnet 192.0.2.0/24 --gateway 192.0.2.1");

  await button(page, "Allocate floating IP").click();
  await select(dialog, "VM").selectOption("db1");
  await select(dialog, "NIC").selectOption("net1");
  await submit(page, "quorate network floating create db1/net1 --network office");
  await rowAction(page, "192.0.2.100", "Move");
  await select(dialog, "VM").selectOption("web1");
  await confirm(page, "quorate network floating attach 192.0.2.100 web1/net0");
  assert.deepEqual(listFloatingIps(), [["192.0.2.100", "web1", "net0"]]);

  await button(page, "Add port forward").click();
  await select(dialog, "VM").selectOption("bridged");
  await dialog.getByRole("alert").getByText("This VM has no NIC on an overlay network.").waitFor();
  await select(dialog, "VM").selectOption("db1");
  await select(dialog, "NIC").selectOption("net1");
  await select(dialog, "Protocol").selectOption("udp");
  await textbox(dialog, "Guest port").fill("53");
  await textbox(dialog, "Host port").fill("5300");
  await dialog.getByText("Port udp/5300 forwarded to port 53 of NIC net1 of VM db1").waitFor();
  assert.deepEqual(listForwards(), [], "the preview is a dry run");
  await submit(page, "quorate network forward create udp/5300 db1/net1:53");
  assert.deepEqual(listForwards(), [["udp", 5300, "db1", "net1", 53]]);

  await link(page.getByLabel("Port forwards", { exact: true }), "db1").click();
  await heading(page, "db1").waitFor();
  await openTab(page, "Hardware");
  await page.getByText("10.231.2.60:53", { exact: true }).waitFor();
  assert.equal(await page.getByLabel("Floating IP addresses").count(), 0, "the page omits the addresses of other VMs");
  await context.close();
});

test("a project member allocates and deletes a floating IP address, and sees no others", async () => {
  quorate("project create team --cluster Default --network office");
  const { page, context, consoleErrors } = await signIn("tina", "admin --project team");
  await link(page, "Inbound access").click();
  await button(page, "Allocate floating IP").click();
  await confirm(page, "quorate network floating create --network office");
  await rowOf(page, "192.0.2.101").waitFor();
  assert.deepEqual(await rowNames(page), ["192.0.2.101"]);
  await rowAction(page, "192.0.2.101", "Delete");
  await confirm(page, "quorate network floating delete 192.0.2.101");
  assert.deepEqual([listFloatingIps(), consoleErrors()], [[["192.0.2.100", "web1", "net0"]], []]);
  await context.close();
  quorate("project delete team");
});
