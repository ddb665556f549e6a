// What a VM or a host used lately, as lines. The numbers beside them are those under the pointer, or the newest.

import { ToggleGroup, ToggleGroupItem } from "@patternfly/react-core/dist/esm/components/ToggleGroup";
import { type PointerEvent, useEffect, useState } from "react";
import { read } from "../api.ts";
import { type Format, useFormat } from "../format.ts";
import { useWords } from "../words/index.ts";
import { type Chart, type ChartPoint, lineOf, nearest } from "./chart-lines.ts";
import { Section } from "./page.tsx";

const READ_EVERY_MS = 15_000;
const HOUR = 60;
const DAY = 24 * HOUR;
const [WIDTH, HEIGHT] = [240, 36];

interface Line {
  name: string;
  of: (point: ChartPoint) => number | undefined;
}

interface Drawing {
  title: string;
  lines: readonly Line[];
  /** The top of the picture; without it, the highest value is. */
  most?: number;
  text: (value: number) => string;
}

const percent = (value: number) => `${Math.round(value)} %`;
const rate = (format: Format) => (bytes: number) => `${format.bytes(bytes)}/s`;

/** `of`: `/v1/vms/<id>` or `/v1/hosts/<id>`. */
export function Charts({ of }: { of: string }) {
  const words = useWords();
  const format = useFormat();
  const [minutes, setMinutes] = useState(HOUR);
  const chart = useChart(`${of}/usage?minutes=${minutes}`);
  const [pointed, point] = useState<number | null>(null);
  if (!chart || chart.points.length === 0) return null;
  const drawings: Drawing[] = [
    { title: words.charts.cpu, lines: [{ name: "", of: (it) => it.cpu_percent }], most: 100, text: percent },
    { title: words.columns.memory, lines: [{ name: "", of: (it) => it.memory_percent }], most: 100, text: percent },
    {
      title: words.charts.disks,
      lines: [
        { name: words.charts.read, of: (it) => it.read_bytes_per_s },
        { name: words.charts.written, of: (it) => it.written_bytes_per_s },
      ],
      text: rate(format),
    },
    {
      title: words.charts.network,
      lines: [
        { name: words.charts.received, of: (it) => it.received_bytes_per_s },
        { name: words.charts.sent, of: (it) => it.sent_bytes_per_s },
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
    <Section
      title={words.charts.title}
      beside={
        <ToggleGroup aria-label={words.charts.title} isCompact>
          <ToggleGroupItem text={words.charts.hour} isSelected={minutes === HOUR} onChange={() => setMinutes(HOUR)} />
          <ToggleGroupItem text={words.charts.day} isSelected={minutes === DAY} onChange={() => setMinutes(DAY)} />
        </ToggleGroup>
      }
    >
      <div className="charts" onPointerMove={move} onPointerLeave={() => point(null)}>
        {drawings
          .filter(({ lines }) => lines.some(({ of }) => chart.points.some((it) => of(it) !== undefined)))
          .map((drawing) => (
            <Picture key={drawing.title} drawing={drawing} chart={chart} from={from} end={end} shown={shown} pointed={pointed} />
          ))}
      </div>
      <p className="aside">{shown && (pointed === null ? words.charts.newest : format.moment(shown.at))}</p>
    </Section>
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

function useChart(path: string): Chart | null {
  const [chart, setChart] = useState<Chart | null>(null);
  useEffect(() => {
    const stop = new AbortController();
    // A chart that fails to come is missed by nobody: the page has its own errors.
    const look = () => void read<Chart>(path, stop.signal).then(setChart, () => undefined);
    look();
    const timer = setInterval(look, READ_EVERY_MS);
    return () => {
      stop.abort();
      clearInterval(timer);
    };
  }, [path]);
  return chart;
}
