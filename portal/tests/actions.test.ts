// User actions in the portal, against real hosts and a real guest: forms, confirmations and rejections.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import type { Browser, Locator, Page } from "playwright-core";
import { button, type Cookies, axeViolations, scrollsHorizontally, launch, rootOn, visit, type Visitor, openTab } from "./browser.ts";
import { noKvm, powerOffAndClose, start, typewriter } from "./guest.ts";
import { Sheet } from "./sheet.ts";
import { Site, until } from "./site.ts";
import { cellOf, rowAction, rowNames, rowOf } from "./table.ts";
import { bootFromFile, nameField, fillMemory } from "./vm-form.ts";

const skip = noKvm();

let site: Site;
let browser: Browser;
let cookies: Cookies;

before(async () => {
  site = await Site.create();
  browser = await launch(site.first);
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
  await nameField(page).fill("old");
  await bootFromFile(page, site.image("web1.raw"));
  await page.getByText("VM old already exists").waitFor();
  await page.getByLabel("Path on the hosts").fill("somewhere/web1.raw");
  await page.getByText("must be an absolute path").waitFor();
  assert.equal(await page.getByLabel("Path on the hosts").getAttribute("aria-invalid"), "true");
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
  await page.getByText("Down since").waitFor();
  await context.close();
});

test("a bulk power off warns, and stops only the selected VMs", { skip }, async () => {
  const names = ["batch1", "batch2", "batch3"];
  for (const name of names) start(site, site.first, name, typewriter());
  const statusOf = (name: string) =>
    (JSON.parse(site.first.quorate("-o", "json", "vm", "show", name)) as { item: { status: string } }).item.status;
  const { page, context } = await on("/vms?q=batch");
  for (const [selected, expected] of [
    [
      ["batch1", "batch3"],
      ["Down", "Up", "Down"],
    ],
    [["batch2"], ["Down", "Down", "Down"]],
  ] as const) {
    for (const name of selected) await page.getByRole("checkbox", { name: `Select ${name}` }).check();
    await page
      .getByRole("group", { name: /selected/ })
      .getByRole("button", { name: "Power off" })
      .click();
    await page.getByRole("dialog").getByText("stops without a guest shutdown").waitFor();
    assert.deepEqual(await page.getByRole("dialog").getByRole("listitem").allInnerTexts(), selected);
    await submitDialog(page);
    await page.getByRole("main").getByText(`Power off: ${selected.length} of ${selected.length}`).waitFor();
    await until("the selected VMs are down", () => assert.deepEqual(names.map(statusOf), expected));
  }
  for (const name of names) site.first.quorate("vm", "delete", name);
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
  await page.getByRole("dialog", { name: "Suspend 2 VMs?" }).getByRole("button", { name: "Suspend" }).click();
  await page.getByRole("main").getByText("Suspend: 0 of 2").waitFor();
  assert.equal(await page.getByText("Only a running VM can be suspended").count(), 1);
  await sheet.take(page, "many");
  assert.deepEqual(await axeViolations(page), []);
  await context.close();
});

test("a bulk action reaches only the listed VMs that its confirmation names, and clears the selection", async () => {
  for (const name of ["db2", "test-a", "test-b"]) site.first.quorate("vm", "create", name, "--kernel", site.image("kernel"));
  const { page, context } = await on("/vms");
  const written: string[] = [];
  page.on("request", (request) => {
    const id = /\/v1\/vms\/([^/]+)\//.exec(request.url())?.[1];
    if (id && request.method() === "POST") written.push(id);
  });
  const checkbox = (name: string) => page.getByRole("checkbox", { name: `Select ${name}` });
  const [search, dialog] = [page.locator(".search input"), page.getByRole("dialog")];
  const toolbar = page.getByRole("group", { name: /selected/ });
  await checkbox("db2").check();
  await search.fill("test");
  await checkbox("db2").waitFor({ state: "detached" });
  await page.getByRole("checkbox", { name: "Select all shown" }).check();
  assert.equal(await toolbar.getAttribute("aria-label"), "2 selected");

  await toolbar.getByRole("button", { name: "Reboot" }).click();
  await dialog.waitFor();
  assert.deepEqual(await dialog.getByRole("listitem").allInnerTexts(), ["test-a", "test-b"]);
  assert.deepEqual(await axeViolations(page), []);
  await sheet.take(page, "bulk confirmation");
  await button(page, "Cancel").click();

  // A row can also leave the results while the search stays the same. It comes back deselected.
  site.first.quorate("vm", "set", "test-b", "--rename", "db3");
  await page.getByRole("group", { name: "1 selected" }).waitFor();
  await search.fill("");
  assert.deepEqual([await checkbox("db2").isChecked(), await checkbox("db3").isChecked()], [false, false]);

  await toolbar.getByRole("button", { name: "Shut down" }).click();
  await page.getByRole("dialog", { name: "Shut down 1 VM?" }).getByRole("button", { name: "Shut down" }).click();
  await page.getByRole("main").getByText("Shut down: 1 of 1").waitFor();
  const { item } = JSON.parse(site.first.quorate("-o", "json", "vm", "show", "test-a")) as { item: { id: string } };
  assert.deepEqual(written, [item.id]);
  assert.deepEqual([await toolbar.count(), await checkbox("test-a").isChecked()], [0, false]);
  await context.close();
});

