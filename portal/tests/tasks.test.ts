// The Tasks, Changes and Resource usage pages, and the search and export of events, compared with the CLI.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readFileSync, writeFileSync } from "node:fs";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { severityOf } from "../src/event-filter.ts";
import type { CommandEvents, EventView } from "../src/events.ts";
import type { Schema } from "../src/schemas.ts";
import { axeViolations, button, clippedText, type Cookies, launch, rootOn, scrollsHorizontally, visit } from "./browser.ts";
import { noKvm, powerOffAndClose, serialEcho, start } from "./guest.ts";
import { Sheet } from "./sheet.ts";
import { noMigration, Site, until } from "./site.ts";
import { rowAction } from "./table.ts";

let site: Site;
let browser: Browser;
let cookies: Cookies;
let page: Page;
let api: (method: string, path: string, body: object) => Promise<unknown>;
const sheet = new Sheet();

before(async () => {
  site = await Site.create();
  browser = await launch(site.first);
  cookies = await rootOn(browser, site.first);
  ({ page } = await visit(browser, { as: cookies }));
  // The guest starts now, so that its first samples exist by the time that a test needs them.
  if (!noKvm()) start(site, site.second, "measured", serialEcho("up"));
  const headers = { authorization: `Bearer ${cli("token create --purpose admin").trim()}` };
  api = async (method, path, body) => assert.equal((await site.first.request(method, path, body, { headers })).detail, undefined);
});

after(async () => {
  await sheet.print(browser, "../target/portal-tasks-sheet.png");
  await browser.close();
  await powerOffAndClose(site);
});

const cli = (line: string) => site.first.quorate(...line.split(" "));
const json = (line: string): unknown => JSON.parse(cli(`${line} -o json`));
const jobs = () => (json("job list --all") as { items: Schema<"JobView">[] }).items;

/** Returns the first `count` cells of each table row. */
const cells = (count: number) =>
  page
    .locator("tbody tr")
    .evaluateAll(
      (rows: HTMLTableRowElement[], count) =>
        rows.map((row) => [...row.cells].slice(0, count).map((cell) => cell.innerText.replace(/\s+/g, " ").trim())),
      count,
    );
const expectRows = (expected: string[][]) =>
  until("the table has the expected rows", async () => assert.deepEqual(await cells(expected[0]?.length ?? 0), expected));

async function review(path: string, loaded: string): Promise<void> {
  for (const options of [{}, { theme: "dark" }, { language: "ko", width: 320 }] as const) {
    const { page, context, consoleErrors } = await visit(browser, { ...options, as: cookies });
    await page.goto(site.first.url + path);
    await page.locator(loaded).first().waitFor();
    await sheet.take(page, `${path} ${Object.values(options).join(" ")}`);
    assert.deepEqual(
      [await axeViolations(page), await clippedText(page), await scrollsHorizontally(page), consoleErrors()],
      [[], [], false, []],
    );
    await context.close();
  }
}

/** Returns one command for each list of events, newest first. Its seq is its position, and its time is that in seconds. */
function log(...batches: Record<string, object>[]): CommandEvents[] {
  const commands = batches.map((batch, index) => {
    const events = Object.entries(batch).map(([kind, data]) => ({ seq: index + 1, kind, data }) as EventView);
    return { seq: index + 1, at: (index + 1) * 1000, actor: `token/${index + 1}`, address: null, events };
  });
  return commands.reverse();
}

test("the end of a task is a warning only if it failed", () => {
  const commands = log(
    { HostPowerOrdered: { host: 1, action: "off" } },
    { HostPowerOrdered: { host: 1, action: "on" } },
    { HostPowerAnswered: { host: 1, order: 2, outcome: { failed: "no route" } } },
    { HostUpgradeBegan: { host: 2 } },
    { HostNetworkChangeRequested: { host: 3 } },
    { HostNetworkChangeEnded: { host: 3, order: 5, failure: null } },
  );
  assert.deepEqual(commands.map(severityOf), ["normal", "normal", "normal", "warning", "normal", "normal"]);
});

test("the failed tasks link to the failed requests", async () => {
  cli("vm create giant --kernel /srv/kernel --memory 4TiB");
  assert.throws(() => cli("vm start giant"), /no host can run/);
  await page.goto(`${site.first.url}/tasks`);
  await button(page, "Failed").click();
  await page.getByRole("link", { name: "Show failed requests" }).click();
  await page.locator(".log > li", { hasText: "no host can run VM giant" }).waitFor();
  assert.equal(await page.locator(".log > li", { hasText: "giant" }).count(), 1, "the creation is not listed");
  cli("vm delete giant");
});

