// Fills a site through the API, with two disks for each VM.

import { mkdirSync, rmSync } from "node:fs";
import type { RequestOptions } from "node:https";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import type { Site } from "./site.ts";

/** The voters and their replacements. One machine cannot run the other hosts, so they join and are then stopped. */
const HOSTS_UP = 7;
const CLIENTS = 8;
/** Fewer than the jobs that a site accepts at a time. */
const DISKS_PER_BATCH = 100;
const JOB_POLL_MS = 100;

export async function populate(site: Site, token: string, vms: number, hosts: number): Promise<void> {
  await createDisks(site, token, 2 * vms);
  let joined = site.hosts.length;
  const joinUpTo = async (last: number) => {
    while (joined < last) {
      const number = (joined += 1);
      const host = await site.add(`n${number}`);
      await host.quorateAsync("join", "--no-wait", (await site.first.quorateAsync("token", "create")).trim());
      if (number > HOSTS_UP) {
        await host.stop();
        rmSync(join(site.dir, host.name), { recursive: true });
      }
      if (number % 100 === 0) console.log(`${number} hosts`);
    }
  };
  await joinUpTo(Math.min(hosts, HOSTS_UP));
  await Promise.all(Array.from({ length: CLIENTS }, () => joinUpTo(hosts)));
  const create = (number: number) => {
    const disks = ["root", "data"].map((id, index) => ({ id, path: `disk:disk-${2 * number - index}` }));
    return post(site, "/v1/vms", token, {
      name: `machine-${number}`,
      spec: { kernel: site.image("kernel"), vcpus: 2, memory_mib: 2048, disks },
    });
  };
  let next = 0;
  await Promise.all(
    Array.from({ length: CLIENTS }, async () => {
      while (next < vms) {
        const number = (next += 1);
        await create(number);
        if (number % 10 === 0) await post(site, `/v1/vms/machine-${number}/metadata`, token, { add_tags: ["prod"] }, "PATCH");
      }
    }),
  );
  console.log(`${vms} VMs`);
  // Without a repository, the backup page lists no VMs.
  await site.first.quorateAsync("repository", "create", "vault", "--directory", join(site.dir, "vault"));
}

async function createDisks(site: Site, token: string, count: number): Promise<void> {
  const path = join(site.dir, "data");
  mkdirSync(path);
  await post(site, "/v1/storage", token, { name: "data", place: { shared: { path } } });
  for (let number = 1; number <= count; number += 1) {
    await post(site, "/v1/disks", token, { name: `disk-${number}`, storage: "data", bytes: 2 ** 20, allocation: "sparse" });
    if (number % DISKS_PER_BATCH !== 0 && number < count) continue;
    while ((await totalOf(site, "/v1/disks?filter=status:Locked&limit=0&consistency=linearizable", token)) > 0) await delay(JOB_POLL_MS);
    if (number % (50 * DISKS_PER_BATCH) === 0) console.log(`${number} disks`);
  }
}

export async function totalOf(site: Site, path: string, token: string): Promise<number> {
  const { total, detail } = (await site.first.request("GET", path, {}, bearer(token))) as unknown as { total?: number; detail?: string };
  if (total === undefined) throw new Error(`${path}: ${detail}`);
  return total;
}

export async function post(site: Site, path: string, token: string, body: object, method = "POST"): Promise<void> {
  const { detail } = await site.first.request(method, path, body, bearer(token));
  if (detail !== undefined) throw new Error(`${path}: ${detail}`);
}

export function bearer(token: string): RequestOptions {
  return { headers: { authorization: `Bearer ${token}` } };
}
