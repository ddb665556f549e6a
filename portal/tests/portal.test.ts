// End-to-end tests of the portal against a real host.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import type { Browser, Page } from "playwright-core";
import { button, type Cookies, clippedText, axeViolations, scrollsHorizontally, launch, linkOf, rootOn, visit } from "./browser.ts";
import { Sheet } from "./sheet.ts";
import { PROGRAMS, Site, until } from "./site.ts";
import { cellOf, rowOf } from "./table.ts";

/** Each page with its heading in both languages, and a selector that matches once it has fully loaded. */
const PAGES = [
  { path: "/", en: "Overview", ko: "개요", loaded: ".dashboard:has(.next-steps) .log li" },
  { path: "/vms", en: "VMs", ko: "가상 머신", loaded: ".data-table .notice" },
  { path: "/vms/web1", en: "web1", ko: "web1", loaded: ".facts dd div" },
  { path: "/vms/web1/hardware", en: "web1", ko: "web1", loaded: "[data-row]" },
  { path: "/hosts", en: "Hosts", ko: "호스트", loaded: "[data-row]" },
  { path: "/hosts/n1", en: "n1", ko: "n1", loaded: ".panel + .panel .facts" },
  { path: "/clusters", en: "Clusters", ko: "클러스터", loaded: "[data-row]" },
  { path: "/new-vm", en: "Create VM", ko: "가상 머신 생성", loaded: ".create" },
  { path: "/rehearse", en: "Simulate host failure", ko: "호스트 장애 시뮬레이션", loaded: ".racks label" },
  { path: "/networks", en: "Networks", ko: "네트워크", loaded: ".empty" },
  { path: "/storage", en: "Storage domains", ko: "스토리지 도메인", loaded: ".aside" },
  { path: "/images", en: "Images", ko: "이미지", loaded: ".aside" },
  { path: "/backups", en: "Backups", ko: "백업", loaded: "[data-row]" },
  { path: "/events", en: "Events", ko: "이벤트", loaded: ".log li" },
  { path: "/people", en: "Users", ko: "사용자", loaded: ".checkbox" },
  { path: "/pools", en: "Pools", ko: "풀", loaded: ".empty" },
  { path: "/affinity-groups", en: "Affinity groups", ko: "선호도 그룹", loaded: ".empty" },
  { path: "/site", en: "Site settings", ko: "사이트 설정", loaded: ".facts .aside" },
  { path: "/no-such-page", en: "Page not found", ko: "페이지를 찾을 수 없습니다", loaded: "main a" },
] as const;
const HOSTILE = "<img src=x onerror=alert(1)>\u202egnp.exe";

let site: Site;
let browser: Browser;
let cookies: Cookies;
const sheet = new Sheet();

before(async () => {
  site = await Site.create();
  browser = await launch(site.first);
  const { first } = site;
  const kernel = site.image("kernel");
  first.quorate("vm", "create", "web1", "--kernel", kernel, "--disk", `id=root,path=${site.image(HOSTILE)}`);
  // No host has this much memory, so the VM waits and shows the reason.
  first.quorate("vm", "create", "waits", "--kernel", kernel, "--memory", "1024GiB", "--run-strategy", "always");
  first.quorate("vm", "create", "서버", "--kernel", kernel);
  cookies = await rootOn(browser, site.first);
});

after(async () => {
  await sheet.print(browser);
  await browser.close();
  await site.close();
});

async function open(page: Page, { path, loaded, ...headings }: (typeof PAGES)[number], language: "en" | "ko" = "en"): Promise<void> {
  await page.goto(site.first.url + path);
  await page.getByRole("heading", { name: headings[language], exact: true, level: 1 }).waitFor();
  await page.locator(loaded).first().waitFor();
}

