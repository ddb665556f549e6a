// Networks, security groups, NICs and inbound access. The tests run in order on one site. No VM is started, and no network
// is encrypted, because WireGuard may be unavailable. A network changes its host's firewall, so `portal/test` runs this
// file in a network namespace, which has room for one host.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { networkInterfaces } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import type { Browser, Locator, Page, Route } from "playwright-core";
import type { HostConfig, HostNetworkView, NetworkRoleView, PendingChange } from "../src/networks/host-config.ts";
import type { ApiAddress, FloatingIp, PortForward } from "../src/networks/inbound.ts";
import type {
  MacPoolView,
  NetworkCheck,
  NetworkDetails,
  NetworkView,
  OverlayNetwork,
  PhysicalNetwork,
  TrafficExplanation,
} from "../src/networks/networks.ts";
import type { SecurityGroupDetails } from "../src/networks/security-groups.ts";
import type { VmView } from "../src/views.ts";
import {
  axeViolations,
  button,
  clippedText,
  type Cookies,
  linkOf,
  rootOn,
  scrollsHorizontally,
  visit,
  type Visitor,
  openTab,
} from "./browser.ts";
import { HOST_ADDRESS, launchInNamespace, SPARE_ADDRESS } from "./browser-namespace.ts";
import { definition, NICS } from "./host-network.ts";
import { HEADER_BLOCKS, PACKET_BLOCK } from "./pcapng.ts";
import { Sheet } from "./sheet.ts";
import { Site, until } from "./site.ts";
import { bootFromFile, nameField } from "./vm-form.ts";
import { cellOf, enabledActions, rowAction, rowNames, rowOf, tableOf } from "./table.ts";

const PASSWORD = "a long test password";
const PHONE = { width: 320, height: 640 };

let site: Site;
let browser: Browser;
let root: Cookies;
const sheet = new Sheet();

const quorate = (line: string, ...more: string[]) => site.first.quorate(...line.split(" "), ...more);
const listItems = <T>(noun: string) => (JSON.parse(quorate(`${noun} list -o json`)) as { items: T[] }).items;
const listNames = (noun: string) => listItems<{ name: string }>(noun).map(({ name }) => name);
const showNetwork = (name: string) => (JSON.parse(quorate(`network show ${name} -o json`)) as { item: NetworkDetails }).item;
const showOverlay = (name: string) => showNetwork(name) as OverlayNetwork;
const showPhysical = (name: string) => showNetwork(name) as PhysicalNetwork;
const showMacPool = () => (JSON.parse(quorate("mac-pool list -o json")) as { items: MacPoolView[] }).items[0];
const showVm = (name: string) => (JSON.parse(quorate(`vm show ${name} -o json`)) as { item: VmView }).item;
const nicsOf = (vm: string) => showVm(vm).spec.nics.map(({ id, bridge, network, ip }) => [id, bridge, network ?? null, ip ?? null]);
const showGroup = (name: string) => (JSON.parse(quorate(`security-group show ${name} -o json`)) as { item: SecurityGroupDetails }).item;
const policiesOf = (vm: string) =>
  showVm(vm).spec.nics.map((nic) => [nic.security_groups ?? [], nic.rate_in_kbps ?? 0, nic.rate_out_kbps ?? 0, nic.mirror ?? false]);
const listForwards = () =>
  listItems<PortForward>("network forward").map((it) => [it.protocol, it.port, it.vm_name, it.nic, it.target_port]);
const listFloatingIps = () => listItems<FloatingIp>("network floating").map(({ ip, vm_name, nic }) => [ip, vm_name, nic]);
const showApiAddress = () => (JSON.parse(quorate("site address show -o json")) as { item: ApiAddress | null }).item;

