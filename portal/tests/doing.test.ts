// What people do in the portal, on true hosts and with a true guest: forms, questions and refusals.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { after, before, test } from "node:test";
import type { Browser } from "playwright-core";
import { button, type Cookies, hindrances, isSidewaysScrolled, launch, rootOn, visit, type Visitor } from "./browser.ts";
import { end, noKvm, start, typewriter } from "./guest.ts";
import { Sheet } from "./sheet.ts";
import { Site, until } from "./site.ts";

const skip = noKvm();
const PLENTY_MS = 30_000;

let site: Site;
let browser: Browser;
let cookies: Cookies;

before(async () => {
  site = await Site.make();
  browser = await launch();
  site.first.quorate("vm", "create", "old", "--kernel", site.image("kernel"));
  cookies = await rootOn(browser, site.first);
});

after(async () => {
  await sheet.print(browser, "../target/portal-doing-sheet.png");
  await browser.close();
  end(site.first);
  await site.close();
});

/** Somebody who is signed in, on a page. */
async function on(path: string): Promise<Visitor> {
  const visitor = await visit(browser, { as: cookies });
  await visitor.page.goto(site.first.url + path);
  await visitor.page.getByRole("heading", { level: 1 }).waitFor();
  return visitor;
}

const sheet = new Sheet();

test("a form says what is wrong where it is wrong, by the cluster's own rules", async () => {
  const { page, context } = await on("/new-vm");
  await page.getByLabel("Name").fill("old");
  await page.getByLabel("Disk that it boots").fill(site.image("web1.raw"));
  await page.getByText("A vm called old exists already").waitFor();
  await page.getByLabel("Disk that it boots").fill("somewhere/web1.raw");
  await page.getByText("is not an absolute path").waitFor();
  assert.equal(await page.getByLabel("Disk that it boots").getAttribute("aria-invalid"), "true");
  assert.deepEqual(await hindrances(page), []);
  await sheet.take(page, "new");
  await page.setViewportSize({ width: 320, height: 640 });
  assert.equal(await isSidewaysScrolled(page), false);
  await context.close();
});

test("a VM is shut off with a question", { skip }, async () => {
  start(site, site.first, "web1", typewriter());
  const { page, context } = await on("/vms/web1");
  await button(page, "More for web1").click();
  await page.getByRole("menuitem", { name: "Power off" }).click();
  await page.getByText("as when its plug is pulled").waitFor();
  assert.deepEqual(await hindrances(page), []);
  await sheet.take(page, "power off");
  await page.getByRole("dialog").getByRole("button", { name: "Power off" }).click();
  await page.getByText("Down since").waitFor({ timeout: PLENTY_MS });
  await context.close();
});

test("a disk that its firmware will not boot is said, until that is mended", async () => {
  writeFileSync(site.image("legacy.raw"), typewriter());
  site.first.quorate("vm", "create", "legacy", "--disk", `id=root,path=${site.image("legacy.raw")}`);
  const { page, context } = await on("/vms/legacy");
  const line = page.getByText("quorate vm change legacy --firmware bios");
  const words = (await line.innerText()).split(" ");
  await sheet.take(page, "other firmware");
  site.first.quorate(...words.slice(1));
  await line.waitFor({ state: "detached" });
  await context.close();
});

test("what cannot be done says why, and what was refused stands in its row", async () => {
  const { page, context } = await on("/vms");
  await button(page, "More for old").click();
  const pause = page.getByRole("menuitem", { name: "Pause" });
  await pause.hover();
  await page.getByRole("tooltip", { name: "Only a running VM can be paused or resumed" }).waitFor();
  assert.equal(await pause.getAttribute("aria-disabled"), "true");
  await page.keyboard.press("Escape");
  await button(page, "Start old").click();
  await page.getByText("Start old: refused").waitFor();
  await page.getByText(/No host can run vm old: n1: /).waitFor();
  await button(page, "Dismiss").click();
  await page.getByText("Start old: refused").waitFor({ state: "detached" });
  await context.close();
});

