// The key figures of the overview, and the verdict that sums them up.

import type { Tone } from "../components/status.tsx";
import type { Format } from "../format.ts";
import type { Catalog } from "../i18n/index.ts";
import type { HostRow, VmRow } from "../rows.ts";
import type { AlertGroup } from "./alert-groups.ts";
import { type DomainForecast, hasHostProblem, hasVmProblem, type SiteHealth, siteLoad, uncheckedHosts, worstTone } from "./health.ts";

interface MetricStatus {
  tone: Tone;
  value: string;
  note?: string;
}

export type KeyMetric = MetricStatus & { name: string; to: string };

export function inventoryMetrics(hosts: readonly HostRow[], vms: Iterable<VmRow>, catalog: Catalog, format: Format): KeyMetric[] {
  const countStatus = <T extends HostRow | VmRow>(rows: readonly T[], hasProblem: (row: T) => boolean): MetricStatus => {
    const [up, problems] = [rows.filter(({ status }) => status === "Up").length, rows.filter(hasProblem).length];
    const value = catalog.usedOf(format.number(up), format.number(rows.length));
    return problems > 0 ? { value, tone: "bad", note: catalog.health.withProblems(problems) } : { value, tone: up > 0 ? "good" : "idle" };
  };
  return [
    { name: catalog.hostsUp, to: "/hosts", ...countStatus(hosts, hasHostProblem) },
    { name: catalog.vmsUp, to: "/vms", ...countStatus([...vms], hasVmProblem) },
  ];
}

export function healthMetrics(
  health: SiteHealth | null,
  hosts: readonly HostRow[],
  domains: readonly DomainForecast[],
  catalog: Catalog,
  format: Format,
): KeyMetric[] {
  const texts = catalog.health;
  const metric = (name: string, to: string, metricStatus: MetricStatus | null): KeyMetric => ({
    name,
    to,
    tone: "unknown",
    value: texts.unknown,
    ...metricStatus,
  });
  return [
    metric(texts.cpuLoad, "/top", health && loadStatus(health, hosts, catalog, format)),
    metric(texts.storageUsed, "/storage", health && storageStatus(domains, catalog, format)),
    metric(texts.backedUp, "/backups", health && backupStatus(health, catalog, format)),
    metric(texts.haProtected, "/rehearse", health && haStatus(health, catalog, format)),
  ];
}

function loadStatus({ loads }: SiteHealth, hosts: readonly HostRow[], { health: texts }: Catalog, format: Format): MetricStatus | null {
  const load = siteLoad(loads, hosts);
  if (!load) return null;
  const note = load.missing > 0 ? texts.notMeasured(load.missing) : texts.memoryUsed(format.percent(Math.round(load.memory)));
  return { tone: load.tone, value: format.percent(Math.round(load.cpu)), note };
}

/** A sum of all domains would hide the one that is full. */
function storageStatus([worstDomain]: readonly DomainForecast[], { health: texts }: Catalog, format: Format): MetricStatus {
  if (!worstDomain) return { tone: "idle", value: "–", note: texts.noDomains };
  const value = worstDomain.usedPercent === null ? texts.unknown : format.percent(Math.round(worstDomain.usedPercent));
  return { tone: worstDomain.tone, value, note: `${worstDomain.name}: ${forecastText(worstDomain.fullInDays, texts)}` };
}

export function forecastText(days: number | null, texts: Catalog["health"]): string {
  if (days === null) return texts.noTrend;
  if (days === Infinity) return texts.notGrowing;
  return days > 365 ? texts.fullAfterYear : days < 1 ? texts.fullWithinDay : texts.fullIn(Math.floor(days));
}

function backupStatus({ backups }: SiteHealth, { health: texts, usedOf }: Catalog, format: Format): MetricStatus {
  const total = backups.protected + backups.pending + backups.unscheduled + backups.overdue;
  const value = usedOf(format.number(backups.protected), format.number(total));
  if (backups.overdue > 0) return { value, tone: "warning", note: texts.overdue(backups.overdue) };
  if (backups.unscheduled > 0) return { value, tone: "warning", note: texts.unscheduled(backups.unscheduled) };
  if (backups.pending > 0) return { value, tone: "busy", note: texts.pending(backups.pending) };
  return { value, tone: total > 0 ? "good" : "idle" };
}

function haStatus({ ha }: SiteHealth, { health: texts, usedOf }: Catalog, format: Format): MetricStatus {
  if (ha.vms === 0) return { tone: "idle", value: "–", note: texts.noHaVms };
  const value = usedOf(format.number(Math.min(ha.protected, ha.vms - ha.without_capacity)), format.number(ha.vms));
  if (ha.protected < ha.vms) return { value, tone: "warning", note: texts.wouldNotRestart(ha.vms - ha.protected) };
  if (ha.without_capacity > 0) return { value, tone: "warning", note: texts.withoutCapacity(ha.without_capacity) };
  return { value, tone: "good" };
}

export function overallStatus(
  health: SiteHealth | null,
  hosts: readonly HostRow[],
  alerts: readonly AlertGroup[],
  metrics: readonly KeyMetric[],
  catalog: Catalog,
): { tone: Tone; text: string } {
  const texts = catalog.health;
  const unchecked = health ? uncheckedHosts(health, hosts).map(({ name }) => name) : [];
  const isComplete = health !== null && unchecked.length === 0;
  const namesWithTone = (...tones: Tone[]) => metrics.flatMap(({ tone, name }) => (tones.includes(tone) ? name : [])).join(", ");
  const [problemNames, unknownNames] = [namesWithTone("bad", "warning"), namesWithTone("unknown")];
  const parts = [
    alerts.length > 0 ? catalog.alarms(alerts.length) : isComplete && catalog.noAlerts,
    unchecked.length > 0 && texts.unchecked(unchecked.length, unchecked[0] ?? ""),
    problemNames && texts.needsAttention(problemNames),
    health ? unknownNames && texts.noData(unknownNames) : texts.statusUnknown,
  ];
  const tones = [...alerts.map(({ isCritical }): Tone => (isCritical ? "bad" : "warning")), ...metrics.map(({ tone }) => tone)];
  return { tone: worstTone([...tones, isComplete ? "good" : "unknown"]), text: parts.filter(Boolean).join(" · ") };
}