test("the link of `quorate web` signs in, once", async () => {
  const once = linkOf(site.first);
  const { page, context, consoleErrors } = await visit(browser);
  await page.goto(once);
  await page.getByRole("heading", { name: "Overview" }).waitFor();
  assert.equal(new URL(page.url()).hash, "", "the secret is removed from the address bar");
  assert.deepEqual(consoleErrors(), []);
  await context.close();

  const late = await visit(browser);
  await late.page.goto(once);
  await late.page.getByRole("alert").waitFor();
  await sheet.take(late.page, "sign-in");
  assert.deepEqual(await axeViolations(late.page), []);
  await late.context.close();
});

test("a browser may cache the portal's files, but no response of the API", async () => {
  const { context } = await visit(browser, { as: cookies });
  const caching = async (path: string) => (await context.request.get(site.first.url + path)).headers()["cache-control"];
  assert.deepEqual(await Promise.all(["/", "/v1/vms/web1", "/v1/vms/none"].map(caching)), ["no-cache", "no-store", "no-store"]);
  await context.close();
});

async function assertFits(page: Page, path: string, width: number): Promise<void> {
  assert.equal(await scrollsHorizontally(page), false, `${path} scrolls sideways at ${width} px`);
  assert.deepEqual(await clippedText(page), [], `${path} at ${width} px`);
}

for (const theme of ["light", "dark"] as const) {
  test(`pages are accessible and fit the desktop width, ${theme}`, async () => {
    const { page, context, consoleErrors } = await visit(browser, { theme, as: cookies });
    for (const entry of PAGES) {
      await open(page, entry);
      await sheet.take(page, `${entry.path} ${theme}`);
      assert.deepEqual(await axeViolations(page), [], entry.path);
      await assertFits(page, entry.path, 1280);
      assert.deepEqual(consoleErrors(), [], entry.path);
    }
    await context.close();
  });
}

for (const language of ["en", "ko"] as const) {
  // The tests above cover English at the desktop width.
  const widths = language === "en" ? [320] : [320, 1280];
  test(`pages fit ${widths.join(" and ")} px, ${language}`, async () => {
    for (const width of widths) {
      const { page, context, consoleErrors } = await visit(browser, { language, width, as: cookies });
      for (const entry of PAGES) {
        await open(page, entry, language);
        await sheet.take(page, `${entry.path} ${language} ${width}`);
        await assertFits(page, entry.path, width);
        assert.deepEqual(consoleErrors(), [], entry.path);
      }
      await context.close();
    }
  });
}

test("user-supplied names are rendered as plain text", async () => {
  const { page, context } = await visit(browser, { as: cookies });
  await page.goto(`${site.first.url}/vms/web1`);
  // The bidi override is shown as the replacement character.
  await page.getByText("<img src=x onerror=alert(1)>\ufffdgnp.exe").first().waitFor();
  assert.equal(await page.locator("img").count(), 0);
  await context.close();
});

test("a new VM appears without a reload and shifts no row under the pointer", async () => {
  const { page, context } = await visit(browser, { as: cookies });
  await page.goto(`${site.first.url}/vms`);
  const names = page.locator(".data-table td.col-name");
  await page.getByRole("link", { name: "web1" }).hover();
  const before = await names.allInnerTexts();
  const create = (name: string) => site.first.quorate("vm", "create", name, "--kernel", site.image("kernel"));
  create("a-new-one");
  await page.getByRole("link", { name: "a-new-one" }).waitFor();
  assert.deepEqual(await names.allInnerTexts(), [...before, "a-new-one"]);
  await page.getByRole("heading", { level: 1 }).hover();
  await page.waitForFunction(() => document.querySelector(".data-table td.col-name")?.textContent === "a-new-one");
  site.first.quorate("vm", "delete", "a-new-one");
  await page.getByRole("link", { name: "a-new-one" }).waitFor({ state: "detached" });
  await page.getByRole("link", { name: "Events" }).click();
  await page.getByText("VM a-new-one deleted").waitFor();
  await context.close();
});

