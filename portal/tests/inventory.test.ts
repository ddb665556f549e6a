// Data centers, isolated clusters, instance types and custom roles in the browser. The CLI checks the results.

import assert from "node:assert/strict";
import { mkdirSync } from "node:fs";
import { after, before, test } from "node:test";
import { Admin } from "./admin.ts";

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
  await admin.page.getByText("Clusters: lab · Storage domains: data · SPM: none").waitFor();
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
  assert.deepEqual(named("custom-role list", "helpdesk")?.permissions, ["vm.migrate", "vm.console"]);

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
  assert.deepEqual([admin.json("role list --all"), admin.json("custom-role list")], [[], []]);
});
