// Backups through the portal, with a real hostd and its backup worker. The tests build on each other.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { existsSync, mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import type { Schema } from "../src/schemas.ts";
import { Admin } from "./admin.ts";
import { button, openTab, visit } from "./browser.ts";
import { noKvm } from "./guest.ts";
import { until } from "./site.ts";
import { enabledActions, rowAction, rowOf } from "./table.ts";

let admin: Admin;

before(async () => {
  admin = await Admin.start([], { single: true });
  admin.cli("vm create db --memory 64MiB --size 8MiB --firmware bios");
  admin.cli("disk create quorum --size 1MiB --shareable");
  admin.cli("disk create spare --size 1MiB");
  await until("the shareable disk is attached", () => admin.cli("disk attach quorum db"));
});

after(() => admin.close("backups"));

const backups = () => admin.json<Schema<"LedgerEntryView">[]>("backup list");
const repositories = () => admin.json<Schema<"RepositoryView">[]>("repository list");
const schedules = () => admin.json<Schema<"BackupScheduleView">[]>("backup schedule list");
const row = (text: string | RegExp) => rowOf(admin.page, new RegExp(text));

let backupName = "";

test("a new repository shows its recovery sheet until the key is confirmed", async () => {
  const { page, site } = admin;
  const [path, sheetFile] = [join(site.dir, "vault"), join(site.dir, "sheet.txt")];
  await admin.open("/backups/repositories");
  await admin.click("Add repository");
  await admin.fill({ Name: "vault", Type: ["NFS"], Path: "no-server", "NFS version": ["4.1"] });
  await admin.expectError("Path", /SERVER:\/PATH/);
  await admin.inspect("add NFS repository");
  await admin.fill({ Type: ["Directory"], Path: path });
  await admin.inspect("add repository");
  await admin.submitButton.click();
  const [file] = await Promise.all([page.waitForEvent("download"), admin.click("Download")]);
  await file.saveAs(sheetFile);
  const sheet = readFileSync(sheetFile, "utf8");
  assert.equal(sheet.trim(), admin.cli("repository key vault").trim());
  const key = /^Recovery key: (.+)$/m.exec(sheet)?.[1] ?? assert.fail("the sheet has no key");
  await admin.inspect("recovery sheet");
  await admin.dismiss("Done");

  await admin.click("Show recovery sheet");
  await admin.dialog.getByText(key).waitFor();
  await admin.dialog.getByRole("button", { name: "Confirm recovery key" }).click();
  await admin.fill({ "Recovery key": "wrong" });
  await admin.submitButton.click();
  await admin.expectError("Recovery key", /key/);
  assert.equal(repositories()[0]?.key_confirmed, false);
  await admin.fill({ "Recovery key": key });
  await admin.submit();
  await button(page, "Show recovery sheet").waitFor({ state: "detached" });
  assert.deepEqual(
    repositories().map((it) => [it.name, it.location, it.key_confirmed]),
    [["vault", { directory: { path } }, true]],
  );
  assert.ok(!(await page.evaluate(() => JSON.stringify([location.href, localStorage, sessionStorage]))).includes(key));
});

test("a VM is backed up from its page, and restored as a copy", async () => {
  const { page } = admin;
  let listings = 0;
  page.on("request", (request) => (listings += Number(request.url().includes("/vault/ledger?"))));
  await admin.open("/vms/db/backups");
  await page.getByText("No backups.").waitFor();
  const refreshed = page.waitForResponse(async (it) => /\/v1\/vms\/[^/]+$/.test(it.url()) && (await it.text()).includes("unrelated"));
  admin.cli("vm set db --description unrelated");
  await refreshed;
  await admin.click("Back up now");
  await admin.submit();
  await row("manual").waitFor();
  assert.equal(listings, 2, "only the completed backup causes another listing");
  await openTab(page, "Snapshots");
  await rowOf(page, /Backup checkpoint/).waitFor();
  await openTab(page, "Backups");
  const [backup = assert.fail("the repository has no backup")] = backups();
  assert.deepEqual([backup.vm, backup.schedule, backup.size_bytes], ["db", null, 8 << 20]);
  backupName = `db (${backup.id.slice(0, 8)})`;

  await admin.choose(backupName, "Restore");
  await admin.field("Storage domain").waitFor();
  await admin.fill({ Mode: ["Create a copy"], Name: "db-copy" });
  await admin.inspect("restore");
  await admin.submitButton.click();
  await admin.dialog.getByText(/is left out: shareable/).waitFor();
  await admin.dismiss("Done");
  await until("the restore has completed", () => {
    const jobs = admin.json<Schema<"JobView">[]>("job list --all").filter(({ kind }) => kind === "restore");
    assert.deepEqual(
      jobs.map(({ subject, status }) => [subject, status]),
      [["db-copy", "done"]],
    );
  });
});

