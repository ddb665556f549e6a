// The host page: status, guests, network, and what happens to the guests if the host fails.

import { useState } from "react";
import { Link } from "wouter";
import { shellQuote } from "../sanitize.ts";
import { useFormat } from "../format.ts";
import { useLiveResource } from "../item.ts";
import { pointInTime } from "../point-in-time.ts";
import { ActionError } from "../actions/action-error.tsx";
import { Charts } from "../components/charts.tsx";
import { Commands } from "../components/commands.tsx";
import { capitalize, TextWithCommands } from "../components/command.tsx";
import { EventHistory } from "../components/log.tsx";
import { ServerMessage } from "../components/message.tsx";
import { Meter } from "../components/meter.tsx";
import { Facts, Page, Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { Simulation } from "../components/simulation.tsx";
import { HostState, StatusIcon } from "../components/status.tsx";
import { HostDevicesTab } from "../host-devices/host-tab.tsx";
import { Capabilities } from "../hosts/capabilities.tsx";
import { FenceDevices } from "../hosts/fence-devices.tsx";
import { Guests } from "../hosts/guests.tsx";
import { HostMenu } from "../hosts/menu.tsx";
import { PowerStatus } from "../hosts/power.tsx";
import { HostNetwork } from "../networks/host-network.tsx";
import type { HostRow } from "../rows.ts";
import type { Schema } from "../schemas.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import type { HostView } from "../views.ts";
import { useCatalog, type Catalog } from "../i18n/index.ts";
import { clusterRolesOf } from "./hosts.tsx";
import { TabbedContent } from "../components/tabbed-content.tsx";
import { hostPage } from "../page-paths.ts";

export function HostPage({ host, tab }: { host: string; tab: string | undefined }) {
  const catalog = useCatalog();
  const hosts = useSignal(site, (it) => it.hosts);
  const findHost = () => [...hosts.values()].find(({ name, id }) => name === host || String(id) === host);
  const [id] = useState(() => findHost()?.id);
  const row = id === undefined ? findHost() : hosts.get(id);
  if (row) return <HostContent row={row} tab={tab} />;
  return (
    <Page title={host} subtitle={id === undefined ? catalog.noSuchHost : catalog.removed}>
      <Link href="/hosts">{catalog.hosts}</Link>
    </Page>
  );
}

function HostContent({ row, tab }: { row: HostRow; tab: string | undefined }) {
  const catalog = useCatalog();
  const { value: view, error } = useLiveResource<HostView>(`/v1/hosts/${row.id}`);
  const alarms = useSignal(site, (it) => it.alarms);
  const failingTasks = alarms.filter(({ message }) => message.code === "background-task-fails" && message.params.host === row.name);
  const banners = row.notice ? [{ id: "notice", message: row.notice }, ...failingTasks] : failingTasks;
  return (
    <Page
      title={row.name}
      subtitle={
        <>
          <HostState status={row.status} /> {["", ...clusterRolesOf(row, catalog)].join(" · ")}
        </>
      }
      actions={
        pointInTime === null && (
          <HostMenu row={row} view={view}>
            <Commands commands={commandsOf(row.name, catalog)} />
          </HostMenu>
        )
      }
    >
      <ActionError objectKey={`host/${row.id}`} />
      {banners.map(({ id, message }) => (
        <p key={id} className="banner">
          <span>
            <ServerMessage message={message} />
          </span>
        </p>
      ))}
      {view?.power_order && <PowerStatus order={view.power_order} />}
      {error && <RequestError error={error} />}
      {view && view.leaving.length > 0 && <Evacuation guests={view.leaving} />}
      <TabbedContent
        label={row.name}
        base={hostPage(row.name)}
        current={tab}
        tabs={[
          { text: catalog.vmPage.summary, content: <Summary row={row} view={view} /> },
          { id: "vms", text: catalog.vms, count: row.vms, content: <Guests host={row} /> },
          { id: "network", text: catalog.networks.network, content: <HostNetwork row={row} /> },
          { id: "devices", text: catalog.hostDevices.devices, content: <HostDevicesTab host={row} /> },
          { id: "fencing", text: catalog.ifLost, content: view && <Fencing row={row} view={view} /> },
          { id: "events", text: catalog.events, content: <EventHistory entity={`host/${row.id}`} /> },
        ]}
      />
    </Page>
  );
}

function Summary({ row, view }: { row: HostRow; view: HostView | null }) {
  return (
    <div className="columns">
      <div>
        <Capacity row={row} />
        {view && <Details row={row} view={view} />}
        <Capabilities host={row} />
      </div>
      <div>{pointInTime === null && <Charts resourcePath={`/v1/hosts/${row.id}`} />}</div>
    </div>
  );
}

/** For a host being evacuated: how each guest leaves, or what blocks it. */
function Evacuation({ guests }: { guests: HostView["leaving"] }) {
  const catalog = useCatalog();
  return (
    <Section title={catalog.leaving}>
      <ul className="leaving">
        {guests.map(({ vm, how: description, stays: staysOnHost }) => (
          <li key={vm}>
            <StatusIcon tone={staysOnHost ? "waiting" : "busy"} />
            <Link href={`/vms/${encodeURIComponent(vm)}`}>{vm}</Link>
            <span>
              <TextWithCommands text={description} />
            </span>
          </li>
        ))}
      </ul>
    </Section>
  );
}

function Capacity({ row }: { row: HostRow }) {
  const catalog = useCatalog();
  const format = useFormat();
  return (
    <Section title={catalog.capacity}>
      <Facts
        entries={[
          [
            catalog.columns.memory,
            <span key="memory" className="taken">
              <Meter used={row.used_memory_mib} total={row.memory_mib} label={catalog.columns.memory} />
              {catalog.usedOf(...format.mibOfTotal(row.used_memory_mib, row.memory_mib))}
            </span>,
          ],
          [
            catalog.columns.vcpus,
            <span key="vcpus" className="taken">
              <Meter used={row.used_vcpus} total={row.vcpus} label={catalog.columns.vcpus} />
              {catalog.usedOf(format.number(row.used_vcpus), catalog.threads(row.vcpus))}
            </span>,
          ],
        ]}
      />
    </Section>
  );
}

function Fencing({ row, view }: { row: HostRow; view: HostView }) {
  const catalog = useCatalog();
  return (
    <>
      <Section title={catalog.ifLost}>
        <ul className="fencing">
          {catalog
            .reason(view.fencing)
            .split("; ")
            .map((clause, index) => (
              <li key={index}>
                <TextWithCommands
                  text={view.fence_devices.some(({ name }) => clause.startsWith(`${name} `)) ? clause : capitalize(clause)}
                />
              </li>
            ))}
        </ul>
        <Facts
          entries={[
            [catalog.failureDomain, view.failure_domain || catalog.noDomain],
            [catalog.watchdog, view.watchdog_timeout_ms === null ? catalog.none : catalog.seconds(view.watchdog_timeout_ms / 1000)],
          ]}
        />
        {pointInTime === null && <Simulation host={row.name} />}
      </Section>
      <FenceDevices host={view} />
    </>
  );
}

function Details({ row, view }: { row: HostRow; view: HostView }) {
  const catalog = useCatalog();
  const format = useFormat();
  const { machine, certificate } = view;
  return (
    <Section title={catalog.machine}>
      <Facts
        entries={[
          [catalog.columns.address, row.address],
          machine ? [catalog.model, [machine.manufacturer, machine.product].filter(Boolean).join(" ") || catalog.unknown] : null,
          machine ? [catalog.system, machine.os] : null,
          machine ? [catalog.kernel, machine.kernel] : null,
          ...(view.numa_nodes ?? []).map((node) => [catalog.vmForm.numaNode(node.id), <NumaNode key={node.id} node={node} />] as const),
          [catalog.version, row.version],
          [catalog.cluster, view.cluster_name],
          [catalog.hostAdmin.spmPriority, view.spm_priority < 0 ? catalog.hostAdmin.never : view.spm_priority],
          view.labels.length > 0 ? [catalog.labels, view.labels.join(", ")] : null,
          certificate ? [catalog.certificate, catalog.until(format.shortDateTime(Date.parse(certificate.not_after)))] : null,
        ]}
      />
    </Section>
  );
}

function NumaNode({ node }: { node: Schema<"NumaNodeView"> }) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.vmForm;
  return (
    <>
      <div>{texts.nodeCpus(node.cpus, node.dedicated_cpus)}</div>
      {node.memory.map(({ pages, booked_mib: allocatedMib, total_mib }) => (
        <div key={pages}>
          {texts.nodeMemory(
            pages === "any" ? catalog.columns.memory : texts.pageSizes[pages],
            format.mib(allocatedMib),
            format.mib(total_mib),
          )}
        </div>
      ))}
    </>
  );
}

function commandsOf(name: string, catalog: Catalog) {
  const host = shellQuote(name);
  return [
    [catalog.does.simulate, `quorate simulate host-failure ${host}`],
    [catalog.does.maintenance, `quorate host maintenance ${host}`],
    [catalog.does.activate, `quorate host activate ${host}`],
    [catalog.does.log, `quorate host log ${host}`],
    [catalog.does.domain, `quorate host set ${host} --failure-domain rack1`],
  ] as const;
}
