// The tables of the addresses of an overlay network, and of the NICs of a physical network or a security group.

import { TableSection } from "../admin/admin-table.tsx";
import { linkColumn, statusColumn } from "../admin/columns.tsx";
import { useCatalog } from "../i18n/index.ts";
import { hostPage, vmPage } from "../page-paths.ts";
import { useSeesSite } from "../session.ts";
import { type AddressView, networkPage, type NicView } from "./networks.ts";
import type { GroupMember } from "./security-groups.ts";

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
  const seesSite = useSeesSite();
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
        linkColumn(catalog.networks.network, (it) => it.network, seesSite && networkPage),
      ]}
    />
  );
}
