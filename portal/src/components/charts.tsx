// Line charts of recent VM or host usage.

import { ToggleGroup, ToggleGroupItem } from "@patternfly/react-core/dist/esm/components/ToggleGroup";
import { useState } from "react";
import { useCatalog } from "../i18n/index.ts";
import { usePoll } from "../poll.ts";
import type { Schema } from "../schemas.ts";
import type { Unit } from "./chart-lines.ts";
import { type Line, LineChart } from "./line-chart.tsx";
import { Section } from "./page.tsx";
import { RequestError } from "./request-error.tsx";

/** The interval for the one-hour range; longer ranges have longer steps. */
const READ_INTERVAL_MS = 15_000;
const HOUR_MINUTES = 60;
const DAY_MINUTES = 24 * HOUR_MINUTES;
/** Hosts retain one day; older data comes from the data warehouse. */
const TIME_RANGES = [
  ["hour", HOUR_MINUTES],
  ["day", DAY_MINUTES],
  ["month", 30 * DAY_MINUTES],
  ["year", 365 * DAY_MINUTES],
] as const;

export type Chart = Schema<"Chart">;

/** `resourcePath`: `/v1/vms/<id>` or `/v1/hosts/<id>`. */
export function Charts({ resourcePath }: { resourcePath: string }) {
  const catalog = useCatalog();
  const [minutes, setMinutes] = useState(HOUR_MINUTES);
  const spanToggle = (
    <ToggleGroup aria-label={catalog.charts.title} isCompact>
      {TIME_RANGES.map(([name, span]) => (
        <ToggleGroupItem key={name} text={catalog.charts[name]} isSelected={minutes === span} onChange={() => setMinutes(span)} />
      ))}
    </ToggleGroup>
  );
  return (
    <Section title={catalog.charts.title} headerActions={spanToggle}>
      <UsageCharts key={minutes} resourcePath={resourcePath} minutes={minutes} />
    </Section>
  );
}

function UsageCharts({ resourcePath, minutes }: { resourcePath: string; minutes: number }) {
  const { charts: texts, columns } = useCatalog();
  const { value: chart, error } = usePoll<Chart>(`${resourcePath}/usage?minutes=${minutes}`, (READ_INTERVAL_MS * minutes) / HOUR_MINUTES);
  if (!chart) return error && <RequestError error={error} />;
  const to = chart.points.at(-1)?.at;
  if (to === undefined) return <p className="aside">{texts.nothing}</p>;
  const line = (key: keyof Schema<"ChartPoint">, name = ""): Line => ({
    name,
    points: chart.points.flatMap(({ at, [key]: value }) => (value === undefined ? [] : { at, value })),
  });
  const renderChart = (title: string, unit: Unit, ...lines: Line[]) =>
    lines.some(({ points }) => points.length > 0) && (
      <LineChart title={title} unit={unit} lines={lines} from={to - minutes * 60_000} to={to} stepMs={chart.step_ms} />
    );
  return (
    <div className="charts">
      {renderChart(texts.cpu, "percent", line("cpu_percent"))}
      {renderChart(columns.memory, "percent", line("memory_percent"))}
      {renderChart(texts.disks, "bytesPerSecond", line("read_bytes_per_s", texts.read), line("written_bytes_per_s", texts.written))}
      {renderChart(texts.network, "bytesPerSecond", line("received_bytes_per_s", texts.received), line("sent_bytes_per_s", texts.sent))}
    </div>
  );
}
