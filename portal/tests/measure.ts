// measure PROGRAMS VMS TABS HOSTS: benchmarks a large site, with two disks for each VM, in a browser. Prints the cost of the first page
// load, the search latencies, the time to open each list, and the effect of many open tabs on commit latency.

import { execFileSync } from "node:child_process";
import type { Page, Request } from "playwright-core";
import { type Cookies, launch, visit } from "./browser.ts";
import { bearer, populate, post, totalOf } from "./large-site.ts";
import { Site } from "./site.ts";

const VMS = Number(process.argv[2] ?? 20_000);
const TABS = Number(process.argv[3] ?? 50);
const HOSTS = Number(process.argv[4] ?? 500);
/** The longest interval at which an open page reads a long list again. */
const COMMITS_MS = 30_000;
const ROUNDS = 9;
/** A page that sends no further request in this time is complete. */
const QUIET_MS = 200;
const SETTLE_MS = 1_000;
const SEARCHES = ["name=machine-1* and status=down and tag=prod", "name=*", "memory>1GiB or host=n1", "not name=*7*", "19999"];
const API_PAGES = [
  "disks?sort=name",
  "disks?sort=-bytes&q=disk-19",
  "disks?filter=content:iso",
  "vms?sort=name",
  "backup-coverage?sort=name",
];
const LISTS = [
  ...["/vms", "/templates", "/pools", "/instance-types", "/affinity-groups", "/disks", "/images", "/storage", "/storage/data/disks"],
  ...["/backups", "/networks", "/security-groups", "/inbound-access", "/hosts", "/clusters", "/clusters/Default/vms"],
  ...["/tasks", "/events", "/people", "/projects"],
];

const site = await Site.create([], { single: true });
const browser = await launch();
try {
  const token = site.first.quorate("token", "create", "--purpose", "admin").trim();
  await populate(site, token, VMS, HOSTS);

  const signIn = async () => {
    const { page, context } = await visit(browser);
    await context.request.post(`${site.first.url}/v1/session`, { data: { secret: token } });
    return page;
  };
  for (const search of SEARCHES) {
    const path = `/v1/search/vms?search=${encodeURIComponent(search)}`;
    const { items } = (await site.first.request("GET", path, {}, bearer(token))) as unknown as { items: unknown[] };
    const times = await repeat(() => timed(() => site.first.request("GET", path, {}, bearer(token))));
    console.log(`API search "${search}", ${items.length} matches: ${times}`);
  }
  for (const query of API_PAGES) {
    console.log(`API page ${query}: ${await repeat(() => timed(() => totalOf(site, `/v1/${query}&limit=50`, token)))}`);
  }

  const open = async (page: Page) => {
    await page.goto(`${site.first.url}/vms`, { waitUntil: "commit" });
    await painted(page, "/vms/machine-1");
  };
  const firstVisit = async () => {
    const page = await signIn();
    // Chromium still starts this tab's process and ends the previous one, on the same CPUs as the hosts.
    await page.waitForTimeout(SETTLE_MS);
    const took = await timed(() => open(page));
    await page.context().close();
    return took;
  };
  console.log(`first page, with an empty cache: ${await repeat(firstVisit)}`);
  const page = await signIn();
  const bytes = await bytesOf(page);
  await open(page);
  console.log(`on the wire: ${mib(bytes())}; memory of the tab: ${mib(await heapOf(page))}`);

  const last = `machine-${VMS}`;
  const typed = performance.now();
  await page.locator(".search input").fill(last);
  await painted(page, `/vms/${last}`);
  console.log(`search: ${ms(performance.now() - typed)}`);

  const clicked = performance.now();
  await page.getByRole("navigation").getByText("Hosts").click();
  await painted(page, "/hosts/n2");
  console.log(`host list: ${ms(performance.now() - clicked)}`);
  for (const path of LISTS) {
    const times = await repeat(() => openList(page, path));
    console.log(`${path}, ${await page.locator("main tbody tr").count()} rows: ${times}`);
  }
  const cookies = await page.context().cookies();
  await page.context().close();
  await measureOpenPages(token, cookies);
} finally {
  await browser.close();
  await site.close();
}

