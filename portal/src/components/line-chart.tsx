// The chart of every time series. The pointer or the arrow keys select a sample; for screen readers it is a slider.

import { type KeyboardEvent, type PointerEvent, useState } from "react";
import { type Format, useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { valueAxisMax, nearestIndex, svgPathOf, type Point, xPercentOf, timeTicks, type Unit } from "./chart-lines.ts";

const MIN_POINTS_WITHOUT_DOTS = 3;

/** The number of line styles. */
export const LINES_MAX = 5;

export interface Line {
  name: string;
  /** Oldest first. */
  points: readonly Point[];
}

interface Props {
  title: string;
  unit: Unit;
  lines: readonly Line[];
  from: number;
  to: number;
  stepMs: number;
}

const KEY_STEPS: Partial<Record<string, number>> = {
  ArrowLeft: -1,
  ArrowDown: -1,
  ArrowRight: 1,
  ArrowUp: 1,
  PageDown: -10,
  PageUp: 10,
  Home: -Infinity,
  End: Infinity,
};

function valueText(value: number | undefined, unit: Unit, format: Format): string {
  if (value === undefined) return "–";
  if (unit === "count") return format.number(value);
  if (unit === "percent") return format.percent(value);
  return format.bytes(value) + (unit === "bytes" ? "" : "/s");
}

export function LineChart({ title, unit, lines, from, to, stepMs }: Props) {
  const catalog = useCatalog();
  const format = useFormat();
  const [selected, select] = useState<number | null>(null);
  const allPoints = lines.flatMap(({ points }) => points);
  const times = [...new Set(allPoints.map(({ at }) => at))].sort((a, b) => a - b);
  const index = selected === null ? times.length - 1 : nearestIndex(times, selected);
  const at = times[index];
  if (at === undefined) {
    return (
      <figure className="chart">
        <figcaption>{title}</figcaption>
        <p className="aside">{catalog.charts.nothing}</p>
      </figure>
    );
  }
  const top = valueAxisMax(Math.max(...allPoints.map(({ value }) => value)), unit);
  const textAt = ({ points }: Line, time?: number) => valueText(points.find((it) => it.at === time)?.value, unit, format);
  const legend = (time?: number) =>
    lines.map((line, style) => (
      <span key={line.name}>
        {lines.length > 1 && (
          <svg viewBox="0 0 16 8" aria-hidden="true">
            <path className={`line-${style}`} d="M0 4h16" />
          </svg>
        )}
        {line.name} <strong>{textAt(line, time)}</strong>
      </span>
    ));
  const selectAtPointer = (event: PointerEvent<HTMLElement>) => {
    const { left, width } = event.currentTarget.getBoundingClientRect();
    select(from + ((event.clientX - left) / width) * (to - from));
  };
  const selectByKey = (event: KeyboardEvent) => {
    if (event.key === "Escape") select(null);
    const steps = KEY_STEPS[event.key];
    if (steps === undefined || event.altKey) return;
    event.preventDefault();
    select(times[Math.max(0, Math.min(times.length - 1, index + steps))] ?? null);
  };
  const [x, time] = [xPercentOf(at, from, to), format.fullDateTime(Math.min(at, to))];
  return (
    <figure className="chart">
      <figcaption>
        <span>{title}</span>
        {legend(times.at(-1))}
      </figcaption>
      <div className="value-axis" aria-hidden="true">
        {[top, top / 2, 0].map((value) => (
          <span key={value}>{valueText(value, unit, format)}</span>
        ))}
      </div>
      <div
        className="plot"
        role="slider"
        tabIndex={0}
        aria-label={catalog.charts.chartOf(title)}
        aria-valuemin={0}
        aria-valuemax={times.length - 1}
        aria-valuenow={index}
        aria-valuetext={`${time}: ${lines.map((line) => `${line.name} ${textAt(line, at)}`.trim()).join(", ")}`}
        onPointerDown={selectAtPointer}
        onPointerMove={selectAtPointer}
        onPointerLeave={({ pointerType }) => pointerType === "touch" || select(null)}
        onFocus={() => select(at)}
        onBlur={() => select(null)}
        onKeyDown={selectByKey}
      >
        <svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true">
          <path className="grid" d={`M0 0h100M0 50h100M0 100h100${selected === null ? "" : `M${x} 0v100`}`} />
          {lines.map(({ name, points }, style) => (
            <path
              key={name}
              className={`line-${style}${points.length < MIN_POINTS_WITHOUT_DOTS ? " dots" : ""}`}
              d={svgPathOf(points, { from, to, stepMs, top })}
            />
          ))}
        </svg>
        {selected !== null && (
          <div className="readout" style={x < 50 ? { left: `${x}%` } : { right: `${100 - x}%` }}>
            {time}
            {legend(at)}
          </div>
        )}
      </div>
      <div className="time-axis" aria-hidden="true">
        {timeTicks(from, to).map((tick) => (
          <span key={tick} style={{ left: `min(${xPercentOf(tick, from, to)}%, 100% - 1.5em)` }}>
            {format.axisTick(tick, to - from)}
          </span>
        ))}
      </div>
    </figure>
  );
}
