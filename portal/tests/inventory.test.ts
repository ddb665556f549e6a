// Data centers, clusters, disks, images, instance types and custom roles in the browser. The CLI checks the results.

import assert from "node:assert/strict";
import { mkdirSync, writeFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { Admin } from "./admin.ts";
import { button } from "./browser.ts";
import { until } from "./site.ts";
import { cellOf, rowNames, rowOf, tableOf } from "./table.ts";

type Row = Record<string, unknown>;

let admin: Admin;

before(async () => {
  admin = await Admin.start([], { single: true });
});

after(() => admin.close("inventory"));

const named = (command: string, name: string) => admin.json<Row[]>(command).find((it) => it.name === name);

test("a data center gets an isolated cluster and a detached domain", async () => {
  mkdirSync(admin.site.image("data"));
  admin.cli(`storage create data --shared ${admin.site.image("data")}`);
  admin.cli("storage detach data");
  await admin.open("/clusters");
  await admin.click("Create data center");
  await admin.fill({ Name: "default" });
  await admin.expectError("Name", /exists/);
  await admin.fill({ Name: "east" });
  await admin.submit();
  await admin.click("Create cluster");
  await admin.fill({ Name: "lab", "Data center": ["east"], Isolated: true });
  await admin.inspect("cluster in a data center");
  await admin.submit();
  await admin.choose("Data center east", "Move storage domain here");
  await admin.fill({ "Storage domain": ["data"] });
  await admin.submit();
  for (const [column, text] of Object.entries({ Clusters: "lab", "Storage domains": "data", SPM: "None" }))
    await cellOf(admin.page, "Data center east", column).getByText(text).waitFor();
  await admin.inspectPage("data centers");
  const { clusters, storage } = named("data-center list", "east") ?? {};
  assert.deepEqual([clusters, storage, (named("cluster list", "lab")?.settings as Row).isolated], [["lab"], ["data"], true]);

  admin.cli("data-center create spare");
  await admin.choose("Data center spare", "Rename");
  await admin.fill({ Name: "west" });
  await admin.submit();
  await admin.choose("Data center west", "Delete");
  await admin.submit();
  assert.deepEqual(
    admin.json<Row[]>("data-center list").map(({ name }) => name),
    ["Default", "east"],
  );
});

test("search opens a cluster, whose page survives a rename and reports its deletion", async () => {
  const { page } = admin;
  admin.cli("cluster create edge");
  await admin.open("/clusters/nosuch");
  await page.getByText("nosuch was not found").waitFor();
  await page.keyboard.press("Control+K");
  await admin.dialog.getByRole("combobox").fill("edge");
  await page.getByRole("option", { name: "Cluster edge" }).click();
  await admin.click("Edit");
  await admin.fill({ Name: "branch" });
  await admin.submit();
  await page.getByRole("heading", { name: "branch", level: 1 }).waitFor();
  await admin.inspectPage("cluster");
  await admin.choose("branch", "Delete");
  await admin.submit();
  await page.getByText("branch was deleted").waitFor();
});

test("disks are paged by the host, found by a form, and deleted in bulk", async () => {
  const { page, site } = admin;
  const unpaged: string[] = [];
  page.context().on("request", (it) => it.method() === "GET" && /\/v1\/disks($|\?(?!.*limit=))/.test(it.url()) && unpaged.push(it.url()));
  mkdirSync(site.image("fast"));
  admin.cli(`storage create fast --shared ${site.image("fast")}`);
  const names = Array.from({ length: 102 }, (_, index) => `ci-${index + 1}`);
  const headers = { authorization: `Bearer ${admin.cli("token create --purpose admin").trim()}` };
  for (const name of names) await site.first.request("POST", "/v1/disks", { name, bytes: 1 << 20, storage: "fast" }, { headers });
  await until("all disks exist", () => assert.deepEqual(admin.json("job list"), []));
  const listed = (expected: string[]) =>
    until("the disks are listed", async () => assert.deepEqual(await rowNames(tableOf(page, "Disks")), expected));

  await admin.open("/disks");
  await listed(names.slice(0, 50));
  await page.getByRole("button", { name: /next page/i }).click();
  await listed(names.slice(50, 100));
  await page.getByLabel("Disk, storage domain, VM").fill("ci-10");
  await listed(["ci-10", "ci-100", "ci-101", "ci-102"]);
  for (const name of ["ci-10", "ci-100"]) await rowOf(page, name).getByRole("checkbox").check();
  await admin.inspectPage("disks");

  const form = await page.context().newPage();
  await form.goto(`${site.first.url}/new-vm`);
  const options = form.getByRole("option", { name: /^ci-/ });
  await until("the form lists the first disks", async () => assert.equal(await options.count(), 100));
  await form.getByLabel(/^Filter/).fill("ci-102");
  await until("the form finds the last disk", async () => assert.deepEqual(await options.allTextContents(), ["ci-102 (1 MiB, fast)"]));
  await form.close();

  await admin.click("Delete");
  await admin.submit();
  await listed(["ci-101", "ci-102"]);
  assert.deepEqual(unpaged, []);
});

test("an uploaded ISO image is listed with the images and on its domain, and is the source of a new VM", async () => {
  const { page, site } = admin;
  const iso = Buffer.alloc(1 << 16);
  iso.write("\x01CD001", 0x8000, "latin1");
  writeFileSync(site.image("setup.iso"), iso);
  mkdirSync(site.image("media"));
  admin.cli(`storage create media --shared ${site.image("media")}`);
  admin.cli(`disk upload ${site.image("setup.iso")} --name other.iso`);
  await admin.open("/disks");
  await admin.click("Upload image");
  await admin.dialog.getByLabel("File").setInputFiles(site.image("setup.iso"));
  await admin.fill({ "Storage domain": ["media"] });
  await admin.submit();
  const domain = rowOf(page, "setup.iso").getByRole("link", { name: "media" });
  await domain.waitFor();
  await admin.inspectPage("images");
  await domain.click();
  await page.locator("nav.tabs").getByRole("link", { name: "ISO images" }).press("Enter");
  await page.getByRole("link", { name: "Create VM: setup.iso" }).press("Enter");
  await page.locator("option:checked", { hasText: "setup.iso" }).waitFor({ state: "attached" });
});

test("an instance type is created, edited and deleted", async () => {
  await admin.open("/instance-types");
  await admin.click("Create instance type");
  await admin.fill({ Name: "db", vCPUs: "99", Memory: "1.5" });
  await admin.expectError("vCPUs", /1 to 64/);
  await admin.fill({ vCPUs: "8" });
  await admin.submit();
  await admin.choose("db", "Edit");
  await admin.fill({ Description: "Databases" });
  await admin.inspect("instance type");
  await admin.submit();
  await admin.page.getByText("Databases").waitFor();
  await admin.inspectPage("instance types");
  assert.deepEqual(named("instance-type list", "db"), {
    name: "db",
    description: "Databases",
    vcpus: 8,
    memory_mib: 1536,
    built_in: false,
  });
  await admin.choose("db", "Delete");
  await admin.submit();
  assert.equal(named("instance-type list", "db"), undefined);
});

test("a custom role is created, granted on a data center, revoked and deleted", async () => {
  await admin.open("/people");
  await admin.click("Create role");
  await admin.fill({ Name: "helpdesk", "Use consoles": true, "Manage snapshots": true });
  await admin.inspect("custom role");
  await admin.submit();
  await admin.choose("helpdesk", "Edit");
  await admin.fill({ "Manage snapshots": false, "Migrate VMs": true });
  await admin.submit();
  assert.deepEqual(named("role custom list", "helpdesk")?.permissions, ["vm.migrate", "vm.console"]);

  await admin.click("Add permission");
  await admin.fill({ "Assign to": ["Group"], Name: "support", Scope: ["Data center"], "Data center": "Default", Role: ["helpdesk"] });
  await admin.submit();
  const granted = { role: "helpdesk", user: null, group: "support@local", scope: "data_center", object: "Default" };
  assert.deepEqual(admin.json("role list --all"), [granted]);
  await admin.page.getByText("Data center Default").first().waitFor();
  await admin.inspectPage("users with a custom role");
  await admin.choose("Group support@local · helpdesk · Data center Default", "Remove");
  await admin.submit();
  await admin.choose("helpdesk", "Delete");
  await admin.submit();
  assert.deepEqual([admin.json("role list --all"), admin.json("role custom list")], [[], []]);
});

test("the bulk removal of a project's members names each role", async () => {
  admin.cli("project create shop");
  admin.cli("role grant viewer --group support --project shop");
  await admin.open("/projects/shop/members");
  await rowOf(admin.page, /support/)
    .getByRole("checkbox")
    .check();
  await admin.click("Remove");
  await admin.dialog.getByText("Group support@local · Viewer · Project shop").waitFor();
  await admin.submit();
  await until("the role is revoked", () => assert.deepEqual(admin.json("role list --all"), []));
});

test("the keyboard focus returns to a row's menu after its dialog", async () => {
  const { page } = admin;
  admin.cli("instance-type create keyed --vcpus 1 --memory 1GiB");
  await admin.open("/instance-types");
  const toggle = button(page, "Actions for keyed");
  await toggle.press("Enter");
  await page.getByRole("menuitem", { name: "Edit", exact: true }).press("Enter");
  await admin.field("Description").press("Escape");
  await toggle.and(page.locator(":focus")).waitFor();
});
