// What each role can read and change.

import assert from "node:assert/strict";
import { test } from "node:test";
import { button } from "../browser.ts";
import { enabledActions, rowOf, tableOf } from "../table.ts";
import { checkbox, link, quorate, select, signIn, site } from "./fixture.ts";

test("a site viewer can read networks and security groups but not change them", async () => {
  const { page, context, consoleErrors } = await signIn("vera", "viewer");
  await page.goto(`${site.first.url}/networks`);
  const assertBlocked = async (buttons: string[], rows: string[]) => {
    for (const name of buttons) assert.ok(await button(page, name).isDisabled(), name);
    for (const name of rows) assert.deepEqual(await enabledActions(page, name), [], name);
    assert.equal(await page.getByRole("checkbox").count(), 0, "no row can be selected");
  };
  await assertBlocked(["Create network"], ["lab"]);
  await link(page, "lab").click();
  await link(tableOf(page, "Addresses"), "db1").waitFor();
  for (const name of ["Edit", "Delete"]) assert.ok(await button(page, name).isDisabled(), name);
  await link(page.getByRole("navigation"), "Networks").click();
  await page.getByText("2 of 16 addresses").waitFor();
  await assertBlocked(["Adopt bridge", "Set role"], ["Default"]);
  await link(page, "office").click();
  await link(tableOf(page, "NICs"), "isolated").waitFor();
  await assertBlocked(["Check", "Create profile"], ["router"]);
  await link(page, "Floating IP addresses").click();
  for (const text of ["udp/5300", "192.0.2.100", "1 of 10 addresses", "Eligible hosts"])
    await page.getByText(text, { exact: true }).waitFor();
  await assertBlocked(
    ["Add port forward", "Allocate floating IP", "Edit API address", "Delete API address"],
    ["udp/5300", "192.0.2.100", "floating IP range of office"],
  );
  await link(page.getByRole("navigation"), "Networks").click();
  await link(page, "Security groups").click();
  await assertBlocked(["Create security group"], ["web"]);
  await link(page, "web").click();
  await link(page, "Group db").waitFor();
  await assertBlocked(["Add rule"], ["in udp"]);
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("a cluster admin can select a network and groups for a new VM, and edit a NIC", async () => {
  const { page, context, consoleErrors } = await signIn("carl", "admin --cluster Default");
  await page.goto(`${site.first.url}/new-vm`);
  assert.equal(await select(page, "Network").inputValue(), "network:default");
  await checkbox(page, "web").waitFor();
  await page.goto(`${site.first.url}/vms/web1/hardware`);
  await button(page, "Edit: net0").click();
  await checkbox(page.getByRole("dialog"), "db").waitFor();
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("a VM's user sees its address and groups, and the portal requests no list of the site", async () => {
  quorate("vm nic db1 net0 --groups db");
  const { page, context, consoleErrors } = await signIn("uma", "admin --vm db1");
  const requests: string[] = [];
  page.on("request", (request) => requests.push(request.url()));
  await page.goto(`${site.first.url}/vms/db1/hardware`);
  await rowOf(page, /lab/).getByText("10.231.1.50").waitFor();
  assert.equal(await link(page, "lab").count(), 0);
  await tableOf(page, "NICs").getByText("Security groups: db", { exact: true }).waitFor();
  assert.equal(await link(page, "db").count(), 0);
  for (const name of ["Set link down: net0", "Edit: net0", "Capture: net0"]) assert.ok(await button(page, name).isDisabled(), name);
  await page.keyboard.press("Control+k");
  await page.getByRole("dialog").getByRole("combobox").fill("db");
  await page.getByRole("option", { name: "db1" }).waitFor();
  assert.deepEqual(
    requests.filter((url) => /\/v1\/(networks|security-groups|port-forwards|floating-)/.test(url)),
    [],
  );
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});