test("table: a long list is paged and sorted, remembers its columns, and is tagged and deleted in bulk", async () => {
  const names = Array.from({ length: 52 }, (_, index) => `ci-runner-${index + 1}`);
  for (const name of names) createVm(name);
  const { page, context, consoleErrors } = await on("/vms?q=ci-runner");
  const [dialog, selectAll] = [page.getByRole("dialog"), page.getByRole("checkbox", { name: "Select all shown" })];
  await listed(page, ...names.slice(0, 50));
  await selectAll.check();
  await button(page, "Next page").click();
  await page.getByText("51–52 of 52").waitFor();
  assert.deepEqual(await rowNames(page), names.slice(50));
  assert.equal(await page.getByRole("group", { name: /selected/ }).count(), 0, "the first page is deselected");

  await selectAll.check();
  await button(page, "Tag").click();
  await dialog.getByLabel("Tags to add").fill("ci, spare");
  await submitDialog(page);
  for (const name of names.slice(50)) await rowOf(page, name).getByRole("link", { name: "spare" }).waitFor();
  await selectAll.check();
  await button(page, "Columns").click();
  await page.getByRole("option", { name: "Memory", exact: true }).click();
  assert.deepEqual(await axeViolations(page), []);
  await sheet.take(page, "columns");
  await page.keyboard.press("Escape");
  await page.setViewportSize({ width: 320, height: 640 });
  await page.locator('[data-layout="stacked"]').waitFor();
  assert.deepEqual([await axeViolations(page), await scrollsHorizontally(page)], [[], false]);
  await sheet.take(page, "narrow table");

  await button(page, "Name").click();
  await page.reload();
  await listed(page, ...names.slice(2).reverse());
  assert.deepEqual([await cellOf(page, "ci-runner-52", "Status").count(), await cellOf(page, "ci-runner-52", "Memory").count()], [1, 0]);

  await selectAll.check();
  await button(page, "Delete").click();
  await dialog.getByText("This deletes each VM’s definition").waitFor();
  await submitDialog(page);
  await page.getByRole("main").getByText("Delete: 50 of 50").waitFor();
  await listed(page, "ci-runner-2", "ci-runner-1");
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("unsaved input: Escape, Close, Cancel, Back, a link and a reload ask before they discard it", async () => {
  const { page, context } = await on("/vms");
  const question = page.getByRole("dialog", { name: "Discard changes?" });
  const choose = (name: string) => question.getByRole("button", { name }).click();
  await page.getByRole("link", { name: "old", exact: true }).click();
  const name = page.locator(".dialog input").first();
  await button(page, "Edit").click();
  await name.press("Escape");
  await name.waitFor({ state: "detached" });

  await button(page, "Edit").click();
  await name.fill("unsaved");
  for (const leave of [
    () => page.keyboard.press("Escape"),
    () => button(page, "Close").click(),
    () => button(page, "Cancel").click(),
    () => page.evaluate(() => history.back()),
  ]) {
    await leave();
    await question.waitFor();
    await page.keyboard.press("Escape");
    await question.waitFor({ state: "detached" });
    assert.deepEqual([await name.inputValue(), new URL(page.url()).pathname], ["unsaved", "/vms/old"]);
  }
  await page.evaluate(() => history.back());
  await question.waitFor();
  assert.deepEqual(await axeViolations(page), []);
  await sheet.take(page, "unsaved input");
  await choose("Discard");

  await button(page, "Create VM").click();
  await nameField(page).fill("unsaved");
  const hosts = page.getByRole("navigation").getByRole("link", { name: "Hosts" });
  await hosts.click();
  await choose("Keep editing");
  await Promise.all([page.waitForEvent("dialog").then((prompt) => prompt.dismiss()), page.evaluate(() => location.reload())]);
  assert.equal(await nameField(page).inputValue(), "unsaved");
  await hosts.click();
  await choose("Discard");
  await rowOf(page, "n1").waitFor();
  await sheet.take(page, "hosts");
  await context.close();
});

const focusIsOn = (element: Locator) => element.and(element.page().locator(":focus")).waitFor();

test("unsaved input: Enter at the question keeps editing and saves nothing", async () => {
  createVm("asked");
  const { page, context } = await on("/vms/asked");
  const question = page.getByRole("dialog", { name: "Discard changes?" });
  const name = page.locator(".dialog input").first();
  await page.evaluate(() => addEventListener("submit", () => (document.body.dataset.submitted = "yes"), true));
  await button(page, "Edit").press("Enter");
  await name.fill("unsaved");
  for (const answer of ["Enter", "Escape", "Enter"]) {
    await page.keyboard.press("Escape");
    await question.waitFor();
    await page.keyboard.press(answer);
    assert.equal(await page.locator("body").getAttribute("data-submitted"), null, "the form was submitted");
    await question.waitFor({ state: "detached" });
    await focusIsOn(name);
  }
  await button(page, "Cancel").press("Tab");
  await focusIsOn(button(page, "Close"));
  await page.keyboard.press("Escape");
  for (const next of ["Discard", "Keep editing", "Discard"]) {
    await page.keyboard.press("Tab");
    await focusIsOn(question.getByRole("button", { name: next }));
  }
  await page.keyboard.press("Enter");
  await focusIsOn(button(page, "Edit"));
  site.first.quorate("vm", "delete", "asked");
  await context.close();
});

async function chooseByKey(page: Page, vm: string, name: string): Promise<void> {
  await button(page, `Actions for ${vm}`).press("Enter");
  await page.getByRole("menuitem", { name }).press("Enter");
  await page.locator(".dialog :focus").waitFor();
}

test("focus: it returns to a menu, and stays on the page when its button is removed", async () => {
  createVm("focused");
  const { page, context, consoleErrors } = await on("/vms/focused");
  await page.keyboard.press("Tab");
  await focusIsOn(button(page, "Skip to content"));
  await page.keyboard.press("Enter");
  await focusIsOn(page.getByRole("heading", { level: 1 }));
  for (const item of ["Clone…", "Create template…", "Delete"]) {
    await chooseByKey(page, "focused", item);
    await page.keyboard.press("Escape");
    await focusIsOn(button(page, "Actions for focused"));
  }

  await page.goto(`${site.first.url}/hosts/n2`);
  for (const name of ["Maintenance", "Activate"]) {
    await button(page, name).press("Enter");
    await button(page, name).waitFor({ state: "detached" });
    await focusIsOn(page.locator(".page-head .actions"));
  }

  await page.goto(`${site.first.url}/vms?q=focused`);
  await page.getByRole("checkbox", { name: "Select focused" }).press("Space");
  await button(page, "Power off").press("Enter");
  await page.getByRole("dialog").getByText("focused: already down").waitFor();
  await page.getByRole("dialog").getByRole("button", { name: "Power off" }).press("Enter");
  await focusIsOn(page.locator(".bulk"));
  await chooseByKey(page, "focused", "Delete");
  await page.getByRole("dialog").getByRole("button", { name: "Delete", exact: true }).press("Enter");
  await page.getByText("Delete focused: accepted").waitFor();
  await button(page, "Actions for focused").waitFor({ state: "detached" });
  await page.locator("main :focus").waitFor();
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("focus: the keyboard leads from a console through the search to a power off", { skip }, async () => {
  start(site, site.first, "captive", typewriter());
  const { page, context } = await on("/console/captive");
  await page.getByText("Ctrl+] releases the keyboard").waitFor();
  await page.locator(".place :focus").press("Control+BracketRight");
  await focusIsOn(page.getByRole("link", { name: "captive" }));

  await page.goto(`${site.first.url}/vms?q=captive`);
  await button(page, "Down 0").waitFor();
  const host = (await cellOf(page, "captive", "Host").innerText()).trim();
  await page.keyboard.press("Control+k");
  await page.getByRole("dialog").getByRole("combobox").fill(host);
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: host, level: 1 }).waitFor();

  await page.goto(`${site.first.url}/vms/captive`);
  await chooseByKey(page, "captive", "Power off");
  await submitDialog(page);
  await page.getByText("Down since").waitFor();
  await focusIsOn(button(page, "Actions for captive"));
  site.first.quorate("vm", "delete", "captive");
  await context.close();
});

test("dialog errors: a rejection appears once, suggests a free name, and ends with its input", async () => {
  const names = ["taken1", "taken2"];
  for (const name of names) createVm(name);
  const { page, context } = await on("/vms/taken1/permissions");
  const dialog = page.getByRole("dialog");
  await button(page, "Edit").click();
  await dialog.locator("input").first().fill("old");
  await dialog.getByText("already exists").waitFor();
  await dialog.locator("input").first().fill("taken0");
  assert.equal(await dialog.getByText("already exists").count(), 0);
  await page.keyboard.press("Escape");
  await button(page, "Discard").click();

  await button(page, "Add permission").click();
  await dialog.getByLabel("Name").fill("nobody@local");
  await dialog.getByText("on the Users page").waitFor();
  await page.keyboard.press("Enter");
  await dialog.locator("form ~ [role=alert]").waitFor();
  assert.equal(await dialog.getByRole("alert").count(), 1);
  await dialog.getByLabel("Name").fill("");
  assert.equal(await dialog.getByRole("alert").count(), 0);
  await page.keyboard.press("Escape");
  await button(page, "Discard").click();

  await page.goto(`${site.first.url}/new-vm`);
  await nameField(page).fill("taken1");
  await bootFromFile(page, site.image("taken.raw"));
  await button(page, "Use taken3").waitFor();
  for (const name of names) site.first.quorate("vm", "delete", name);
  await context.close();
});

test("a VM gets more memory at its next start", async () => {
  const { page, context } = await on("/vms/old");
  await button(page, "Edit").click();
  await fillMemory(page, "3", "GiB");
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

test("the host list starts and ends maintenance", async () => {
  const { page, context } = await on("/hosts");
  for (const [action, status] of Object.entries({ Maintenance: "Maintenance", Activate: "Up" })) {
    await rowAction(page, "n2", action);
    await submitDialog(page);
    await cellOf(page, "n2", "Status").getByText(status, { exact: true }).waitFor();
  }
  await context.close();
});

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

const createVm = (name: string, ...options: string[]) =>
  site.first.quorate("vm", "create", name, "--kernel", site.image("kernel"), ...options);

async function chooseAction(page: Page, row: string, name: string): Promise<void> {
  await button(page, `Actions for ${row}`).click();
  await page.getByRole("menuitem", { name, exact: true }).click();
}

async function submitDialog(page: Page): Promise<void> {
  await page.getByRole("dialog").locator("[type=submit]").click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
}

const listed = (page: Page, ...names: string[]) =>
  until(`the list has ${names.join(", ")}`, async () =>
    assert.deepEqual(await page.locator("td.col-name a:not(.tags a)").allInnerTexts(), names),
  );

test("inventory: a VM gets notes, tags and delete protection, and a search finds it by its tag", async () => {
  createVm("shop", "--tag", "prod,old");
  createVm("billing");
  const { page, context } = await on("/vms/shop");
  const comment = "first line\n<img src=x> `second line`";
  await button(page, "Edit").click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Tags", { exact: true }).fill("Prod, a/b");
  await dialog.getByText("only letters, digits").waitFor();
  await dialog.getByLabel("Tags", { exact: true }).fill("Prod, c++");
  await dialog.getByLabel("Description").fill("Shop front");
  await dialog.getByLabel("Comment").fill(comment);
  await dialog.getByLabel("Delete protection").check();
  assert.deepEqual(await axeViolations(page), []);
  await submitDialog(page);
  assert.equal(await page.locator(".comment").innerText(), comment);
  assert.deepEqual(await page.locator(".tags a").allInnerTexts(), ["c++", "prod"]);
  await page.getByText("Created", { exact: true }).waitFor();
  assert.throws(() => site.first.quorate("vm", "delete", "shop"), /delete protection/);
  await sheet.take(page, "notes");

  await page.getByRole("link", { name: "c++" }).click();
  await listed(page, "shop");
  // A table keeps its row order while the pointer is over it.
  await page.mouse.move(0, 0);
  site.first.quorate("vm", "set", "billing", "--tag", "c++");
  await listed(page, "billing", "shop");
  const search = page.getByRole("textbox");
  await search.fill("status=runing");
  await page.getByRole("alert").getByText("is not a value of status").waitFor();
  await listed(page, "billing", "shop");
  assert.deepEqual(await axeViolations(page), []);
  await sheet.take(page, "search error");
  await search.fill("description=*front and protected=true");
  await listed(page, "shop");
  assert.equal(await page.getByRole("alert").count(), 0);

  // Enter precedes the response.
  await page.keyboard.press("Control+k");
  await page.getByRole("combobox").fill("name=bill*");
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: "billing", level: 1 }).waitFor();

  const { applied_seq } = JSON.parse(site.first.quorate("vm", "list", "-o", "json")) as { applied_seq: number };
  site.first.quorate("vm", "set", "shop", "--tag", "none");
  await page.goto(`${site.first.url}/at/${applied_seq}/vms?q=tag:prod`);
  await listed(page, "shop");
  await context.close();
});

test("inventory: pending changes offer a reboot", { skip }, async () => {
  // This guest ignores the power button, so the reboot stays in progress.
  start(site, site.first, "deaf", typewriter());
  site.first.quorate("vm", "set", "deaf", "--memory", "256MiB");
  const { page, context } = await on("/vms/deaf");
  await page.getByText("Last start").waitFor();
  await button(page, "Reboot now").click();
  await page.getByText(/^Rebooting on n1/).waitFor();
  await openTab(page, "Events");
  await page.getByText("Reboot of VM deaf requested").waitFor();
  site.first.quorate("vm", "stop", "deaf", "--no-wait");
  await page.reload();
  await page.getByText(/^Powering down on n1/).waitFor();
  await page.goto(`${site.first.url}/vms/deaf`);
  await page.getByText("The files that host n1 reaches").waitFor();
  await page.evaluate(() =>
    fetch("/v1/vms/deaf/stop?timeout_s=900", { method: "POST", headers: { "content-type": "application/json" }, body: "{}" }),
  );
  await page.getByText("Fails after 900 s").waitFor();
  await button(page, "Power off").waitFor();
  await page.getByRole("link", { name: "Console", exact: true }).waitFor();
  await sheet.take(page, "powering down");
  await context.close();
});

// This test must be last, because it adds a cluster.
test("inventory: a cluster is created, gets a host, a VM, policies and a quota that its tenant sees, and is deleted", async () => {
  const { first } = site;
  const { page, context } = await on("/clusters");
  const [dialog, row] = [page.getByRole("dialog"), page.locator("[data-row=lab]")];
  const textbox = (name: string) => dialog.getByRole("textbox", { name });
  await button(page, "Create cluster").click();
  await textbox("Name").fill("default");
  await dialog.getByText("already exists").waitFor();
  await textbox("Name").fill("lbb");
  await submitDialog(page);
  await chooseAction(page, "lbb", "Edit");
  await textbox("Name").fill("lab");
  await dialog.getByLabel("CPU model").selectOption("x86-64-v2");
  await dialog.getByText("quorate cluster set lbb --rename lab --cpu x86-64-v2").waitFor();
  await submitDialog(page);
  await row.getByText("x86-64-v2").waitFor();
  // A host can join only if it supports the model, which depends on the KVM that runs the test.
  first.quorate("cluster", "set", "lab", "--cpu", "auto");
  await chooseAction(page, "lab", "Scheduling policy");
  await dialog.getByLabel("Policy", { exact: true }).selectOption("Power saving");
  assert.deepEqual(await axeViolations(page), []);
  await submitDialog(page);
  await row.getByText("Power saving").waitFor();
  await chooseAction(page, "lab", "Memory policy");
  await dialog.getByLabel("Ballooning").check();
  await dialog.getByLabel("KSM").check();
  await dialog.getByText("quorate cluster set lab --ballooning true --ksm true").waitFor();
  assert.deepEqual(await axeViolations(page), []);
  await sheet.take(page, "memory-policy");
  await submitDialog(page);
  await row.getByText("100%, Ballooning, KSM").waitFor();
  assert.match(first.quorate("cluster", "list"), /^lab .* 100%\+ballooning\+ksm/m);
  await chooseAction(page, "lab", "Migration policy");
  await dialog.getByLabel("Bandwidth limit").fill("200");
  await submitDialog(page);
  assert.match(first.quorate("cluster", "list", "-o", "json"), /"mib_per_second": ?200/);
  await chooseAction(page, "lab", "Quota");
  await textbox("vCPUs").fill("2");
  await textbox("Memory").fill("1.5");
  await dialog.getByText("quorate quota set lab --vcpus 2 --memory 1536MiB").waitFor();
  await sheet.take(page, "quota");
  await submitDialog(page);

  createVm("guest", "--vcpus", "1", "--memory", "512MiB");
  for (const [path, name] of [
    ["hosts", "n2"],
    ["vms", "guest"],
  ] as const) {
    await page.goto(`${first.url}/${path}/${name}/events`);
    await chooseAction(page, name, "Move to cluster…");
    await dialog.getByRole("combobox").selectOption("lab");
    await submitDialog(page);
    await page.getByText(`${name} moved from cluster Default to lab`).waitFor();
  }
  await page.goto(`${first.url}/clusters/lab/hosts`);
  await page.getByRole("link", { name: "n2" }).waitFor();
  await page.getByRole("link", { name: "Summary" }).click();
  await page.getByText("512 MiB of 1.5 GiB").waitFor();
  assert.deepEqual(await axeViolations(page), []);
  await sheet.take(page, "clusters");
  await page.locator("nav.tabs").getByRole("link", { name: "VMs 1" }).click();
  await listed(page, "guest");
  await page.goto(`${first.url}/vms?q=cluster%3Dlab`);
  await listed(page, "guest");
  assert.equal(await page.locator("td.col-cluster").innerText(), "lab");
  await sheet.take(page, "cluster column");
  for (const width of [910, 1500, 1280]) {
    await page.setViewportSize({ width, height: 800 });
    await until(`the name and an IPv4 address fit at ${width} px`, async () => {
      const cells = await page.locator("td.col-name, td.col-address").evaluateAll((all) => all.map((cell) => cell.clientWidth));
      assert.ok(Math.min(...cells) >= 135, cells.join(", "));
    });
  }

  await button(page, "Create VM").click();
  await nameField(page).fill("big");
  await page.getByLabel("Cluster", { exact: true }).selectOption("lab");
  await bootFromFile(page, site.image("big.raw"));
  await page.getByText("would exceed the vCPU quota of cluster lab").waitFor();

  const [passwordFile, password] = [join(site.dir, "password"), "a long test password"];
  writeFileSync(passwordFile, password, { mode: 0o600 });
  first.quorate("user", "create", "tina", "--password-file", passwordFile);
  first.quorate("role", "grant", "admin", "--user", "tina", "--cluster", "lab");
  const tenant = await visit(browser, { language: "ko", theme: "dark", width: 320 });
  await tenant.page.goto(first.url);
  await tenant.page.locator("[autocomplete=username]").fill("tina");
  await tenant.page.locator("[autocomplete=current-password]").fill(password);
  await tenant.page.keyboard.press("Enter");
  await tenant.page.getByText("512 MiB / 1.5 GiB").waitFor();
  assert.deepEqual(await tenant.page.getByRole("heading", { level: 2 }).allInnerTexts(), ["lab 클러스터의 할당량"]);
  assert.deepEqual(await rowNames(tenant.page), ["guest"]);
  assert.deepEqual([await axeViolations(tenant.page), await scrollsHorizontally(tenant.page)], [[], false]);
  await sheet.take(tenant.page, "my quotas");
  await tenant.context.close();

  await page.goto(`${first.url}/clusters`);
  await chooseAction(page, "lab", "Delete");
  await dialog.getByText("it still has VM guest").waitFor();
  first.quorate("vm", "delete", "guest");
  first.quorate("host", "set", "n2", "--cluster", "Default");
  await submitDialog(page);
  await row.waitFor({ state: "detached" });
  await context.close();
});

// This test deletes n2, so it comes last.
test("a deleted host leaves the selection of a simulation", async () => {
  const { page, context } = await on("/rehearse");
  const checkbox = page.getByRole("checkbox", { name: "n2" });
  await checkbox.check();
  site.first.quorate("host", "maintenance", "n2", "--wait");
  site.first.quorate("host", "delete", "n2");
  await checkbox.waitFor({ state: "detached" });
  assert.equal(await page.locator(".panel[aria-live] button").getAttribute("aria-disabled"), "true");
  await context.close();
});
