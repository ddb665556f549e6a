// measure PROGRAMS VMS TABS HOSTS: benchmarks a large site in a browser. Prints the cost of the first page load, the search latencies,
// and the effect of many open tabs on commit latency.

import { rmSync } from "node:fs";
import type { RequestOptions } from "node:https";
import { join } from "node:path";
import type { Page } from "playwright-core";
import { launch, visit } from "./browser.ts";
import { Site } from "./site.ts";

const VMS = Number(process.argv[2] ?? 20_000);
const TABS = Number(process.argv[3] ?? 50);
const HOSTS = Number(process.argv[4] ?? 500);
/** The voters and their replacements. One machine cannot run the other hosts, so they join and are then stopped. */
const HOSTS_UP = 7;
const CLIENTS = 8;
const COMMITS = 400;
const ROUNDS = 9;
const SETTLE_MS = 1_000;
const SEARCHES = ["name=machine-1* and status=down and tag=prod", "name=*", "memory>1GiB or host=n1", "not name=*7*", "19999"];

const site = await Site.create();
const browser = await launch();
try {
  const token = site.first.quorate("token", "create", "--purpose", "admin").trim();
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
  const create = (name: string) => post("/v1/vms", token, { name, spec: { kernel: site.image("kernel"), vcpus: 2, memory_mib: 2048 } });
  let next = 0;
  await Promise.all(
    Array.from({ length: CLIENTS }, async () => {
      while (next < VMS) {
        const number = (next += 1);
        await create(`machine-${number}`);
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
  await page.goBack();

  const baseline = await commits(token);
  // Open the tabs sequentially, because the browser shares the CPUs with the hosts.
  for (let tabs = 0; tabs < TABS; tabs += 1) {
    await open(await page.context().newPage());
  }
  const loaded = await commits(token);
  console.log(`commits, p50 and p99: ${baseline.map(ms).join(" and ")}; with ${TABS} open pages ${loaded.map(ms).join(" and ")}`);
} finally {
  await browser.close();
  await site.close();
}

/** Returns the p50 and p99 commit latency in ms. */
async function commits(token: string): Promise<number[]> {
  const latencies: number[] = [];
  for (let commit = 0; commit < COMMITS; commit += 1) {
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