test("a schedule is created, edited and deleted, and the status follows it", async () => {
  await admin.open("/backups/schedules");
  await admin.click("Create schedule");
  // The time is half a day away, so that the schedule makes no backup during the test.
  const hour = (new Date().getUTCHours() + 12) % 24;
  await admin.fill({ Name: "nightly", "All VMs": false, Time: `${hour}:30`, "Time zone": "UTC", Latest: "3", Months: "" });
  await admin.dialog.getByRole("group", { name: "VMs", exact: true }).getByLabel("db", { exact: true }).check();
  await admin.inspect("create schedule");
  await admin.submit();
  const expected = {
    ...{ name: "nightly", repository: "vault", all: false, vms: ["db"], tags: [], excluded: [], selected: 1 },
    ...{ timing: { daily: { hour, minute: 30 } }, zone: "UTC", rpo_minutes: 36 * 60, drill: null },
    keep: { last: 3, daily: 14, weekly: 8, monthly: 0, yearly: 0 },
  };
  assert.deepEqual(schedules(), [expected]);
  await admin.choose("nightly", "Edit");
  await admin.fill({ Years: "2" });
  await admin.submit();
  assert.deepEqual(schedules(), [{ ...expected, keep: { ...expected.keep, yearly: 2 } }]);

  await openTab(admin.page, "Status");
  await row(/Protected.*nightly.*in no backup: quorum/).waitFor();
  assert.match(await row("db").first().innerText(), /db-copy\s+No schedule/);
  await admin.click("Protected 1");
  await rowOf(admin.page, "db-copy").waitFor({ state: "detached" });
  await admin.click("Show details");
  await rowOf(admin.dialog, "spare").waitFor();
  await admin.dismiss("Done");
  await admin.inspectPage("status");

  await openTab(admin.page, "Schedules");
  await admin.choose("nightly", "Delete");
  await admin.submit();
  assert.deepEqual(schedules(), []);
});

const noDrills = noKvm() || (!existsSync("/dev/fuse") && "needs FUSE");

test("a drill of an empty disk fails with a screenshot, and drills are scheduled", { skip: noDrills }, async () => {
  await openTab(admin.page, "Status");
  await admin.choose("db", "Run restore drill");
  await admin.fill({ "Boot timeout in seconds": "2" });
  await admin.inspect("run drill");
  await admin.submit();
  await row(/Drill failed.*guest agent did not respond within 2 s/).waitFor();
  await admin.inspectPage("failed drill");
  await admin.choose("db", "Show drill screenshot");
  await admin.dialog.getByRole("img", { name: /display/ }).waitFor();
  await admin.inspect("drill screenshot");
  await admin.dismiss("Done");

  await openTab(admin.page, "Schedules");
  await admin.click("Create schedule");
  await admin.fill({ Name: "tested", Time: `${(new Date().getUTCHours() + 12) % 24}:30`, "Time zone": "UTC" });
  await admin.fill({ "Restore drills": true, "Console text": "login:" });
  await admin.inspect("schedule with drills");
  await admin.submit();
  assert.deepEqual(schedules()[0]?.drill, { interval_minutes: 7 * 24 * 60, check: { console_text: "login:", timeout_s: 600 } });
  admin.cli("backup schedule delete tested");

  await openTab(admin.page, "Status");
  await admin.choose("db", "Dismiss drill result");
  await admin.submit();
  await row(/drill/i).waitFor({ state: "detached" });
});

