// Line charts of recent VM or host usage. The numbers show the sample under the pointer, or the newest one.

import { ToggleGroup, ToggleGroupItem } from "@patternfly/react-core/dist/esm/components/ToggleGroup";
import { type PointerEvent, useEffect, useState } from "react";
import { read } from "../api.ts";
import { type Format, useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { type Chart, type ChartPoint, lineOf, nearest } from "./chart-lines.ts";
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
const [WIDTH, HEIGHT] = [240, 36];

interface Line {
  name: string;
  of: (point: ChartPoint) => number | undefined;
}

interface Drawing {
  title: string;
  lines: readonly Line[];
  /** The maximum of the y axis. Defaults to the highest value. */
  most?: number;
  text: (value: number) => string;
}

const percent = (value: number) => `${Math.round(value)} %`;
const rate = (format: Format) => (bytes: number) => `${format.bytes(bytes)}/s`;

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
  const catalog = useCatalog();
  const format = useFormat();
  const chart = useChart(of, minutes);
  const [pointed, point] = useState<number | null>(null);
  if (!chart) return null;
  if (chart instanceof Error) return <RequestError error={chart} />;
  if (chart.points.length === 0) return <p className="aside">{catalog.charts.nothing}</p>;
  const drawings: Drawing[] = [
    { title: catalog.charts.cpu, lines: [{ name: "", of: (it) => it.cpu_percent }], most: 100, text: percent },
    { title: catalog.columns.memory, lines: [{ name: "", of: (it) => it.memory_percent }], most: 100, text: percent },
    {
      title: catalog.charts.disks,
      lines: [
        { name: catalog.charts.read, of: (it) => it.read_bytes_per_s },
        { name: catalog.charts.written, of: (it) => it.written_bytes_per_s },
      ],
      text: rate(format),
    },
    {
      title: catalog.charts.network,
      lines: [
        { name: catalog.charts.received, of: (it) => it.received_bytes_per_s },
        { name: catalog.charts.sent, of: (it) => it.sent_bytes_per_s },
      ],
      text: rate(format),
    },
  ];
  const end = chart.points.at(-1)?.at ?? 0;
  const from = end - minutes * 60_000;
  const shown = nearest(chart.points, pointed === null ? end : from + pointed * (end - from));
  const move = (event: PointerEvent<HTMLElement>) => {
    const { left, width } = event.currentTarget.getBoundingClientRect();
    point(Math.min(1, Math.max(0, (event.clientX - left) / width)));
  };
  return (
    <>
      <div className="charts" onPointerMove={move} onPointerLeave={() => point(null)}>
        {drawings
          .filter(({ lines }) => lines.some(({ of }) => chart.points.some((it) => of(it) !== undefined)))
          .map((drawing) => (
            <Picture key={drawing.title} drawing={drawing} chart={chart} from={from} end={end} shown={shown} pointed={pointed} />
          ))}
      </div>
      <p className="aside chart-times">
        <span>{format.moment(from)}</span>
        <span>{shown && format.moment(shown.at)}</span>
      </p>
    </>
  );
}

interface PictureProps {
  drawing: Drawing;
  chart: Chart;
  from: number;
  end: number;
  shown: ChartPoint | undefined;
  pointed: number | null;
}

function Picture({ drawing: { title, lines, most, text }, chart, from, end, shown, pointed }: PictureProps) {
  const top = most ?? Math.max(1, ...chart.points.flatMap((point) => lines.map(({ of }) => of(point) ?? 0)));
  const values = lines.map(({ name, of }) => {
    const value = shown && of(shown);
    return { name, text: value === undefined ? "–" : text(value) };
  });
  return (
    <figure>
      <figcaption>
        <span>{title}</span>
        {values.map(({ name, text }, index) => (
          <span key={name} className={`line-${index}`}>
            {name} <strong>{text}</strong>
          </span>
        ))}
      </figcaption>
      <svg viewBox={`0 0 ${WIDTH} ${HEIGHT}`} preserveAspectRatio="none" aria-hidden="true">
        {lines.map(({ name, of }, index) => (
          <path key={name} className={`line-${index}`} d={lineOf(chart, of, { from, end, top, width: WIDTH, height: HEIGHT })} />
        ))}
        {pointed !== null && <path className="pointed" d={`M${pointed * WIDTH} 0V${HEIGHT}`} />}
      </svg>
    </figure>
  );
}

function useChart(of: string, minutes: number): Chart | Error | null {
  const [chart, setChart] = useState<Chart | Error | null>(null);
  useEffect(() => {
    const stop = new AbortController();
    // On failure, keep the current chart, whose time is shown below it.
    const failed = (error: unknown) => stop.signal.aborted || setChart((shown) => shown ?? (error as Error));
    const look = () => void read<Chart>(`${of}/usage?minutes=${minutes}`, stop.signal).then(setChart, failed);
    look();
    const timer = setInterval(look, (READ_INTERVAL_MS * minutes) / HOUR);
    return () => {
      stop.abort();
      clearInterval(timer);
    };
  }, [of, minutes]);
  return chart;
}
