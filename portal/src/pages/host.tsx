// The host page: status, guests, and what happens to the guests if the host fails.

import { useMemo, useState } from "react";
import { Link } from "wouter";
import { shellWord } from "../clean.ts";
import { useFormat } from "../format.ts";
import { useItem } from "../item.ts";
import { moment } from "../moment.ts";
import { HostButtons } from "../doing/host-actions.tsx";
import { RefusedHere } from "../doing/refused-here.tsx";
import { Charts } from "../parts/charts.tsx";
import { Commands } from "../parts/commands.tsx";
import { capital, Sentence } from "../parts/command.tsx";
import { History } from "../parts/log.tsx";
import { HostMessage } from "../parts/message.tsx";
import { Meter } from "../parts/meter.tsx";
import { Facts, Page, Section } from "../parts/page.tsx";
import { Refused } from "../parts/refused.tsx";
import { Rehearsal } from "../parts/rehearsal.tsx";
import { HostState, Shape } from "../parts/status.tsx";
import { VmTable } from "../parts/vm-table.tsx";
import type { HostRow } from "../rows.ts";
import { firstOf, orderOf, type Sorting } from "../search.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import type { HostView } from "../views.ts";
import { useWords, type Words } from "../words/index.ts";
import { dutiesOf } from "./hosts.tsx";

const GUESTS_SHOWN = 100;
/** Columns hidden on this page because they are redundant or too wide. */
const HERE = ["host", "address"] as const;

export function HostPage({ host }: { host: string }) {
  const words = useWords();
  const hosts = useSignal(site, (it) => it.hosts);
  const named = () => [...hosts.values()].find(({ name, id }) => name === host || String(id) === host);
  const [id] = useState(() => named()?.id);
  const row = id === undefined ? named() : hosts.get(id);
  if (row) return <Known row={row} />;
  return (
    <Page title={host} lead={id === undefined ? words.noSuchHost : words.removed}>
      <Link href="/hosts">{words.hosts}</Link>
    </Page>
  );
}

function Known({ row }: { row: HostRow }) {
  const words = useWords();
  const { value: view, error } = useItem<HostView>(`/v1/hosts/${row.id}`);
  return (
    <Page
      title={row.name}
      lead={
        <>
          <HostState status={row.status} /> {["", ...dutiesOf(row, words)].join(" · ")}
        </>
      }
      actions={
        moment === null && (
          <HostButtons row={row}>
            <Commands of={commandsOf(row.name, words)} />
          </HostButtons>
        )
      }
    >
      <RefusedHere about={`host/${row.id}`} />
      {row.notice && (
        <p className="banner">
          <span>
            <HostMessage message={row.notice} />
          </span>
        </p>
      )}
      {error && <Refused error={error} />}
      <div className="columns">
        <div>
          {view && view.leaving.length > 0 && <Leaving guests={view.leaving} />}
          <Guests host={row} />
          <History entity={`host/${row.id}`} />
        </div>
        <div>
          <Capacity row={row} />
          {moment === null && <Charts of={`/v1/hosts/${row.id}`} />}
          {view && <Details row={row} view={view} />}
        </div>
      </div>
    </Page>
  );
}

function Guests({ host }: { host: HostRow }) {
  const words = useWords();
  const format = useFormat();
  const { vms, hosts } = useSignal(site);
  const [sorting, sort] = useState<Sorting>({ by: "name", down: false });
  const found = useMemo(() => {
    const here = [...vms.values()].filter((vm) => vm.host === host.id);
    return firstOf(here, orderOf(sorting, hosts), GUESTS_SHOWN);
  }, [vms, hosts, host.id, sorting]);
  return (
    <Section title={words.guests(host.vms)}>
      {found.count === 0 ? (
        <p className="aside">{words.noGuests}</p>
      ) : (
        <VmTable rows={found.rows} label={words.vms} question="" sorting={sorting} sort={sort} without={HERE} />
      )}
      {found.count > GUESTS_SHOWN && (
        <p className="aside">
          <Link href={`/vms?q=${encodeURIComponent(`host:${host.name}`)}`}>
            {words.moreVms(format.number(GUESTS_SHOWN), format.number(found.count - GUESTS_SHOWN))}
          </Link>
        </p>
      )}
    </Section>
  );
}

/** For a host being evacuated: how each guest leaves, or what blocks it. */
function Leaving({ guests }: { guests: HostView["leaving"] }) {
  const words = useWords();
  return (
    <Section title={words.leaving}>
      <ul className="leaving">
        {guests.map(({ vm, how, stays }) => (
          <li key={vm}>
            <Shape tone={stays ? "held" : "busy"} />
            <Link href={`/vms/${encodeURIComponent(vm)}`}>{vm}</Link>
            <span>
              <Sentence text={how} />
            </span>
          </li>
        ))}
      </ul>
    </Section>
  );
}

function Capacity({ row }: { row: HostRow }) {
  const words = useWords();
  const format = useFormat();
  return (
    <Section title={words.capacity}>
      <Facts
        of={[
          [
            words.columns.memory,
            <span key="memory" className="taken">
              <Meter used={row.used_memory_mib} all={row.memory_mib} label={words.columns.memory} />
              {words.usedOf(...format.mibOf(row.used_memory_mib, row.memory_mib))}
            </span>,
          ],
          [
            words.columns.vcpus,
            <span key="vcpus" className="taken">
              <Meter used={row.used_vcpus} all={row.vcpus} label={words.columns.vcpus} />
              {words.usedOf(format.number(row.used_vcpus), words.threads(row.vcpus))}
            </span>,
          ],
        ]}
      />
    </Section>
  );
}

function Details({ row, view }: { row: HostRow; view: HostView }) {
  const words = useWords();
  const format = useFormat();
  const { machine, certificate } = view;
  return (
    <>
      <Section title={words.ifLost}>
        <p>
          <Sentence text={capital(words.reason(view.fencing))} />
        </p>
        <Facts
          of={[
            [words.failureDomain, view.failure_domain || words.noDomain],
            [words.fenceDevices, view.fence_devices.map(({ name, agent }) => `${name} (${agent})`).join(", ") || words.none],
            [words.watchdog, view.watchdog_timeout_ms === null ? words.none : words.seconds(view.watchdog_timeout_ms / 1000)],
          ]}
        />
        {moment === null && <Rehearsal host={row.name} />}
      </Section>
      <Section title={words.machine}>
        <Facts
          of={[
            [words.columns.address, row.address],
            machine ? [words.model, [machine.manufacturer, machine.product].filter(Boolean).join(" ") || words.unknown] : null,
            machine ? [words.system, machine.os] : null,
            machine ? [words.kernel, machine.kernel] : null,
            [words.version, row.version],
            [words.cluster, view.cluster_name],
            view.labels.length > 0 ? [words.labels, view.labels.join(", ")] : null,
            certificate ? [words.certificate, words.until(format.moment(Date.parse(certificate.not_after)))] : null,
          ]}
        />
      </Section>
    </>
  );
}

function commandsOf(name: string, words: Words) {
  const host = shellWord(name);
  return [
    [words.does.rehearse, `quorate simulate host-failure ${host}`],
    [words.does.maintenance, `quorate host maintenance ${host} --wait`],
    [words.does.activate, `quorate host activate ${host} --wait`],
    [words.does.log, `quorate host log ${host}`],
    [words.does.domain, `quorate host set ${host} --failure-domain rack1`],
  ] as const;
}
