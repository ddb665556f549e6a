// VLAN and bridge networks, their profiles, and the MAC pool.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Route } from "playwright-core";
import type { NetworkCheck } from "../../src/networks/networks.ts";
import { button } from "../browser.ts";
import { until } from "../site.ts";
import { rowAction, rowOf, tableOf } from "../table.ts";
import {
  assertAccessibleAndFits,
  createVm,
  link,
  nicsOf,
  open,
  quorate,
  select,
  showMacPool,
  showPhysical,
  showVm,
  submit,
  textbox,
} from "./fixture.ts";

test("a VLAN network is created and edited, and shows its problem", async () => {
  const { page, context, dialog, consoleErrors } = await open("/networks");
  const settings = () => {
    const { vlan, uplink, host_uplinks, mtu, required } = showPhysical("lan20");
    return { vlan, uplink, host_uplinks, mtu, required };
  };
  await button(page, "Create network").click();
  await select(dialog, "Kind").selectOption("physical");
  await textbox(dialog, "VLAN").fill("2o");
  await textbox(dialog, "Name").fill("lan20");
  await dialog.getByText("Enter a number from 1 to 4094").waitFor();
  assert.ok(await dialog.locator("[type=submit]").isDisabled(), "a mistyped VLAN must not become untagged");
  await textbox(dialog, "VLAN").fill("20");
  await textbox(dialog, "Uplink").fill("absent0");
  await textbox(dialog, "Per-host uplinks").fill("n1=absent1");
  await dialog.getByRole("textbox", { name: "MTU" }).fill("9000");
  await select(dialog, "Required").selectOption("on");
  await submit(page, "quorate network create lan20 --vlan 20 --uplink absent0 --uplink n1=absent1 --mtu 9000 --required on");
  assert.deepEqual(settings(), { vlan: 20, uplink: "absent0", host_uplinks: { n1: "absent1" }, mtu: 9000, required: true });
  await rowOf(page, /^lan20.*Physical.*VLAN 20.*absent0.*required/).waitFor();

  await link(page, "lan20").click();
  await page.locator(".network-problem", { hasText: "absent1" }).waitFor();
  await button(page, "Edit").click();
  await textbox(dialog, "VLAN").fill("");
  await textbox(dialog, "Per-host uplinks").fill("");
  await submit(page, "quorate network set lan20 --vlan none --uplink n1=");
  assert.deepEqual(settings(), { vlan: null, uplink: "absent0", host_uplinks: {}, mtu: 9000, required: true });
  assert.deepEqual(consoleErrors(), []);
  await context.close();
  quorate("network delete lan20");
});

test("a bridge is adopted and checked, and its profiles and the MAC pool are edited", async () => {
  const { page, context, dialog, consoleErrors } = await open("/networks");
  const range = { first: "56:6f:00:00:00:00", last: "56:6f:00:00:00:0f" };
  await rowAction(page, "Default", "Edit");
  await textbox(dialog, "Address ranges").fill(`${range.first} - ${range.last}`);
  await submit(page, `quorate network mac-pool set ${range.first}-${range.last} --cluster Default`);
  assert.deepEqual(showMacPool()?.ranges, [range]);
  await page.getByText("0 of 16 addresses").waitFor();

  await button(page, "Adopt bridge").click();
  await textbox(dialog, "Network name").fill("office");
  await textbox(dialog, "Host bridge").fill("br7");
  await submit(page, "quorate network adopt br7 --name office");
  assert.deepEqual(nicsOf("bridged"), [["net0", "", "office", null]]);
  quorate("network profile set office unused");
  await link(page, "office").click();

  // The request is held until the progress is shown, because a slow machine could otherwise miss it.
  const held = new Promise<Route>((resolve) => void page.route("**/check", resolve, { times: 1 }));
  await button(page, "Check").click();
  await page.getByRole("status").getByText("Sending probes").waitFor();
  const response = page.waitForResponse("**/check");
  await (await held).continue();
  await button(page, "Create profile").click();
  await textbox(dialog, "Name").fill("default");
  await dialog.getByText("This profile already exists.").waitFor();
  await select(dialog, "Filter").selectOption("vlan");
  await textbox(dialog, "Trunk").fill("10, 20-29");
  await textbox(dialog, "Name").fill("router");
  await submit(page, "quorate network profile set office router --filter vlan --trunk 10,20-29");
  await rowAction(page, "default", "Edit");
  await select(dialog, "Filter").selectOption("mac");
  await submit(page, "quorate network profile set office default --filter mac");
  await rowAction(page, "unused", "Delete");
  await submit(page, "quorate network profile delete office unused");
  const trunk = [
    { first: 10, last: 10 },
    { first: 20, last: 29 },
  ];
  assert.deepEqual(showPhysical("office").profiles, { default: { filter: "mac", trunk: [] }, router: { filter: "vlan", trunk } });

  const results = tableOf(page, "Check results").locator("tbody").first();
  const { hosts } = (await (await response).json()) as NetworkCheck;
  assert.deepEqual(hosts, [{ host_name: "n1", peers: 0, problem: null }]);
  assert.match(await results.innerText(), /n1\s+0 hosts\s+No problem found/);
  // The response is mocked, because one host cannot have a switch problem.
  const problem = "it exchanges no frames with n1: check the cable of its uplink, and the native VLAN of its switch port";
  await page.route("**/check", (route) => route.fulfill({ json: { hosts: [...hosts, { host_name: "n2", peers: 0, problem }] } }));
  await button(page, "Check").click();
  await page.getByText("Hosts with a problem: 1 of 2.").waitFor();
  assert.match(await results.innerText(), /^n2\s+0 hosts\s+It exchanges no frames/);
  await assertAccessibleAndFits(page, "check");
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("a NIC gets a profile, its link is set down and up, and a copy of the VM keeps both", async () => {
  const { page, context, dialog, consoleErrors } = await open("/vms/isolated/hardware");
  const ports = (vm: string) => showVm(vm).spec.nics.map(({ network, profile, link_down }) => [network, profile, link_down ?? false]);
  await button(page, "Add NIC").click();
  await textbox(dialog, "IP address").fill("10.231.2.61");
  await select(dialog, "Network").selectOption("network:office");
  await select(dialog, "Profile").selectOption("router");
  assert.equal(await textbox(dialog, "IP address").count(), 0);
  await submit(page, "quorate vm hotplug isolated --nic id=net1,network=office,profile=router");
  await button(page, "Set link down: net1").click();
  await page.getByText("Link down", { exact: true }).waitFor();
  assert.deepEqual(ports("isolated"), [["office", "router", true]]);

  await createVm(page, "router2", async () => {
    await select(page, "Copy settings from").selectOption("isolated");
    assert.equal(await select(page, "Link").inputValue(), "down");
  });
  assert.deepEqual(ports("router2"), [["office", "router", true]]);
  await button(page, "Set link up: net0").click();
  await until("the link is up", () => assert.deepEqual(ports("router2"), [["office", "router", false]]));
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});
