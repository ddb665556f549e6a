// The overview page: alerts with next steps, operations in progress, inventory and recent events.

import { useMemo } from "react";
import { Link } from "wouter";
import { VmMenu } from "../doing/vm-actions.tsx";
import { isUserCommand, useLog } from "../events.ts";
import { useFormat } from "../format.ts";
import { moment } from "../moment.ts";
import { Empty } from "../parts/empty.tsx";
import { Log } from "../parts/log.tsx";
import { HostMessage } from "../parts/message.tsx";
import { Meter } from "../parts/meter.tsx";
import { Page, Section } from "../parts/page.tsx";
import { Shape, toneOf, VmState } from "../parts/status.tsx";
import type { HostRow, VmRow } from "../rows.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { useWords } from "../words/index.ts";

const UNDER_WAY_SHOWN = 8;
const HOSTS_SHOWN = 8;
const EVENTS_SHOWN = 8;

export function Overview() {
  const words = useWords();
  const { alarms, hosts, vms } = useSignal(site);
  const underWay = useMemo(() => [...vms.values()].filter(({ status }) => toneOf(status) === "busy"), [vms]);
  return (
    <Page
      title={words.overview}
      lead={
        moment === null && (
          <span className="state">
            <Shape tone={alarms.length > 0 ? "bad" : "good"} />
            <span>{alarms.length > 0 ? words.alarms(alarms.length) : words.allWell}</span>
          </span>
        )
      }
    >
      {alarms.length > 0 && (
        <ul className="alarms" aria-label={words.alarms(alarms.length)}>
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
          {vms.size === 0 && <Empty title={words.noVms} text={words.firstVm} command={words.firstVmCommand} />}
          {underWay.length > 0 && <UnderWay vms={underWay} />}
          <Latest />
        </div>
        <div>
          <Rooms hosts={[...hosts.values()]} />
        </div>
      </div>
    </Page>
  );
}

function Figures({ hosts, vms }: { hosts: HostRow[]; vms: VmRow[] }) {
  const words = useWords();
  const format = useFormat();
  const sum = (of: (host: HostRow) => number) => hosts.reduce((all, host) => all + of(host), 0);
  const up = { hosts: hosts.filter(({ status }) => status === "Up").length, vms: vms.filter(({ status }) => status === "Up").length };
  const figures = [
    { to: "/hosts", name: words.hostsUp, text: words.usedOf(format.number(up.hosts), format.number(hosts.length)) },
    { to: "/vms?q=status:up", name: words.vmsUp, text: words.usedOf(format.number(up.vms), format.number(vms.length)) },
    {
      to: "/hosts",
      name: words.memoryTaken,
      text: words.usedOf(
        ...format.mibOf(
          sum((host) => host.used_memory_mib),
          sum((host) => host.memory_mib),
        ),
      ),
    },
    {
      to: "/hosts",
      name: words.vcpusTaken,
      text: words.usedOf(format.number(sum((host) => host.used_vcpus)), words.threads(sum((host) => host.vcpus))),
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

function UnderWay({ vms }: { vms: VmRow[] }) {
  const words = useWords();
  const hosts = useSignal(site, (it) => it.hosts);
  return (
    <Section title={words.underWay}>
      <ul className="lines">
        {vms.slice(0, UNDER_WAY_SHOWN).map((vm) => (
          <li key={vm.id}>
            <Link href={`/vms/${encodeURIComponent(vm.name)}`}>{vm.name}</Link>
            <VmState status={vm.status} />
            <span>{vm.progress && words.towards(hosts.get(vm.progress.to)?.name ?? "", vm.progress.percent)}</span>
            <VmMenu row={vm} />
          </li>
        ))}
      </ul>
      {vms.length > UNDER_WAY_SHOWN && <p className="aside">{words.more(vms.length - UNDER_WAY_SHOWN)}</p>}
    </Section>
  );
}

/** Host capacity, fullest host first. */
function Rooms({ hosts }: { hosts: HostRow[] }) {
  const words = useWords();
  const format = useFormat();
  const taken = ({ used_memory_mib, memory_mib }: HostRow) => used_memory_mib / Math.max(1, memory_mib);
  const fullest = hosts.sort((a, b) => taken(b) - taken(a)).slice(0, HOSTS_SHOWN);
  return (
    <Section
      title={words.memoryByHost}
      beside={hosts.length > HOSTS_SHOWN && <Link href="/hosts">{words.more(hosts.length - HOSTS_SHOWN)}</Link>}
    >
      <ul className="rooms">
        {fullest.map((host) => (
          <li key={host.id}>
            <Link href={`/hosts/${encodeURIComponent(host.name)}`}>{host.name}</Link>
            <Meter used={host.used_memory_mib} all={host.memory_mib} label={words.columns.memory} />
            <span>{words.free(format.mib(host.memory_mib - host.used_memory_mib))}</span>
          </li>
        ))}
      </ul>
    </Section>
  );
}

function Latest() {
  const words = useWords();
  const { commands } = useLog();
  return (
    <Section title={words.latest} beside={<Link href="/events">{words.allEvents}</Link>}>
      <Log commands={commands?.filter(isUserCommand).slice(0, EVENTS_SHOWN)} />
    </Section>
  );
}
