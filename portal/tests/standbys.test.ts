// The site's own backup and a second site through the portal, with two real sites. The tests build on each other.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import type { Schema } from "../src/schemas.ts";
import { Admin } from "./admin.ts";
import { Site, until } from "./site.ts";
import { cellOf, rowOf } from "./table.ts";

let admin: Admin;
let other: Site;

const onOther = (line: string) => other.first.quorate(...line.split(" "));
const row = (text: string | RegExp) => rowOf(admin.page, new RegExp(text));

before(async () => {
  process.env.QUORATE_TEST_SYNC_MS = "4000";
  admin = await Admin.start([], { single: true });
  other = await Site.create([], { single: true });
  const [vault, sheet] = [join(other.dir, "vault"), join(other.dir, "sheet.txt")];
  writeFileSync(sheet, onOther(`repository create vault --directory ${vault}`));
  ["vm create db --size 8MiB --firmware bios", "standby enable db", "backup create db"].forEach(onOther);
  admin.cli(`repository import vault --directory ${vault} --key-file ${sheet}`);
  admin.cli("vm create web --size 8MiB --firmware bios");
});

after(async () => {
  await admin.close("standbys");
  await other.close();
});

test("standbys: the site is backed up on request", async () => {
  const before = admin.json<{ seq: number }>("vm set web --vcpus 2").seq;
  await admin.open("/backups/repositories");
  await admin.choose("vault", "Enable site backup");
  await admin.submit();
  await admin.open("/backups");
  await admin.click("Back up site");
  await admin.submit();
  const stored = () => admin.json<Schema<"BackupStatus">>("backup status").site.repositories[0]?.seq ?? 0;
  await until("the change is in the repository", () => stored() > before);
  await admin.page.getByText("Current; verified").waitFor();
  await admin.inspectPage("site backup");
});

test("standbys: a VM of another site is copied, rehearsed and taken over", async () => {
  await admin.open("/backups/standbys");
  await admin.click("Enable replication");
  await admin.fill({ web: true });
  await admin.submit();
  await admin.click("Add standby VMs");
  await admin.fill({ "RPO in minutes": "45" });
  await admin.inspect("add standby VMs");
  await admin.submit();
  await cellOf(admin.page, "db", "Recovery point").locator("time").waitFor();
  await admin.inspectPage("second site");
  await admin.click("Simulate site failure");
  await admin.dialog.getByText(/Stays stopped. Loses all writes after/).waitFor();
  await admin.dismiss("Done");

  await admin.choose("db", "Fail over");
  await admin.fill({ Failover: ["Unplanned"] });
  assert.ok(await admin.submitButton.isDisabled());
  await admin.fill({ "I have verified that these VMs do not run on the other site": true });
  await admin.inspect("unplanned failover");
  await admin.submit();
  assert.deepEqual(
    admin.json<Schema<"StandbyView">[]>("standby list").map((it) => [it.name, it.state, it.rpo_minutes]),
    [
      ["db", "primary", 45],
      ["web", "primary", 30],
    ],
  );
});

test("standbys: the restore dialog warns of a backup of the site that has lost the VM", async () => {
  onOther("backup create db");
  const id = admin.json<Schema<"BackupView">[]>("backup list db").at(-1)?.id.slice(0, 8) ?? "";
  await admin.open("/backups/list");
  await row(id).getByText("from another site").waitFor();
  await admin.choose(`db (${id})`, "Restore");
  await admin.dialog.getByText(/may have stale data/).waitFor();
  await admin.dismiss("Cancel");
});

// tools/tests/cli/backup/files.rs runs libguestfs; here the host's responses are mocked.
test("standbys: the names of a guest's files reach the host unchanged", async () => {
  const { page } = admin;
  const requested: (string | null)[] = [];
  await page.route(/\/(files|file-content)\?/, (route) => {
    const path = new URL(route.request().url()).searchParams.get("path");
    requested.push(path);
    const [name, kind] = path === "/" ? ["a&b #1", "directory"] : ["<b>\u202Etxt", "file"];
    return route.fulfill({
      json: { filesystems: ["/dev/sda1", "/dev/sda2"], entries: [{ name, kind, size_bytes: 5, modified: new Date() }] },
    });
  });
  await admin.open("/backups/list");
  await admin.choose(`db (${admin.json<Schema<"BackupView">[]>("backup list")[0]?.id.slice(0, 8) ?? ""})`, "Browse files");
  await admin.click("a&b #1/");
  await Promise.all([page.waitForEvent("download"), admin.click("Download: <b>\uFFFDtxt")]);
  await admin.inspect("files");
  assert.deepEqual(requested, ["/", "/a&b #1", "/a&b #1/<b>\u202Etxt"]);
});