test("the overview merges an alert of both hosts, dates it and fixes it, and lists the next steps", async () => {
  const { page, context } = await visit(browser, { as: cookies });
  const before = Date.now();
  site.first.quorate("fencing", "disarm");
  await page.goto(site.first.url);
  const alert = page.locator(".alerts > li", { hasText: "Fencing is disarmed" });
  await alert.getByText("reported by every host").waitFor();
  assert.match(await alert.innerText(), /^Warning/);
  assert.doesNotMatch(await alert.innerText(), /quorate|more like this/);
  const since = () => alert.locator("time").getAttribute("datetime");
  const raised = await since();
  assert.ok(Date.parse(raised ?? "") >= before);
  await page.reload();
  assert.equal(await since(), raised);
  await page.getByRole("link", { name: "VMs backed up 0 of 3 3 without a schedule" }).waitFor();
  assert.deepEqual(await page.locator(".next-steps a").allInnerTexts(), [
    "Add hosts",
    "Add shared storage",
    "Create a network",
    "Schedule backups",
  ]);
  await sheet.take(page, "alerts");
  await alert.getByRole("button", { name: "Arm fencing" }).press("Enter");
  await page.getByRole("dialog").getByRole("button", { name: "Arm fencing" }).click();
  await alert.waitFor({ state: "detached" });

  await page.route("**/v1/health", (route) => route.abort());
  await page.reload();
  await page.getByText("The current health is unknown").waitFor();
  await page.getByRole("link", { name: "VMs backed up Unknown" }).waitFor();
  await page.goto(`${site.first.url}/reports`);
  await page.getByText("systemctl status dwhd").waitFor();
  await context.close();
});

test("monthly charts come from dwhd on another host, and without dwhd the page names the service", async () => {
  const { page, context } = await visit(browser, { as: cookies });
  await page.goto(`${site.first.url}/hosts/n1`);
  await button(page, "Year").click();
  await page.getByText("systemctl status dwhd").waitFor();

  const [file, hourMs] = [join(site.dir, "dwh.db"), 3_600_000];
  const options = ["--socket", site.second.socket, "--database", `sqlite:${file}`];
  execFileSync(join(PROGRAMS, "dwhd"), [...options, "catchup"], { stdio: "ignore" });
  // Insert a month of hourly samples directly, because the test cannot wait for them.
  const month = `WITH RECURSIVE ago(hours) AS (SELECT 6 UNION SELECT hours + 1 FROM ago WHERE hours < 720)
    INSERT INTO host_hour (at_ms, host, status, status_ms, ms, cpu, memory)
    SELECT (${Date.now()} / ${hourMs} - hours) * ${hourMs}, entity, 1, ${hourMs}, ${hourMs}, 10 + 5 * abs(hours % 24 - 12), 42 FROM ago, entity WHERE name = 'host/1'`;
  execFileSync("python3", ["-c", "import sqlite3, sys; sqlite3.connect(sys.argv[1]).executescript(sys.argv[2])", file, month]);
  site.run("dwhd", ...options);
  await until("dwhd listens", () => statSync(site.second.socket.replace("hostd.sock", "dwhd.sock")));
  await button(page, "Month").click();
  const line = await page.locator(".plot .line-0").first().getAttribute("d");
  assert.ok((line ?? "").split("L").length > 230, "a point for every three hours");
  await page.getByRole("slider", { name: "Memory chart" }).hover();
  await page.locator(".readout").getByText("42 %").waitFor();
  const cpu = page.getByRole("slider", { name: "CPU chart" });
  await cpu.press("Home");
  await cpu.press("ArrowRight");
  assert.equal(await cpu.getAttribute("aria-valuenow"), "1");
  assert.match((await cpu.getAttribute("aria-valuetext")) ?? "", /:00: [\d.]+ %$/);
  assert.deepEqual(await page.locator(".value-axis").first().locator("span").allInnerTexts(), ["100 %", "50 %", "0 %"]);
  await sheet.take(page, "a month");
  assert.deepEqual(await axeViolations(page), []);
  await context.close();
});

