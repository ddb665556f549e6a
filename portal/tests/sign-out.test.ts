// A sign-out whose request fails, and the page's other guards against outdated access: limited tokens and renamed objects.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { axeViolations, button, launch, linkOf, rootOn, visit, type Visitor } from "./browser.ts";
import { Sheet } from "./sheet.ts";
import { Site, until } from "./site.ts";

const PASSWORD = "correct horse battery";

let site: Site;
let browser: Browser;
const sheet = new Sheet();

const quorate = (line: string) => site.first.quorate(...line.split(" "));
const overview = (page: Page) => page.getByRole("heading", { name: "Overview" }).waitFor();
const delayNotice = (page: Page) => page.getByText("You are signed out in this browser");

/** The site's own record, whatever the page shows. */
function validSessions(): number[] {
  const { items } = JSON.parse(quorate("-o json token list")) as { items: { id: number; status: string; signed_in_by?: unknown }[] };
  return items.filter((it) => it.status === "valid" && it.signed_in_by === "user").map((it) => it.id);
}

before(async () => {
  site = await Site.create([], { single: true });
  browser = await launch(site.first);
  writeFileSync(join(site.dir, "password"), PASSWORD);
  quorate(`user create ann --password-file ${join(site.dir, "password")}`);
  quorate("role grant viewer --user ann");
});

after(async () => {
  await sheet.print(browser, "../target/portal-sign-out-sheet.png");
  await browser.close();
  await site.close();
});

async function signIn(page: Page): Promise<void> {
  await page.getByLabel("User name").fill("ann");
  await page.getByLabel("Password", { exact: true }).fill(PASSWORD);
  await page.keyboard.press("Enter");
  await overview(page);
}

async function signedIn(): Promise<Visitor & { hasEnded: () => boolean }> {
  const visitor = await visit(browser);
  await visitor.page.goto(site.first.url);
  await signIn(visitor.page);
  const session = Math.max(...validSessions());
  return { ...visitor, hasEnded: () => !validSessions().includes(session) };
}

async function signOut(page: Page): Promise<void> {
  await page.getByRole("banner").getByRole("button").last().click();
  await page.getByRole("menuitem", { name: "Sign out" }).click();
}

test("a sign-out without a network clears all tabs, and ends the session when the network returns", async () => {
  const { page, context, hasEnded } = await signedIn();
  const other = await context.newPage();
  await other.goto(site.first.url);
  await overview(other);
  await context.setOffline(true);
  await signOut(page);
  await delayNotice(page).waitFor();
  await delayNotice(other).waitFor();
  await sheet.take(page, "offline");
  assert.deepEqual([hasEnded(), await axeViolations(page)], [false, []]);

  await context.setOffline(false);
  await until("the session has ended", () => assert.ok(hasEnded()));
  await page.getByLabel("User name").waitFor();
  await delayNotice(page).waitFor({ state: "detached" });
  assert.equal(await page.getByRole("alert").count(), 0);
  await signIn(page);
  await context.close();
});

test("after a server error, neither a reload nor a new tab has the session, and a new sign-in ends it", async () => {
  const { page, context, hasEnded } = await signedIn();
  await context.route("**/v1/session", (route) =>
    route.request().method() === "DELETE" ? route.fulfill({ status: 503 }) : route.continue(),
  );
  await signOut(page);
  await delayNotice(page).waitFor();
  await page.reload();
  await delayNotice(page).waitFor();
  await page.getByLabel("User name").waitFor();
  await sheet.take(page, "server error");
  await page.close();

  const reopened = await context.newPage();
  await reopened.goto(`${site.first.url}/vms`);
  await delayNotice(reopened).waitFor();
  assert.deepEqual([await reopened.evaluate(async () => (await fetch("/v1/vms")).status), hasEnded()], [401, false]);
  await reopened.close();

  await context.unrouteAll();
  const root = await context.newPage();
  await root.goto(linkOf(site.first));
  await overview(root);
  assert.ok(hasEnded());
  await context.close();
});

test("the list of tokens marks those that exceed their creator's role", async () => {
  quorate("user create bob");
  quorate("role grant admin --user bob");
  writeFileSync(join(site.dir, "bob"), quorate("user token bob"));
  const asBob = `--server ${site.first.url} --ca ${site.first.dir}/data/identity/ca.pem --token-file ${join(site.dir, "bob")}`;
  quorate(`${asBob} token create --purpose admin`);
  quorate(`${asBob} token create --purpose join`);
  quorate("role grant operator --user bob");
  const { page, context } = await visit(browser, { as: await rootOn(browser, site.first) });
  await page.goto(`${site.first.url}/people`);
  await page.getByText("Suspended: exceeds the roles of bob@local").waitFor();
  await page.getByText(/Limited to operator: exceeds the roles of bob@local/i).scrollIntoViewIfNeeded();
  await sheet.take(page, "tokens");
  await context.close();
});

test("an action fails if its VM no longer has the name that the page shows", async () => {
  quorate(`vm create db --kernel ${site.image("kernel")}`);
  const { page, context } = await visit(browser, { as: await rootOn(browser, site.first) });
  await page.goto(`${site.first.url}/vms/db`);
  await page.getByRole("heading", { name: "db", level: 1 }).waitFor();
  // The rename commits before the page learns of it.
  await page.route("**/v1/vms/*", async (route) => {
    if (route.request().method() === "DELETE" && quorate("vm list").includes("db ")) quorate("vm set db --rename kept");
    await route.continue();
  });
  await button(page, "Actions for db").click();
  await page.getByRole("menuitem", { name: "Delete" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Delete", exact: true }).click();
  await page.getByText(/db has been renamed to kept/i).waitFor();
  await sheet.take(page, "renamed");
  const repeated = page.waitForResponse((response) => response.request().method() === "DELETE");
  await button(page, "Retry").click();
  assert.equal((await repeated).status(), 409);
  assert.match(quorate("vm list"), /kept/);
  await context.close();
});
