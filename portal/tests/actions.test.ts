// User actions in the portal, against real hosts and a real guest: forms, confirmations and rejections.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { after, before, test } from "node:test";
import type { Browser } from "playwright-core";
import { button, type Cookies, axeViolations, scrollsHorizontally, launch, rootOn, visit, type Visitor } from "./browser.ts";
import { noKvm, powerOffAndClose, start, typewriter } from "./guest.ts";
import { Sheet } from "./sheet.ts";
import { Site, until } from "./site.ts";

const skip = noKvm();
const LONG_TIMEOUT_MS = 30_000;

let site: Site;
let browser: Browser;
let cookies: Cookies;

before(async () => {
  site = await Site.create();
  browser = await launch();
  site.first.quorate("vm", "create", "old", "--kernel", site.image("kernel"));
  cookies = await rootOn(browser, site.first);
});

after(async () => {
  await sheet.print(browser, "../target/portal-doing-sheet.png");
  await browser.close();
  await powerOffAndClose(site);
});

/** Opens a page in a signed-in session. */
async function on(path: string): Promise<Visitor> {
  const visitor = await visit(browser, { as: cookies });
  await visitor.page.goto(site.first.url + path);
  await visitor.page.getByRole("heading", { level: 1 }).waitFor();
  return visitor;
}

const sheet = new Sheet();

test("a form shows the server's validation errors at the affected field", async () => {
  const { page, context } = await on("/new-vm");
  await page.getByLabel("Name").fill("old");
  await page.getByLabel("Boot disk").fill(site.image("web1.raw"));
  await page.getByText("VM old already exists").waitFor();
  await page.getByLabel("Boot disk").fill("somewhere/web1.raw");
  await page.getByText("must be an absolute path").waitFor();
  assert.equal(await page.getByLabel("Boot disk").getAttribute("aria-invalid"), "true");
  assert.deepEqual(await axeViolations(page), []);
  await sheet.take(page, "new");
  await page.setViewportSize({ width: 320, height: 640 });
  assert.equal(await scrollsHorizontally(page), false);
  await context.close();
});

test("powering off a VM needs confirmation", { skip }, async () => {
  start(site, site.first, "web1", typewriter());
  const { page, context } = await on("/vms/web1");
  await button(page, "Actions for web1").click();
  await page.getByRole("menuitem", { name: "Power off" }).click();
  await page.getByText("The VM stops without a guest shutdown").waitFor();
  assert.deepEqual(await axeViolations(page), []);
  await sheet.take(page, "power off");
  await page.getByRole("dialog").getByRole("button", { name: "Power off" }).click();
  await page.getByText("Down since").waitFor({ timeout: LONG_TIMEOUT_MS });
  await context.close();
});

test("a firmware mismatch of the boot disk is shown until it is fixed", async () => {
  writeFileSync(site.image("legacy.raw"), typewriter());
  site.first.quorate("vm", "create", "legacy", "--disk", `id=root,path=${site.image("legacy.raw")}`);
  const { page, context } = await on("/vms/legacy");
  const line = page.getByText("quorate vm set legacy --firmware bios");
  const args = (await line.innerText()).split(" ");
  await sheet.take(page, "other firmware");
  site.first.quorate(...args.slice(1));
  await line.waitFor({ state: "detached" });
  await context.close();
});

test("a disabled action shows its reason, and a rejection appears in its row", async () => {
  const { page, context } = await on("/vms");
  await button(page, "Actions for old").click();
  const pause = page.getByRole("menuitem", { name: "Pause" });
  await pause.hover();
  await page.getByRole("tooltip", { name: "Only a running VM can be paused or resumed" }).waitFor();
  assert.equal(await pause.getAttribute("aria-disabled"), "true");
  await page.keyboard.press("Escape");
  await button(page, "Start old").click();
  await page.getByText("Start old: failed").waitFor();
  await page.getByText(/No host can run VM old: n1: /).waitFor();
  await button(page, "Dismiss").click();
  await page.getByText("Start old: failed").waitFor({ state: "detached" });
  await context.close();
});

