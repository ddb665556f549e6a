// Merges equal alerts, and gives each a severity and the place of its fix.

import { codesOf } from "../i18n/reason.ts";
import { clusterPage, domainPage, hostPage, vmPage } from "../page-paths.ts";
import type { AlarmRow, Message } from "../rows.ts";
import type { Schema } from "../schemas.ts";

/** An alarm that only the row stream has reported so far has no time. */
export type Alert = Partial<Schema<"ActiveAlarm">> & { message: Message };

export interface AlertGroup {
  key: string;
  isCritical: boolean;
  /** The oldest alert. */
  first: Alert;
  others: Alert[];
}

/** Something is down, or data is at risk now. All other alerts are warnings. */
const CRITICAL_CODES = new Set([
  "api-address-down",
  "backups-damaged",
  "certificate-not-good",
  "consensus-stopped",
  "disk-nearly-full",
  "host-lost",
  "host-memory-short",
  "inbound-failed",
  "leader-hangs",
  "network-failed",
  "network-no-link",
  "network-path",
  "network-required",
  "no-leader",
  "overlay-unreachable",
  "site-certificate-expired",
  "storage-key-missing",
  "storage-key-single-copy",
  "storage-queueing",
  "storage-registration-failed",
  "storage-eviction-failed",
  "storage-unreached",
  "storage-volume-missing",
  "vm-ends-again",
  "vm-start-blocked",
  "vm-waits",
  "vm-waits-for-spm",
  "voter-lost",
]);

const SUBJECT_PARAMS = ["host", "vm", "storage", "network", "repository", "cluster", "pool", "disk", "webhook", "object"];

export const subjectOf = ({ params }: Message) => SUBJECT_PARAMS.map((name) => params[name]).find(Boolean);

/** Alerts are equal if they have the same code and cause, apart from their object and numbers. */
function groupKey(message: Message): string {
  const subject = subjectOf(message);
  const words = (message.params.why ?? "").split(/[\s:;,`()]+/);
  return [message.code, ...words.filter((word) => word !== subject && !/^\d/.test(word))].join(" ");
}

/** Critical alerts come first, then the newest. */
export function groupAlerts(polled: readonly Alert[], streamed: readonly AlarmRow[]): AlertGroup[] {
  const identity = ({ message }: Alert) => [message.code, subjectOf(message)].join();
  const polledIdentities = new Set(polled.map(identity));
  const startTime = ({ since_ms }: Alert) => since_ms ?? Number.MAX_VALUE;
  const groups = new Map<string, AlertGroup>();
  for (const alert of [...polled, ...streamed.filter((it) => !polledIdentities.has(identity(it)))].sort(
    (a, b) => startTime(a) - startTime(b),
  )) {
    const key = groupKey(alert.message);
    const group = groups.get(key);
    if (group) group.others.push(alert);
    else groups.set(key, { key, isCritical: CRITICAL_CODES.has(alert.message.code), first: alert, others: [] });
  }
  return [...groups.values()].sort((a, b) => Number(b.isCritical) - Number(a.isCritical) || startTime(b.first) - startTime(a.first));
}

export const FENCE_DEVICE_REASONS = ["add-fence-device", "no-power-fence-device"];

export function needsFenceDevice({ code, params }: Message): boolean {
  // Each distinct text costs a request, so other alerts are not looked up.
  if (code !== "ha-unprotected-on-host" && code !== "host-lost") return false;
  return codesOf(params.why ?? params.outlook ?? "").some((it) => FENCE_DEVICE_REASONS.includes(it));
}

const LIST_PAGES = [
  [/^(backups-overdue|drills-|live-restores-|site-backup-|site-on-hold)/, "backups", "/backups"],
  [/^backups-damaged/, "backups", "/backups/list"],
  [/^(standbys-|claims-)/, "standbys", "/backups/standbys"],
  [/^repository-/, "repositories", "/backups/repositories"],
  [/^(site-certificate-|webhook-|fencing-|watchdog-)/, "settings", "/site"],
  [/^(api-address-|inbound-)/, "inbound", "/inbound-access"],
  [/^(single-voter|no-leader|vm-waits-for-spm)/, "hosts", "/hosts"],
  [/^(disk-merge-|disk-split|storage-volume-)/, "disks", "/disks"],
  [/^image-refresh-/, "disks", "/images"],
  [/^pool-/, "pools", "/pools"],
  [/^mac-pool-/, "networks", "/networks"],
  [/^dangling-/, "events", "/events"],
] as const;

type RemediationPage = { to: string } & ({ list: (typeof LIST_PAGES)[number][1] } | { name: string });

/** The page with the controls that fix an alert. `reporter` is the host that raised it. */
export function remediationPage({ code, params }: Message, reporter?: string): RemediationPage {
  const page = LIST_PAGES.find(([codes]) => codes.test(code));
  if (page) return { list: page[1], to: page[2] };
  const { storage, cluster, network, vm, host = reporter } = params;
  if (host && /^(ha-|fence-)/.test(code)) return { name: host, to: `${hostPage(host)}/fencing` };
  if (storage) return { name: storage, to: domainPage(storage) };
  if (cluster) return { name: cluster, to: clusterPage(cluster) };
  if (vm) return { name: vm, to: vmPage(vm) };
  if (network) return { name: network, to: `/networks/${encodeURIComponent(network)}` };
  if (host) return { name: host, to: hostPage(host) + (/network-|overlay-/.test(code) ? "/network" : "") };
  return { list: "hosts", to: "/hosts" };
}
