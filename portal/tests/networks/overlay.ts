// Overlay networks, and the NIC fields of the VM forms.

import assert from "node:assert/strict";
import { test } from "node:test";
import { button } from "../browser.ts";
import { rowAction, rowOf } from "../table.ts";
import {
  createVm,
  link,
  listNames,
  nicsOf,
  open,
  policiesOf,
  quorate,
  select,
  sheet,
  showOverlay,
  showVm,
  site,
  submit,
  textbox,
} from "./fixture.ts";

test("without networks, the list is empty and the VM form offers only a bridge", async () => {
  const { page, context, consoleErrors } = await open("/");
  await link(page.getByRole("navigation"), "Networks").click();
  await page.getByRole("heading", { name: "No networks" }).waitFor();
  await sheet.take(page, "no networks");
  await page.goto(`${site.first.url}/new-vm`);
  await textbox(page, "Network bridge").waitFor();
  assert.equal(await select(page, "Network").count(), 0);
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("a network is created and edited, and the list shows other users' networks without a reload", async () => {
  const { page, context, dialog, consoleErrors } = await open("/networks");
  const settings = () => {
    const { subnet, mtu, nat, encrypted, allow } = showOverlay("lab");
    return { subnet, mtu, nat, encrypted, allow };
  };
  await button(page, "Create network").click();
  await select(dialog, "Encryption").selectOption("off");
  await textbox(dialog, "Subnet").fill("10.231.1.0/24");
  await dialog.getByRole("textbox", { name: "MTU" }).fill("1400");
  await textbox(dialog, "Allowed destinations").fill("192.0.2.0/28, 198.51.100.0/28");
  await textbox(dialog, "Name").fill("lab");
  await dialog.getByText("Network lab created with subnet 10.231.1.0/24 and MTU 1400").waitFor();
  assert.deepEqual(listNames("network"), [], "the preview is a dry run");
  await submit(
    page,
    "quorate network create lab --subnet 10.231.1.0/24 --mtu 1400 --encrypt off --allow 192.0.2.0/28 --allow 198.51.100.0/28",
  );
  assert.deepEqual(settings(), {
    subnet: "10.231.1.0/24",
    mtu: 1400,
    nat: true,
    encrypted: false,
    allow: ["192.0.2.0/28", "198.51.100.0/28"],
  });
  await rowOf(page, /^lab.*10\.231\.1\.0\/24/)
    .getByText("NAT, not encrypted", { exact: true })
    .waitFor();

  await rowAction(page, "lab", "Edit");
  assert.ok(await dialog.locator("[type=submit]").isDisabled(), "an unchanged form cannot be saved");
  await select(dialog, "Outbound NAT").selectOption("off");
  await select(dialog, "IPv6").selectOption("on");
  await textbox(dialog, "Allowed destinations").fill("");
  await submit(page, "quorate network set lab --nat off --ipv6 on --no-allow");
  assert.deepEqual(settings(), { subnet: "10.231.1.0/24", mtu: 1400, nat: false, encrypted: false, allow: [] });
  await rowOf(page, "lab").getByText("IPv6, not encrypted", { exact: true }).waitFor();

  quorate("network create default --subnet 10.231.2.0/24 --encrypt off");
  await rowOf(page, "default")
    .getByText(`0 of ${showOverlay("default").total_addresses} addresses`)
    .waitFor();
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("a new VM is on the default network unless the user selects another, a bridge or none", async () => {
  const { page, context, consoleErrors } = await open("/");
  const source = select(page, "Network");
  await createVm(page, "web1", () => source.waitFor());
  assert.deepEqual(nicsOf("web1"), [["net0", "", "default", null]]);
  const ip = showVm("web1").addresses?.[0]?.ip ?? "";
  assert.match(ip, /^10\.231\.2\.\d+$/);
  await rowOf(page, /default/)
    .getByText(ip, { exact: true })
    .waitFor();
  await page.getByText("quorate vm ssh web1", { exact: true }).waitFor();

  await createVm(page, "db1", async () => {
    await source.selectOption("network:lab");
    await textbox(page, "IP address").fill("10.231.1.50");
  });
  assert.deepEqual(nicsOf("db1"), [["net0", "", "lab", "10.231.1.50"]]);

  await createVm(page, "db2", async () => {
    await select(page, "Copy settings from").selectOption("db1");
    await source.locator("option:checked", { hasText: "lab" }).waitFor({ state: "attached" });
  });
  assert.deepEqual(nicsOf("db2"), [["net0", "", "lab", null]], "a copy keeps the network, but not the pinned address");

  await createVm(page, "bridged", async () => {
    await source.selectOption("bridge");
    await textbox(page, "Network bridge").fill("br7");
  });
  assert.deepEqual(nicsOf("bridged"), [["net0", "br7", null, null]]);

  await createVm(page, "isolated", () => source.selectOption("none"));
  assert.deepEqual(nicsOf("isolated"), []);
  await rowOf(page, "root").waitFor();
  assert.equal(await page.getByText("quorate vm ssh").count(), 0);
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("adding a NIC and editing the VM keep its networks, pinned addresses and limits", async () => {
  quorate("vm nic db1 net0 --rate-out 10Mbit");
  const { page, context, dialog, consoleErrors } = await open("/vms/db1/hardware");
  await button(page, "Add NIC").click();
  await textbox(dialog, "IP address").fill("10.231.2.60");
  await submit(page, "quorate vm hotplug db1 --nic id=net1,network=default,ip=10.231.2.60");
  await rowOf(page, /default/)
    .getByText("10.231.2.60")
    .waitFor();

  await button(page, "Edit").click();
  await dialog.getByLabel("vCPUs").fill("1");
  await dialog.locator("[type=submit]").click();
  await dialog.waitFor({ state: "detached" });
  assert.equal(showVm("db1").spec.vcpus, 1);
  assert.deepEqual(nicsOf("db1"), [
    ["net0", "", "lab", "10.231.1.50"],
    ["net1", "", "default", "10.231.2.60"],
  ]);
  assert.deepEqual(policiesOf("db1")[0], [[], 0, 10_000, false]);
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});
