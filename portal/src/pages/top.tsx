// The Resource usage page: the current load of the hosts and of the busiest VMs, as `quorate top`.

import { useEffect, useState } from "react";
import { read } from "../api.ts";
import { Commands } from "../components/commands.tsx";
import { Meter } from "../components/meter.tsx";
import { Page, Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { HostState } from "../components/status.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { DetailsTable, hostCell, LimitedTable, vmCell } from "../networks/tables.tsx";
import { pointInTime } from "../point-in-time.ts";
import type { Schema } from "../schemas.ts";
import { byName } from "../search.ts";
import { useSignal } from "../signal.ts";
import { site, sleep, streamState } from "../stream.ts";

type TopView = Schema<"TopView">;

/** Hosts take a sample every 15 s. */
const REFRESH_INTERVAL_MS = 5_000;

/** After an error there is no view, so that old values never look current. */
function useTop(): { view?: TopView; error?: Error } {
  const isLive = useSignal(streamState, ({ freshness }) => freshness === "live");
  const [result, setResult] = useState<{ view?: TopView; error?: Error }>({});
  useEffect(() => {
    if (!isLive) return undefined;
    const stop = new AbortController();
    const { signal } = stop;
    const poll = async () => {
      while (!signal.aborted) {
        await read<TopView>("/v1/top", signal).then(
          (view) => setResult({ view }),
          (error: unknown) => signal.aborted || setResult({ error: error as Error }),
        );
        await sleep(REFRESH_INTERVAL_MS, signal);
      }
    };
    void poll();
    return () => stop.abort();
  }, [isLive]);
  return result;
}

export function TopPage() {
  const catalog = useCatalog();
  const texts = catalog.tasks.top;
  const { view, error } = useTop();
  return (
    <Page
      title={texts.title}
      lead={pointInTime === null ? texts.lead : texts.notInPast}
      actions={<Commands of={[[texts.title, "quorate top"]]} />}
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

/** A narrow display hides the column headings, so each value has its own label there. */
function Value({ label, text, percent }: { label: string; text: string; percent?: number }) {
  return (
    <span data-label={label}>
      {percent !== undefined && <Meter used={percent} all={100} label={label} />}
      {text}
    </span>
  );
}

function Percent({ label, value }: { label: string; value: number | null | undefined }) {
  const format = useFormat();
  return value == null ? null : <Value label={label} text={`${format.number(value)} %`} percent={value} />;
}

function Hosts({ loads }: { loads: TopView["hosts"] }) {
  const catalog = useCatalog();
  const texts = catalog.tasks.top;
  const hosts = useSignal(site, (it) => it.hosts);
  const byHost = new Map(loads.map((load) => [load.host, load]));
  const rows = [...hosts.values()]
    .map((host) => ({ ...host, load: byHost.get(host.id) }))
    .sort((a, b) => (b.load?.cpu_percent ?? -1) - (a.load?.cpu_percent ?? -1) || byName(a.name, b.name));
  const [cpu, memory] = [catalog.charts.cpu, catalog.columns.memory];
  return (
    <Section title={catalog.hosts}>
      <LimitedTable
        label={catalog.hosts}
        rows={rows}
        keyOf={({ id }) => String(id)}
        columns={[
          ["col-name", catalog.host, ({ name }) => hostCell({ host_name: name })],
          ["col-status", catalog.columns.status, ({ status }) => <HostState status={status} />],
          ["col-percent", cpu, ({ load }) => (load ? <Percent label={cpu} value={load.cpu_percent} /> : texts.noSamples)],
          ["col-percent col-used", memory, ({ load }) => <Percent label={memory} value={load?.memory_percent} />],
          ["col-load", texts.load, ({ load }) => load && <Value label={texts.load} text={load.load_1min.toFixed(2)} />],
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
  // A sample may be older than the VM's stop or migration.
  const rows = loads.filter(({ vm, host }) => vms.get(vm)?.host === host);
  const [cpu, memory] = [catalog.charts.cpu, catalog.columns.memory];
  const rateColumn = (rate: (typeof RATES)[number]) => {
    const label = texts.rates[rate];
    return [
      `col-${rate}`,
      label,
      (load: TopView["vms"][number]) => <Value label={label} text={`${format.bytes(load[rate])}/s`} />,
    ] as const;
  };
  return (
    <Section title={texts.busiestVms}>
      {rows.length === 0 ? (
        <p className="aside">{texts.noVms}</p>
      ) : (
        <DetailsTable
          label={texts.busiestVms}
          rows={rows}
          keyOf={({ vm }) => vm}
          columns={[
            ["col-name", catalog.vm, ({ vm }) => vmCell({ vm_name: vms.get(vm)?.name ?? null })],
            ["col-host", catalog.host, ({ host }) => hostCell({ host_name: hosts.get(host)?.name ?? null })],
            ["col-percent", cpu, (load) => <Percent label={cpu} value={load.cpu_percent} />],
            ["col-percent col-used", memory, (load) => <Percent label={memory} value={load.memory_percent} />],
            ...RATES.map(rateColumn),
          ]}
        />
      )}
    </Section>
  );
}
