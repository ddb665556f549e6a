// The host list.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { Link, useLocation } from "wouter";
import { useFormat } from "../format.ts";
import { ActionError } from "../actions/action-error.tsx";
import { HostDialog } from "../actions/host-actions.tsx";
import { AddHost } from "../actions/add-host.tsx";
import { CLUSTERS_PAGE } from "../clusters/clusters.ts";
import { pointInTime } from "../point-in-time.ts";
import { Empty } from "../components/empty.tsx";
import { ServerMessage } from "../components/message.tsx";
import { Meter } from "../components/meter.tsx";
import { Page } from "../components/page.tsx";
import { HostState } from "../components/status.tsx";
import type { HostRow } from "../rows.ts";
import { compareNames } from "../search.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { useCatalog, type Catalog } from "../i18n/index.ts";
import { DataTable } from "../components/table/data-table.tsx";
import { clusterPage, hostPage } from "../page-paths.ts";
import { useSession } from "../session.ts";

export function HostsPage() {
  const catalog = useCatalog();
  const hosts = useSignal(site, (it) => it.hosts);
  return (
    <Page title={catalog.hosts} actions={<Actions />}>
      {hosts.size === 1 && <Empty title={catalog.oneHost} text={catalog.secondHost} command="quorate token create --ttl 3h" />}
      <HostTable rows={[...hosts.values()]} />
    </Page>
  );
}

function Actions() {
  const catalog = useCatalog();
  const [, navigate] = useLocation();
  const clustersLink = <Link href={CLUSTERS_PAGE}>{catalog.clusters.title}</Link>;
  if (pointInTime !== null) return clustersLink;
  return (
    <>
      {clustersLink}
      <Button variant="secondary" size="sm" onClick={() => navigate("/rehearse")}>
        {catalog.simulate.title}
      </Button>
      <AddHost />
    </>
  );
}

/** Groups hosts by failure domain; hosts without one come last. */
export function groupByFailureDomain(hosts: Iterable<HostRow>): [domain: string, hosts: HostRow[]][] {
  const domains = Map.groupBy(
    [...hosts].sort((a, b) => compareNames(a.name, b.name)),
    (host) => host.failure_domain,
  );
  return [...domains].sort(([a], [b]) => Number(a === "") - Number(b === "") || compareNames(a, b));
}

export function HostTable({ rows }: { rows: readonly HostRow[] }) {
  const catalog = useCatalog();
  const titles = catalog.columns;
  const format = useFormat();
  const clusters = useSignal(site, (it) => it.clusters);
  const { purpose } = useSession();
  const disabledReason = purpose === "admin" ? undefined : catalog.actions.forbidden[purpose];
  const clusterOf = (host: HostRow) => clusters.get(host.cluster)?.name ?? "";
  const hasFailureDomains = rows.some((host) => host.failure_domain !== "");
  const statusCell = (host: HostRow) => (
    <>
      <HostState status={host.status} />
      {host.busy && <span className="progress">{catalog.busy}</span>}
    </>
  );
  const vcpusCell = (host: HostRow) => catalog.usedOf(format.number(host.used_vcpus), format.number(host.vcpus));
  const memoryCell = ({ used_memory_mib: used, memory_mib: total }: HostRow) => (
    <>
      <Meter used={used} total={total} label={titles.memory} /> {catalog.usedOf(...format.mibOfTotal(used, total))}
    </>
  );
  return (
    <DataTable
      id="hosts"
      label={catalog.hosts}
      rows={rows}
      columns={[
        { title: titles.name, value: (host) => host.name, href: (host) => hostPage(host.name) },
        { title: titles.status, value: (host) => catalog.hostStatus[host.status], cell: statusCell, filter: true },
        clusters.size > 1 && { title: titles.cluster, value: clusterOf, href: (host) => clusterPage(clusterOf(host)), filter: true },
        hasFailureDomains && { title: catalog.failureDomain, value: (host) => host.failure_domain, filter: true },
        { title: catalog.vms, value: (host) => host.vms, format: "number" },
        { title: titles.vcpus, value: (host) => host.used_vcpus, cell: vcpusCell, format: "number" },
        { title: titles.memory, value: (host) => host.used_memory_mib, cell: memoryCell, noWrap: true },
        { title: titles.address, value: (host) => host.address, isSecondary: true },
        { title: catalog.duties, value: (host) => clusterRolesOf(host, catalog).join(", ") },
      ]}
      actions={(host) => {
        const action = host.status === "Maintenance" || host.status === "PreparingForMaintenance" ? "activate" : "maintenance";
        return [
          {
            text: catalog.actions.host[action],
            disabledReason,
            dialog: ({ close }) => <HostDialog row={host} action={action} close={close} />,
          },
        ];
      }}
      notice={(host) => (
        <>
          <ActionError objectKey={`host/${host.id}`} />
          {host.notice && <ServerMessage message={host.notice} />}
        </>
      )}
    />
  );
}

/** The host's roles in the cluster. */
export function clusterRolesOf(host: HostRow, catalog: Catalog): string[] {
  return [host.leads && catalog.leads, host.votes && !host.leads && catalog.votes, host.spm && catalog.spm].filter(
    (role) => role !== false,
  );
}