// Fields are found by role, because the label of a command's copy button also contains words such as "subnet".
const textbox = (within: Page | Locator, name: string) => within.getByRole("textbox", { name, exact: true });
const select = (within: Page | Locator, name: string) => within.getByRole("combobox", { name, exact: true });
const checkbox = (within: Page | Locator, name: string) => within.getByRole("checkbox", { name, exact: true });
const link = (within: Page | Locator, name: string) => within.getByRole("link", { name, exact: true });
const heading = (page: Page, name: string) => page.getByRole("heading", { name, exact: true, level: 1 });

before(async () => {
  assert.deepEqual(Object.keys(networkInterfaces()), ["lo"], "run this file with portal/test, which creates a network namespace");
  // The veth pair gives the bridge a carrier.
  const links = ["add br7 up type bridge", "add port7 up master br7 type veth peer name switch7", "set switch7 up"];
  for (const line of links) execFileSync("ip", ["link", ...line.split(" ")]);
  browser = await launchInNamespace();
  site = await Site.create([], { single: true, ip: HOST_ADDRESS });
  root = await rootOn(browser, site.first);
});

after(async () => {
  try {
    await sheet.print(browser, "../target/portal-networks-sheet.png");
    for (const name of listNames("vm")) quorate(`vm delete ${name}`);
    for (const { ip } of listItems<FloatingIp>("network floating")) quorate(`network floating delete ${ip}`);
    for (const name of listNames("network")) quorate(`network delete ${name}`);
  } finally {
    await browser.close();
    await site.close();
  }
});

async function open(path: string): Promise<Visitor & { dialog: Locator }> {
  const visitor = await visit(browser, { as: root });
  await visitor.page.goto(site.first.url + path);
  return { ...visitor, dialog: visitor.page.getByRole("dialog") };
}

/** Checks the dialog's equivalent command and its accessibility, then submits it. */
async function submit(page: Page, command: string): Promise<void> {
  const dialog = page.getByRole("dialog");
  await dialog.getByText(command, { exact: true }).waitFor();
  assert.deepEqual(await axeViolations(page), [], command);
  await sheet.take(page, command.split(" ").slice(1, 4).join(" "));
  await confirm(page, command);
}

/** Like `submit`, but without the slow accessibility check. */
async function confirm(page: Page, command: string): Promise<void> {
  const dialog = page.getByRole("dialog");
  await dialog.getByText(command, { exact: true }).waitFor();
  await dialog.locator("[type=submit]").click();
  await dialog.waitFor({ state: "detached" });
}

async function assertAccessibleAndFits(page: Page, name: string): Promise<void> {
  await sheet.take(page, name);
  // On a scrolled page, axe would report the controls that the masthead covers.
  await page.evaluate(() => scrollTo(0, 0));
  assert.deepEqual([await axeViolations(page), await clippedText(page), await scrollsHorizontally(page)], [[], [], false], name);
}

/** Creates a VM without starting it. `fillNic` changes the NIC fields. */
async function createVm(page: Page, name: string, fillNic: () => Promise<unknown>): Promise<void> {
  writeFileSync(site.image(`${name}.raw`), Buffer.alloc(1 << 20));
  await page.goto(`${site.first.url}/new-vm`);
  await nameField(page).fill(name);
  await bootFromFile(page, site.image(`${name}.raw`));
  await fillNic();
  await page.getByText("Firmware and operating system").click();
  await select(page, "Firmware").selectOption("BIOS");
  await select(page, "Start after creation").selectOption("later");
  await sheet.take(page, `create ${name}`);
  await button(page, "Create").click();
  await heading(page, name).waitFor();
  await openTab(page, "Hardware");
}

async function signIn(user: string, grant: string): Promise<Visitor> {
  const passwordFile = join(site.dir, "password");
  writeFileSync(passwordFile, PASSWORD, { mode: 0o600 });
  quorate(`user create ${user} --password-file`, passwordFile);
  quorate(`role grant ${grant} --user ${user}`);
  const visitor = await visit(browser);
  const { page } = visitor;
  await page.goto(site.first.url);
  await page.getByLabel("User name").fill(user);
  // Discard the console error for the unauthenticated request.
  visitor.consoleErrors();
  await page.getByLabel("Password", { exact: true }).fill(PASSWORD);
  await page.keyboard.press("Enter");
  await page.locator(".portal").waitFor();
  return visitor;
}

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
  await submit(page, `quorate mac-pool set ${range.first}-${range.last} --cluster Default`);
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
  assert.deepEqual(await axeViolations(page), []);
  await sheet.take(page, "check");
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

