// The import from oVirt through the portal and hostd. A script replaces the importer. The tests build on each other.

import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { copyFileSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import type { Plan } from "../src/site-import/runs.ts";
import { Admin } from "./admin.ts";
import { button, clippedText, openTab, visit } from "./browser.ts";
import { PROGRAMS, until } from "./site.ts";
import { cellOf, rowOf } from "./table.ts";

const ENGINE = "https://engine.test";
const PASSWORD = "correct horse";
const dir = mkdtempSync(join(tmpdir(), "quorate-importer-"));

// A step prints the file with its name. `apply` also writes to the site, and `sync` runs until it is stopped.
const IMPORTER = `#!/bin/bash
[[ " $* " = *" import ovirt "* ]] || exec '${PROGRAMS}/quorate' "$@"
echo "$*" >'${dir}/arguments'
connection=()
while [ "$1" != import ]; do connection+=("$1"); shift; done
step=$4
[ "$(cat password)" = '${PASSWORD}' ] || { echo "error: the engine has rejected the password" >&2; exit 1; }
trap 'echo "error: interrupted" >&2; exit 1' TERM
cat '${dir}'/"$step"
case $step in
apply) cp plan.json '${dir}/applied'; '${PROGRAMS}/quorate' "\${connection[@]}" cluster create imported >&2 ;;
sync) while :; do sleep 0.1; done ;;
esac
`;

const vms = Array.from({ length: 250 }, (_, index) => ({ id: randomUUID(), name: `web${index + 1}` }));
const [first, second] = vms as [(typeof vms)[0], (typeof vms)[0]];
const note = { element: "display/type", value: "spice", result: "changed", reason: "the console is VNC" } as const;
const plan: Plan = {
  source: ENGINE,
  enable_incremental_backup: true,
  assumed_rate_mib: 100,
  assumed_change_percent: 2,
  mappings: [
    { kind: "cluster", id: "c", name: "Production", target: "Production" },
    { kind: "storage_domain", id: "d", name: "data1", target: "nas" },
  ],
  manual_steps: ["Set the password of the user alice."],
  objects: [
    { kind: "host", id: "h", name: "node1", result: "dropped", notes: [{ result: "dropped", reason: "hosts join separately" }] },
    ...vms.map((vm, index) => ({
      ...vm,
      kind: "vm",
      result: "changed" as const,
      // Together they exceed the limit of other request bodies.
      notes: Array.from({ length: 12 }, () => note),
      source_changes: ["high availability is turned off at the cutover"],
      copy_bytes: 2 ** 30,
      downtime_s: index === 7 ? 95 : 12,
    })),
  ],
};

let root: Admin;
let admin: Admin;
let token: string;

const prints = (step: string, ...messages: object[]) =>
  writeFileSync(join(dir, step), messages.map((it) => `${JSON.stringify(it)}\n`).join(""));
const lastArguments = () => readFileSync(join(dir, "arguments"), "utf8").trim();
const status = (text: RegExp) => admin.page.getByRole("status").filter({ hasText: text }).waitFor();

function request(method: string, path: string, body: object = {}, as = token) {
  return root.site.first.request(method, path, body, { headers: { authorization: `Bearer ${as}`, "content-type": "application/json" } });
}

async function setPhase({ id, name }: typeof first, phase: string, revision: number) {
  const body = { name, source: ENGINE, phase, revision, progress: '{"checkpoint":"c0ffee"}', summary: "1 GiB copied" };
  assert.equal((await request("PUT", `/v1/vm-imports/${id}`, body)).detail, undefined);
}

async function connect(password: string) {
  await admin.page.getByLabel("Engine URL").fill(ENGINE);
  await admin.page.getByLabel("Password").fill(password);
}

before(async () => {
  // hostd starts the `quorate` in its own directory, so it cannot be a link.
  copyFileSync(join(PROGRAMS, "hostd"), join(dir, "hostd"));
  for (const name of ["vmm", "quorate-netd", "quorate-backup"]) symlinkSync(join(PROGRAMS, name), join(dir, name));
  writeFileSync(join(dir, "quorate"), IMPORTER, { mode: 0o755 });
  process.env.QUORATE_PROGRAMS = dir;
  root = await Admin.start([], { single: true });
  token = root.cli("token create --purpose admin").trim();
  root.cli("user create alice");
  root.cli("role grant admin --user alice");
  admin = await root.signInAs("alice");
});

after(async () => {
  await root.close("site-import");
  rmSync(dir, { recursive: true });
});

test("site import: a plan is reviewed, edited and applied in the user's name", async () => {
  prints("plan", { plan });
  prints("apply", { outcome: { kind: "cluster", name: "imported", failed: false, text: "created" } });
  await admin.open("/site-import");
  await connect("wrong");
  await admin.inspectPage("connect");
  await admin.click("Create plan");
  await admin.page.getByRole("alert").getByText("The engine has rejected the password").waitFor();
  await openTab(admin.page, "1. Connect");
  await connect(PASSWORD);
  await admin.click("Create plan");
  await admin.page.getByText("0 kept, 250 changed, 1 dropped, 0 skipped").waitFor();
  await admin.page.getByText(/for web8 at 100 MiB\/s/).waitFor();
  await admin.inspectPage("plan");
  await admin.page.getByLabel("Cluster Production on this site").fill("Default");
  await admin.page.getByLabel("Skip web3", { exact: true }).check();
  await rowOf(admin.page, "node1").getByRole("button").click();
  await admin.page.getByText("Dropped: hosts join separately").waitFor();
  await admin.inspectPage("objects");
  await admin.click("Apply plan");
  await admin.submit();
  await status(/Succeeded: 1 done/);

  const applied = JSON.parse(readFileSync(join(dir, "applied"), "utf8")) as Plan;
  assert.deepEqual([applied.mappings[0]?.target, applied.objects.filter((it) => it.skip).map((it) => it.name)], ["Default", ["web3"]]);
  const events = root.cli("events -o json");
  assert.match(events.split("\n").findLast((line) => line.includes('"ClusterCreated"')) ?? "", /alice/);
  assert.ok(events.includes("SiteImportRunRequested") && !(events + lastArguments()).includes(PASSWORD));
  assert.deepEqual(readdirSync(join(root.site.first.dir, "run/site-import")), []);
  assert.doesNotMatch(root.cli("token list"), /import run.*valid|valid.*import run/);

  await admin.open("/site-import/plan");
  await admin.page.getByText("249 changed, 1 dropped, 1 skipped").waitFor();
  assert.ok(await button(admin.page, "Apply plan").isDisabled(), "the password is gone after a reload");
});

test("site import: a held VM explains why it cannot start, and only a site admin reads its record", async () => {
  for (const vm of vms.slice(0, 15)) {
    await setPhase(vm, "creating", 0);
    await setPhase(vm, "copying", 1);
  }
  root.cli(`vm create ${first.name} --id ${first.id} --size 8MiB --firmware bios`);
  const hold = /being imported and may still run on the source; cut it over first/;
  assert.throws(() => root.cli("vm start web1"), /quorate import ovirt https:\/\/engine.test cutover web1/);
  assert.match(root.cli("vm why web1"), hold);
  assert.match(root.cli("simulate start web1"), /have been cut over/);
  await admin.open("/vms/web1");
  await admin.page.locator(".blocked-start").getByText(hold).waitFor();
  assert.ok(await button(admin.page, "Start").isDisabled());
  assert.equal(await admin.page.getByText("boot loader").count(), 0);
  await admin.inspectPage("held VM");

  const viewer = root.cli("token create --purpose viewer").trim();
  for (const path of ["/v1/vm-imports", `/v1/vm-imports/${first.id}`, "/v1/site-import-runs", "/v1/site-import-runs/1"])
    assert.equal((await request("GET", path, {}, viewer)).status, 403, path);
  assert.doesNotMatch(root.cli("events -o json"), /c0ffee/);
});

test("site import: a sync outlives its page and is stopped, and VMs are cut over in one run", async () => {
  prints(
    "sync",
    ...[first, second].map(({ name }, index) => ({ activity: { name, text: "copying disk 1 of 2", done: index + 1, total: 4 } })),
  );
  prints("cutover", { outcome: { kind: "vm", name: first.name, failed: false, text: "runs on n1", downtime_ms: 8000 } });
  prints("rollback");
  const resume = async () => {
    await admin.open("/site-import");
    await connect(PASSWORD);
    await admin.click("Continue an import");
  };
  await resume();
  await admin.click("Sync all");
  await admin.fill({ "Bandwidth limit": "50" });
  await admin.inspect("sync");
  await admin.submit();
  await resume();
  await admin.page.getByText("copying disk 1 of 2 (50 %)").waitFor();
  assert.match(lastArguments(), / sync .*--bandwidth=50MiB\/s --json-lines$/);
  await admin.inspectPage("syncing");
  await admin.click("Stop");
  await admin.submit();
  await status(/^Stopped/);

  for (const { name } of [first, second]) await rowOf(admin.page, name).getByRole("checkbox").check();
  await admin.click("Cut over");
  await admin.fill({ "Power off after 5 minutes": true });
  await admin.inspect("cutover");
  await admin.submit();
  await status(/Succeeded: 1 done/);
  assert.match(lastArguments(), new RegExp(` cutover .*--yes --power-off -- ${first.id} ${second.id}$`));
  await setPhase(first, "cutting_over", 2);
  await setPhase(first, "moved", 3);
  await cellOf(admin.page, "web1", "Phase").getByText("Moved").waitFor();
  await admin.choose("web1", "Roll back");
  await admin.fill({ "Discard the changes since the cutover": true });
  await admin.submit();
  await until("the rollback runs", () => assert.match(lastArguments(), / rollback .*--discard-changes -- /));
});

test("site import: the pages are in Korean", async () => {
  const { page } = await visit(root.browser, { language: "ko", as: await admin.page.context().cookies() });
  for (const [path, text] of [
    ["/site-import/plan", "유지 0개, 변경 249개, 제외 1개, 건너뜀 1개"],
    ["/site-import/vms", "15대 중 1대를 이전했습니다"],
  ] as const) {
    await page.goto(root.site.first.url + path);
    await page.getByText(text).waitFor();
    assert.deepEqual(await clippedText(page), []);
  }
});