// Uses the data warehouse of the previous test.
test("reports have charts, rows and CSV for the period in the URL", async () => {
  const { page, context, consoleErrors } = await visit(browser, { as: cookies });
  const tab = (name: string) => page.locator("nav.tabs").getByRole("link", { name, exact: true }).click();
  await page.goto(`${site.first.url}/reports`);
  await rowOf(page, "web1").waitFor();
  await sheet.take(page, "uptime report");
  await button(page, "30 days").click();
  await tab("Capacity");
  await page.getByRole("slider", { name: "Memory chart" }).hover();
  await page.locator(".readout").getByText("42 %").waitFor();
  assert.equal(new URL(page.url()).search, "?days=30");
  assert.match(await cellOf(page, "n1", "Capacity").innerText(), /threads, [\d.]+ [GT]iB$/);
  await sheet.take(page, "capacity report");
  assert.deepEqual(await axeViolations(page), []);
  await tab("Changes");
  await rowOf(page, /web1/).first().waitFor();
  assert.equal(await cellOf(page, /web1/, "User").last().innerText(), "root on n1");
  await sheet.take(page, "changes report");
  const [file] = await Promise.all([page.waitForEvent("download"), page.getByRole("link", { name: "Download CSV" }).click()]);
  assert.match(readFileSync(await file.path(), "utf8"), /^at,who,.*web1/s);
  await page.setViewportSize({ width: 320, height: 640 });
  await until("the page fits", async () => assert.equal(await scrollsHorizontally(page), false));

  await page.getByLabel("From", { exact: true }).fill("2020-01-01T00:00");
  await page.getByLabel("To", { exact: true }).fill("2020-02-01T00:00");
  await button(page, "Show").click();
  await page.getByText("No data for this period.").waitFor();
  assert.deepEqual(consoleErrors(), []);
  await page.getByLabel("To", { exact: true }).fill("2019-01-01T00:00");
  await button(page, "Show").click();
  await page.getByRole("main").getByRole("alert").waitFor();
  await context.close();
});

test("a VM's page is reachable with the keyboard only", async () => {
  const { page, context } = await visit(browser, { as: cookies });
  await page.goto(`${site.first.url}/vms`);
  await page.getByRole("link", { name: "web1" }).waitFor();
  await page.keyboard.press("/");
  await page.keyboard.type("status:down web");
  await until("only web1 is listed", async () => assert.deepEqual(await page.locator("td.col-name").allInnerTexts(), ["web1"]));
  const isAtVm = () => page.evaluate(() => document.activeElement?.textContent === "web1");
  for (let tabs = 0; tabs < 30 && !(await isAtVm()); tabs += 1) await page.keyboard.press("Tab");
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: "web1", level: 1 }).waitFor();

  await page.keyboard.press("Control+k");
  await page.keyboard.type("waits");
  await page.getByRole("option", { name: "waits" }).waitFor();
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: "waits", level: 1 }).waitFor();
  await context.close();
});

// This test must be last, because it stops the host.
test("the page shows its last update time while its host is down, and reconnects afterwards", async () => {
  const { page, context } = await visit(browser, { as: cookies });
  await page.goto(`${site.first.url}/vms`);
  await page.getByRole("button", { name: /^Live/ }).waitFor();
  await site.first.stop();
  await page.getByText(/Last updated at \d\d:\d\d:\d\d/).waitFor();
  await sheet.take(page, "stale");
  assert.deepEqual(await axeViolations(page), []);
  assert.equal(await page.getByRole("link", { name: "n2", exact: true }).getAttribute("href"), `${site.hosts[1]?.url ?? ""}/vms`);
  await page.getByRole("link", { name: "web1" }).waitFor();
  await site.first.start();
  await page.getByRole("button", { name: /^Live/ }).waitFor();
  await context.close();
});
