// The geometry of charts, and the ratings and alert groups of the overview.

import assert from "node:assert/strict";
import { test } from "node:test";
import { valueAxisMax, DAY_MS, HOUR_MS, nearestIndex, svgPathOf, timeTicks } from "../src/components/chart-lines.ts";
import { en } from "../src/i18n/en.tsx";
import { remediationPage, groupAlerts } from "../src/overview/alert-groups.ts";
import { overallStatus } from "../src/overview/figures.ts";
import { forecastDomains, type SiteHealth, siteLoad } from "../src/overview/health.ts";
import type { HostRow } from "../src/rows.ts";

const host = (id: number, vcpus: number) => ({ id, name: `n${id}`, status: "Up", vcpus, memory_mib: 1024 }) as HostRow;

test("a line spans the full width and has a gap where samples are missing", () => {
  const points = Object.entries({ 0: 0, 10: 100, 40: 250, 50: 50 }).map(([at, value]) => ({ at: Number(at), value }));
  const frame = { from: 0, to: 50, top: 100, stepMs: 10 };
  assert.equal(svgPathOf(points, frame), "M0.0 100.0h0L20.0 0.0M80.0 0.0h0L100.0 50.0");
  assert.equal(svgPathOf([], frame), "");
  assert.equal(nearestIndex([0, 10, 40], 22), 1);
  assert.equal(nearestIndex([], 22), -1);
});

test("axes have round values and round local times, also across a change to summer time", () => {
  assert.deepEqual(
    [valueAxisMax(3, "percent"), valueAxisMax(0, "count"), valueAxisMax(47, "count"), valueAxisMax(3000, "bytes")],
    [100, 2, 60, 4096],
  );
  process.env.TZ = "Europe/Berlin";
  const from = new Date(2026, 2, 26, 9, 7).getTime();
  const clocks = (span: number) => timeTicks(from, from + span).map((at) => new Date(at).toTimeString().slice(0, 5));
  assert.deepEqual(clocks(HOUR_MS), ["09:15", "09:30", "09:45", "10:00"]);
  assert.deepEqual(clocks(8 * DAY_MS), ["00:00", "00:00", "00:00", "00:00"]);
});

test("alerts with one cause are merged under the earliest time, after the critical ones", () => {
  const alert = (code: string, host: string, why: string, since_ms: number) => ({
    id: "",
    message: { code, params: { host, why }, text: why },
    since_ms,
  });
  const unfenced = (name: string, at: number) => alert("ha-unprotected-on-host", name, `host ${name} cannot be fenced`, at);
  const polled = [unfenced("n1", 9), unfenced("n2", 5), alert("ha-unprotected-on-host", "n3", "no quorum", 7)];
  const groups = groupAlerts(polled, [unfenced("n1", 0), alert("host-lost", "n4", "", 1)]);
  assert.deepEqual(
    groups.map(({ isCritical, first, others }) => [isCritical, first.since_ms, others.length, remediationPage(first.message).to]),
    [
      [true, 1, 0, "/hosts/n4"],
      [false, 7, 0, "/hosts/n3/fencing"],
      [false, 5, 1, "/hosts/n2/fencing"],
    ],
  );
});

test("the domain that fills first leads, and missing data is no forecast", () => {
  const domains = Object.entries({ flat: 20, new: 50, unread: null, growing: 80 }).map(([name, free_bytes]) => ({
    name,
    shared: true,
    total_bytes: 100,
    free_bytes,
  }));
  const rows = Object.entries({ flat: 0, new: 500, growing: 10 }).map(([name, growth_bytes_per_day]) => ({
    name,
    growth_bytes_per_day,
  }));
  const history = (hours: number) => Array.from({ length: hours }, (_, hour) => ({ at: hour * HOUR_MS, value: 0 }));
  const series = rows.map(({ name }) => ({
    metric: "used_bytes",
    object: name,
    step_ms: HOUR_MS,
    points: history(name === "new" ? 2 : 24),
  }));
  assert.deepEqual(
    forecastDomains({ domains, alarms: [] }, { rows, series }).map(({ name, fullInDays, tone }) => `${name} ${String(fullInDays)} ${tone}`),
    ["growing 8 warning", "unread null unknown", "flat Infinity good", "new null good"],
  );
});

test("a site is healthy only if every host was checked and measured", () => {
  const hosts = [host(1, 2), host(2, 6)];
  const load = (host: number, cpu_percent: number) => ({ host, cpu_percent, memory_percent: 10, load_1min: 0 });
  assert.deepEqual(siteLoad([load(1, 80), load(2, 0)], hosts), { cpu: 20, memory: 10, missing: 0, tone: "good" });
  assert.equal(siteLoad([load(1, 80)], hosts)?.tone, "unknown");
  assert.equal(siteLoad([], hosts), null);
  const without = (...unchecked_hosts: number[]) => overallStatus({ unchecked_hosts } as SiteHealth, hosts, [], [], en);
  assert.deepEqual(without(), { tone: "good", text: "No alerts" });
  assert.deepEqual(without(2), { tone: "unknown", text: "The alerts of n2 are unknown" });
  assert.deepEqual(overallStatus(null, hosts, [], [], en), { tone: "unknown", text: "The current health is unknown" });
});
