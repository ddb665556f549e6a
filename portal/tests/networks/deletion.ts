// Deletion of inbound access, and of networks and security groups that VMs and their copies use.

import assert from "node:assert/strict";
import { test } from "node:test";
import { button, linkOf, visit } from "../browser.ts";
import { until } from "../site.ts";
import { rowAction, rowOf } from "../table.ts";
import {
  browser,
  checkbox,
  confirm,
  createVm,
  link,
  listFloatingIps,
  listForwards,
  listItems,
  listNames,
  open,
  policiesOf,
  quorate,
  root,
  select,
  sheet,
  showApiAddress,
  site,
  submit,
} from "./fixture.ts";

test("inbound access is deleted, with a warning on a page that uses the API address", async () => {
  const { url } = await until("the API address is active", () => {
    const address = showApiAddress();
    assert.equal(address?.status, "active");
    return address;
  });
  const { page, context, consoleErrors } = await visit(browser);
  const dialog = page.getByRole("dialog");
  const warning = dialog.getByRole("alert").filter({ hasText: "This page was loaded through the API address" });
  await page.goto(`${url}/inbound-access${new URL(linkOf(site.first)).hash}`);
  await rowAction(page, "udp/5300", "Delete");
  await confirm(page, "quorate network forward delete udp/5300");
  await button(page, "Actions for 192.0.2.100").click();
  await page.getByRole("menuitem", { name: "Delete", disabled: true }).hover();
  await page.getByRole("tooltip").getByText("Detach it first.").waitFor();
  await page.getByRole("menuitem", { name: "Detach" }).click();
  await confirm(page, "quorate network floating detach 192.0.2.100");
  await rowAction(page, "192.0.2.100", "Delete");
  await confirm(page, "quorate network floating delete 192.0.2.100");
  await rowAction(page, "floating IP range of office", "Delete");
  await confirm(page, "quorate network floating range delete office");
  assert.deepEqual([listForwards(), listFloatingIps(), listItems("network floating range")], [[], [], []]);

  await button(page, "Edit API address").click();
  await warning.waitFor();
  await page.keyboard.press("Escape");
  await button(page, "Delete API address").click();
  await context.addCookies(root);
  await link(warning, "n1").click();
  await page.waitForURL(`${site.first.url}/inbound-access`);
  await button(page, "Delete API address").click();
  await dialog.getByText(`Clients and browsers that use ${url}`).waitFor();
  assert.equal(await warning.count(), 0);
  await confirm(page, "quorate site address delete");
  assert.equal(showApiAddress(), null);
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("a network can be deleted only after its NICs", async () => {
  const { page, context, dialog } = await open("/networks/lab");
  await button(page, "Delete").click();
  await dialog.getByRole("alert").waitFor();
  assert.ok(await dialog.locator("[type=submit]").isDisabled());
  await sheet.take(page, "in use");
  await dialog.getByRole("button", { name: "Cancel" }).click();

  for (const name of ["db1", "db2"]) quorate(`vm delete ${name}`);
  await page.getByText("No NIC has an address on this network.").waitFor();
  await button(page, "Delete").click();
  await submit(page, "quorate network delete lab");
  await rowOf(page, "default").waitFor();
  assert.equal(await rowOf(page, "lab").count(), 0);
  assert.deepEqual(listNames("network"), ["default", "office"]);

  await page.goto(`${site.first.url}/networks/lab`);
  await page.getByText("Network not found.").waitFor();
  await context.close();
});

test("a copy of a VM keeps its groups and limits, and an added NIC gets its own groups", async () => {
  const { page, context, dialog, consoleErrors } = await open("/");
  await createVm(page, "web2", async () => {
    await select(page, "Copy settings from").selectOption("web1");
    await page.getByText("Inbound limit: 2500Mbit", { exact: true }).waitFor();
    await select(page, "Network").selectOption("bridge");
    await page.getByRole("alert").getByText("A host bridge has no security groups").waitFor();
    await select(page, "Network").selectOption("network:default");
  });
  await button(page, "Add NIC").click();
  for (const name of ["web", "db"]) await checkbox(dialog, name).check();
  await submit(page, "quorate vm hotplug web2 --nic id=net1,network=default,group=db,group=web");
  assert.deepEqual(policiesOf("web2"), [
    [["web"], 2_500_000, 64, false],
    [["db", "web"], 0, 0, false],
  ]);
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("a security group can be deleted only after its NICs", async () => {
  const { page, context, dialog } = await open("/security-groups/web");
  await button(page, "Delete").click();
  await dialog.getByRole("alert").getByText("in use by VMs web1, web2").waitFor();
  assert.ok(await dialog.locator("[type=submit]").isDisabled());
  await button(page, "Cancel").click();

  for (const name of ["web1", "web2"]) quorate(`vm delete ${name}`);
  await page.getByText("No NIC has this group.").waitFor();
  await button(page, "Delete").click();
  await submit(page, "quorate security-group delete web");
  await rowOf(page, "db").waitFor();
  assert.deepEqual(listNames("security-group"), ["db"]);
  await page.goto(`${site.first.url}/security-groups/web`);
  await page.getByText("Security group not found.", { exact: true }).waitFor();
  await context.close();
});
