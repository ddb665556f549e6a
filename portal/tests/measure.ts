// measure PROGRAMS VMS TABS HOSTS: benchmarks a large site, with two disks for each VM, in a browser. Prints the cost of the first page
// load, the search latencies, the time to open each list, and the effect of many open tabs on commit latency.

import { mkdirSync, rmSync } from "node:fs";
import type { RequestOptions } from "node:https";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import type { Page, Request } from "playwright-core";
import { launch, visit } from "./browser.ts";
import { Site } from "./site.ts";

const VMS = Number(process.argv[2] ?? 20_000);
const TABS = Number(process.argv[3] ?? 50);
const HOSTS = Number(process.argv[4] ?? 500);
/** The voters and their replacements. One machine cannot run the other hosts, so they join and are then stopped. */
const HOSTS_UP = 7;
const CLIENTS = 8;
/** Longer than the interval at which an open page reads a long list again. */
const COMMITS_MS = 30_000;
/** Fewer than the jobs that a site accepts at a time. */
const DISKS_PER_BATCH = 100;
const JOB_POLL_MS = 100;
const ROUNDS = 9;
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

const site = await Site.create();
const browser = await launch();
try {
  const token = site.first.quorate("token", "create", "--purpose", "admin").trim();
  await createDisks(token);
  let joined = site.hosts.length;
  const joinUpTo = async (last: number) => {
    while (joined < last) {
      const number = (joined += 1);
      const host = await site.add(`n${number}`);
      await host.quorateAsync("join", (await site.first.quorateAsync("token", "create")).trim());
      if (number > HOSTS_UP) {
        await host.stop();
        rmSync(join(site.dir, host.name), { recursive: true });
      }
      if (number % 100 === 0) console.log(`${number} hosts`);
    }
  };
  await joinUpTo(Math.min(HOSTS, HOSTS_UP));
  await Promise.all(Array.from({ length: CLIENTS }, () => joinUpTo(HOSTS)));
  const create = (number: number) => {
    const disks = ["root", "data"].map((id, index) => ({ id, path: `disk:disk-${2 * number - index}` }));
    return post("/v1/vms", token, { name: `machine-${number}`, spec: { kernel: site.image("kernel"), vcpus: 2, memory_mib: 2048, disks } });
  };
  let next = 0;
  await Promise.all(
    Array.from({ length: CLIENTS }, async () => {
      while (next < VMS) {
        const number = (next += 1);
        await create(number);
        if (number % 10 === 0) await post(`/v1/vms/machine-${number}/metadata`, token, { add_tags: ["prod"] }, "PATCH");
      }
    }),
  );
  console.log(`${VMS} VMs`);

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
    console.log(`API page ${query}: ${await repeat(() => timed(() => totalOf(`/v1/${query}&limit=50`, token)))}`);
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
    const times = await repeat(() => timed(() => openList(page, path)));
    console.log(`${path}, ${await page.locator("main tbody tr").count()} rows: ${times}`);
  }
  await page.goto("about:blank");

  const before = await commits(token);
  // Open the tabs sequentially, because the browser shares the CPUs with the hosts.
  const paths = ["/", ...LISTS];
  for (let tab = 0; tab < TABS; tab += 1) await openList(await page.context().newPage(), paths[tab % paths.length] ?? "/");
  const loaded = await commits(token);
  await page.context().close();
  // The second baseline shows how much of the difference is noise.
  const after = await commits(token);
  const show = (times: number[]) => times.map((time) => `${time.toFixed(2)} ms`).join(" and ");
  const slowdown = (200 * (loaded[0] ?? 0)) / ((before[0] ?? 0) + (after[0] ?? 0)) - 100;
  console.log(`commits, p50 and p99: ${show(before)}; with ${TABS} open pages ${show(loaded)}; after closing them ${show(after)}`);
  console.log(`slowdown of p50: ${slowdown.toFixed(0)} %`);
} finally {
  await browser.close();
  await site.close();
}

async function createDisks(token: string): Promise<void> {
  const path = join(site.dir, "data");
  mkdirSync(path);
  await post("/v1/storage", token, { name: "data", place: { shared: { path } } });
  for (let number = 1; number <= 2 * VMS; number += 1) {
    await post("/v1/disks", token, { name: `disk-${number}`, storage: "data", bytes: 2 ** 20, allocation: "sparse" });
    if (number % DISKS_PER_BATCH !== 0 && number < 2 * VMS) continue;
    while ((await totalOf("/v1/disks?filter=status:Locked&limit=0&consistency=linearizable", token)) > 0) await delay(JOB_POLL_MS);
    if (number % (50 * DISKS_PER_BATCH) === 0) console.log(`${number} disks`);
  }
}

async function totalOf(path: string, token: string): Promise<number> {
  const { total, detail } = (await site.first.request("GET", path, {}, bearer(token))) as unknown as { total?: number; detail?: string };
  if (total === undefined) throw new Error(`${path}: ${detail}`);
  return total;
}

/** Loads a page, and waits until it has painted its heading and every response that it has requested, except streams. */
async function openList(page: Page, path: string): Promise<void> {
  const pending = new Set<Request>();
  const add = (request: Request) => /\/v1\/(?!rows|events(?!.*follow=false))/.test(request.url()) && pending.add(request);
  const remove = (request: Request) => pending.delete(request);
  await page.goto(site.first.url + path, { waitUntil: "commit" });
  page.on("request", add).on("requestfinished", remove).on("requestfailed", remove);
  do {
    await page.waitForFunction(() => document.querySelector("main h1") && !document.querySelector("main")?.innerText.includes("Loading"));
    await page.evaluate(() => new Promise((done) => requestAnimationFrame(() => setTimeout(done))));
  } while (pending.size > 0);
  page.off("request", add).off("requestfinished", remove).off("requestfailed", remove);
}

/** Returns the p50 and p99 commit latency in ms. */
async function commits(token: string): Promise<number[]> {
  const latencies: number[] = [];
  const end = performance.now() + COMMITS_MS;
  for (let commit = 0; performance.now() < end; commit += 1) {
    const started = performance.now();
    await post("/v1/vms/machine-1", token, { spec: { vcpus: 1 + (commit % 4) } }, "PATCH");
    latencies.push(performance.now() - started);
  }
  latencies.sort((a, b) => a - b);
  return [0.5, 0.99].map((part) => latencies[Math.floor(latencies.length * part)] ?? 0);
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

function bearer(token: string): RequestOptions {
  return { headers: { authorization: `Bearer ${token}` } };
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

async function post(path: string, token: string, body: object, method = "POST"): Promise<void> {
  const { detail } = await site.first.request(method, path, body, bearer(token));
  if (detail !== undefined) throw new Error(`${path}: ${detail}`);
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
