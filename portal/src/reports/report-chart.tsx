// The chart of one metric of a report, and the reason why a report is missing or incomplete.

import { ApiError } from "../api.ts";
import { TextWithCommands } from "../components/command.tsx";
import { LineChart, LINES_MAX } from "../components/line-chart.tsx";
import { RequestError } from "../components/request-error.tsx";
import { StatusIcon } from "../components/status.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import type { PollResult } from "../poll.ts";
import type { Metric, Report } from "./reports.ts";

/** Draws the series of `objects`, by default those with the highest last values. */
export function ReportChart({ report, metric, objects }: { report: Report; metric: Metric; objects?: readonly string[] }) {
  const texts = useCatalog().reports;
  const metricSeries = report.series.filter((it) => it.metric === metric && (objects?.includes(it.object ?? "") ?? true));
  const topSeries = new Set(
    [...metricSeries].sort((a, b) => (b.points.at(-1)?.value ?? 0) - (a.points.at(-1)?.value ?? 0)).slice(0, LINES_MAX),
  );
  return (
    <LineChart
      title={metricSeries.length > LINES_MAX ? texts.highest(texts.columns[metric], LINES_MAX) : texts.columns[metric]}
      unit={metric === "changes" ? "count" : metric === "used_bytes" ? "bytes" : "percent"}
      lines={metricSeries.filter((it) => topSeries.has(it)).map(({ object, points }) => ({ name: object ?? "", points }))}
      from={Date.parse(report.from)}
      to={Date.parse(report.to)}
      stepMs={metricSeries[0]?.step_ms ?? 0}
    />
  );
}

export function ReportNotice({ value, error }: PollResult<Report>) {
  const texts = useCatalog().reports;
  const format = useFormat();
  if (error instanceof ApiError && error.code === "no-warehouse") {
    return (
      <p className="aside">
        <TextWithCommands text={texts.noWarehouse} />
      </p>
    );
  }
  if (error) return <RequestError error={error} />;
  if (!value?.lag) return null;
  const until = value.lag.statistics_until;
  return (
    <p className="aside">
      <StatusIcon tone="warning" /> {texts.behind} {until && texts.statisticsUntil(format.fullDateTime(Date.parse(until)))}
    </p>
  );
}