test("the fencing summary of a host is a list", async () => {
  const clauses = (json("host show n1") as { item: Schema<"HostView"> }).item.fencing.split("; ");
  assert.ok(clauses.length > 1);
  await page.goto(`${site.first.url}/hosts/n1/fencing`);
  await page.locator(".fencing li").nth(1).waitFor();
  assert.doesNotMatch(await page.locator(".fencing").innerText(), /;/);
  await sheet.take(page, "fencing");
});

test("each storage job is one line, which stays with its result, and a running one can be canceled", async () => {
  cli("disk create data --size 1MiB");
  await api("POST", "/v1/disks", { name: "image", upload: { format: "raw", bytes: 1024 } });
  await page.goto(`${site.first.url}/tasks`);
  const waiting = jobs().find(({ kind }) => kind === "upload") ?? assert.fail("no upload");
  await until("both jobs are listed", async () =>
    assert.deepEqual(await cells(2), [
      ["Upload image", "image"],
      ["Create disk", "data"],
    ]),
  );
  assert.match((await cells(3))[0]?.[2] ?? "", /^Running .*Waiting for the rest of the file/);
  assert.equal(await page.locator("tbody time").first().getAttribute("datetime"), new Date(waiting.ordered).toISOString());
  assert.equal((await cells(6))[1]?.[5], "root on n1");
  await review("/tasks", "tbody tr");

  await rowAction(page, "Upload image image", "Cancel task");
  await page.getByText(`quorate task cancel job-${waiting.id}`).waitFor();
  await button(page, "Cancel task").click();
  await until("the job is canceled", () => assert.equal(jobs().find(({ id }) => id === waiting.id)?.detail, "it was cancelled"));
  await page.getByLabel("Task, VM, disk, host, user").fill("a");
  await until("the results are listed", async () =>
    assert.deepEqual(await cells(3), [
      ["Upload image", "image", "Canceled"],
      ["Create disk", "data", "Completed"],
    ]),
  );
  await page.getByLabel("Task, VM, disk, host, user").fill("data");
  await expectRows([["Create disk", "data", "Completed"]]);
  await button(page, "Running").click();
  await page.getByText("No results").waitFor();
});

test("a migration shows its progress and can be canceled; its retry and a suspend complete", { skip: noKvm() || noMigration }, async () => {
  // At 1 MiB/s, the copy of this disk outlasts the timeouts of the following steps.
  writeFileSync(site.image("os.raw"), Buffer.concat([serialEcho("up"), randomBytes(64 << 20)]));
  cli(`disk upload ${site.image("os.raw")} --name os`);
  cli("vm create web1 --memory 128MiB --firmware bios --disk id=root,path=disk:os");
  cli("vm start web1 --wait");
  cli("cluster set Default --migrate-bandwidth 1MiB/s");
  const hostOfVm = () => (json("vm show web1") as { item: Schema<"VmView"> }).item.host_name;
  const [from, to] = hostOfVm() === "n1" ? ["n1", "n2"] : ["n2", "n1"];
  await page.goto(`${site.first.url}/tasks`);
  await page.getByLabel("Task, VM, disk, host, user").fill("web1");
  cli(`vm migrate web1 --to ${to} --no-wait`);
  await page.locator('[role=meter]:not([aria-valuenow="0"])').waitFor();
  await sheet.take(page, "migration");
  await rowAction(page, "Migrate VM web1", "Cancel task");
  await button(page, "Cancel task").click();
  await expectRows([["Migrate VM", `web1 ${from} → ${to}`, "Canceled"]]);
  assert.equal(hostOfVm(), from);

  cli("cluster set Default --migrate-bandwidth 1000MiB/s");
  await until("the second migration completes", () => cli("vm migrate web1 --wait"));
  await page.goto(`${site.first.url}/vms/web1`);
  await page.getByText(`${from}: source of the migration`).waitFor();
  await page.goto(`${site.first.url}/tasks`);
  await page.getByLabel("Task, VM, disk, host, user").fill("web1");
  await until("the suspend completes", () => cli("vm suspend web1 --wait"));
  await expectRows([
    ["Suspend VM", "web1", "Completed"],
    ["Migrate VM", `web1 ${from} → ${to}`, "Completed"],
    ["Migrate VM", `web1 ${from} → ${to}`, "Canceled"],
  ]);
});

