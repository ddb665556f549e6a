// Two projects share three hosts and one storage domain, and use only the portal. The tests build on each other.

import assert from "node:assert/strict";
import { mkdirSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import type { Schema } from "../src/schemas.ts";
import { Admin } from "./admin.ts";
import { noKvm, serialEcho } from "./guest.ts";
import { until } from "./site.ts";
import { enabledActions } from "./table.ts";
import { nameField } from "./vm-form.ts";
import { openTab } from "./browser.ts";
import { cellOf } from "./table.ts";

/** Each name is the prefix of all that its project has, and occurs nowhere else. */
const PROJECTS = ["mango", "lychee"] as const;

let admin: Admin;

before(async () => {
  admin = await Admin.start();
  const { site } = admin;
  await (await site.add("n3")).join(site.first);
  mkdirSync(join(site.dir, "shared"));
  admin.cli(`storage create data --shared ${join(site.dir, "shared")}`);
  admin.cli(`repository create vault --directory ${join(site.dir, "vault")}`);
  for (const project of PROJECTS) admin.cli(`user create ${project}-admin`);
  writeFileSync(site.image("os.raw"), serialEcho("ready"));
  truncateSync(site.image("os.raw"), 1 << 20);
});

after(() => admin.close("projects"));

const jobsEnded = () => until("all jobs have ended", () => assert.deepEqual(admin.json("job list"), []));
const textOn = (user: Admin, text: string) => user.page.locator("main").getByText(text).first().waitFor();

test("a site without projects shows the word only in the navigation", async () => {
  for (const path of ["/", "/vms", "/new-vm", "/storage", "/people"]) {
    await admin.open(path);
    await admin.page.getByRole("heading", { level: 1 }).waitFor();
    assert.deepEqual((await admin.page.locator("body").innerText()).match(/project\w*/gi), ["Projects"], path);
  }
});

test("an admin creates projects with a quota and members", async () => {
  await admin.open("/projects");
  for (const project of PROJECTS) {
    await admin.click("Create project");
    await admin.fill({ Name: project, Default: true, data: true, vault: true, vCPUs: "16" });
    await admin.submit();
    await admin.choose(project, "Edit");
    await admin.fill({ "Storage (GiB)": "1" });
    await admin.submit();
    await admin.choose(project, "Add member");
    await admin.fill({ Name: `${project}-admin` });
    await admin.field("Role").selectOption("admin");
    await admin.submit();
    await cellOf(admin.page, project, "Members").getByText("1").waitFor();
    const { limits, clusters, domains, repositories } = admin.json<Schema<"ProjectView">>(`project show ${project}`);
    assert.deepEqual(limits, { vcpus: 16, memory_mib: null, storage_bytes: 1 << 30 });
    assert.deepEqual([clusters, domains, repositories], [["Default"], ["data"], ["vault"]]);
  }
  await admin.inspectPage("projects");
});

for (const project of PROJECTS) {
  test(`a member of project ${project} does the daily jobs`, async () => {
    const member = await admin.signInAs(`${project}-admin`);
    const { page } = member;
    await page.getByRole("navigation").getByRole("link", { name: "Images" }).click();
    await member.click("Upload image");
    await member.fill({ Name: `${project}-image` });
    await member.dialog.getByLabel("File").setInputFiles(admin.site.image("os.raw"));
    await member.submit();
    await jobsEnded();

    await member.open("/new-vm");
    await nameField(page).fill(`${project}-db`);
    await page.getByLabel("Source").selectOption("Existing disk");
    assert.doesNotMatch((await page.locator("form.create").textContent()) ?? "", /bridge|File on the hosts/i);
    // The form selects the only image that the member has.
    await page.getByLabel("Source").selectOption("Disk image");
    await page.getByLabel("Instance type").selectOption("tiny");
    await page.getByLabel("Start after creation").selectOption("No");
    await page.getByText("Firmware and operating system").click();
    await page.getByLabel("Firmware", { exact: true }).selectOption("BIOS");
    await member.click("Create");
    await openTab(page, "Hardware");
    await member.click("Add disk");
    await member.fill({ Size: "0.125" });
    await member.submit();
    await openTab(page, "Snapshots");
    await member.click("Create template");
    await member.fill({ Name: `${project}-gold` });
    await member.submit();
    await jobsEnded();

    await openTab(page, "Backups");
    await member.click("Back up now");
    await member.submit();
    await page.getByRole("button", { name: `Actions for ${project}-db (` }).click();
    await page.getByRole("menuitem", { name: "Restore", exact: true }).click();
    await member.fill({ Name: `${project}-copy` });
    await member.submitButton.click();
    await member.dismiss("Done");
    await jobsEnded();
    if (!noKvm()) {
      await member.click("Start");
      await until("the VM is up", () => assert.equal(admin.json(`vm show ${project}-db`).status, "Up"));
      admin.cli(`vm stop ${project}-db --power-off --wait`);
    }

    await member.open("/security-groups");
    await member.click("Create security group");
    await member.fill({ Name: `${project}-web` });
    await member.submit();
    await page.getByRole("link", { name: `${project}-web` }).click();
    await member.click("Add rule");
    await member.fill({ Ports: "8443" });
    await member.submit();
    await textOn(member, "8443");

    await member.open(`/projects/${project}`);
    await textOn(member, "2 of 16");
    await member.inspectPage(`project of ${project}`);
    await page.context().close();
  });
}

test("a member exports a VM, imports it again, schedules backups and creates a pool", async () => {
  const member = await admin.signInAs("mango-admin");
  const ova = admin.site.image("export.ova");
  await member.choose("mango-db", "Export…");
  const [download] = await Promise.all([member.page.waitForEvent("download"), member.submitButton.click()]);
  await download.saveAs(ova);
  await member.dialog.waitFor({ state: "detached" });

  await member.click("Import VM");
  await member.dialog.getByLabel("OVA, or definition").setInputFiles(ova);
  await member.fill({ Name: "mango-imported" });
  await member.submit();

  await member.open("/backups/list");
  await member.click("Create schedule");
  await member.fill({ Name: "mango-nightly" });
  await member.submit();
  await member.open("/pools");
  await member.click("Create pool");
  await member.fill({ Name: "mango-pool", Template: ["mango-gold@1"], "Number of VMs": "0" });
  await member.submit();
  assert.deepEqual(await enabledActions(member.page, "mango-pool"), ["Edit", "Delete"]);
  const owned = admin.json<Schema<"ProjectView">>("project show mango").objects.map(({ name }) => name);
  for (const name of ["mango-imported", "mango-nightly", "mango-pool"]) assert.ok(owned.includes(name), name);
  await member.page.context().close();
});

test("no page or response shows another project, and no request is denied", async () => {
  for (const [own, other] of [PROJECTS, [PROJECTS[1], PROJECTS[0]]] as const) {
    const member = await admin.signInAs(`${own}-admin`);
    const reads = new Set<string>();
    member.page.on("request", (request) => request.method() === "GET" && /\/v1\/(?!rows)/.test(request.url()) && reads.add(request.url()));
    const pages = {
      "/vms": `${own}-copy`,
      [`/vms/${own}-db`]: "Machine type",
      [`/vms/${own}-db/hardware`]: "virtio-blk",
      [`/vms/${own}-db/snapshots`]: "Backup checkpoint",
      [`/vms/${own}-db/backups`]: "vault",
      [`/vms/${own}-db/events`]: "created",
      "/new-vm": "Source",
      "/templates": `${own}-gold@1`,
      "/images": `${own}-image`,
      "/storage": `${own}-db-root`,
      "/security-groups": `${own}-web`,
      "/backups/list": `${own}-db`,
      "/tasks": `${own}-copy`,
      "/events": `${own}-web`,
      [`/projects/${own}/members`]: `${own}-admin`,
      [`/projects/${own}/objects`]: `${own}-web`,
    };
    for (const [path, text] of Object.entries(pages)) {
      await member.open(path);
      await textOn(member, text);
      assert.ok(!(await member.page.content()).includes(other), path);
    }
    // A response can contain more than its page displays.
    for (const url of [...reads]) {
      const { status, body } = await member.page.evaluate(async (url) => {
        const response = await fetch(url);
        return { status: response.status, body: await response.text() };
      }, url);
      assert.ok(status !== 403 && !body.includes(other), `${url}: ${body}`);
    }
    await member.page.context().close();
  }
});

test("a member of two projects selects one, and an admin moves an object to the other", async () => {
  admin.cli("role grant admin --user mango-admin --project lychee");
  const member = await admin.signInAs("mango-admin");
  await Promise.all([member.page.waitForEvent("load"), member.page.getByLabel("Current project").selectOption("lychee")]);
  await textOn(member, "lychee-db");
  assert.doesNotMatch(await member.page.locator("main").innerText(), /mango/);
  await member.page.getByRole("link", { name: "VMs 2", exact: true }).waitFor();
  await member.open("/security-groups");
  await member.click("Create security group");
  await member.fill({ Name: "extra" });
  await member.submit();
  const owners = () =>
    admin
      .json<Schema<"ProjectView">[]>("project list")
      .filter(({ objects }) => objects.some(({ name }) => name === "extra"))
      .map(({ name }) => name);
  assert.deepEqual(owners(), ["lychee"]);

  await admin.choose("mango", "Move objects here");
  await admin.fill({ Type: ["Security group"], extra: true });
  await admin.submit();
  assert.deepEqual(owners(), ["mango"]);
});
