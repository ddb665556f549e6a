// The kinds of reports, and the period that the URL selects.

import { DAY_MS } from "../components/chart-lines.ts";
import type { Schema } from "../schemas.ts";

export type Report = Schema<"ReportView">;

/** In the order of the tabs. A site-wide report needs a role on the site, and ignores the selected project. */
export const REPORTS = [
  { kind: "uptime", metrics: ["up_percent"], isSiteWide: false },
  { kind: "hosts", metrics: ["up_percent"], isSiteWide: true },
  { kind: "usage", metrics: ["cpu_percent", "memory_percent"], isSiteWide: false },
  { kind: "capacity", metrics: ["cpu_percent", "memory_percent"], isSiteWide: true },
  { kind: "storage", metrics: ["used_percent", "used_bytes"], isSiteWide: true },
  { kind: "changes", metrics: ["changes"], isSiteWide: false },
  { kind: "backups", metrics: [], isSiteWide: false },
  { kind: "projects", metrics: [], isSiteWide: false },
] as const;

export type Metric = (typeof REPORTS)[number]["metrics"][number];

export const PRESET_DAYS = [1, 7, 30, 365];
const DEFAULT_DAYS = 7;

/** `from` and `to` are RFC 3339, which the host validates. `days` is set for a period that ends now. */
export interface Period {
  from: string;
  to: string;
  days: number | null;
}

export function periodOf(search: string, now: number): Period {
  const query = new URLSearchParams(search);
  const days = PRESET_DAYS.find((it) => String(it) === query.get("days")) ?? DEFAULT_DAYS;
  return {
    from: query.get("from") ?? new Date(now - days * DAY_MS).toISOString(),
    to: query.get("to") ?? new Date(now).toISOString(),
    days: query.has("from") || query.has("to") ? null : days,
  };
}
