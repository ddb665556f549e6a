// The most common user tasks, each started from its list page, against real hosts and a real guest. The click counts must not grow.

import assert from "node:assert/strict";
import { truncateSync, writeFileSync } from "node:fs";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { button, type Cookies, axeViolations, launch, rootOn, visit, openTab } from "./browser.ts";
import { noKvm, powerOffAndClose, serialEcho } from "./guest.ts";
import { Sheet } from "./sheet.ts";
import { noMigration, Site, until } from "./site.ts";
import { bootFromFile, nameField, fillMemory } from "./vm-form.ts";
import { rowOf } from "./table.ts";

let site: Site;
let browser: Browser;
let root: Cookies;
const sheet = new Sheet();

before(async () => {
  site = await Site.create();
  browser = await launch(site.first);
  root = await rootOn(browser, site.first);
  for (const name of ["web1", "data"]) {
    writeFileSync(site.image(`${name}.raw`), serialEcho(`${name} is here`));
    truncateSync(site.image(`${name}.raw`), 1 << 20);
  }
});

after(async () => {
  await sheet.print(browser, "../target/portal-flows-sheet.png");
  await browser.close();
  await powerOffAndClose(site);
});

/** Typing or selecting in a field does not count as a click. `rejections` are the expected HTTP statuses. */
function flow(name: string, clicks: number, from: string, go: (page: Page) => Promise<void>, rejections: number[] = []): void {
  test(`${name}: ${clicks} ${clicks === 1 ? "click" : "clicks"}`, { skip: noKvm() || noMigration }, async () => {
    const { page, context, consoleErrors } = await visit(browser, { as: root });
    await page.addInitScript(() =>
      addEventListener("mousedown", () => sessionStorage.setItem("clicks", String(Number(sessionStorage.getItem("clicks")) + 1)), true),
    );
    await page.goto(site.first.url + from);
    await go(page);
    assert.equal(await page.evaluate(() => Number(sessionStorage.getItem("clicks"))), clicks);
    assert.deepEqual(
      consoleErrors().filter((error) => !rejections.some((status) => error.includes(`status of ${status}`))),
      [],
    );
    await sheet.take(page, name);
    await context.close();
  });
}

const link = (page: Page, name: string) => page.getByRole("link", { name, exact: true }).first();
const isUp = (page: Page, host = "") => page.getByRole("row", { name: new RegExp(`web1.*Up ${host}`) }).waitFor();
const powerOff = () => site.first.quorate("vm", "stop", "web1", "--power-off", "--wait");

/** Returns the host that runs web1, then the other host. */
function hosts(): [string, string] {
  return /web1 .* n1 /.test(site.first.quorate("vm", "list")) ? ["n1", "n2"] : ["n2", "n1"];
}

flow("create and start a VM", 3, "/vms", async (page) => {
  await button(page, "Create VM").first().click();
  await nameField(page).fill("web1");
  await bootFromFile(page, site.image("web1.raw"));
  await fillMemory(page, "128", "MiB");
  await page.getByText("Firmware and operating system").click();
  await page.getByLabel("Firmware", { exact: true }).selectOption("BIOS");
  await button(page, "Create and start").click();
  await page.getByText(/^Up on n/).waitFor();
});

flow("start", 1, "/vms", async (page) => {
  powerOff();
  await button(page, "Start web1").click();
  await isUp(page);
});

flow("start and open the console with the keyboard", 0, "/vms", async (page) => {
  powerOff();
  for (const label of ["Start web1", "Serial console web1"]) {
    await page.getByLabel(label).waitFor();
    const isFocused = () => page.evaluate((label) => document.activeElement?.ariaLabel === label, label);
    for (let tabs = 0; tabs < 60 && !(await isFocused()); tabs += 1) await page.keyboard.press("Tab");
    await page.keyboard.press("Enter");
  }
  await page.locator(".xterm-rows").getByText("web1 is here").last().waitFor();
});

flow("console", 1, "/vms", async (page) => {
  await link(page, "Serial console web1").click();
  await page.locator(".xterm-rows").getByText("web1 is here").last().waitFor();
});

flow("migrate to the recommended host", 3, "/vms", async (page) => {
  const [, target] = hosts();
  await button(page, "Actions for web1").click();
  await page.getByRole("menuitem", { name: "Migrate", exact: true }).click();
  assert.ok(await page.getByRole("radio", { name: `${target} (recommended)` }).isChecked());
  await button(page, "Migrate").click();
  await isUp(page, target);
});