test("the Changes page lists what `quorate site diff` does, from an event or a time", async () => {
  const create = (name: string) => json(`vm create ${name} --kernel ${site.image("kernel")} --memory 1GiB`) as { seq: number };
  create("edited");
  const { seq } = create("removed");
  cli("vm set edited --memory 2GiB");
  cli("vm delete removed");
  create("added");
  await page.goto(`${site.first.url}/events`);
  await button(page, `Details of log entry ${seq}`).click();
  await page.getByRole("link", { name: "Changes since this event" }).click();
  await page.getByLabel("Object, field, value").fill("ed (VM)");
  const { items } = json(`site diff ${seq}`) as Schema<"DiffView">;
  const rows: Record<string, string[]> = {
    edited: ["edited (VM)", "spec.memory_mib", "1024", "2048"],
    removed: ["removed (VM)", "Deleted", "", ""],
    added: ["added (VM)", "Created", "", ""],
  };
  const expected = items.map(({ name }) => rows[name]).filter((row) => row !== undefined);
  assert.equal(expected.length, 3);
  await expectRows(expected);
  await review(`/changes?from=${seq}`, "tbody tr");

  await page.getByLabel("From").fill("2020-01-01T00:00");
  await button(page, "Compare").click();
  await page.getByRole("alert").getByText("The retained history starts at seq 1").waitFor();
  await page.getByLabel("From").fill("2099-01-01T00:00");
  await button(page, "Compare").click();
  await page.getByText("Nothing differs.").waitFor();
});

test("a stopped VM's page shows the result of `quorate simulate start`", { skip: noKvm() }, async () => {
  writeFileSync(site.image("stopped.raw"), Buffer.alloc(1 << 20));
  cli(`vm create stopped --memory 128MiB --firmware bios --disk id=root,path=${site.image("stopped.raw")}`);
  const [fate] = (json("simulate start stopped") as Schema<"RehearsalView">).vms;
  await page.goto(`${site.first.url}/vms/stopped`);
  await button(page, "Simulate start").click();
  await page.getByText(`would start on ${fate?.to ?? assert.fail(fate?.why ?? "no result")}`).waitFor();
});

test("the severity filter and the search find events beyond the latest page", async () => {
  cli(`vm create oversized --kernel ${site.image("kernel")} --memory 4TiB`);
  assert.throws(() => cli("vm start oversized"), /no host can run/);
  cli(`vm create busy --kernel ${site.image("kernel")}`);
  for (let change = 0; change < 260; change += 1) await api("PATCH", "/v1/vms/busy", { spec: { vcpus: 2 - (change % 2) } });
  const lines = page.locator(".log > li");
  await page.goto(`${site.first.url}/events`);
  await lines.first().waitFor();
  await page.getByLabel("Search events").fill("oversized");
  await page.getByText("No results").waitFor();
  await sheet.take(page, "search");
  await button(page, "Search older events").dblclick();
  await until("the creation and the start are listed", async () => assert.equal(await lines.count(), 2));

  await page.reload();
  await button(page, "Warnings and errors").click();
  await lines.filter({ hasText: "Warning: Request by root on n1 to start VM oversized failed" }).waitFor();
  await button(page, "Errors").click();
  await lines.filter({ hasText: "Warning:" }).first().waitFor({ state: "detached" });
});

test("the exported log has the bytes of `quorate events export`", async () => {
  const [earlier, exported, later] = ["earlier", "exported", "later"].map((name) => site.image(name)) as [string, string, string];
  cli(`events export ${earlier}`);
  // A host's page has up to 10,000 batches. Cutting the first page to one batch makes the export continue in the middle.
  await page.route("**/v1/log?after=0", (route) => {
    const bytes = readFileSync(earlier);
    return route.fulfill({ body: bytes.subarray(0, 12 + bytes.readUInt32LE(4)) });
  });
  await page.goto(`${site.first.url}/events`);
  await button(page, "Export log").click();
  const download = page.waitForEvent("download");
  await sheet.take(page, "export");
  assert.deepEqual(await axeViolations(page), []);
  await button(page, "Download").click();
  await (await download).saveAs(exported);
  cli(`events export ${later}`);
  const isPrefix = (part: string, all: string) => readFileSync(all).indexOf(readFileSync(part)) === 0;
  assert.ok(isPrefix(earlier, exported) && isPrefix(exported, later));
  assert.match(cli(`events verify ${exported}`), /intact, from the start of the log/);
});

test("the Resource usage page shows the values of `quorate top`", { skip: noKvm() }, async () => {
  interface Load {
    name: string;
    cpu_percent: number | null;
    memory_percent: number | null;
  }
  const percent = (value: number | null) => (value === null ? "" : `${value.toLocaleString("en", { maximumFractionDigits: 1 })} %`);
  await page.goto(`${site.first.url}/top`);
  const compare = async () => {
    const { hosts, vms } = json("top") as Record<"hosts" | "vms", Load[]>;
    assert.deepEqual([hosts.map(({ cpu_percent }) => cpu_percent !== null), vms.map(({ name }) => name)], [[true, true], ["measured"]]);
    assert.deepEqual(
      (await cells(4)).map(([name, , cpu, memory]) => [name, cpu, memory]).sort(),
      [...hosts, ...vms].map(({ name, cpu_percent, memory_percent }) => [name, percent(cpu_percent), percent(memory_percent)]).sort(),
    );
  };
  await until("the page and the CLI have the same samples", compare);
  await review("/top", "tbody tr");
});
