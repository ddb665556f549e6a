// The geometry of a line chart: its axes and SVG paths.

export interface Point {
  at: number;
  value: number;
}

export type Unit = "percent" | "bytes" | "bytesPerSecond" | "count";

const MINUTE_MS = 60_000;
export const HOUR_MS = 60 * MINUTE_MS;
export const DAY_MS = 24 * HOUR_MS;

const TICKS_MAX = 4;
const GAP_THRESHOLD_STEPS = 1.5;
const TICK_STEPS_MS = [1, 5, 15, 30, 60, 180, 360, 720].map((minutes) => minutes * MINUTE_MS);

/** A path in a square of 100 units, whose upper edge is the value `top`. Missing samples leave a gap, and a single one is a dot. */
export function svgPathOf(points: readonly Point[], { from, to, stepMs, top }: Record<"from" | "to" | "stepMs" | "top", number>): string {
  let [path, previousAt] = ["", -Infinity];
  for (const { at, value } of points) {
    const coordinates = `${xPercentOf(at, from, to).toFixed(1)} ${(100 - (100 * Math.min(value, top)) / top).toFixed(1)}`;
    path += at - previousAt > GAP_THRESHOLD_STEPS * stepMs ? `M${coordinates}h0` : `L${coordinates}`;
    previousAt = at;
  }
  return path;
}

/** In percent of the time axis. The last step of a series may end after the period. */
export const xPercentOf = (at: number, from: number, to: number) =>
  Math.max(0, Math.min(100, (100 * (at - from)) / Math.max(1, to - from)));

/** The end of the value axis: a round number in the displayed unit, whose half is round too. */
export function valueAxisMax(highest: number, unit: Unit): number {
  if (unit === "percent") return 100;
  const minTop = Math.max(2, highest);
  if (unit !== "count") return 2 ** Math.ceil(Math.log2(minTop));
  const magnitude = 10 ** Math.floor(Math.log10(minTop));
  return 2 * magnitude * Math.ceil(minTop / magnitude / 2);
}

/** Round local times between `from` and `to`. */
export function timeTicks(from: number, to: number): number[] {
  const minStepMs = (to - from) / TICKS_MAX;
  const step = TICK_STEPS_MS.find((it) => it >= minStepMs) ?? Math.ceil(minStepMs / DAY_MS) * DAY_MS;
  const offset = (at: number) => new Date(at).getTimezoneOffset() * MINUTE_MS;
  const firstTick = Math.ceil((from - offset(from)) / step) * step;
  const localTicks = Array.from({ length: TICKS_MAX + 1 }, (_, index) => firstTick + index * step);
  return [...new Set(localTicks.map((at) => at + offset(at + offset(at))))].filter((at) => at >= from && at <= to);
}

/** The index of the time that is nearest to `at`. */
export function nearestIndex(times: readonly number[], at: number): number {
  const distances = times.map((time) => Math.abs(time - at));
  return distances.indexOf(Math.min(...distances));
}