test("a capture is downloaded, and keeps its complete packets if it is stopped or interrupted", async () => {
  const { page, context, dialog } = await open("/vms/web1/hardware");
  const start = () => dialog.locator("[type=submit]").click();
  const complete = Buffer.concat([...HEADER_BLOCKS, PACKET_BLOCK, PACKET_BLOCK]);
  const assertDownloads = async (action: () => Promise<void>) => {
    const [download] = await Promise.all([page.waitForEvent("download"), action()]);
    assert.deepEqual([download.suggestedFilename(), readFileSync(await download.path())], ["web1-net0.pcapng", complete]);
  };
  await button(page, "Capture: net0").click();
  await start();
  await dialog.getByRole("alert").getByText("it is not running, or its NIC net0 is not plugged").waitFor();

  // The responses are mocked, because no VM runs.
  await page.route("**/capture", (route) => route.fulfill({ contentType: "application/x-pcapng", body: complete }));
  const seconds = dialog.getByRole("spinbutton", { name: "Seconds", exact: true });
  await seconds.fill("61");
  await dialog.getByText("Enter a whole number from 1 to 60.").waitFor();
  await seconds.fill("60");
  const command = "quorate vm capture web1 --nic net0 --for 60s --count 1000 --snap-length 1600 --write web1-net0.pcapng";
  await dialog.getByText(command, { exact: true }).waitFor();
  const [request] = await Promise.all([page.waitForRequest("**/capture"), assertDownloads(start)]);
  assert.deepEqual(request.postDataJSON(), { seconds: 60, packets: 1000, snap_length: 1600 });
  await dialog.waitFor({ state: "detached" });

  // A route cannot stream, so `fetch` is replaced. Each response stalls inside its third packet.
  const streams = await page.evaluateHandle(
    (bytes) => {
      const realFetch = fetch.bind(globalThis);
      const opened: ReadableStreamDefaultController[] = [];
      const start = (stream: ReadableStreamDefaultController) => {
        stream.enqueue(new Uint8Array(bytes));
        opened.push(stream);
      };
      globalThis.fetch = (path, init) =>
        typeof path === "string" && path.endsWith("/capture")
          ? Promise.resolve(new Response(new ReadableStream({ start })))
          : realFetch(path, init);
      return opened;
    },
    [...complete, ...PACKET_BLOCK.subarray(0, 30)],
  );
  const progress = dialog.getByText("Packets captured: 2", { exact: true });
  await button(page, "Capture: net0").click();
  await start();
  await progress.waitFor();
  await assertDownloads(() => streams.evaluate(([first]) => first?.error(new TypeError("network error"))));
  await dialog.getByText("The capture was interrupted.").waitFor();

  await start();
  await progress.waitFor();
  assert.deepEqual(await axeViolations(page), []);
  await sheet.take(page, "capture");
  await assertDownloads(() => button(page, "Stop and download").click());
  await dialog.waitFor({ state: "detached" });
  await context.close();
});

