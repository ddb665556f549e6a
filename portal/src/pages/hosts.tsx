// The host list, grouped by cluster and failure domain.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { Table, Tbody, Td, Th, Thead, Tr } from "@patternfly/react-table/dist/esm/components/Table";
import { Fragment } from "react";
import { Link, useLocation } from "wouter";
import { useFormat } from "../format.ts";
import { AddHost } from "../actions/add-host.tsx";
import { CLUSTERS_PAGE } from "../clusters/clusters.ts";
import { pointInTime } from "../point-in-time.ts";
import { useArrowKeys } from "../components/arrow-keys.ts";
import { Empty } from "../components/empty.tsx";
import { HostMessage } from "../components/message.tsx";
import { Meter } from "../components/meter.tsx";
import { Page } from "../components/page.tsx";
import { HostState } from "../components/status.tsx";
import type { HostRow } from "../rows.ts";
import { byName } from "../search.ts";
import { useSignal } from "../signal.ts";
import type { Site } from "../site.ts";
import { site } from "../stream.ts";
import { useCatalog, type Catalog } from "../i18n/index.ts";

const COLUMNS = 7;

export function HostsPage() {
  const catalog = useCatalog();
  const hosts = useSignal(site, (it) => it.hosts);
  const clusters = useSignal(site, (it) => it.clusters);
  const groups = groupsOf(hosts, clusters, catalog);
  const arrows = useArrowKeys();
  return (
    <Page title={catalog.hosts} actions={<Actions />}>
      {hosts.size === 1 && <Empty title={catalog.oneHost} text={catalog.secondHost} command="quorate token create --ttl 3h" />}
      <div onKeyDown={arrows}>
        <Table variant="compact" aria-label={catalog.hosts} className="rows by-domain" gridBreakPoint="">
          <Thead>
            <Tr>
              <Th className="col-name">{catalog.columns.name}</Th>
              <Th className="col-status">{catalog.columns.status}</Th>
              <Th className="col-vms number">{catalog.vms}</Th>
              <Th className="col-taken number">{catalog.columns.vcpus}</Th>
              <Th className="col-room">{catalog.columns.memory}</Th>
              <Th className="col-address">{catalog.columns.address}</Th>
              <Th className="col-duties">{catalog.duties}</Th>
            </Tr>
          </Thead>
          {groups.map(([heading, rows]) => (
            <Tbody key={heading}>
              {heading !== "" && (
                <Tr className="group">
                  <Th colSpan={COLUMNS} scope="rowgroup">
                    {heading}
                  </Th>
                </Tr>
              )}
              {rows.map((host) => (
                <Row key={host.id} host={host} />
              ))}
            </Tbody>
          ))}
        </Table>
      </div>
    </Page>
  );
}

function Actions() {
  const catalog = useCatalog();
  const [, go] = useLocation();
  const clusters = <Link href={CLUSTERS_PAGE}>{catalog.clusters.title}</Link>;
  if (pointInTime !== null) return clusters;
  return (
    <>
      {clusters}
      <Button variant="secondary" size="sm" onClick={() => go("/rehearse")}>
        {catalog.simulate.title}
      </Button>
      <AddHost />
    </>
  );
}

/** A heading names the cluster if the site has several, and the failure domain if the cluster has several. */
function groupsOf(hosts: Site["hosts"], clusters: Site["clusters"], catalog: Catalog): [heading: string, hosts: HostRow[]][] {
  const byCluster = Map.groupBy(hosts.values(), ({ cluster }) => clusters.get(cluster)?.name ?? String(cluster));
  const sorted = [...byCluster].sort(([a], [b]) => byName(a, b));
  return sorted.flatMap(([cluster, members]) =>
    domainsOf(members).map(([domain, rows], _, domains): [string, HostRow[]] => {
      const parts = [clusters.size > 1 && catalog.networks.cluster(cluster), domains.length > 1 && (domain || catalog.noDomain)];
      return [parts.filter(Boolean).join(" · "), rows];
    }),
  );
}

/** Groups hosts by failure domain; hosts without one come last. */
export function domainsOf(hosts: Iterable<HostRow>): [domain: string, hosts: HostRow[]][] {
  const domains = Map.groupBy(
    [...hosts].sort((a, b) => byName(a.name, b.name)),
    (host) => host.failure_domain,
  );
  return [...domains].sort(([a], [b]) => Number(a === "") - Number(b === "") || byName(a, b));
}

function Row({ host }: { host: HostRow }) {
  const catalog = useCatalog();
  const format = useFormat();
  const memory = catalog.usedOf(...format.mibOf(host.used_memory_mib, host.memory_mib));
  return (
    <Fragment>
      <Tr className={host.notice ? "noticed" : ""}>
        <Td tooltip={null} className="col-name" dataLabel={catalog.columns.name}>
          <Link href={`/hosts/${encodeURIComponent(host.name)}`}>{host.name}</Link>
        </Td>
        <Td tooltip={null} className="col-status" dataLabel={catalog.columns.status}>
          <HostState status={host.status} />
          {host.busy && <span className="progress">{catalog.busy}</span>}
        </Td>
        <Td tooltip={null} className="col-vms number" dataLabel={catalog.vms} data-unit={catalog.units.vms(host.vms)}>
          {format.number(host.vms)}
        </Td>
        <Td tooltip={null} className="col-taken number" dataLabel={catalog.columns.vcpus} data-unit={catalog.units.vcpus(host.vcpus)}>
          {catalog.usedOf(format.number(host.used_vcpus), format.number(host.vcpus))}
        </Td>
        <Td tooltip={null} className="col-room" dataLabel={catalog.columns.memory}>
          <Meter used={host.used_memory_mib} all={host.memory_mib} label={catalog.columns.memory} />
          <span>{memory}</span>
        </Td>
        <Td tooltip={null} className="col-address" dataLabel={catalog.columns.address}>
          {host.address}
        </Td>
        <Td tooltip={null} className="col-duties" dataLabel={catalog.duties}>
          {clusterRolesOf(host, catalog).join(", ")}
        </Td>
      </Tr>
      {host.notice && (
        <Tr className="notice">
          <Td colSpan={COLUMNS}>
            <HostMessage message={host.notice} />
          </Td>
        </Tr>
      )}
    </Fragment>
  );
}

/** The host's roles in the cluster. */
export function clusterRolesOf(host: HostRow, catalog: Catalog): string[] {
  return [host.leads && catalog.leads, host.votes && !host.leads && catalog.votes, host.spm && catalog.spm].filter(
    (duty) => duty !== false,
  );
}
