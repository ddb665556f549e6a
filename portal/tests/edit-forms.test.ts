// An edit form changes only what the user has edited. The CLI makes another change while the form is open.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { after, before, test } from "node:test";
import type { VmDetails } from "../src/vms/details.ts";
import { Admin } from "./admin.ts";

type Row = Record<string, unknown>;

let admin: Admin;

before(async () => {
  admin = await Admin.start([], { single: true });
});

after(() => admin.close("edit-forms"));

const named = (command: string, name: string) => admin.json<Row[]>(command).find((it) => it.name === name);
const specOf = (vm: string) => admin.json<VmDetails>(`vm show ${vm}`).spec;
const disk = (vm: string, id: string) => `--disk id=${id},path=/srv/${vm}-${id}`;

test("editing a disk keeps the disks that were attached and detached meanwhile", async () => {
  admin.cli(`vm create db --firmware bios ${disk("db", "root")} ${disk("db", "old")}`);
  await admin.open("/vms/db");
  await admin.choose("root", "Edit");
  await admin.fill({ "IOPS limit": "500" });
  admin.cli(`vm hotplug db ${disk("db", "data")}`);
  admin.cli("vm hotunplug db old");
  await admin.submit();
  assert.deepEqual(
    specOf("db").disks.map(({ id, rate_limit }) => [id, rate_limit?.iops]),
    [
      ["root", 500],
      ["data", undefined],
    ],
  );
});

test("the edit of a disk is not applied to another disk that got its device ID", async () => {
  admin.cli(`vm create files --firmware bios ${disk("files", "root")} ${disk("files", "data")}`);
  await admin.open("/vms/files");
  await admin.choose("data", "Edit");
  await admin.fill({ "IOPS limit": "500" });
  admin.cli(`vm set files ${disk("files", "root")} --disk id=data,path=/srv/other`);
  await admin.submitButton.click();
  await admin.expectError(null, /detached or replaced/);
  await admin.inspect("replaced disk");
  const data = specOf("files").disks[1];
  assert.deepEqual([data?.path, data?.rate_limit], ["/srv/other", null]);
});

test("the VM editor keeps concurrent changes to the settings that the API replaces together", async () => {
  admin.cli(`vm create web --firmware bios ${disk("web", "root")} --hostname old`);
  const userData = admin.site.image("user-data");
  writeFileSync(userData, "#!/bin/sh\n");
  await admin.open("/vms/web");
  await admin.click("Edit");
  await admin.field("Name").waitFor();
  await admin.dialog.locator("details").evaluateAll((groups) => groups.forEach((group) => group.setAttribute("open", "")));
  await admin.fill({ Hostname: "new", "CPU weight": "200" });
  admin.cli(`vm set web --user-data ${userData} --cpu-cap 50`);
  await admin.submit();
  const { first_boot, cpu } = specOf("web");
  assert.deepEqual([first_boot?.host_name, first_boot?.user_data, cpu.weight, cpu.cap_percent], ["new", "#!/bin/sh\n", 200, 50]);
});

test("editing a custom role does not restore a permission that was removed meanwhile", async () => {
  admin.cli("custom-role create helpdesk --permission vm.console --permission vm.migrate");
  await admin.open("/people");
  await admin.choose("helpdesk", "Edit");
  await admin.fill({ "Manage snapshots": true });
  admin.cli("custom-role set helpdesk --permission vm.console --description Support");
  await admin.submit();
  const role = named("custom-role list", "helpdesk");
  assert.deepEqual([role?.description, (role?.permissions as string[]).sort()], ["Support", ["vm.console", "vm.snapshot"]]);
});

test("editing a quota keeps another limit that was set meanwhile", async () => {
  admin.cli("cluster create lab");
  await admin.open("/clusters");
  await admin.page.getByRole("region", { name: "lab", exact: true }).getByRole("heading", { name: "Quota" }).waitFor();
  await admin.choose("lab", "Quota");
  await admin.fill({ vCPUs: "8" });
  admin.cli("quota set lab --memory 4GiB");
  await admin.submit();
  const quota = admin.json<Row[]>("quota list").find((it) => it.cluster_name === "lab");
  assert.deepEqual(quota?.limits, { vcpus: 8, memory_mib: 4096, storage_bytes: null });
});

test("editing an instance type keeps a size that was changed meanwhile", async () => {
  admin.cli("instance-type create db --vcpus 2 --memory 2GiB");
  await admin.open("/instance-types");
  await admin.choose("db", "Edit");
  await admin.fill({ Description: "Databases" });
  admin.cli("instance-type set db --vcpus 8");
  await admin.submit();
  const type = named("instance-type list", "db");
  assert.deepEqual([type?.description, type?.vcpus], ["Databases", 8]);
});

test("a mistyped cluster limit is an error, and is neither rounded nor removed", async () => {
  admin.cli("cluster set Default --migrate-bandwidth 200");
  await admin.open("/clusters");
  for (const [action, label, text] of [
    ["Migration policy", "Bandwidth limit", "1e"],
    ["Scheduling policy", "CPU overcommit", "150.5"],
  ] as const) {
    await admin.choose("Default", action);
    await admin.field(label).clear();
    await admin.field(label).pressSequentially(text);
    await admin.expectError(label, /whole number/);
    assert.equal(await admin.submitButton.getAttribute("aria-disabled"), "true");
    await admin.inspect(action);
    await admin.dismiss("Cancel");
  }
});