test("a connection is explained with the verdict and the steps of the CLI", async () => {
  const { page, context } = await open("/networks");
  const result = page.locator(".explanation");
  await page.setViewportSize(PHONE);
  await textbox(page, "Source").fill("192.0.2.7");
  await textbox(page, "Destination").fill("web1");
  await textbox(page, "Port").fill("443");
  await page.getByText("quorate network explain 192.0.2.7 'web1:443' --protocol tcp", { exact: true }).waitFor();
  await button(page, "Explain").click();
  await result.getByRole("heading", { name: "The connection is blocked", exact: true }).waitFor();
  const { item } = JSON.parse(quorate("network explain 192.0.2.7 web1:443 --protocol tcp -o json")) as { item: TrafficExplanation };
  assert.deepEqual([item.verdict, item.steps.at(-1)?.verdict], ["blocked", "allowed"]);
  const verdicts = await result.locator("li > .state").allTextContents();
  const texts = await result.locator("li > .state + span").allTextContents();
  assert.deepEqual(
    verdicts.map((verdict, index) => [verdict.toLowerCase(), texts[index]]),
    item.steps.map(({ verdict, text }) => [verdict, text.replaceAll("`", "")]),
  );
  await assertAccessibleAndFits(page, "explanation");

  await textbox(page, "Destination").fill("<img src=x>");
  await result.getByRole("heading").waitFor({ state: "detached" });
  await button(page, "Explain").click();
  await page.getByRole("alert").filter({ hasText: "<img src=x>" }).waitFor();
  assert.equal(await page.locator("img").count(), 0);
  await context.close();
});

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

test("the required security group of a network is set and removed", async () => {
  quorate("network create filtered --encrypt off");
  const { page, context, dialog } = await open("/networks/filtered");
  for (const group of ["db", ""]) {
    await button(page, "Select group").click();
    await select(dialog, "Required security group").selectOption(group);
    await dialog.locator("[type=submit]").click();
    await dialog.waitFor({ state: "detached" });
    await page
      .locator("main")
      .getByText("db", { exact: true })
      .waitFor({ state: group ? "visible" : "detached" });
    assert.equal(/ db$/m.test(quorate("network show filtered")), group !== "");
  }
  await context.close();
  quorate("network delete filtered");
});

