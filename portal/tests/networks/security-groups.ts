// Security groups and NIC policies.

import assert from "node:assert/strict";
import { test } from "node:test";
import { button } from "../browser.ts";
import { cellOf, rowAction, rowOf, tableOf } from "../table.ts";
import {
  assertAccessibleAndFits,
  checkbox,
  heading,
  link,
  listNames,
  open,
  PHONE,
  policiesOf,
  quorate,
  select,
  showGroup,
  submit,
  textbox,
} from "./fixture.ts";

test("a security group is created, its rules are added and revoked, and its pages follow other users' changes", async () => {
  const { page, context, dialog, consoleErrors } = await open("/networks");
  await link(page, "Security groups").click();
  await page.getByRole("heading", { name: "No security groups", exact: true }).waitFor();
  await button(page, "Create security group").click();
  await select(dialog, "Outbound connections").selectOption("none");
  await textbox(dialog, "Name").fill("web");
  await dialog.getByText(/^Security group web created( with|$)/).waitFor();
  assert.deepEqual(listNames("security-group"), [], "the preview is a dry run");
  await submit(page, "quorate security-group create web --no-outbound");
  assert.deepEqual(showGroup("web").rules, []);
  quorate("security-group create db");
  await cellOf(page, "db", "Rules").getByText("1", { exact: true }).waitFor();
  await assertAccessibleAndFits(page, "security groups");

  await link(page, "web").click();
  await button(page, "Add rule").click();
  await textbox(dialog, "Ports").fill("44e");
  await dialog.getByText("Enter ports from 1 to 65535").waitFor();
  assert.ok(await dialog.locator("[type=submit]").isDisabled(), "a mistyped port must not become all ports");
  await textbox(dialog, "Ports").fill("443, 8000-8099");
  await select(dialog, "Source").selectOption("cidrs");
  await textbox(dialog, "IP addresses").fill("192.0.2.0/24");
  await submit(page, "quorate security-group allow web in tcp 443,8000-8099 from 192.0.2.0/24");
  await button(page, "Add rule").click();
  await select(dialog, "Direction").selectOption("out");
  await select(dialog, "Protocol").selectOption("any");
  await select(dialog, "Destination").selectOption("group:db");
  await submit(page, "quorate security-group allow web out any to group db");
  await rowAction(page, "in tcp 8000-8099 from 192.0.2.0/24", "Revoke");
  await submit(page, "quorate security-group revoke web in tcp 8000-8099 from 192.0.2.0/24");
  assert.deepEqual(showGroup("web").rules, [
    { direction: "in", protocol: "tcp", ports: { first: 443, last: 443 }, cidr: "192.0.2.0/24", group: null },
    { direction: "out", protocol: "any", ports: null, cidr: null, group: "db" },
  ]);

  quorate("security-group allow web in udp");
  await rowOf(page, "in udp").waitFor();
  const rows = await page.getByLabel("Rules", { exact: true }).locator("tbody tr").allInnerTexts();
  assert.deepEqual(
    rows.map((row) => row.replace(/\s+/g, " ").trim()),
    ["Inbound TCP 443 192.0.2.0/24", "Inbound UDP All ports Any address", "Outbound All protocols Group db"],
  );
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("a NIC gets groups and a limit without reverting a concurrent change, and links to its groups", async () => {
  const { page, context, dialog, consoleErrors } = await open("/vms/web1/hardware");
  await page.setViewportSize(PHONE);
  await button(page, "Edit: net0").click();
  await dialog.getByText("passes only the traffic that one of their rules allows").waitFor();
  await checkbox(dialog, "web").check();
  await textbox(dialog, "Inbound limit").fill("100");
  await dialog.getByText("Enter a rate such as").waitFor();
  assert.ok(await dialog.locator("[type=submit]").isDisabled(), "a rate needs its unit");
  await textbox(dialog, "Inbound limit").fill("2.5Gbit");
  quorate("vm nic web1 net0 --rate-out 64kbit");
  await page.getByText("Outbound limit: 64kbit", { exact: true }).waitFor();
  await submit(page, "quorate vm nic web1 net0 --groups web --rate-in 2500Mbit");
  assert.deepEqual(policiesOf("web1"), [[["web"], 2_500_000, 64, false]]);
  await page.getByText("Inbound limit: 2500Mbit", { exact: true }).waitFor();
  await assertAccessibleAndFits(page, "NIC policy");

  await link(tableOf(page, "NICs"), "web").click();
  await heading(page, "web").waitFor();
  assert.equal(await link(page.getByLabel("NICs", { exact: true }), "web1").getAttribute("href"), "/vms/web1");
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("a NIC becomes a mirror port only after the user has removed its groups", async () => {
  quorate("vm nic db2 net0 --groups db --rate-in 1Mbit");
  const { page, context, dialog } = await open("/vms/db2/hardware");
  await button(page, "Edit: net0").click();
  await dialog.getByText("It has no traffic of its own").waitFor();
  await select(dialog, "Port mirroring").selectOption("on");
  await dialog.getByRole("alert").getByText("cannot have both mirroring and security groups").waitFor();
  // The list is loaded once it has a group that the NIC lacks. Until then, an unchecked group disappears.
  await checkbox(dialog, "web").waitFor();
  await checkbox(dialog, "db").uncheck();
  await textbox(dialog, "Inbound limit").fill("");
  await submit(page, "quorate vm nic db2 net0 --groups none --rate-in none --mirror on");
  assert.deepEqual(policiesOf("db2"), [[[], 0, 0, true]]);
  await tableOf(page, "NICs").getByText("Mirror port", { exact: true }).waitFor();
  await context.close();
});

test("an address set is created and changed, and a deny rule with it is added and revoked", async () => {
  quorate("security-group create edge");
  const { page, context, dialog, consoleErrors } = await open("/security-groups");
  await button(page, "Create address set").click();
  await textbox(dialog, "Name").fill("blocked");
  await textbox(dialog, "IP addresses").fill("192.0.2.7\nfd00::/64");
  await submit(page, "quorate security-group address-set create blocked 192.0.2.7/32 fd00::/64");
  await rowAction(page, "blocked", "Edit");
  await textbox(dialog, "IP addresses").fill("fd00::/64\n198.51.100.0/24");
  await submit(page, "quorate security-group address-set set blocked --add 198.51.100.0/24 --remove 192.0.2.7/32");
  await rowOf(page, "blocked").getByText("198.51.100.0/24, fd00::/64").waitFor();

  await link(page, "edge").click();
  await button(page, "Add rule").click();
  await select(dialog, "Action").selectOption("deny");
  await select(dialog, "Source").selectOption("set:blocked");
  await submit(page, "quorate security-group deny edge in tcp from set blocked");
  const traffic = { direction: "in", protocol: "tcp", ports: null, cidr: null, group: null };
  assert.deepEqual(showGroup("edge").extended_rules, [{ action: "deny", traffic, address_set: "blocked" }]);
  await rowAction(page, "deny in tcp from set blocked", "Revoke");
  await submit(page, "quorate security-group revoke edge deny in tcp from set blocked");
  assert.equal(showGroup("edge").extended_rules, undefined);
  assert.deepEqual(consoleErrors(), []);
  await context.close();
  quorate("security-group delete edge");
  quorate("security-group address-set delete blocked");
});
