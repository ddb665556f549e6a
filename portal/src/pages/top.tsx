// The Resource usage page: the current load of the hosts and of the busiest VMs, as `quorate top`.

import { Commands } from "../components/commands.tsx";
import { Meter } from "../components/meter.tsx";
import { Page, Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { HostState } from "../components/status.tsx";
import { type Column, DataTable } from "../components/table/data-table.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { hostPage, vmPage } from "../page-paths.ts";
import { pointInTime } from "../point-in-time.ts";
import { usePoll } from "../poll.ts";
import type { Schema } from "../schemas.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";

type TopView = Schema<"TopView">;

/** Hosts take a sample every 15 s. */
const REFRESH_INTERVAL_MS = 5_000;

export function TopPage() {
  const catalog = useCatalog();
  const texts = catalog.tasks.top;
  const { value: view, error } = usePoll<TopView>(pointInTime === null ? "/v1/top" : null, REFRESH_INTERVAL_MS);
  return (
    <Page
      title={texts.title}
      subtitle={pointInTime === null ? texts.lead : texts.notInPast}
      actions={<Commands commands={[[texts.title, "quorate top"]]} />}
    >
      {error && <RequestError error={error} />}
      {view && (
        <div className="top">
          <Hosts loads={view.hosts} />
          <Vms loads={view.vms} />
        </div>
      )}
    </Page>
  );
}

function usePercentColumns(): Column<{ load: { cpu_percent: number; memory_percent?: number | null } | undefined }>[] {
  const catalog = useCatalog();
  const format = useFormat();
  const titles = { cpu_percent: catalog.charts.cpu, memory_percent: catalog.columns.memory };
  return (["cpu_percent", "memory_percent"] as const).map((key) => ({
    key,
    title: titles[key],
    value: ({ load }) => load?.[key],
    cell: ({ load }) =>
      load?.[key] != null && (
        <>
          <Meter used={load[key]} total={100} label={titles[key]} />
          {format.number(load[key])} %
        </>
      ),
    noWrap: true,
  }));
}

function Hosts({ loads }: { loads: TopView["hosts"] }) {
  const catalog = useCatalog();
  const texts = catalog.tasks.top;
  const hosts = useSignal(site, (it) => it.hosts);
  const percentColumns = usePercentColumns();
  const byHost = new Map(loads.map((load) => [load.host, load]));
  const rows = [...hosts.values()].map((host) => ({ ...host, load: byHost.get(host.id) }));
  return (
    <Section title={catalog.hosts}>
      <DataTable<(typeof rows)[number]>
        id="top-hosts"
        label={catalog.hosts}
        rows={rows}
        sort="-cpu_percent"
        columns={[
          { title: catalog.host, value: ({ name }) => name, href: ({ name }) => hostPage(name) },
          { title: catalog.columns.status, value: (it) => catalog.hostStatus[it.status], cell: (it) => <HostState status={it.status} /> },
          ...percentColumns,
          { title: texts.load, value: ({ load }) => load?.load_1min, cell: ({ load }) => load?.load_1min.toFixed(2) ?? texts.noSamples },
        ]}
      />
    </Section>
  );
}

const RATES = ["read_bytes_per_s", "written_bytes_per_s", "received_bytes_per_s", "sent_bytes_per_s"] as const;

function Vms({ loads }: { loads: TopView["vms"] }) {
  const catalog = useCatalog();
  const texts = catalog.tasks.top;
  const format = useFormat();
  const { vms, hosts } = useSignal(site);
  const percentColumns = usePercentColumns();
  const rows = loads.flatMap((load) => {
    const vm = vms.get(load.vm);
    // A sample may be older than the VM's stop or migration.
    return vm?.host === load.host ? [{ id: vm.id, name: vm.name, host: hosts.get(load.host)?.name, load }] : [];
  });
  const rateColumns = RATES.map((rate): Column<(typeof rows)[number]> => ({
    title: texts.rates[rate],
    value: ({ load }) => load[rate],
    cell: ({ load }) => `${format.bytes(load[rate])}/s`,
    format: "bytes",
  }));
  return (
    <Section title={texts.busiestVms}>
      <DataTable<(typeof rows)[number]>
        id="top-vms"
        label={texts.busiestVms}
        rows={rows}
        empty={texts.noVms}
        sort="-cpu_percent"
        columns={[
          { title: catalog.vm, value: ({ name }) => name, href: ({ name }) => vmPage(name) },
          { title: catalog.host, value: ({ host }) => host, href: ({ host }) => host && hostPage(host), filter: true },
          ...percentColumns,
          ...rateColumns,
        ]}
      />
    </Section>
  );
}
