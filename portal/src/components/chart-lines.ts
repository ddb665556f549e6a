// Converts chart points to an SVG path.

import type { Schema } from "../schemas.ts";

/** The response of `GET /v1/vms/{vm}/usage` and the equivalent host route. */
export type Chart = Schema<"Chart">;

export type ChartPoint = Schema<"ChartPoint">;

interface Frame {
  from: number;
  end: number;
  /** The value at the upper edge. */
  top: number;
  width: number;
  height: number;
}

/** Missing samples leave a gap in the line. */
export function lineOf({ points, step_ms }: Chart, of: (point: ChartPoint) => number | undefined, frame: Frame): string {
  const { from, end, top, width, height } = frame;
  let [path, last] = ["", -Infinity];
  for (const point of points) {
    const value = of(point);
    if (value === undefined || point.at < from) continue;
    const x = ((point.at - from) / Math.max(1, end - from)) * width;
    // Inset by half a pixel so that a line at the edge is not clipped.
    const y = height - 0.5 - (Math.min(value, top) / top) * (height - 1);
    path += `${point.at - last > 1.5 * step_ms ? "M" : "L"}${x.toFixed(1)} ${y.toFixed(1)}`;
    last = point.at;
  }
  return path;
}

export function nearest(points: readonly ChartPoint[], at: number): ChartPoint | undefined {
  return points.reduce<ChartPoint | undefined>(
    (best, point) => (best && Math.abs(best.at - at) <= Math.abs(point.at - at) ? best : point),
    undefined,
  );
}
