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
  const terms = query.toLowerCase().split(/\s+/);
  const found = rows.filter((row) => {
    const text = valuesOf(row).join(" ").toLowerCase();
    return terms.every((term) => text.includes(term));
  });
  return (
    <Section title={table.label}>
      {rows.length > 0 && <SearchBox label={searchLabel} query={query} change={setQuery} />}
      {found.length === 0 ? (
        <p className="aside">{rows.length === 0 ? none : catalog.nothingFound}</p>
      ) : (
        <DetailsTable {...table} rows={found.slice(0, ROWS_SHOWN)} />
      )}
      {found.length > ROWS_SHOWN && <p className="aside">{catalog.more(found.length - ROWS_SHOWN)}</p>}
    </Section>
  );
}

type Row = AddressView | NicView;

const vmCell = ({ vm_name }: Row | GroupMember) => <Link href={`/vms/${encodeURIComponent(vm_name)}`}>{vm_name}</Link>;
const nicCell = ({ nic, mac }: Row) => `${nic}, ${mac}`;
const hostCell = ({ host_name }: Row) => host_name !== null && <Link href={`/hosts/${encodeURIComponent(host_name)}`}>{host_name}</Link>;

export function Addresses({ addresses }: { addresses: readonly AddressView[] }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  return (
    <SearchableTable
      label={texts.addresses}
      searchLabel={texts.searchAddresses}
      none={texts.noAddresses}
      rows={addresses}
      keyOf={({ ip }) => ip}
      valuesOf={({ ip, mac, vm_name, dns_name, host_name }) => [ip, mac, vm_name, dns_name, host_name]}
      columns={[
        ["col-name", catalog.vm, vmCell],
        ["col-ip", texts.ip, ({ ip }) => ip],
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