test("many are asked at once, and one reason is said once", async () => {
  for (const name of ["many1", "many2"]) site.first.quorate("vm", "create", name, "--kernel", site.image("kernel"));
  const { page, context } = await on("/vms?q=many");
  await page.getByRole("checkbox", { name: "Choose all that are shown" }).check();
  await page.getByRole("group", { name: "2 chosen" }).getByRole("button", { name: "Suspend" }).click();
  await page.getByRole("main").getByText("Suspend: 0 of 2").waitFor();
  assert.equal(await page.getByText("Only a running VM can be suspended").count(), 1);
  await sheet.take(page, "many");
  assert.deepEqual(await hindrances(page), []);
  await context.close();
});

test("a VM gets more memory at its next start", async () => {
  const { page, context } = await on("/vms/old");
  await button(page, "Change").click();
  await page.getByRole("dialog").getByLabel("Memory").fill("3");
  await button(page, "Save").click();
  await page.getByText("3 GiB").waitFor();
  await context.close();
});

test("a host without guests goes into maintenance without a question, and comes back", async () => {
  const { page, context } = await on("/hosts");
  await page.getByRole("link", { name: "n2" }).click();
  await button(page, "Maintenance").click();
  await button(page, "Activate").click();
  await button(page, "Maintenance").waitFor();
  await context.close();
});

for (const [purpose, mayStart, why] of [
  ["viewer", false, "You may only look"],
  ["operator", true, "You may start, stop and move VMs"],
] as const) {
  test(`a token of purpose ${purpose} has buttons that say what it may not`, async () => {
    const token = site.first.quorate("token", "create", "--purpose", purpose).trim();
    const { page, context } = await visit(browser);
    await page.goto(site.first.url);
    await page.getByLabel("Or paste an API token").fill(token);
    await button(page, "Sign in").click();
    await page.getByRole("navigation").getByText("VMs").click();
    await button(page, "Create a VM").hover();
    await page.getByText(why).waitFor();
    await button(page, "More for old").click();
    const isEnabled = async (name: string) => (await page.getByRole("menuitem", { name }).getAttribute("aria-disabled")) !== "true";
    assert.deepEqual([await isEnabled("Start"), await isEnabled("Delete")], [mayStart, false]);
    await context.close();
  });
}

test("the site of a past moment has what was deleted since, and changes nothing", async () => {
  site.first.quorate("vm", "create", "gone", "--kernel", site.image("kernel"));
  site.first.quorate("vm", "delete", "gone");
  const { page, context, complaints } = await on("/events");
  const line = page.locator(".log li", { hasText: "VM gone created" });
  await line.getByRole("button").click();
  await line.getByRole("link", { name: "The site at that moment" }).click();
  await page.getByText("The site as it was on").waitFor();
  await page.getByRole("navigation").getByText("VMs").click();
  await page.getByRole("link", { name: "gone", exact: true }).click();
  await page.getByText("Default").waitFor();
  await sheet.take(page, "past");
  assert.equal(await button(page, "Start").count(), 0);
  assert.deepEqual(await hindrances(page), []);
  assert.deepEqual(complaints(), []);
  await page.getByRole("link", { name: "Back to now" }).click();
  await page.getByText("No VM is called so.").waitFor();
  await context.close();
});

test("rules are asked until they answer", async () => {
  // A host that stops for a moment is not a refusal: the same wish is sent again with its key.
  const { page, context } = await on("/vms/old");
  await button(page, "Change").waitFor();
  let failed = 0;
  await page.route("**/v1/vms/*", async (route) => {
    if (route.request().method() !== "PATCH" || route.request().postData()?.includes("dry_run") || failed > 1) return route.fallback();
    failed += 1;
    return route.fulfill({ status: 503, contentType: "application/problem+json", body: '{"detail":"ask again","status":503}' });
  });
  await button(page, "Change").click();
  await page.getByRole("dialog").getByLabel("vCPUs").fill("2");
  await button(page, "Save").click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  assert.equal(failed, 2);
  await until("it has two vCPUs", () => assert.match(site.first.quorate("vm", "show", "old"), /vcpus: +2/));
  await context.close();
});