test("a host's network is changed in one trial and released, and network roles are set and deleted", async () => {
  const markup = "<img src=x onerror=alert(1)>";
  const item: HostNetworkView = {
    host_name: "n1",
    config: { interfaces: {} },
    nics: NICS,
    pending: null,
    last: null,
    edited: [],
    is_restored: false,
  };
  let items: NetworkRoleView[] = [];
  const writes: unknown[] = [];
  // A seq above the site's makes the page read again after each write.
  const FIRST_SEQ = 1_000_000;
  let seq = FIRST_SEQ;
  let failingReads = 0;
  // These routes are mocked, because a real change needs a host with systemd.
  const respond = (route: Route) => {
    const [method, path] = [route.request().method(), new URL(route.request().url()).pathname];
    if (method === "GET" && path.endsWith("/network-roles")) return route.fulfill({ json: { applied_seq: seq, items } });
    if (method === "GET") return failingReads-- > 0 ? route.abort() : route.fulfill({ json: { applied_seq: seq, item } });
    const body: unknown = route.request().postDataJSON();
    if ((body as { dry_run?: true }).dry_run) return route.fulfill({ json: { seq, id: null } });
    writes.push([method, path, body]);
    // The first trial interrupts the connection, and the site does not change afterward.
    if (seq++ === FIRST_SEQ) failingReads = 1;
    if (path.endsWith("/network")) item.pending = { order: seq, change: body as PendingChange["change"], step: "awaits_confirmation" };
    return route.fulfill({ json: { seq, id: null } });
  };
  const mocked = /\/v1\/(hosts\/[^/]+\/network|(clusters\/[^/]+\/)?network-roles)/;
  const { page, context } = await visit(browser, { as: root });
  await page.route(mocked, respond);
  await page.goto(`${site.first.url}/hosts/n1/network`);
  const dialog = page.getByRole("dialog");
  const save = async (name: string) => {
    assert.deepEqual(await axeViolations(page), [], name);
    await sheet.take(page, name);
    await dialog.locator("[type=submit]").click();
    await dialog.waitFor({ state: "detached" });
  };
  const endTrial = (action: string, failure: string | null) => {
    const { order, change } = item.pending ?? assert.fail("no change is pending");
    Object.assign(item, { pending: null, last: { order, failure }, config: failure === null ? change.config : item.config });
    return button(page, action).click();
  };

  await button(page, "Add interface").click();
  await checkbox(dialog, "eno2").check();
  await textbox(dialog, "Default gateways").fill("192.0.2.1");
  await save("add bond");
  await button(page, "Add interface").click();
  await select(dialog, "Kind").selectOption("bridge");
  await select(dialog, "Port").selectOption("bond0");
  await dialog.locator("[type=submit]").click();
  assert.ok(await button(page, "Review and apply").isDisabled());
  await button(page, "Evacuate for maintenance").click();
  await dialog.locator("[type=submit]").click();
  await button(page, "Review and apply").click();
  await dialog.getByLabel("Timeout in seconds").fill("30");
  await checkbox(dialog, "Skip checks").check();
  await save("apply");
  await button(page, "Cancel change").waitFor();
  await assertAccessibleAndFits(page, "pending change");
  await endTrial("Cancel change", `${markup} has no link`);
  await page.getByText(`${markup} has no link`).waitFor();
  assert.equal(await page.locator("img").count(), 0);

  // The draft survives the failure.
  await button(page, "Review and apply").click();
  await checkbox(dialog, "Discard existing settings").check();
  await dialog.locator("[type=submit]").click();
  await button(page, "Confirm change").waitFor();
  await endTrial("Confirm change", null);
  await page.getByText("The last change succeeded.").waitFor();
  await button(page, "Release").click();
  await save("release");

  const config: HostConfig = {
    interfaces: {
      bond0: definition({ kind: { bond: { mode: "active-backup", members: ["eno1", "eno2"] } } }),
      br0: definition({ kind: { bridge: { port: "bond0" } }, addresses: ["192.0.2.11/24"], gateways: ["192.0.2.1"] }),
    },
  };
  const [path, empty] = ["/v1/hosts/1/network", { interfaces: {} }];
  assert.deepEqual(writes.splice(0), [
    ["PUT", path, { config, expected: empty, timeout_s: 30, discard: false, skip_checks: true }],
    ["POST", `${path}/cancel`, {}],
    ["PUT", path, { config, expected: empty, timeout_s: 90, discard: true, skip_checks: false }],
    ["POST", `${path}/confirm`, {}],
    ["PUT", path, { config: empty, expected: config, timeout_s: 90, discard: false, skip_checks: false }],
  ]);

  await link(page.getByRole("navigation"), "Networks").click();
  await button(page, "Set role").click();
  await select(dialog, "Role").selectOption("storage");
  await textbox(dialog, "Subnet").fill("198.51.100.0/24");
  items = [{ cluster: 1, cluster_name: "Default", role: "storage", subnet: "198.51.100.0/24", hosts_without_address: ["n2"] }];
  await save("set role");
  await page.getByText("Hosts without an address in this subnet: n2").waitFor();
  await assertAccessibleAndFits(page, "network roles");
  await rowAction(page, "storage role of Default", "Delete");
  await save("delete role");
  assert.deepEqual(writes, [
    ["PUT", "/v1/clusters/1/network-roles/storage", { subnet: "198.51.100.0/24" }],
    ["DELETE", "/v1/clusters/1/network-roles/storage", {}],
  ]);
  await context.close();
  quorate("host activate n1");

  Object.assign(item, { edited: ["/etc/systemd/network/10-quorate-br0.network"], is_restored: true });
  const viewer = await signIn("nora", "viewer");
  await viewer.page.route(mocked, respond);
  await viewer.page.setViewportSize(PHONE);
  await viewer.page.emulateMedia({ colorScheme: "dark" });
  await viewer.page.goto(`${site.first.url}/hosts/n1/network`);
  for (const text of ["10-quorate-br0.network", "did not work after a reboot", "Confirm the change"])
    await viewer.page.getByText(text).waitFor();
  assert.equal(await viewer.page.locator(".host-network button:not(th *, [aria-disabled=true])").count(), 0);
  await assertAccessibleAndFits(viewer.page, "host network of a viewer");
  assert.deepEqual(viewer.consoleErrors(), []);
  await viewer.context.close();
});
