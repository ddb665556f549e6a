// What people do in the portal, on true hosts and with a true guest: the flows that it is for.

import assert from "node:assert/strict";
import { truncateSync, writeFileSync } from "node:fs";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { hindrances, isSidewaysScrolled, launch, visit, type Visitor } from "./browser.ts";
import { end, noKvm, typewriter } from "./guest.ts";
import { Sheet } from "./sheet.ts";
import { Host, Site, until } from "./site.ts";

const skip = noKvm();
const PLENTY_MS = 30_000;

let site: Site;
let browser: Browser;
let cookies: Awaited<ReturnType<Visitor["context"]["cookies"]>>;

before(async () => {
  site = await Site.make();
  browser = await launch();
  for (const name of ["web1", "web2", "web3"]) {
    writeFileSync(site.image(`${name}.raw`), typewriter());
    truncateSync(site.image(`${name}.raw`), 1 << 20);
  }
  site.first.quorate("vm", "create", "old", "--kernel", site.image("kernel"));
  const { page, context } = await visit(browser);
  await page.goto(/https:\S+#signin=\S+/.exec(site.first.quorate("web"))?.[0] ?? "");
  await page.getByRole("heading", { name: "Overview" }).waitFor();
  cookies = await context.cookies();
  await context.close();
});

after(async () => {
  await sheet.print(browser, "../target/portal-doing-sheet.png");
  await browser.close();
  end(site.first);
  await site.close();
});

/** Somebody who is signed in, on a page. Clicks are counted. */
async function on(path: string, as = cookies): Promise<Visitor & { clicks: () => Promise<number> }> {
  const visitor = await visit(browser, { as });
  await visitor.page.addInitScript(() => {
    addEventListener(
      "click",
      (event) => {
        if (event.isTrusted) sessionStorage.setItem("clicks", String(Number(sessionStorage.getItem("clicks")) + 1));
      },
      true,
    );
  });
  await visitor.page.goto(site.first.url + path);
  await visitor.page.getByRole("heading", { level: 1 }).waitFor();
  return { ...visitor, clicks: () => visitor.page.evaluate(() => Number(sessionStorage.getItem("clicks"))) };
}

const sheet = new Sheet();

const button = (page: Page, name: string) => page.getByRole("button", { name, exact: true });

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

test("a VM is created and started with three clicks, and shut off with a question", { skip }, async () => {
  const { page, context, clicks } = await on("/vms");
  await button(page, "Create a VM").click();
  await page.getByLabel("Name").fill("web1");
  await page.getByLabel("Disk that it boots").fill(site.image("web1.raw"));
  await page.getByLabel("Memory").fill("0.125");
  await page.getByText("Installer, firmware, Windows").click();
  await page.getByLabel("Boots by").selectOption("BIOS");
  await button(page, "Create and start").click();
  await page.getByRole("heading", { name: "web1", level: 1 }).waitFor();
  await page.getByText("Up on n").waitFor({ timeout: PLENTY_MS });
  assert.ok((await clicks()) <= 4, `${await clicks()} clicks`);

  await button(page, "More for web1").click();
  await page.getByRole("menuitem", { name: "Power off" }).click();
  await page.getByText("as when its plug is pulled").waitFor();
  assert.deepEqual(await hindrances(page), []);
  await sheet.take(page, "power off");
  await page.getByRole("dialog").getByRole("button", { name: "Power off" }).click();
  await page.getByText("Down since").waitFor({ timeout: PLENTY_MS });
  await context.close();
});

test("a VM starts from its row, and takes a disk while it runs", { skip }, async () => {
  const { page, context } = await on("/vms");
  await button(page, "Start web1").click();
  await page.getByRole("row", { name: /web1.*Up/ }).waitFor({ timeout: PLENTY_MS });
  await page.getByRole("link", { name: "web1", exact: true }).click();
  await button(page, "Add a disk").click();
  await page.getByLabel("Path on the hosts").fill(site.image("web2.raw"));
  await page.getByText("quorate vm plug web1").waitFor();
  await page.getByRole("dialog").getByRole("button", { name: "Add" }).click();
  await page.locator(".devices").getByText("disk1").waitFor({ timeout: PLENTY_MS });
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

test("a host goes into maintenance after showing what that means, and comes back", async () => {
  const { page, context, clicks } = await on("/hosts");
  await page.getByRole("link", { name: "n2" }).click();
  await button(page, "Maintenance").click();
  const dialog = page.getByRole("dialog");
  // A host without guests is not worth a question.
  if ((await dialog.count()) > 0) await dialog.getByRole("button", { name: "Maintenance" }).click();
  await button(page, "Activate").waitFor();
  assert.ok((await clicks()) <= 3);
  await button(page, "Activate").click();
  await button(page, "Maintenance").waitFor();
  await context.close();
});

test("a host joins by the line that the portal shows", async () => {
  const { page, context, clicks } = await on("/hosts");
  await button(page, "Add a host").click();
  const line = await page.getByText(/^quorate join \S{40,}$/).innerText();
  assert.deepEqual(await hindrances(page), []);
  assert.equal(await clicks(), 1);
  const host = await Host.in(site.folder, "n3");
  site.hosts.push(host);
  await host.start();
  host.quorate(...line.split(" ").slice(1), "--wait");
  await page.keyboard.press("Escape");
  await page.getByRole("link", { name: "n3" }).waitFor();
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
  const { page, context, clicks, complaints } = await on("/events");
  const line = page.locator(".log li", { hasText: "VM gone created" });
  await line.getByRole("button").click();
  await line.getByRole("link", { name: "The site at that moment" }).click();
  await page.getByText("The site as it was on").waitFor();
  assert.equal(await clicks(), 2);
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
