// The ten things that people do most, each from its list, on true hosts with a true guest. Their clicks are counted, and none may become more.

import assert from "node:assert/strict";
import { truncateSync, writeFileSync } from "node:fs";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { button, type Cookies, hindrances, launch, rootOn, visit } from "./browser.ts";
import { end, noKvm, speaking } from "./guest.ts";
import { Sheet } from "./sheet.ts";
import { noMoves, Site } from "./site.ts";

let site: Site;
let browser: Browser;
let root: Cookies;
const sheet = new Sheet();

before(async () => {
  site = await Site.make();
  browser = await launch();
  root = await rootOn(browser, site.first);
  for (const name of ["web1.raw", "data.raw"]) {
    writeFileSync(site.image(name), speaking("web1 is here"));
    truncateSync(site.image(name), 1 << 20);
  }
});

after(async () => {
  await sheet.print(browser, "../target/portal-flows-sheet.png");
  await browser.close();
  end(site.first);
  await site.close();
});

/** What is typed or chosen in a field is not counted. */
function flow(name: string, clicks: number, from: string, go: (page: Page) => Promise<void>): void {
  test(`${name}: ${clicks} ${clicks === 1 ? "click" : "clicks"}`, { skip: noKvm() || noMoves }, async () => {
    const { page, context, complaints } = await visit(browser, { as: root });
    await page.addInitScript(() =>
      addEventListener("mousedown", () => sessionStorage.setItem("clicks", String(Number(sessionStorage.getItem("clicks")) + 1)), true),
    );
    await page.goto(site.first.url + from);
    await go(page);
    assert.equal(await page.evaluate(() => Number(sessionStorage.getItem("clicks"))), clicks);
    assert.deepEqual(complaints(), []);
    await sheet.take(page, name);
    await context.close();
  });
}

const link = (page: Page, name: string) => page.getByRole("link", { name, exact: true }).first();
const isUp = (page: Page, host = "") => page.getByRole("row", { name: new RegExp(`web1.*Up ${host}`) }).waitFor();
const powerOff = () => site.first.quorate("vm", "stop", "web1", "--power-off", "--wait");

/** Where web1 runs, and where it does not. */
function hosts(): [string, string] {
  return /web1 .* n1 /.test(site.first.quorate("vm", "list")) ? ["n1", "n2"] : ["n2", "n1"];
}

flow("create and start a VM", 3, "/vms", async (page) => {
  await button(page, "Create a VM").first().click();
  await page.getByLabel("Name").fill("web1");
  await page.getByLabel("Disk that it boots").fill(site.image("web1.raw"));
  await page.getByLabel("Memory").fill("0.125");
  await page.getByText("Installer, firmware, Windows").click();
  await page.getByLabel("Boots by").selectOption("BIOS");
  await button(page, "Create and start").click();
  await page.getByText(/^Up on n/).waitFor();
});

flow("start", 1, "/vms", async (page) => {
  powerOff();
  await button(page, "Start web1").click();
  await isUp(page);
});

flow("start and console by the keyboard", 0, "/vms", async (page) => {
  powerOff();
  for (const label of ["Start web1", "Console web1"]) {
    await page.getByLabel(label).waitFor();
    const isThere = () => page.evaluate((label) => document.activeElement?.ariaLabel === label, label);
    for (let tabs = 0; tabs < 60 && !(await isThere()); tabs += 1) await page.keyboard.press("Tab");
    await page.keyboard.press("Enter");
  }
  await page.locator(".xterm-rows").getByText("web1 is here").last().waitFor();
});

flow("console", 1, "/vms", async (page) => {
  await link(page, "Console web1").click();
  await page.locator(".xterm-rows").getByText("web1 is here").last().waitFor();
});

flow("move, target chosen for you", 2, "/vms", async (page) => {
  const [, there] = hosts();
  await button(page, "More for web1").click();
  await page.getByRole("menuitem", { name: "Move", exact: true }).click();
  await isUp(page, there);
});

flow("why is my VM here", 1, "/vms", async (page) => {
  await link(page, "web1").click();
  await page.getByText(`${hosts()[0]} was the best of 2 hosts.`).waitFor();
});

flow("what if this host is lost", 2, "/hosts", async (page) => {
  await link(page, "n1").click();
  await button(page, "Rehearse its loss").click();
  // One of two hosts votes.
  await page.getByText(/that is no majority/).waitFor();
});

flow("host into maintenance", 3, "/hosts", async (page) => {
  const [here, there] = hosts();
  await link(page, here).click();
  await button(page, "Maintenance").click();
  const dialog = page.getByRole("dialog");
  await dialog.getByText(`would move to ${there}`).waitFor();
  assert.deepEqual(await hindrances(page), []);
  await sheet.take(page, "its preview");
  await dialog.getByRole("button", { name: "Maintenance", exact: true }).click();
  await page.getByText("It runs no guest.").waitFor();
  site.first.quorate("host", "activate", here);
});

flow("disk for a running VM", 3, "/vms", async (page) => {
  await isUp(page);
  await link(page, "web1").click();
  await button(page, "Add a disk").click();
  await page.getByLabel("Path on the hosts").fill(site.image("data.raw"));
  await page.getByText("quorate vm plug web1").waitFor();
  await button(page, "Add").click();
  await page.locator(".devices").getByText("disk1").waitFor();
});

flow("add a host", 2, "/hosts", async (page) => {
  await page.context().grantPermissions(["clipboard-read", "clipboard-write"]);
  await button(page, "Add a host").click();
  await page.getByRole("button", { name: /^Copy: quorate join/ }).click();
  assert.deepEqual(await hindrances(page), []);
  const line = await page.evaluate(() => navigator.clipboard.readText());
  (await site.add("n3")).quorate(...line.split(" ").slice(1), "--wait");
  await page.keyboard.press("Escape");
  await link(page, "n3").waitFor();
});

flow("the site as it was", 2, "/events", async (page) => {
  const line = page.locator(".log li", { hasText: "VM web1 created" });
  await line.getByRole("button").click();
  await line.getByRole("link", { name: "The site at that moment" }).click();
  await page.getByText("The site as it was on").waitFor();
  await page.getByRole("link", { name: "Hosts up 2 of 2" }).waitFor();
});
