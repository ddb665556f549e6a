// Rates the parts of a site. A part without data is unknown, never good.

import { DAY_MS } from "../components/chart-lines.ts";
import type { Tone } from "../components/status.tsx";
import type { Report } from "../reports/reports.ts";
import type { HostRow, VmRow } from "../rows.ts";
import type { Schema } from "../schemas.ts";

export type SiteHealth = Schema<"SiteHealth">;

const HIGH_LOAD_PERCENT = 90;
/** A domain that is full within this time needs attention. */
const FULL_WARNING_DAYS = 30;

export const sum = <T>(items: readonly T[], valueOf: (item: T) => number) => items.reduce((total, item) => total + valueOf(item), 0);

const TONES_WORST_FIRST: readonly Tone[] = ["bad", "warning", "unknown", "busy", "good"];

export const worstTone = (tones: readonly Tone[]): Tone => TONES_WORST_FIRST.find((tone) => tones.includes(tone)) ?? "idle";

export const hasHostProblem = ({ status }: HostRow) => ["Connecting", "NonOperational", "NonResponsive"].includes(status);

/** A VM that should run and does not, unless a user has paused it. */
export const hasVmProblem = ({ status, notice }: VmRow) =>
  status === "Unknown" || (notice !== undefined && !["vm-paused", "vm-waits-for-job"].includes(notice.code));

/** A host in maintenance may be off. */
export const uncheckedHosts = (health: SiteHealth, hosts: readonly HostRow[]) =>
  hosts.filter(({ id, status }) => status !== "Maintenance" && health.unchecked_hosts.includes(id));

/** The mean load, weighted by the size of the hosts. */
export function siteLoad(loads: SiteHealth["loads"], hosts: readonly HostRow[]) {
  const byHost = new Map(loads.map((load) => [load.host, load]));
  const expectedHosts = hosts.filter(({ status, vcpus }) => vcpus > 0 && status !== "Maintenance");
  const measured = expectedHosts.flatMap(({ id, vcpus, memory_mib }) => {
    const load = byHost.get(id);
    return load ? [{ ...load, vcpus, memory_mib }] : [];
  });
  if (measured.length === 0) return null;
  const cpu = sum(measured, (it) => it.cpu_percent * it.vcpus) / sum(measured, (it) => it.vcpus);
  const memory =
    sum(measured, (it) => it.memory_percent * it.memory_mib) /
    Math.max(
      1,
      sum(measured, (it) => it.memory_mib),
    );
  const missing = expectedHosts.length - measured.length;
  const tone: Tone = Math.max(cpu, memory) >= HIGH_LOAD_PERCENT ? "warning" : missing > 0 ? "unknown" : "good";
  return { cpu, memory, missing, tone };
}

export interface DomainForecast {
  name: string;
  freeBytes: number | null;
  usedPercent: number | null;
  /** `Infinity` if the usage does not grow, and `null` without a trend. */
  fullInDays: number | null;
  tone: Tone;
}

/** Joins the current space with the rows of the storage report. What runs out first comes first. */
export function forecastDomains(
  { domains, alarms }: Pick<SiteHealth, "domains" | "alarms">,
  report: Pick<Report, "rows" | "series"> | null,
): DomainForecast[] {
  // The first uploads to a new domain are no trend.
  const longSeries = report?.series.filter(({ points, step_ms }) => points.length * step_ms >= DAY_MS);
  const domainsWithHistory = new Set<unknown>(longSeries?.map(({ object }) => object));
  const growths = new Map(
    report?.rows.filter(({ name }) => domainsWithHistory.has(name)).map((row) => [row.name, row.growth_bytes_per_day]),
  );
  const domainsWithAlarm = new Set(alarms.map(({ message }) => message.params.storage));
  const domainForecasts = domains.map(({ name, total_bytes, free_bytes }): DomainForecast => {
    if (!total_bytes || free_bytes === null) return { name, freeBytes: null, usedPercent: null, fullInDays: null, tone: "unknown" };
    const [growth, usedPercent] = [growths.get(name), 100 - (100 * free_bytes) / total_bytes];
    const fullInDays = typeof growth !== "number" ? null : growth > 0 ? free_bytes / growth : Infinity;
    const isLowOnSpace = domainsWithAlarm.has(name) || (fullInDays ?? Infinity) < FULL_WARNING_DAYS;
    return { name, freeBytes: free_bytes, usedPercent, fullInDays, tone: isLowOnSpace ? "warning" : "good" };
  });
  const daysUntilFull = ({ fullInDays }: DomainForecast) => Math.min(fullInDays ?? Infinity, Number.MAX_VALUE);
  return domainForecasts.sort(
    (a, b) =>
      TONES_WORST_FIRST.indexOf(a.tone) - TONES_WORST_FIRST.indexOf(b.tone) ||
      daysUntilFull(a) - daysUntilFull(b) ||
      (b.usedPercent ?? 0) - (a.usedPercent ?? 0),
  );
}
