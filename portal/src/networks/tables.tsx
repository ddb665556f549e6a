// The tables of the addresses of a network, and of the NICs of a physical network or a security group.

import { TableSection } from "../admin/admin-table.tsx";
import { ErrorNotice, linkColumn, statusColumn } from "../admin/columns.tsx";
import { useCatalog } from "../i18n/index.ts";
import { hostPage, vmPage } from "../page-paths.ts";
import { useCanViewSite } from "../session.ts";
import { type AddressView, type AdditionalAddresses, networkPage, type NicView } from "./networks.ts";
import type { GroupMember } from "./security-groups.ts";
import { formatIpv4Cidrs } from "./syntax.ts";

export function Addresses({ addresses }: { addresses: readonly AddressView[] }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  return (
    <TableSection<AddressView>
      id="addresses"
      label={texts.addresses}
      searchLabel={texts.searchAddresses}
      empty={texts.noAddresses}
      rows={addresses}
      keyOf={(it) => it.ip}
      columns={[
        linkColumn(catalog.vm, (it) => it.vm_name, vmPage),
        { title: texts.ip, value: (it) => it.ip },
        addresses.some((it) => it.ipv6) && { title: "IPv6", value: (it) => it.ipv6 },
        { title: catalog.nic, value: (it) => it.nic },
        { title: texts.mac, value: (it) => it.mac },
        { title: texts.dnsName, value: (it) => it.dns_name },
        linkColumn(catalog.host, (it) => it.host_name, hostPage),
      ]}
    />
  );
}

export function AdditionalAddressTable({ nics }: { nics: readonly AdditionalAddresses[] }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  return (
    <TableSection<AdditionalAddresses>
      id="further-addresses"
      label={texts.furtherAddresses}
      rows={nics}
      keyOf={({ vm, nic }) => `${vm} ${nic}`}
      columns={[
        linkColumn(catalog.vm, (it) => it.vm_name, vmPage),
        { title: catalog.nic, value: (it) => it.nic },
        { title: texts.addresses, value: (it) => formatIpv4Cidrs(it.addresses) },
      ]}
    />
  );
}

/** An address is `null` if the range has none for that host. */
export function OutboundAddresses({ byHost }: { byHost: Readonly<Record<string, string | null>> }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  return (
    <TableSection<{ name: string; ip: string | null }>
      id="outbound-addresses"
      label={texts.outboundAddresses}
      rows={Object.entries(byHost).map(([name, ip]) => ({ name, ip }))}
      columns={[linkColumn(catalog.host, (it) => it.name, hostPage), { title: texts.ip, value: (it) => it.ip ?? catalog.none }]}
      notice={(it) => it.ip === null && <ErrorNotice reason={texts.noOutboundAddress} />}
    />
  );
}

export function Nics({ nics }: { nics: readonly NicView[] }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  return (
    <TableSection<NicView>
      id="network-nics"
      label={texts.nics}
      searchLabel={texts.searchNics}
      empty={texts.noNics}
      rows={nics}
      keyOf={({ vm, nic }) => `${vm} ${nic}`}
      columns={[
        linkColumn(catalog.vm, (it) => it.vm_name, vmPage),
        { title: catalog.nic, value: (it) => it.nic },
        { title: texts.mac, value: (it) => it.mac },
        { title: texts.profile, value: (it) => it.profile, filter: true },
        statusColumn(texts.link, (it) => (it.link_up ? ["good", texts.linkUp] : ["idle", texts.linkDown])),
        linkColumn(catalog.host, (it) => it.host_name, hostPage),
      ]}
    />
  );
}

export function GroupMembers({ nics }: { nics: readonly GroupMember[] }) {
  const catalog = useCatalog();
  const canViewSite = useCanViewSite();
  return (
    <TableSection<GroupMember>
      id="group-members"
      label={catalog.networks.nics}
      empty={catalog.traffic.noMembers}
      rows={nics}
      // A NIC that changes its network at the next start is listed with both networks.
      keyOf={({ vm, nic, network }) => `${vm} ${nic} ${network}`}
      columns={[
        linkColumn(catalog.vm, (it) => it.vm_name, vmPage),
        { title: catalog.nic, value: (it) => it.nic },
        linkColumn(catalog.networks.network, (it) => it.network, canViewSite && networkPage),
      ]}
    />
  );
}
