// Rates the parts of a site. A part without data is unknown, never good.

import { DAY_MS } from "../components/chart-lines.ts";
import type { Tone } from "../components/status.tsx";
import type { Report } from "../reports/reports.ts";
import type { HostRow, VmRow } from "../rows.ts";
import type { Schema } from "../schemas.ts";

export type SiteHealth = Schema<"SiteHealth">;

const HIGH_PERCENT = 90;
/** A domain that is full within this time needs attention. */
const SOON_DAYS = 30;

export const sum = <T>(items: readonly T[], of: (item: T) => number) => items.reduce((all, item) => all + of(item), 0);

const RANKS: readonly Tone[] = ["bad", "warning", "unknown", "busy", "good"];

export const worst = (tones: readonly Tone[]): Tone => RANKS.find((tone) => tones.includes(tone)) ?? "idle";

export const isFailing = ({ status }: HostRow) => ["Connecting", "NonOperational", "NonResponsive"].includes(status);

/** A VM that should run and does not, unless a user has paused it. */
export const isStuck = ({ status, notice }: VmRow) =>
  status === "Unknown" || (notice !== undefined && !["vm-paused", "vm-waits-for-job"].includes(notice.code));

/** A host in maintenance may be off. */
export const uncheckedHosts = (health: SiteHealth, hosts: readonly HostRow[]) =>
  hosts.filter(({ id, status }) => status !== "Maintenance" && health.unchecked_hosts.includes(id));

/** The mean load, weighted by the size of the hosts. */
export function siteLoad(loads: SiteHealth["loads"], hosts: readonly HostRow[]) {
  const byHost = new Map(loads.map((load) => [load.host, load]));
  const expected = hosts.filter(({ status, vcpus }) => vcpus > 0 && status !== "Maintenance");
  const measured = expected.flatMap(({ id, vcpus, memory_mib }) => {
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
  const missing = expected.length - measured.length;
  const tone: Tone = Math.max(cpu, memory) >= HIGH_PERCENT ? "warning" : missing > 0 ? "unknown" : "good";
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
export function forecasts(
  { domains, alarms }: Pick<SiteHealth, "domains" | "alarms">,
  report: Pick<Report, "rows" | "series"> | null,
): DomainForecast[] {
  // The first uploads to a new domain are no trend.
  const longSeries = report?.series.filter(({ points, step_ms }) => points.length * step_ms >= DAY_MS);
  const established = new Set<unknown>(longSeries?.map(({ object }) => object));
  const growths = new Map(report?.rows.filter(({ name }) => established.has(name)).map((row) => [row.name, row.growth_bytes_per_day]));
  const alarmed = new Set(alarms.map(({ message }) => message.params.storage));
  const all = domains.map(({ name, total_bytes, free_bytes }): DomainForecast => {
    if (!total_bytes || free_bytes === null) return { name, freeBytes: null, usedPercent: null, fullInDays: null, tone: "unknown" };
    const [growth, usedPercent] = [growths.get(name), 100 - (100 * free_bytes) / total_bytes];
    const fullInDays = typeof growth !== "number" ? null : growth > 0 ? free_bytes / growth : Infinity;
    const isShort = alarmed.has(name) || (fullInDays ?? Infinity) < SOON_DAYS;
    return { name, freeBytes: free_bytes, usedPercent, fullInDays, tone: isShort ? "warning" : "good" };
  });
  const days = ({ fullInDays }: DomainForecast) => Math.min(fullInDays ?? Infinity, Number.MAX_VALUE);
  return all.sort(
    (a, b) => RANKS.indexOf(a.tone) - RANKS.indexOf(b.tone) || days(a) - days(b) || (b.usedPercent ?? 0) - (a.usedPercent ?? 0),
  );
}
