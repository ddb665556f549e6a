// Layer 2 overlays, routers, outbound and further addresses, profile options, moving a NIC, and ranges of forwarded ports.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Locator, Page } from "playwright-core";
import { forwardName, forwardRanges, type PortForward } from "../../src/networks/inbound.ts";
import { button, visit } from "../browser.ts";
import { until } from "../site.ts";
import { cellOf, rowAction, rowNames, rowOf, tableOf } from "../table.ts";
import {
  assertAccessibleAndFits,
  browser,
  checkbox,
  confirm,
  link,
  listForwards,
  nicsOf,
  open,
  quorate,
  root,
  select,
  sheet,
  showNetwork,
  showVm,
  site,
  submit,
  textbox,
} from "./fixture.ts";

const MARKUP = "<img src=x onerror=alert(1)>";
/** Unused addresses on the link to the browser. */
const OUTBOUND = { first: "203.0.113.4", last: "203.0.113.6" };

const furtherAddressesOn = (network: string) => showNetwork(network).further_addresses?.map((it) => [it.vm_name, it.nic, it.addresses]);
const fact = (page: Page, name: string) => page.locator(".facts > div", { has: page.getByText(name, { exact: true }) }).locator("dd");

async function assertRejected(dialog: Locator, message: string | RegExp): Promise<void> {
  await dialog.locator("[role=alert], .pf-m-error").getByText(message).waitFor();
  assert.ok(await dialog.locator("[type=submit]").isDisabled(), String(message));
}

