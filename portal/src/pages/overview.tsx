// The overview page: alerts with next steps, operations in progress, inventory and recent events.

import { useMemo } from "react";
import { Link } from "wouter";
import { VmMenu } from "../actions/vm-actions.tsx";
import { isUserCommand, useLog } from "../events.ts";
import { useFormat } from "../format.ts";
import { pointInTime } from "../point-in-time.ts";
import { Log } from "../components/log.tsx";
import { HostMessage } from "../components/message.tsx";
import { Meter } from "../components/meter.tsx";
import { NoVms } from "../components/no-vms.tsx";
import { Page, Section } from "../components/page.tsx";
import { StatusIcon, toneOf, VmState } from "../components/status.tsx";
import type { HostRow, VmRow } from "../rows.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { TASKS_PAGE } from "../tasks/tasks.ts";
import { useCatalog } from "../i18n/index.ts";

const TASKS_SHOWN = 8;
const HOSTS_SHOWN = 8;
const EVENTS_SHOWN = 8;

export function Overview() {
  const catalog = useCatalog();
  const { alarms, hosts, vms } = useSignal(site);
  const underWay = useMemo(() => [...vms.values()].filter(({ status }) => toneOf(status) === "busy"), [vms]);
  return (
    <Page
      title={catalog.overview}
      lead={
        pointInTime === null && (
          <span className="state">
            <StatusIcon tone={alarms.length > 0 ? "bad" : "good"} />
            <span>{alarms.length > 0 ? catalog.alarms(alarms.length) : catalog.noAlerts}</span>
          </span>
        )
      }
    >
      {alarms.length > 0 && (
        <ul className="alarms" aria-label={catalog.alarms(alarms.length)}>
          {alarms.map(({ id, message }) => (
            <li key={id}>
              <HostMessage message={message} />
            </li>
          ))}
        </ul>
      )}
      <Figures hosts={[...hosts.values()]} vms={[...vms.values()]} />
      <div className="columns">
        <div>
          {vms.size === 0 && <NoVms />}
          {underWay.length > 0 && <RunningTasks vms={underWay} />}
          <RecentEvents />
        </div>
        <div>
          <MemoryByHost hosts={[...hosts.values()]} />
        </div>
      </div>
    </Page>
  );
}

function Figures({ hosts, vms }: { hosts: HostRow[]; vms: VmRow[] }) {
  const catalog = useCatalog();
  const format = useFormat();
  const sum = (of: (host: HostRow) => number) => hosts.reduce((all, host) => all + of(host), 0);
  const up = { hosts: hosts.filter(({ status }) => status === "Up").length, vms: vms.filter(({ status }) => status === "Up").length };
  const figures = [
    { to: "/hosts", name: catalog.hostsUp, text: catalog.usedOf(format.number(up.hosts), format.number(hosts.length)) },
    { to: "/vms?q=status%3Dup", name: catalog.vmsUp, text: catalog.usedOf(format.number(up.vms), format.number(vms.length)) },
    {
      to: "/hosts",
      name: catalog.memoryTaken,
      text: catalog.usedOf(
        ...format.mibOf(
          sum((host) => host.used_memory_mib),
          sum((host) => host.memory_mib),
        ),
      ),
    },
    {
      to: "/hosts",
      name: catalog.vcpusTaken,
      text: catalog.usedOf(format.number(sum((host) => host.used_vcpus)), catalog.threads(sum((host) => host.vcpus))),
    },
  ];
  return (
    <ul className="figures">
      {figures.map(({ to, name, text }) => (
        <li key={name}>
          <Link href={to}>
            <span>{name}</span>
            <strong>{text}</strong>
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
    <Section title={catalog.runningTasks} beside={<Link href={TASKS_PAGE}>{catalog.tasks.all}</Link>}>
      <ul className="lines">
        {vms.slice(0, TASKS_SHOWN).map((vm) => (
          <li key={vm.id}>
            <Link href={`/vms/${encodeURIComponent(vm.name)}`}>{vm.name}</Link>
            <VmState status={vm.status} />
            <span>{vm.progress && catalog.towards(hosts.get(vm.progress.to)?.name ?? "", vm.progress.percent)}</span>
            <VmMenu row={vm} />
          </li>
        ))}
      </ul>
      {vms.length > TASKS_SHOWN && <p className="aside">{catalog.more(vms.length - TASKS_SHOWN)}</p>}
    </Section>
  );
}

/** Host capacity, fullest host first. */
function MemoryByHost({ hosts }: { hosts: HostRow[] }) {
  const catalog = useCatalog();
  const format = useFormat();
  const taken = ({ used_memory_mib, memory_mib }: HostRow) => used_memory_mib / Math.max(1, memory_mib);
  const fullest = hosts.sort((a, b) => taken(b) - taken(a)).slice(0, HOSTS_SHOWN);
  return (
    <Section
      title={catalog.memoryByHost}
      beside={hosts.length > HOSTS_SHOWN && <Link href="/hosts">{catalog.more(hosts.length - HOSTS_SHOWN)}</Link>}
    >
      <ul className="rooms">
        {fullest.map((host) => (
          <li key={host.id}>
            <Link href={`/hosts/${encodeURIComponent(host.name)}`}>{host.name}</Link>
            <Meter used={host.used_memory_mib} all={host.memory_mib} label={catalog.columns.memory} />
            <span>{catalog.free(format.mib(host.memory_mib - host.used_memory_mib))}</span>
          </li>
        ))}
      </ul>
    </Section>
  );
}

function RecentEvents() {
  const catalog = useCatalog();
  const { commands } = useLog();
  return (
    <Section title={catalog.latest} beside={<Link href="/events">{catalog.allEvents}</Link>}>
      <Log commands={commands?.filter(isUserCommand).slice(0, EVENTS_SHOWN)} />
    </Section>
  );
}
