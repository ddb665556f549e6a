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
const HOUR = 60;
const DAY = 24 * HOUR;
/** Hosts retain one day; older data comes from the data warehouse. */
const SPANS = [
  ["hour", HOUR],
  ["day", DAY],
  ["month", 30 * DAY],
  ["year", 365 * DAY],
] as const;

export type Chart = Schema<"Chart">;

/** `of`: `/v1/vms/<id>` or `/v1/hosts/<id>`. */
export function Charts({ of }: { of: string }) {
  const catalog = useCatalog();
  const [minutes, setMinutes] = useState(HOUR);
  const spans = (
    <ToggleGroup aria-label={catalog.charts.title} isCompact>
      {SPANS.map(([name, span]) => (
        <ToggleGroupItem key={name} text={catalog.charts[name]} isSelected={minutes === span} onChange={() => setMinutes(span)} />
      ))}
    </ToggleGroup>
  );
  return (
    <Section title={catalog.charts.title} beside={spans}>
      <Lines key={minutes} of={of} minutes={minutes} />
    </Section>
  );
}

function Lines({ of, minutes }: { of: string; minutes: number }) {
  const { charts: texts, columns } = useCatalog();
  const { value: chart, error } = usePoll<Chart>(`${of}/usage?minutes=${minutes}`, (READ_INTERVAL_MS * minutes) / HOUR);
  if (!chart) return error && <RequestError error={error} />;
  const to = chart.points.at(-1)?.at;
  if (to === undefined) return <p className="aside">{texts.nothing}</p>;
  const line = (key: keyof Schema<"ChartPoint">, name = ""): Line => ({
    name,
    points: chart.points.flatMap(({ at, [key]: value }) => (value === undefined ? [] : { at, value })),
  });
  const draw = (title: string, unit: Unit, ...lines: Line[]) =>
    lines.some(({ points }) => points.length > 0) && (
      <LineChart title={title} unit={unit} lines={lines} from={to - minutes * 60_000} to={to} stepMs={chart.step_ms} />
    );
  return (
    <div className="charts">
      {draw(texts.cpu, "percent", line("cpu_percent"))}
      {draw(columns.memory, "percent", line("memory_percent"))}
      {draw(texts.disks, "bytesPerSecond", line("read_bytes_per_s", texts.read), line("written_bytes_per_s", texts.written))}
      {draw(texts.network, "bytesPerSecond", line("received_bytes_per_s", texts.received), line("sent_bytes_per_s", texts.sent))}
    </div>
  );
}
