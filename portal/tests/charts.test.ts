import assert from "node:assert/strict";
import { test } from "node:test";
import { type ChartPoint, lineOf, nearest } from "../src/components/chart-lines.ts";

const point = (at: number, cpu_percent: number): ChartPoint => ({
  at,
  cpu_percent,
  read_bytes_per_s: 0,
  written_bytes_per_s: 0,
  received_bytes_per_s: 0,
  sent_bytes_per_s: 0,
});

test("a line spans the full width and has a gap where samples are missing", () => {
  const points = [point(0, 0), point(10, 100), point(40, 250), point(50, 50)];
  const frame = { from: 0, end: 50, top: 100, width: 100, height: 11 };
  assert.equal(
    lineOf({ step_ms: 10, points }, (it) => it.cpu_percent, frame),
    "M0.0 10.5L20.0 0.5M80.0 0.5L100.0 5.5",
  );
  assert.equal(
    lineOf({ step_ms: 10, points }, (it) => it.memory_percent, frame),
    "",
  );
  assert.equal(nearest(points, 22)?.at, 10);
  assert.equal(nearest([], 22), undefined);
});
