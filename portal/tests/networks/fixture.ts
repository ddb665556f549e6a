// The site, the browser and the steps that the network tests share.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { networkInterfaces } from "node:os";
import { join } from "node:path";
import { after, before } from "node:test";
import type { Browser, Locator, Page } from "playwright-core";
import type { ApiAddress, FloatingIp, PortForward } from "../../src/networks/inbound.ts";
import type { MacPoolView, NetworkDetails, OverlayNetwork, PhysicalNetwork } from "../../src/networks/networks.ts";
import type { SecurityGroupDetails } from "../../src/networks/security-groups.ts";
import type { VmView } from "../../src/views.ts";
import {
  axeViolations,
  button,
  clippedText,
  type Cookies,
  launch,
  rootOn,
  scrollsHorizontally,
  visit,
  type Visitor,
  openTab,
} from "../browser.ts";
import { HOST_ADDRESS, createBrowserNamespace } from "../browser-namespace.ts";
import { Sheet } from "../sheet.ts";
import { Site } from "../site.ts";
import { bootFromFile, nameField } from "../vm-form.ts";

const PASSWORD = "a long test password";
export const PHONE = { width: 320, height: 640 };

export let site: Site;
export let browser: Browser;
export let root: Cookies;
export const sheet = new Sheet();

export const quorate = (line: string, ...more: string[]) => site.first.quorate(...line.split(" "), ...more);
export const listItems = <T>(noun: string) => (JSON.parse(quorate(`${noun} list -o json`)) as { items: T[] }).items;
export const listNames = (noun: string) => listItems<{ name: string }>(noun).map(({ name }) => name);
export const showNetwork = (name: string) => (JSON.parse(quorate(`network show ${name} -o json`)) as { item: NetworkDetails }).item;
export const showOverlay = (name: string) => showNetwork(name) as OverlayNetwork;
export const showPhysical = (name: string) => showNetwork(name) as PhysicalNetwork;
export const showMacPool = () => (JSON.parse(quorate("network mac-pool list -o json")) as { items: MacPoolView[] }).items[0];
export const showVm = (name: string) => (JSON.parse(quorate(`vm show ${name} -o json`)) as { item: VmView }).item;
export const nicsOf = (vm: string) => showVm(vm).spec.nics.map(({ id, bridge, network, ip }) => [id, bridge, network ?? null, ip ?? null]);
export const showGroup = (name: string) =>
  (JSON.parse(quorate(`security-group show ${name} -o json`)) as { item: SecurityGroupDetails }).item;
export const policiesOf = (vm: string) =>
  showVm(vm).spec.nics.map((nic) => [nic.security_groups ?? [], nic.rate_in_kbps ?? 0, nic.rate_out_kbps ?? 0, nic.mirror ?? false]);
export const listForwards = () =>
  listItems<PortForward>("network forward").map((it) => [it.protocol, it.port, it.vm_name, it.nic, it.target_port]);
export const listFloatingIps = () => listItems<FloatingIp>("network floating").map(({ ip, vm_name, nic }) => [ip, vm_name, nic]);
export const showApiAddress = () => (JSON.parse(quorate("site address show -o json")) as { item: ApiAddress | null }).item;

// Fields are found by role, because the label of a command's copy button also contains words such as "subnet".
export const textbox = (within: Page | Locator, name: string) => within.getByRole("textbox", { name, exact: true });
export const select = (within: Page | Locator, name: string) => within.getByRole("combobox", { name, exact: true });
export const checkbox = (within: Page | Locator, name: string) => within.getByRole("checkbox", { name, exact: true });
export const link = (within: Page | Locator, name: string) => within.getByRole("link", { name, exact: true });
export const heading = (page: Page, name: string) => page.getByRole("heading", { name, exact: true, level: 1 });

before(async () => {
  assert.deepEqual(Object.keys(networkInterfaces()), ["lo"], "run this file with portal/test, which creates a network namespace");
  // The veth pair gives the bridge a carrier.
  const links = ["add br7 up type bridge", "add port7 up master br7 type veth peer name switch7", "set switch7 up"];
  for (const line of links) execFileSync("ip", ["link", ...line.split(" ")]);
  const executable = await createBrowserNamespace();
  site = await Site.create([], { single: true, ip: HOST_ADDRESS });
  browser = await launch(site.first, executable);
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

export async function open(path: string): Promise<Visitor & { dialog: Locator }> {
  const visitor = await visit(browser, { as: root });
  await visitor.page.goto(site.first.url + path);
  return { ...visitor, dialog: visitor.page.getByRole("dialog") };
}

/** Checks the dialog's equivalent command and its accessibility, then submits it. */
export async function submit(page: Page, command: string): Promise<void> {
  const dialog = page.getByRole("dialog");
  await dialog.getByText(command, { exact: true }).waitFor();
  assert.deepEqual(await axeViolations(page), [], command);
  await sheet.take(page, command.split(" ").slice(1, 4).join(" "));
  await confirm(page, command);
}

/** Like `submit`, but without the slow accessibility check. */
export async function confirm(page: Page, command: string): Promise<void> {
  const dialog = page.getByRole("dialog");
  await dialog.getByText(command, { exact: true }).waitFor();
  await dialog.locator("[type=submit]").click();
  await dialog.waitFor({ state: "detached" });
}

export async function assertAccessibleAndFits(page: Page, name: string): Promise<void> {
  await sheet.take(page, name);
  // On a scrolled page, axe would report the controls that the masthead covers.
  await page.evaluate(() => scrollTo(0, 0));
  assert.deepEqual([await axeViolations(page), await clippedText(page), await scrollsHorizontally(page)], [[], [], false], name);
}

/** Creates a VM without starting it. `fillNic` changes the NIC fields. */
export async function createVm(page: Page, name: string, fillNic: () => Promise<unknown>): Promise<void> {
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

export async function signIn(user: string, grant: string): Promise<Visitor> {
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