test("a layer 2 overlay is created and edited without a VLAN, an uplink or a floating IP range", async () => {
  const { page, context, dialog, consoleErrors } = await open("/networks");
  const settings = () => {
    const network = showNetwork("wire");
    return [network.layer2, network.mtu, network.kind === "layer2" && network.required];
  };
  await button(page, "Create network").click();
  // The input for another kind must not be sent.
  await textbox(dialog, "Outbound addresses").fill("203.0.113");
  await select(dialog, "Kind").selectOption("physical");
  await textbox(dialog, "VLAN").fill("20");
  await select(dialog, "Required").selectOption("on");
  await select(dialog, "Kind").selectOption("layer2");
  await select(dialog, "Encryption").selectOption("off");
  await textbox(dialog, "MTU").fill("1300");
  await textbox(dialog, "Name").fill("wire");
  await submit(page, "quorate network create wire --layer2 --mtu 1300 --encrypt off");
  assert.deepEqual(settings(), [{ encrypted: false }, 1300, false]);
  const cells = ["Kind", "Subnet or VLAN", "Uplink", "Options"].map((it) => cellOf(page, "wire", it).innerText());
  assert.deepEqual(await Promise.all(cells), ["Layer 2 overlay", "", "", "not encrypted"]);

  await link(page, "wire").click();
  await page.locator(".log li").first().waitFor();
  assert.doesNotMatch(await page.locator("main").innerText(), /vxlan|uplink|untagged|floating/i);
  await button(page, "Edit").click();
  await textbox(dialog, "MTU").fill("1350");
  await select(dialog, "Required").selectOption("on");
  assert.doesNotMatch(await dialog.innerText(), /vxlan|uplink|VLAN/i);
  await submit(page, "quorate network set wire --mtu 1350 --required on");
  assert.deepEqual(settings(), [{ encrypted: false }, 1350, true]);

  await link(page.getByRole("navigation"), "Inbound access").click();
  await button(page, "Add floating IP range").click();
  assert.equal(await select(dialog, "Network").innerText(), "office");
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("a router, outbound addresses and outbound IPv6 are set and removed", async () => {
  quorate("network create back --subnet 10.231.5.0/24 --encrypt off --router shop");
  const { page, context, dialog, consoleErrors } = await open("/networks");
  const range = `${OUTBOUND.first}-${OUTBOUND.last}`;
  const router = select(dialog, "Router");
  await button(page, "Create network").click();
  await dialog.locator("datalist option[value=shop]").waitFor({ state: "attached" });
  await select(dialog, "Encryption").selectOption("off");
  await textbox(dialog, "Subnet").fill("10.231.4.0/24");
  await router.fill(MARKUP);
  await textbox(dialog, "Name").fill("front");
  await assertRejected(dialog, /router name/i);
  await dialog.getByText(`--router '${MARKUP}'`).waitFor();
  assert.equal(await page.locator("img").count(), 0);
  await textbox(dialog, "Outbound addresses").fill(`${OUTBOUND.first}-6`);
  await router.fill("shop");
  await assertRejected(dialog, "Enter one range");
  await select(dialog, "IPv6").selectOption("on");
  await select(dialog, "Outbound IPv6").selectOption("on");
  await textbox(dialog, "Outbound addresses").fill(`${OUTBOUND.first} - ${OUTBOUND.last}`);
  await submit(
    page,
    `quorate network create front --subnet 10.231.4.0/24 --encrypt off --ipv6 on --router shop --outbound-addresses ${range} --outbound-ipv6 on`,
  );
  assert.deepEqual(showNetwork("front").options, { router: "shop", outbound_addresses: OUTBOUND, outbound_ipv6: true });
  assert.equal(await cellOf(page, "front", "Options").innerText(), "IPv6, NAT, not encrypted, router shop");

  await link(page, "front").click();
  assert.equal(await cellOf(tableOf(page, "Outbound addresses"), "n1", "IP address").innerText(), OUTBOUND.first);
  const facts = ["Router", "Routed networks", "Outbound addresses", "Outbound IPv6"].map((it) => fact(page, it).innerText());
  assert.deepEqual(await Promise.all(facts), ["shop", "back", range, "On"]);
  await assertAccessibleAndFits(page, "routed network");
  await button(page, "Edit").click();
  await router.fill("");
  await textbox(dialog, "Outbound addresses").fill("");
  await select(dialog, "Outbound IPv6").selectOption("off");
  await confirm(page, "quorate network set front --router none --outbound-addresses none --outbound-ipv6 off");
  assert.deepEqual(showNetwork("front").options, { router: null, outbound_addresses: null, outbound_ipv6: false });
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("a profile gets an address filter and port isolation, which need the MAC filter", async () => {
  const { page, context, dialog, consoleErrors } = await open("/networks/wire");
  await button(page, "Create profile").click();
  await select(dialog, "Filter").selectOption("vlan");
  for (const name of ["Address filter", "Port isolation"]) await checkbox(dialog, name).check();
  await textbox(dialog, "Name").fill("tenant");
  await assertRejected(dialog, /can filter addresses or isolate ports only/);
  await select(dialog, "Filter").selectOption("mac");
  await submit(page, "quorate network profile set wire tenant --address-filter on --isolated on");
  assert.deepEqual(showNetwork("wire").profile_options, { tenant: { address_filter: true, isolated: true } });
  await rowOf(page, "tenant").getByText("Address filter, Port isolation").waitFor();

  await rowAction(page, "tenant", "Edit");
  await checkbox(dialog, "Port isolation").uncheck();
  await confirm(page, "quorate network profile set wire tenant --isolated off");
  assert.deepEqual(showNetwork("wire").profile_options, { tenant: { address_filter: true, isolated: false } });
  // The browser logs each rejected dry run.
  assert.deepEqual(
    consoleErrors().filter((it) => !it.includes("status of 409")),
    [],
  );
  await context.close();
});

test("a NIC is moved to a filtered profile, and its warning ends when it gets addresses", async () => {
  quorate("vm create lb1 --nic id=net0,network=front,ip=10.231.4.9 --kernel", site.image("kernel"));
  const { page, context, dialog, consoleErrors } = await open("/vms/lb1/hardware");
  await button(page, "Move: net0").click();
  assert.deepEqual(
    [await select(dialog, "Network").inputValue(), await textbox(dialog, "IP address").inputValue()],
    ["network:front", "10.231.4.9"],
  );
  assert.ok(await dialog.locator("[type=submit]").isDisabled(), "an unchanged form cannot be saved");
  assert.doesNotMatch(await select(dialog, "Network").innerText(), /bridge|vxlan/i);
  await select(dialog, "Network").selectOption({ label: "wire (Layer 2)" });
  await select(dialog, "Profile").selectOption("tenant");
  await submit(page, "quorate vm nic lb1 net0 --network wire --profile tenant");
  assert.deepEqual([nicsOf("lb1"), showVm("lb1").spec.nics[0]?.profile], [[["net0", "", "wire", null]], "tenant"]);
  const warning = page.locator(".banner", { hasText: "NIC net0 has an address filter and no address" });
  await warning.waitFor();
  await sheet.take(page, "NIC warning");

  await button(page, "Addresses: net0").click();
  await textbox(dialog, "Further addresses").fill("192.0.2.9, fd00::9");
  await assertRejected(dialog, "Enter IPv4 addresses");
  await textbox(dialog, "Further addresses").fill("192.0.2.9 198.51.100.0/24");
  await submit(page, "quorate vm nic lb1 net0 --addresses 192.0.2.9,198.51.100.0/24");
  assert.deepEqual(furtherAddressesOn("wire"), [["lb1", "net0", ["192.0.2.9/32", "198.51.100.0/24"]]]);
  await warning.waitFor({ state: "detached" });
  await rowOf(page, "net0").getByText("Further addresses: 192.0.2.9, 198.51.100.0/24").waitFor();
  await rowOf(page, "net0").scrollIntoViewIfNeeded();
  await assertAccessibleAndFits(page, "further addresses");

  await button(page, "Addresses: net0").click();
  await textbox(dialog, "Further addresses").fill("");
  await confirm(page, "quorate vm nic lb1 net0 --addresses none");
  assert.equal(furtherAddressesOn("wire"), undefined);
  await warning.waitFor();
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("the pages of the topology are in Korean, and fit a phone", async () => {
  const { page, context, consoleErrors } = await visit(browser, { as: root, language: "ko", theme: "dark", width: 320 });
  const check = async (path: string, texts: string[]) => {
    await page.goto(site.first.url + path);
    for (const text of texts) await page.locator("main").getByText(text).first().waitFor();
    assert.doesNotMatch(await page.locator("main").innerText(), /vxlan:/);
    await assertAccessibleAndFits(page, path);
  };
  await check("/vms/lb1/hardware", ["net0 NIC에 주소 필터가 있지만 주소가 없어 DHCP만 통과합니다"]);
  await check("/networks/front", [`shop 라우터, 아웃바운드 주소 ${OUTBOUND.first}-${OUTBOUND.last}, 아웃바운드 IPv6`]);
  quorate("vm nic lb1 net0 --addresses 192.0.2.7");
  await check("/networks/wire", [
    "레이어 2 오버레이, 암호화 안 됨, MTU 1350",
    "주소 필터 사용, 포트 격리 사용 안 함",
    "추가 주소 설정: 192.0.2.7/32",
  ]);
  assert.equal(await cellOf(tableOf(page, "추가 주소"), "lb1", "주소").innerText(), "192.0.2.7");
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("a range of ports is forwarded, listed as one row, and deleted in parts", async () => {
  const { page, context, dialog, consoleErrors } = await open("/vms/lb1/hardware");
  const forwards = (ports: number[]) => ports.map((port) => ["udp", port, "lb1", "net0", port + 1000]);
  const table = tableOf(page, "Port forwards");
  await button(page, "Move: net0").click();
  await select(dialog, "Network").selectOption("network:back");
  await textbox(dialog, "IP address").fill("10.231.5.9");
  await confirm(page, "quorate vm nic lb1 net0 --network back --ip 10.231.5.9");
  assert.deepEqual([nicsOf("lb1"), furtherAddressesOn("wire")], [[["net0", "", "back", "10.231.5.9"]], undefined]);

  await button(page, "Add port forward").click();
  await select(dialog, "Protocol").selectOption("udp");
  await textbox(dialog, "Host port").fill("7005-7000");
  await assertRejected(dialog, "Enter a port from 1 to 65535, or a range");
  await textbox(dialog, "Host port").fill("7000-7005");
  await textbox(dialog, "First guest port").fill("8000");
  await dialog.getByText("3 more", { exact: true }).waitFor();
  await submit(page, "quorate network forward create udp/7000-7005 lb1/net0:8000");
  assert.deepEqual(listForwards(), forwards([7000, 7001, 7002, 7003, 7004, 7005]));
  assert.equal(await cellOf(table, "udp/7000-7005", "Target").innerText(), "10.231.5.9:8000-8005");

  await rowAction(table, "udp/7000-7005", "Delete some ports");
  await textbox(dialog, "Host port").fill("7004-7006");
  await assertRejected(dialog, "within 7000-7005");
  await textbox(dialog, "Host port").fill("7003-7004");
  await submit(page, "quorate network forward delete udp/7003-7004");
  await until("the range is split", async () => assert.deepEqual(await rowNames(table), ["udp/7000-7002", "udp/7005"]));
  await rowAction(table, "udp/7000-7002", "Delete");
  await confirm(page, "quorate network forward delete udp/7000-7002");
  assert.deepEqual(listForwards(), forwards([7005]));
  assert.deepEqual(consoleErrors(), []);
  await context.close();
  quorate("vm delete lb1");
  for (const name of ["wire", "front", "back"]) quorate(`network delete ${name}`);
});

test("forwards share a row only if one request could create and delete them", () => {
  const forward = (port: number, changes: Partial<PortForward> = {}) =>
    ({ protocol: "tcp", port, vm: "a", nic: "net0", target_port: port, problems: [], ...changes }) as PortForward;
  const names = (forwards: PortForward[]) => forwardRanges(forwards).map(forwardName);
  assert.deepEqual(names([forward(81), forward(80, { protocol: "udp" }), forward(80)]), ["tcp/80-81", "udp/80"]);
  for (const changes of [{ vm: "b" }, { nic: "net1" }, { target_port: 80 }, { problems: ["the port is in use"] }]) {
    assert.deepEqual(names([forward(80), forward(81, changes)]), ["tcp/80", "tcp/81"]);
  }
  assert.deepEqual(names(Array.from({ length: 1025 }, (_, index) => forward(1000 + index))), ["tcp/1000-2023", "tcp/2024"]);
});