test("a viewer reads the backups, and can change nothing", async () => {
  const { page, context, consoleErrors } = await visit(admin.browser);
  await page.goto(`${admin.site.first.url}/backups/list#signin=${admin.cli("token create --purpose viewer").trim()}`);
  assert.deepEqual(await enabledActions(page, backupName), ["Show details"]);
  await rowAction(page, backupName, "Show details");
  await page
    .getByRole("dialog")
    .getByText(/^\/disks\//)
    .waitFor();
  assert.deepEqual(consoleErrors(), []);
  await context.close();
});

test("a repository is verified, and the backup of a deleted VM is listed and deleted", async () => {
  await openTab(admin.page, "Repositories");
  await admin.choose("vault", "Verify");
  await admin.submit();
  await row(/Verify vault.*Completed.*no damage/).waitFor();
  assert.notEqual(repositories()[0]?.verified, null);

  admin.cli("vm delete db");
  await openTab(admin.page, "Backups");
  await row("deleted VM").waitFor();
  await admin.inspectPage("backups");
  await admin.choose(backupName, "Delete");
  await admin.submit();
  await admin.page.getByText("No backups.").waitFor();
  assert.deepEqual(backups(), []);
});

test("selected VMs are snapshotted and backed up in bulk", async () => {
  const names = ["bulk1", "bulk2"];
  for (const name of names) admin.cli(`vm create ${name} --memory 64MiB --size 1MiB --firmware bios`);
  await admin.open("/vms?q=bulk");
  const selectAll = admin.page.getByRole("checkbox", { name: "Select all shown" });
  await selectAll.check();
  await admin.click("Snapshot");
  await admin.fill({ Name: "before-update" });
  await admin.submit();
  for (const name of names)
    await until(`${name} has its snapshot`, () => assert.match(admin.cli(`snapshot list ${name}`), /before-update/));
  await until("the disks are unlocked", () =>
    assert.ok(admin.json<Schema<"DiskView">[]>("disk list").every(({ status }) => status === "Ok")),
  );
  await selectAll.check();
  await admin.click("Back up");
  await admin.submit();
  await until("both VMs have a backup", () => assert.deepEqual(new Set(backups().map(({ vm }) => vm)), new Set(names)));
});

test("retention is previewed, a backup is protected and salvaged, and a repository is configured", async () => {
  const { page, site } = admin;
  const ofWeb = () => backups().filter(({ vm }) => vm === "web");
  const nameOf = (position: number) => `web (${ofWeb()[position]?.id.slice(0, 8) ?? ""})`;
  const awaitTasks = () => until("no backup task is active", () => assert.deepEqual(admin.json("backup tasks"), []));
  const run = async (row: string, action: string, values = {}) => {
    await admin.choose(row, action);
    await admin.fill(values);
    // These dialogs have only common components, so the slow accessibility check of `submit` is skipped.
    await admin.submitButton.click();
    await admin.dialog.waitFor({ state: "detached" });
  };
  writeFileSync(join(site.dir, "data"), randomBytes(4 << 20));
  admin.cli(`disk upload ${site.dir}/data --name web-root`);
  admin.cli("vm create web --memory 64MiB --firmware bios --disk id=root,path=disk:web-root");
  // Otherwise the damage below could start a maintenance, which blocks the salvage.
  admin.cli("repository set vault --maintenance false");
  for (const count of [1, 2]) {
    // A schedule that is created again is due at once.
    if (count > 1) admin.cli("backup schedule delete hourly");
    admin.cli("backup schedule set hourly --vm web --interval 1h --keep 9");
    await until("the schedule has made a backup", () => assert.equal(ofWeb().length, count));
    // A backup is listed before its task ends. A later end would count for the next schedule of that name.
    await awaitTasks();
  }
  const [first, second] = [nameOf(0), nameOf(1)];
  await admin.open("/backups/schedules");
  await admin.choose("hourly", "Edit");
  await admin.fill({ Latest: "1" });
  await admin.click("Preview retention");
  await admin.dialog.getByText("would remove 1 backup now").waitFor();
  await admin.dialog.getByText(first).waitFor();
  await admin.discard();
  // The schedule would replace the backup that is deleted below, and its retention task would block the verification.
  admin.cli("backup schedule delete hourly");

  await openTab(page, "Backups");
  await run(first, "Protect");
  await run(first, "Edit note", { Note: "audit" });
  await row(/Complete, protected.*Note: audit/).waitFor();
  assert.deepEqual(
    ofWeb().map((it) => [it.protected, it.note]),
    [
      [true, "audit"],
      [false, ""],
    ],
  );
  await run(second, "Delete");
  await page.getByLabel("Show removed backups").check();
  await rowOf(page, second).getByText("Removed by token/").waitFor();
  assert.deepEqual(await enabledActions(page, second), ["Show details"]);

  const packs = join(site.dir, "vault/data");
  const files = readdirSync(packs, { recursive: true, encoding: "utf8" }).map((name) => join(packs, name));
  const pack = files.find((path) => statSync(path).size > 2 << 20) ?? assert.fail("no pack has the disk's data");
  writeFileSync(pack, readFileSync(pack).fill(0, 500_000, 500_100));
  await awaitTasks();
  await run(first, "Verify");
  await row(/Read one backup in vault.*Failed.*unreadable/).waitFor();
  await openTab(page, "Backups");
  await run(first, "Salvage");
  await row(/Read one backup in vault.*Completed/).waitFor();
  const salvaged = nameOf(ofWeb().findIndex((it) => it.salvaged_from !== null));
  await openTab(page, "Backups");
  await admin.choose(salvaged, "Restore");
  await admin.field("Storage domain").waitFor();
  await admin.submitButton.click();
  await admin.dialog.getByText(/web-root has zeros in place of 1048576 unreadable bytes/).waitFor();
  await admin.dismiss("Done");

  const formerSheet = admin.cli(`repository create offsite --directory ${site.dir}/offsite`);
  await openTab(page, "Repositories");
  await run("offsite", "Edit settings", {
    "Bandwidth limit in MiB/s": "50",
    "Copy backups from": ["vault"],
    Weeks: "",
    "Time zone": "UTC",
  });
  const copy = { source: "vault", keep: { last: 0, daily: 14, weekly: 0, monthly: 12, yearly: 0 }, zone: "UTC" };
  const [offsite] = admin.json<Schema<"RepositorySettingsView">[]>("repository settings");
  assert.deepEqual(offsite?.settings, { append_only: false, bandwidth_mib_per_s: 50, proxy: null, copy });
  await admin.choose("offsite", "Rotate recovery key");
  await admin.submitButton.click();
  await button(page, "Download").waitFor();
  const key = /^Recovery key: (.+)$/m.exec(admin.cli("repository key offsite"))?.[1] ?? assert.fail("the sheet has no key");
  assert.ok(!formerSheet.includes(key));
  await admin.dialog.getByText(key).waitFor();
  await admin.dismiss("Done");
});

test("the backup of an unattached disk is restored as a copy", async () => {
  const { page, site } = admin;
  const data = randomBytes(1 << 20);
  writeFileSync(join(site.dir, "archive"), data);
  admin.cli(`disk upload ${site.dir}/archive --name archive`);
  admin.cli("backup create archive --kind disk --repository offsite");
  const id = backups().find((it) => it.kind === "disk")?.id ?? assert.fail("the disk has no backup");
  await admin.open("/backups/list");
  await admin.choose(`archive (${id.slice(0, 8)})`, "Restore");
  await admin.fill({ "Name of a copy": "archive-old" });
  await admin.submitButton.click();
  await page.getByText("The restore of archive-old has started.").waitFor();
  await until("the copy is complete", () => admin.cli(`disk download archive-old ${site.dir}/archive-old`));
  assert.ok(readFileSync(join(site.dir, "archive-old")).equals(data));
});

test("a template and a disk are backed up from their tables, and a disk is excluded from backups", async () => {
  admin.cli("vm create origin --memory 64MiB --size 1MiB --firmware bios");
  await until("the template is created", () => admin.cli("template create origin gold"));
  for (const [path, name, kind] of [
    ["/templates", "gold@1", "template"],
    ["/disks", "spare", "disk"],
  ] as const) {
    await admin.open(path);
    await admin.choose(name, "Back up now");
    await admin.fill({ Repository: ["offsite"] });
    await admin.submit();
    await until(`${name} has a backup`, () =>
      assert.ok(backups().some((it) => it.vm === name && it.kind === kind && it.repository === "offsite")),
    );
  }

  const disk = () => admin.json<Schema<"VmView">[]>("vm list").find(({ name }) => name === "origin")?.spec.disks[0];
  await admin.open("/vms/origin/hardware");
  await admin.choose("root", "Exclude from backups");
  await admin.submit();
  assert.equal(disk()?.no_backup, true);
  await admin.page.reload();
  await admin.choose("root", "Include in backups");
  await admin.submit();
  assert.ok(!disk()?.no_backup);
});

test("a repository inside a storage domain is added with a warning", async () => {
  const domain = join(admin.site.dir, "domain");
  mkdirSync(domain);
  admin.cli(`storage create risky --shared ${domain}`);
  await admin.open("/backups/repositories");
  await admin.click("Add repository");
  await admin.fill({ Name: "inside", Path: join(domain, "backups") });
  await admin.submitButton.click();
  await admin.dialog.getByText(/inside storage domain risky/).waitFor();
  await admin.dismiss("Done");
});
