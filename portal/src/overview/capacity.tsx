// What runs out first: storage domains with their trend, and the fullest hosts.

import { Link } from "wouter";
import { Meter } from "../components/meter.tsx";
import { Section } from "../components/page.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { domainPage, hostPage } from "../page-paths.ts";
import type { PollResult } from "../poll.ts";
import { ReportChart, ReportNotice } from "../reports/report-chart.tsx";
import type { Report } from "../reports/reports.ts";
import type { HostRow } from "../rows.ts";
import { forecastText } from "./figures.ts";
import { type DomainForecast, type SiteHealth, sum } from "./health.ts";

const MAX_ROWS = 5;

export function StorageCapacity({ domains, trend }: { domains: readonly DomainForecast[]; trend: PollResult<Report> }) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.health;
  const topDomains = domains.slice(0, MAX_ROWS);
  return (
    <Section title={texts.storageForecast} headerActions={<Link href="/reports/storage">{texts.history}</Link>}>
      <ul className="capacities">
        {topDomains.map(({ name, usedPercent, freeBytes, fullInDays }) => (
          <li key={name}>
            <Link href={domainPage(name)}>{name}</Link>
            {usedPercent === null ? <span /> : <Meter used={usedPercent} total={100} label={texts.storageUsed} />}
            <span>{freeBytes === null ? texts.unknown : catalog.free(format.bytes(freeBytes))}</span>
            <span>{forecastText(fullInDays, texts)}</span>
          </li>
        ))}
      </ul>
      {domains.length > MAX_ROWS && <Link href="/storage">{catalog.more(domains.length - MAX_ROWS)}</Link>}
      {trend.value && <ReportChart report={trend.value} metric="used_percent" objects={topDomains.map(({ name }) => name)} />}
      <ReportNotice {...trend} />
    </Section>
  );
}

export function HostCapacity({ hosts, loads }: { hosts: readonly HostRow[]; loads: SiteHealth["loads"] }) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.health;
  const allocatedRatio = ({ used_memory_mib, memory_mib }: HostRow) => used_memory_mib / memory_mib;
  const hostsByAllocation = hosts.filter(({ memory_mib }) => memory_mib > 0).sort((a, b) => allocatedRatio(b) - allocatedRatio(a));
  const total = (key: "used_memory_mib" | "memory_mib" | "used_vcpus" | "vcpus") => sum(hosts, (host) => host[key]);
  return (
    <Section title={catalog.memoryByHost} headerActions={<Link href="/reports/capacity">{texts.history}</Link>}>
      <ul className="capacities">
        {hostsByAllocation.slice(0, MAX_ROWS).map(({ id, name, status, used_memory_mib, memory_mib }) => {
          const load = loads.find(({ host }) => host === id);
          return (
            <li key={id}>
              <Link href={hostPage(name)}>{name}</Link>
              <Meter used={used_memory_mib} total={memory_mib} label={catalog.memoryTaken} />
              <span>{catalog.usedOf(...format.mibOfTotal(used_memory_mib, memory_mib))}</span>
              <span>
                {status === "Up"
                  ? `${catalog.charts.cpu} ${load ? format.percent(Math.round(load.cpu_percent)) : "–"}`
                  : catalog.hostStatus[status]}
              </span>
            </li>
          );
        })}
      </ul>
      {hostsByAllocation.length > MAX_ROWS && <Link href="/hosts">{catalog.more(hostsByAllocation.length - MAX_ROWS)}</Link>}
      <p className="aside">
        {catalog.memoryTaken}: {catalog.usedOf(...format.mibOfTotal(total("used_memory_mib"), total("memory_mib")))} · {catalog.vcpusTaken}:{" "}
        {catalog.usedOf(format.number(total("used_vcpus")), catalog.threads(total("vcpus")))}
      </p>
    </Section>
  );
}
