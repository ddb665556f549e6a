// The host list, grouped by failure domain.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { Table, Tbody, Td, Th, Thead, Tr } from "@patternfly/react-table/dist/esm/components/Table";
import { Fragment } from "react";
import { Link, useLocation } from "wouter";
import { useFormat } from "../format.ts";
import { AddHost } from "../doing/add-host.tsx";
import { moment } from "../moment.ts";
import { useArrows } from "../parts/arrows.ts";
import { Empty } from "../parts/empty.tsx";
import { HostMessage } from "../parts/message.tsx";
import { Meter } from "../parts/meter.tsx";
import { Page } from "../parts/page.tsx";
import { HostState } from "../parts/status.tsx";
import type { HostRow } from "../rows.ts";
import { byName } from "../search.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { useWords, type Words } from "../words/index.ts";

const COLUMNS = 7;

export function HostsPage() {
  const words = useWords();
  const hosts = useSignal(site, (it) => it.hosts);
  const sorted = domainsOf(hosts.values());
  const arrows = useArrows();
  return (
    <Page title={words.hosts} actions={<Actions />}>
      {hosts.size === 1 && <Empty title={words.oneHost} text={words.secondHost} command="quorate token create --ttl 3h" />}
      <div onKeyDown={arrows}>
        <Table variant="compact" aria-label={words.hosts} className="rows by-domain" gridBreakPoint="">
          <Thead>
            <Tr>
              <Th className="col-name">{words.columns.name}</Th>
              <Th className="col-status">{words.columns.status}</Th>
              <Th className="col-vms number">{words.vms}</Th>
              <Th className="col-taken number">{words.columns.vcpus}</Th>
              <Th className="col-room">{words.columns.memory}</Th>
              <Th className="col-address">{words.columns.address}</Th>
              <Th className="col-duties">{words.duties}</Th>
            </Tr>
          </Thead>
          {sorted.map(([domain, rows]) => (
            <Tbody key={domain}>
              {sorted.length > 1 && (
                <Tr className="group">
                  <Th colSpan={COLUMNS} scope="rowgroup">
                    {domain === "" ? words.noDomain : domain}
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
  const words = useWords();
  const [, go] = useLocation();
  if (moment !== null) return null;
  return (
    <>
      <Button variant="secondary" size="sm" onClick={() => go("/rehearse")}>
        {words.rehearse.title}
      </Button>
      <AddHost />
    </>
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
  const words = useWords();
  const format = useFormat();
  const memory = words.usedOf(...format.mibOf(host.used_memory_mib, host.memory_mib));
  return (
    <Fragment>
      <Tr className={host.notice ? "noticed" : ""}>
        <Td tooltip={null} className="col-name" dataLabel={words.columns.name}>
          <Link href={`/hosts/${encodeURIComponent(host.name)}`}>{host.name}</Link>
        </Td>
        <Td tooltip={null} className="col-status" dataLabel={words.columns.status}>
          <HostState status={host.status} />
          {host.busy && <span className="progress">{words.busy}</span>}
        </Td>
        <Td tooltip={null} className="col-vms number" dataLabel={words.vms} data-unit={words.units.vms(host.vms)}>
          {format.number(host.vms)}
        </Td>
        <Td tooltip={null} className="col-taken number" dataLabel={words.columns.vcpus} data-unit={words.units.vcpus(host.vcpus)}>
          {words.usedOf(format.number(host.used_vcpus), format.number(host.vcpus))}
        </Td>
        <Td tooltip={null} className="col-room" dataLabel={words.columns.memory}>
          <Meter used={host.used_memory_mib} all={host.memory_mib} label={words.columns.memory} />
          <span>{memory}</span>
        </Td>
        <Td tooltip={null} className="col-address" dataLabel={words.columns.address}>
          {host.address}
        </Td>
        <Td tooltip={null} className="col-duties" dataLabel={words.duties}>
          {dutiesOf(host, words).join(", ")}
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
export function dutiesOf(host: HostRow, words: Words): string[] {
  return [host.leads && words.leads, host.votes && !host.leads && words.votes, host.spm && words.spm].filter((duty) => duty !== false);
}