flow("explain the placement of a VM", 1, "/vms", async (page) => {
  await link(page, "web1").click();
  await page.getByText(`${hosts()[0]} ranked best of 2 hosts.`).waitFor();
});

flow("simulate a host failure", 3, "/hosts", async (page) => {
  await link(page, "n1").click();
  await openTab(page, "Fencing");
  await button(page, "Simulate host failure").click();
  // Only one of the two hosts is a voter.
  await page.getByText(/which is not a majority/).waitFor();
});

flow("host into maintenance", 3, "/hosts", async (page) => {
  const [source, target] = hosts();
  await link(page, source).click();
  await button(page, "Maintenance").click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText(`would migrate to ${target}`).waitFor();
  assert.deepEqual(await axeViolations(page), []);
  await sheet.take(page, "maintenance preview");
  await dialog.getByRole("button", { name: "Maintenance", exact: true }).click();
  await link(page, "VMs 0").waitFor();
  site.first.quorate("host", "activate", source, "--no-wait");
});

flow("hot-plug a disk", 4, "/vms", async (page) => {
  await isUp(page);
  await link(page, "web1").click();
  await openTab(page, "Hardware");
  await button(page, "Add disk").click();
  await page.getByLabel("Source").selectOption("Existing disk");
  await page.getByLabel("Disk", { exact: true }).selectOption("File on the hosts…");
  await page.getByLabel("Path on the hosts").fill(site.image("data.raw"));
  await button(page, "Add").click();
  await rowOf(page, "disk1").waitFor();
});

const bootOrder = () =>
  (JSON.parse(site.first.quorate("vm", "show", "web1", "-o", "json")) as { item: { spec: { boot_order?: string[] } } }).item.spec
    .boot_order;

flow("run once from another disk", 4, "/vms", async (page) => {
  powerOff();
  await button(page, "Start web1").waitFor();
  await button(page, "Actions for web1").click();
  await page.getByRole("menuitem", { name: "Run once…" }).click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Boot first from").selectOption("Disk disk1");
  await dialog.getByText("--boot-order 'disk1,root'").waitFor();
  assert.deepEqual(await axeViolations(page), []);
  await sheet.take(page, "run once");
  await dialog.getByRole("button", { name: "Start", exact: true }).click();
  await link(page, "Serial console web1").click();
  await page.locator(".xterm-rows").getByText("data is here").last().waitFor();
  assert.equal(bootOrder(), undefined);
});

flow("set and clear the boot order", 6, "/vms/web1", async (page) => {
  const dialog = page.getByRole("dialog");
  for (const [selections, expected] of [
    [{ "Boot device 1": "disk1", "Boot device 2": "root" }, ["disk1", "root"]],
    [{ "Boot device 2": "", "Boot device 1": "" }, undefined],
  ] as const) {
    await button(page, "Edit").click();
    await dialog.getByText("Boot options").click();
    for (const [label, device] of Object.entries(selections)) await dialog.getByLabel(label).selectOption(device);
    await sheet.take(page, "boot order");
    await dialog.getByRole("button", { name: "Save", exact: true }).click();
    await page.getByText("disk1, root", { exact: true }).waitFor({ state: expected ? "visible" : "detached" });
    assert.deepEqual(bootOrder(), expected);
  }
});

flow("add a host", 2, "/hosts", async (page) => {
  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await button(page, "Add host").click();
  await page.getByRole("button", { name: /^Copy: quorate join/ }).click();
  assert.deepEqual(await axeViolations(page), []);
  const line = await page.evaluate(() => navigator.clipboard.readText());
  (await site.add("n3")).quorate(...line.split(" ").slice(1), "--wait");
  await page.keyboard.press("Escape");
  await link(page, "n3").waitFor();
});

flow(
  "see why a host is no migration target",
  2,
  "/vms/web1",
  async (page) => {
    await until("n3 is in maintenance", () => site.first.quorate("host", "maintenance", "n3", "--wait"));
    await button(page, "Migrate").click();
    await page.getByRole("radio", { name: /^n3 .*maintenance/i }).check();
    await page.getByRole("dialog").locator("[type=submit][aria-disabled=true]").waitFor();
    assert.deepEqual(await axeViolations(page), []);
  },
  [409],
);

flow("view the site at a past time", 2, "/events", async (page) => {
  const line = page.locator(".log li", { hasText: "VM web1 created" });
  await line.getByRole("button").click();
  await line.getByRole("link", { name: "View site at this time" }).click();
  await page.getByText("Site state as of").waitFor();
  await page.getByRole("link", { name: "Hosts up 2 of 2" }).waitFor();
});