/** Loads a page. Returns the time until it has painted its heading and every response that it requests, except streams. */
async function openList(page: Page, path: string): Promise<number> {
  const pending = new Set<Request>();
  const add = (request: Request) => /\/v1\/(?!rows|events(?!.*follow=false))/.test(request.url()) && pending.add(request);
  const remove = (request: Request) => pending.delete(request);
  const started = performance.now();
  await page.goto(site.first.url + path, { waitUntil: "commit" });
  page.on("request", add).on("requestfinished", remove).on("requestfailed", remove);
  for (;;) {
    await page.waitForFunction(() => document.querySelector("main h1") && !document.querySelector("main")?.innerText.includes("Loading"));
    const wasPending = pending.size > 0;
    await page.evaluate(() => new Promise((done) => requestAnimationFrame(() => setTimeout(done))));
    const paintedMs = performance.now() - started;
    if (wasPending || pending.size > 0 || (await page.waitForRequest(/\/v1\//, { timeout: QUIET_MS }).catch(() => null))) continue;
    page.off("request", add).off("requestfinished", remove).off("requestfailed", remove);
    return paintedMs;
  }
}

/** Browsers run on other machines than hosts, so they get one CPU, and the hosts and the committing client another. */
async function measureOpenPages(token: string, cookies: Cookies): Promise<void> {
  const pin = (pid: string | number, cpu: number) => execFileSync("taskset", ["-apc", String(cpu), String(pid)]);
  pin(process.pid, 1);
  const pinnedBrowser = await launch();
  try {
    const hosts = execFileSync("pgrep", ["-f", `hostd --config ${site.dir}`], { encoding: "utf8" });
    for (const pid of [process.pid, ...hosts.trim().split("\n")]) pin(pid, 0);
    const before = await commits(token);
    const { context } = await visit(pinnedBrowser, { as: cookies });
    const paths = ["/", ...LISTS];
    for (let tab = 0; tab < TABS; tab += 1) await openList(await context.newPage(), paths[tab % paths.length] ?? "/");
    let requests = 0;
    context.on("requestfinished", () => (requests += 1));
    const loaded = await commits(token);
    await context.close();
    // The second baseline shows how much of the difference is noise.
    const after = await commits(token);
    console.log(`commits before, with ${TABS} open pages (${requests} requests), and after:`);
    for (const [index, name] of ["p50", "p99", "mean"].entries()) {
      const [first = 0, second = 0, third = 0] = [before, loaded, after].map((times) => times[index]);
      const ratio = (2 * second) / (first + third);
      console.log(`${name}: ${first.toFixed(2)}, ${second.toFixed(2)} and ${third.toFixed(2)} ms; ratio ${ratio.toFixed(2)}`);
    }
  } finally {
    await pinnedBrowser.close();
  }
}

/** Returns the p50, p99 and mean commit latency in ms. */
async function commits(token: string): Promise<number[]> {
  const latencies: number[] = [];
  const end = performance.now() + COMMITS_MS;
  for (let commit = 0; performance.now() < end; commit += 1) {
    const started = performance.now();
    await post(site, "/v1/vms/machine-1", token, { spec: { vcpus: 1 + (commit % 4) } }, "PATCH");
    latencies.push(performance.now() - started);
  }
  latencies.sort((a, b) => a - b);
  return [...[0.5, 0.99].map((part) => latencies[Math.floor(latencies.length * part)] ?? 0), COMMITS_MS / latencies.length];
}

/** Waits until a frame with this link is painted. A locator would add up to 500 ms, the interval of its polls. */
function painted(page: Page, href: string): Promise<void> {
  return page.evaluate(
    (href) =>
      new Promise<void>((done) => {
        const check = () => (document.querySelector(`a[href="${href}"]`) ? setTimeout(done) : requestAnimationFrame(check));
        requestAnimationFrame(check);
      }),
    href,
  );
}

async function timed(action: () => Promise<unknown>): Promise<number> {
  const started = performance.now();
  await action();
  return performance.now() - started;
}

/** Returns the median and the range of the measurements. */
async function repeat(measure: () => Promise<number>): Promise<string> {
  const times: number[] = [];
  for (let round = 0; round < ROUNDS; round += 1) times.push(await measure());
  times.sort((a, b) => a - b);
  return `${ms(times[ROUNDS >> 1] ?? 0)} (${ms(Math.min(...times))} to ${ms(Math.max(...times))})`;
}

async function bytesOf(page: Page): Promise<() => number> {
  const devtools = await page.context().newCDPSession(page);
  await devtools.send("Network.enable");
  let bytes = 0;
  devtools.on("Network.dataReceived", ({ encodedDataLength }) => (bytes += encodedDataLength));
  return () => bytes;
}

async function heapOf(page: Page): Promise<number> {
  const devtools = await page.context().newCDPSession(page);
  await devtools.send("HeapProfiler.collectGarbage");
  return (await devtools.send("Runtime.getHeapUsage")).usedSize;
}

function ms(value: number): string {
  return `${Math.round(value)} ms`;
}

function mib(bytes: number): string {
  return `${(bytes / 2 ** 20).toFixed(1)} MiB`;
}
