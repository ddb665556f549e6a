// The overview page: whether the site is healthy, and what runs out first.

import { useMemo } from "react";
import { Link } from "wouter";
import { VmMenu } from "../actions/vm-actions.tsx";
import { isUserCommand, useLog } from "../events.ts";
import { useFormat } from "../format.ts";
import { pointInTime } from "../point-in-time.ts";
import { Log } from "../components/log.tsx";
import { RequestError } from "../components/request-error.tsx";
import { Page, Section } from "../components/page.tsx";
import { StatusIcon, toneOf, VmState } from "../components/status.tsx";
import { groupAlerts } from "../overview/alert-groups.ts";
import { Alerts } from "../overview/alerts.tsx";
import { HostCapacity, StorageCapacity } from "../overview/capacity.tsx";
import { type KeyMetric, healthMetrics, inventoryMetrics, overallStatus } from "../overview/figures.ts";
import { forecastDomains, type SiteHealth } from "../overview/health.ts";
import { NextSteps } from "../overview/next-steps.tsx";
import { usePoll } from "../poll.ts";
import { selectedProject } from "../projects/selection.ts";
import type { Report } from "../reports/reports.ts";
import type { VmRow } from "../rows.ts";
import { useSession } from "../session.ts";
import { useSignal } from "../signal.ts";
import { site, streamState } from "../stream.ts";
import { TASKS_PAGE } from "../tasks/tasks.ts";
import { useCatalog } from "../i18n/index.ts";

const MAX_TASKS = 8;
const MAX_EVENTS = 8;
const HEALTH_INTERVAL_MS = 5_000;
const TREND_INTERVAL_MS = 600_000;

export function Overview() {
  const catalog = useCatalog();
  const format = useFormat();
  const { purpose } = useSession();
  const { alarms, hosts: hostsById, vms } = useSignal(site);
  const isStale = useSignal(streamState, ({ freshness }) => freshness === "stale");
  const isLive = pointInTime === null;
  const healthPoll = usePoll<SiteHealth>(isLive ? "/v1/health" : null, HEALTH_INTERVAL_MS);
  const health = isStale ? null : healthPoll.value;
  const trend = usePoll<Report>(health?.domains.length ? "/v1/reports/storage" : null, TREND_INTERVAL_MS);
  const hosts = useMemo(() => [...hostsById.values()], [hostsById]);
  const busyVms = useMemo(() => [...vms.values()].filter(({ status }) => toneOf(status) === "busy"), [vms]);
  const inventory = useMemo(() => inventoryMetrics(hosts, vms.values(), catalog, format), [hosts, vms, catalog, format]);
  const domains = health ? forecastDomains(health, trend.value) : [];
  const figures = isLive ? [...inventory, ...healthMetrics(health, hosts, domains, catalog, format)] : inventory;
  const alerts = groupAlerts(healthPoll.value?.alarms ?? [], alarms);
  const { tone, text } = overallStatus(health, hosts, alerts, figures, catalog);
  const statusLine = isLive && (
    <>
      <StatusIcon tone={tone} /> {(healthPoll.value ?? healthPoll.error) ? text : catalog.health.checking}
    </>
  );
  return (
    <Page title={catalog.overview} subtitle={statusLine}>
      <div className="dashboard">
        {selectedProject() !== null && <p className="aside">{catalog.health.siteWide}</p>}
        {healthPoll.error && <RequestError error={healthPoll.error} />}
        <KeyMetrics figures={figures} />
        <Alerts groups={alerts} />
        {health && purpose === "admin" && <NextSteps health={health} />}
        <div className="halves">
          {domains.length > 0 && <StorageCapacity domains={domains} trend={trend} />}
          <HostCapacity hosts={hosts} loads={health?.loads ?? []} />
        </div>
        {busyVms.length > 0 && <RunningTasks vms={busyVms} />}
        <RecentEvents />
      </div>
    </Page>
  );
}

function KeyMetrics({ figures }: { figures: readonly KeyMetric[] }) {
  return (
    <ul className="figures">
      {figures.map(({ to, name, tone, value, note }) => (
        <li key={name}>
          <Link href={to}>
            <span>{name}</span>
            <strong>
              <StatusIcon tone={tone} /> {value}
            </strong>
            <small>{note}</small>
          </Link>
        </li>
      ))}
    </ul>
  );
}

function RunningTasks({ vms }: { vms: VmRow[] }) {
  const catalog = useCatalog();
  const hosts = useSignal(site, (it) => it.hosts);
  return (
    <Section title={catalog.runningTasks} headerActions={<Link href={TASKS_PAGE}>{catalog.tasks.all}</Link>}>
      <ul className="lines">
        {vms.slice(0, MAX_TASKS).map((vm) => (
          <li key={vm.id}>
            <Link href={`/vms/${encodeURIComponent(vm.name)}`}>{vm.name}</Link>
            <VmState status={vm.status} />
            <span>{vm.progress && catalog.towards(hosts.get(vm.progress.to)?.name ?? "", vm.progress.percent)}</span>
            <VmMenu row={vm} />
          </li>
        ))}
      </ul>
      {vms.length > MAX_TASKS && <p className="aside">{catalog.more(vms.length - MAX_TASKS)}</p>}
    </Section>
  );
}

function RecentEvents() {
  const catalog = useCatalog();
  const { commands } = useLog();
  return (
    <Section
      title={[catalog.latest, selectedProject()].filter(Boolean).join(": ")}
      headerActions={<Link href="/events">{catalog.allEvents}</Link>}
    >
      <Log commands={commands?.filter(isUserCommand).slice(0, MAX_EVENTS)} />
    </Section>
  );
}
