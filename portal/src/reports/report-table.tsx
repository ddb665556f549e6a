// The rows of a report. The name of a column ends in its unit.

import { useMemo } from "react";
import { shortId } from "../backups/backups.ts";
import { useLogFormatter } from "../components/log.tsx";
import { type Column, DataTable } from "../components/table/data-table.tsx";
import { type Format, useFormat } from "../format.ts";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import type { Report } from "./reports.ts";

interface Row {
  id: number;
  cells: Record<string, unknown>;
}

/** For terminals. The charts replace them. */
const SPARKLINE_COLUMNS = ["timeline", "bars"];
const FILTERABLE_COLUMNS = ["what", "result", "repository", "storage_type"];
/** The description of a change says the same with names instead of IDs. */
const DESCRIPTION_COLUMNS = ["what", "about", "detail"];
/** Identifies a numeric column that has no values. */
const UNIT_SUFFIX = /_(percent|percent_max|bytes|mib|s|day|days)$/;

function Actor({ actor }: { actor: string }) {
  return <span className="actor">{useLogFormatter(useCatalog()).actor(actor)}</span>;
}

function numberText(key: string, value: number, { reports: texts }: Catalog, format: Format): string {
  // Rounded down, so that an outage never shows as 100 %.
  if (key === "up_percent") return `${Math.floor(value * 1000) / 1000} %`;
  if (key.includes("percent")) return format.percent(value);
  if (key.includes("bytes")) return (value < 0 ? "−" : "") + format.bytes(Math.abs(value)) + (key.endsWith("_per_s") ? "/s" : "");
  if (key.endsWith("_mib")) return format.mib(value);
  if (!key.endsWith("_s")) return format.number(value);
  const [seconds, unit] = texts.timeUnits.findLast(([length]) => value >= length) ?? [1, texts.seconds];
  return format.number(value / seconds) + unit;
}

export function ReportTable({ kind, label, report }: { kind: string; label: string; report: Report }) {
  const catalog = useCatalog();
  const format = useFormat();
  const rows = useMemo(() => report.rows.map((cells, id): Row => ({ id, cells })), [report]);
  const titles: Partial<Record<string, string>> = catalog.reports.columns;
  const column = (key: string): Column<Row> => {
    const value = ({ cells }: Row) => cells[key] as string | number | null;
    const text = (row: Row) => String(value(row) ?? "");
    const baseColumn = {
      key,
      title: titles[key] ?? key,
      value,
      isHidden: DESCRIPTION_COLUMNS.includes(key) && report.columns.includes("description"),
    };
    if (key === "description")
      return { ...baseColumn, cell: (row) => value(row) ?? DESCRIPTION_COLUMNS.map((it) => row.cells[it] as string | null).join(" ") };
    if (key === "who") return { ...baseColumn, filter: true, cell: (row) => <Actor actor={text(row)} /> };
    if (key === "backup") return { ...baseColumn, cell: (row) => shortId(text(row)) };
    if (key === "capacity") return { ...baseColumn, cell: (row) => text(row).replace(/\d+ MiB$/, (size) => format.mib(parseInt(size))) };
    if (key === "at") return { ...baseColumn, noWrap: true, cell: (row) => format.fullDateTime(new Date(value(row) ?? 0).getTime()) };
    if (FILTERABLE_COLUMNS.includes(key)) return { ...baseColumn, filter: true };
    if (!UNIT_SUFFIX.test(key) && !rows.some((row) => typeof value(row) === "number")) return baseColumn;
    return {
      ...baseColumn,
      format: "number",
      cell: (row) => (value(row) === null ? "–" : numberText(key, Number(value(row)), catalog, format)),
    };
  };
  const columns = report.columns.filter((key) => !SPARKLINE_COLUMNS.includes(key)).map(column);
  const sort = kind === "usage" ? "-cpu_percent" : report.columns.includes("at") ? "-at" : (report.columns[0] ?? "none");
  return <DataTable id={`report-${kind}`} label={label} rows={rows} columns={columns} sort={sort} empty={catalog.charts.nothing} />;
}
