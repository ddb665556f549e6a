// Collects a support bundle in the browser, with the files of `quorate support collect`.

import { seqAt } from "../admin/seq.ts";
import { read } from "../api.ts";
import { readLog } from "../events.ts";
import { createTar } from "./tar.ts";
import type { Schema } from "../schemas.ts";

const HOUR_MS = 3_600_000;
/** Cloud-init settings and unattend files often contain passwords. VMs, snapshots and templates have them at any depth. */
const USER_DATA_KEYS = ["first_boot", "unattend"];
const SITE_NAME_CHARS = 32;

const withoutUserData = (key: string, value: unknown) => (USER_DATA_KEYS.includes(key) ? undefined : value);
const toRedactedJson = (value: unknown) => JSON.stringify(value, withoutUserData, 2);

type SupportView = Required<Schema<"SupportView">>;

export async function collectBundle(eventDays: number): Promise<{ fileName: string; content: Blob; missing: string[] }> {
  const now = Date.now();
  const status = await read<{ member: { site_name: string } }>("/v1/status");
  const hosts = await read<{ items: { id: number; name: string }[] }>("/v1/hosts");
  const files = new Map([
    ["status.json", toRedactedJson(status)],
    ["hosts.json", toRedactedJson(hosts)],
  ]);
  const missing: string[] = [];
  const tryCollect = (label: string, collect: () => Promise<unknown>) =>
    collect().catch((error: unknown) => missing.push(`${label}: ${(error as Error).message}`));
  const addFile = (name: string, content: () => Promise<string>) => tryCollect(name, async () => files.set(name, await content()));

  await addFile("vms.json", async () => toRedactedJson((await read<{ items: unknown }>("/v1/vms")).items));
  await addFile("clusters.json", async () => toRedactedJson(await read("/v1/clusters")));
  await addFile("events.jsonl", async () => {
    const commands = await readLog({ after_seq: String(await seqAt(now - eventDays * 24 * HOUR_MS)) });
    return commands.flatMap(({ events }) => events.map((event) => `${JSON.stringify(event, withoutUserData)}\n`)).join("");
  });
  for (const { id, name } of hosts.items) {
    await tryCollect(`host ${name}`, async () => {
      const support = await read<SupportView>(`/v1/hosts/${id}/support`);
      files.set(`${name}/log.txt`, support.log.join("\n"));
      files.set(`${name}/configuration.txt`, support.configuration);
      files.set(`${name}/metrics.txt`, support.metrics);
      files.set(`${name}/vm-metrics.txt`, support.vm_metrics);
    });
    await addFile(`${name}/samples.json`, async () => toRedactedJson(await read(`/v1/hosts/${id}/samples?after=${now - HOUR_MS}`)));
  }
  files.set("missing.txt", missing.join("\n"));

  const site = status.member.site_name.replace(/[^\p{L}\p{N}._-]/gu, "_").slice(0, SITE_NAME_CHARS);
  const root = `quorate-${site}-${new Date(now).toISOString().replace(/[-:]|\.\d+/g, "")}`;
  const compressed = createTar(root, files, now).stream().pipeThrough(new CompressionStream("gzip"));
  return { fileName: `${root}.tar.gz`, content: await new Response(compressed).blob(), missing };
}