test("a bulk action shows each distinct rejection once", async () => {
  for (const name of ["many1", "many2"]) site.first.quorate("vm", "create", name, "--kernel", site.image("kernel"));
  const { page, context } = await on("/vms?q=many");
  await page.getByRole("checkbox", { name: "Select all shown" }).check();
  await page.getByRole("group", { name: "2 selected" }).getByRole("button", { name: "Suspend" }).click();
  await page.getByRole("main").getByText("Suspend: 0 of 2").waitFor();
  assert.equal(await page.getByText("Only a running VM can be suspended").count(), 1);
  await sheet.take(page, "many");
  assert.deepEqual(await axeViolations(page), []);
  await context.close();
});

test("a VM gets more memory at its next start", async () => {
  const { page, context } = await on("/vms/old");
  await button(page, "Edit").click();
  await page.getByRole("dialog").getByLabel("Memory").fill("3");
  await button(page, "Save").click();
  await page.getByText("3 GiB").waitFor();
  await context.close();
});

test("a host without guests enters maintenance without confirmation and can be activated", async () => {
  const { page, context } = await on("/hosts");
  await page.getByRole("link", { name: "n2" }).click();
  await button(page, "Maintenance").click();
  await button(page, "Activate").click();
  await button(page, "Maintenance").waitFor();
  await context.close();
});

for (const [purpose, mayStart, why] of [
  ["viewer", false, "Your role is read-only"],
  ["operator", true, "Your role only allows starting, stopping and migrating VMs"],
] as const) {
  test(`a token of purpose ${purpose} has disabled buttons that explain the missing permission`, async () => {
    const token = site.first.quorate("token", "create", "--purpose", purpose).trim();
    const { page, context } = await visit(browser);
    await page.goto(site.first.url);
    await page.getByLabel("Or paste an API token").fill(token);
    await button(page, "Sign in").click();
    await page.getByRole("navigation").getByText("VMs").click();
    await button(page, "Create VM").hover();
    await page.getByText(why).waitFor();
    await button(page, "Actions for old").click();
    const isEnabled = async (name: string) => (await page.getByRole("menuitem", { name }).getAttribute("aria-disabled")) !== "true";
    assert.deepEqual([await isEnabled("Start"), await isEnabled("Delete")], [mayStart, false]);
    await context.close();
  });
}

test("the view of a past time shows a since-deleted VM and is read-only", async () => {
  site.first.quorate("vm", "create", "gone", "--kernel", site.image("kernel"));
  site.first.quorate("vm", "delete", "gone");
  const { page, context, consoleErrors } = await on("/events");
  const line = page.locator(".log li", { hasText: "VM gone created" });
  await line.getByRole("button").click();
  await line.getByRole("link", { name: "View site at this time" }).click();
  await page.getByText("Site state as of").waitFor();
  await page.getByRole("navigation").getByText("VMs").click();
  await page.getByRole("link", { name: "gone", exact: true }).click();
  await page.getByText("Default").waitFor();
  await sheet.take(page, "past");
  assert.equal(await button(page, "Start").count(), 0);
  assert.deepEqual(await axeViolations(page), []);
  assert.deepEqual(consoleErrors(), []);
  await page.getByRole("link", { name: "Return to live view" }).click();
  await page.getByText("VM not found.").waitFor();
  await context.close();
});

test("a request is retried after a 503 response", async () => {
  // A briefly unavailable host is not a rejection: the request is resent with the same idempotency key.
  const { page, context } = await on("/vms/old");
  await button(page, "Edit").waitFor();
  let failed = 0;
  await page.route("**/v1/vms/*", async (route) => {
    if (route.request().method() !== "PATCH" || route.request().postData()?.includes("dry_run") || failed > 1) return route.fallback();
    failed += 1;
    return route.fulfill({ status: 503, contentType: "application/problem+json", body: '{"detail":"try again","status":503}' });
  });
  await button(page, "Edit").click();
  await page.getByRole("dialog").getByLabel("vCPUs").fill("2");
  await button(page, "Save").click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  assert.equal(failed, 2);
  await until("it has two vCPUs", () => assert.match(site.first.quorate("vm", "show", "old"), /vcpus: +2/));
  await context.close();
});
