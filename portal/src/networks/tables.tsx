// The tables of the addresses of an overlay network, and of the NICs of a physical network or a security group.

import { Table, Tbody, Td, Th, Thead, Tr } from "@patternfly/react-table/dist/esm/components/Table";
import { type ReactNode, useState } from "react";
import { Link } from "wouter";
import { Section } from "../components/page.tsx";
import { SearchBox } from "../components/search-box.tsx";
import { useCatalog } from "../i18n/index.ts";
import { type AddressView, networkPage, type NicView } from "./networks.ts";
import type { GroupMember } from "./security-groups.ts";
import { LinkState } from "./status.tsx";

/** A network can have thousands of NICs. The search finds those that are not shown. */
const ROWS_SHOWN = 100;

interface TableProps<T> {
  label: string;
  rows: readonly T[];
  keyOf: (row: T) => string;
  columns: readonly (readonly [className: string, title: string, cell: (row: T) => ReactNode])[];
}

export function DetailsTable<T>({ label, rows, keyOf, columns }: TableProps<T>) {
  return (
    <Table variant="compact" aria-label={label} className="rows addresses" gridBreakPoint="">
      <Thead>
        <Tr>
          {columns.map(([className, title]) => (
            <Th key={className} className={className}>
              {title}
            </Th>
          ))}
        </Tr>
      </Thead>
      <Tbody>
        {rows.map((row) => (
          <Tr key={keyOf(row)}>
            {columns.map(([className, , cell]) => (
              <Td key={className} tooltip={null} className={className}>
                {cell(row)}
              </Td>
            ))}
          </Tr>
        ))}
      </Tbody>
    </Table>
  );
}

/** Shows the first rows and the number of remaining ones, or nothing if there are no rows. */
export function LimitedTable<T>({ rows, ...table }: TableProps<T>) {
  const catalog = useCatalog();
  if (rows.length === 0) return null;
  return (
    <>
      <DetailsTable {...table} rows={rows.slice(0, ROWS_SHOWN)} />
      {rows.length > ROWS_SHOWN && <p className="aside">{catalog.more(rows.length - ROWS_SHOWN)}</p>}
    </>
  );
}

/** Returns the rows whose values contain every term of `query`. */
export function searchRows<T>(rows: readonly T[], query: string, valuesOf: (row: T) => (string | null)[]): T[] {
  const terms = query.toLowerCase().split(/\s+/);
  return rows.filter((row) => {
    const text = valuesOf(row).join(" ").toLowerCase();
    return terms.every((term) => text.includes(term));
  });
}

interface SearchableProps<T> extends TableProps<T> {
  searchLabel: string;
  /** Returns the searchable values of a row. */
  valuesOf: (row: T) => (string | null)[];
  /** The hint shown when there are no rows. */
  none: string;
}

function SearchableTable<T>({ searchLabel, valuesOf, none, rows, ...table }: SearchableProps<T>) {
  const catalog = useCatalog();
  const [query, setQuery] = useState("");
  const found = searchRows(rows, query, valuesOf);
  return (
    <Section title={table.label}>
      {rows.length > 0 && <SearchBox label={searchLabel} query={query} change={setQuery} />}
      {found.length === 0 && <p className="aside">{rows.length === 0 ? none : catalog.nothingFound}</p>}
      <LimitedTable {...table} rows={found} />
    </Section>
  );
}

export const vmCell = ({ vm_name }: { vm_name: string | null }) =>
  vm_name !== null && <Link href={`/vms/${encodeURIComponent(vm_name)}`}>{vm_name}</Link>;
const nicCell = ({ nic, mac }: AddressView | NicView) => `${nic}, ${mac}`;
export const hostCell = ({ host_name }: { host_name: string | null }) =>
  host_name !== null && <Link href={`/hosts/${encodeURIComponent(host_name)}`}>{host_name}</Link>;

export function Addresses({ addresses }: { addresses: readonly AddressView[] }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const hasIpv6 = addresses.some(({ ipv6 }) => ipv6);
  return (
    <SearchableTable
      label={texts.addresses}
      searchLabel={texts.searchAddresses}
      none={texts.noAddresses}
      rows={addresses}
      keyOf={({ ip }) => ip}
      valuesOf={({ ip, ipv6, mac, vm_name, dns_name, host_name }) => [ip, ipv6, mac, vm_name, dns_name, host_name]}
      columns={[
        ["col-name", catalog.vm, vmCell],
        [hasIpv6 ? "col-dual-stack" : "col-ip", texts.ip, ({ ip, ipv6 }) => [ip, ipv6].filter(Boolean).join("\n")],
        ["col-nic", catalog.nic, nicCell],
        ["col-dns", texts.dnsName, ({ dns_name }) => dns_name],
        ["col-host", catalog.host, hostCell],
      ]}
    />
  );
}

export function Nics({ nics }: { nics: readonly NicView[] }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  return (
    <SearchableTable
      label={texts.nics}
      searchLabel={texts.searchNics}
      none={texts.noNics}
      rows={nics}
      keyOf={({ vm, nic }) => `${vm} ${nic}`}
      valuesOf={({ vm_name, mac, profile, host_name }) => [vm_name, mac, profile, host_name]}
      columns={[
        ["col-name", catalog.vm, vmCell],
        ["col-nic", catalog.nic, nicCell],
        ["col-profile", texts.profile, ({ profile }) => profile],
        ["col-link", texts.link, ({ link_up }) => <LinkState isUp={link_up} />],
        ["col-host", catalog.host, hostCell],
      ]}
    />
  );
}

export function GroupMembers({ nics }: { nics: readonly GroupMember[] }) {
  const catalog = useCatalog();
  return (
    <SearchableTable
      label={catalog.networks.nics}
      searchLabel={catalog.traffic.searchMembers}
      none={catalog.traffic.noMembers}
      rows={nics}
      // A NIC that changes its network at the next start is listed with both networks.
      keyOf={({ vm, nic, network }) => `${vm} ${nic} ${network}`}
      valuesOf={({ vm_name, nic, network }) => [vm_name, nic, network]}
      columns={[
        ["col-name", catalog.vm, vmCell],
        ["col-nic", catalog.nic, ({ nic }) => nic],
        ["col-network", catalog.networks.network, ({ network }) => <Link href={networkPage(network)}>{network}</Link>],
      ]}
    />
  );
}
