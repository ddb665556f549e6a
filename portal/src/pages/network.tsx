// The network page: settings, problems, allocated addresses and history.

import { SearchInput } from "@patternfly/react-core/dist/esm/components/SearchInput";
import { Table, Tbody, Td, Th, Thead, Tr } from "@patternfly/react-table/dist/esm/components/Table";
import { useState } from "react";
import { Link, useLocation } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { ApiError } from "../api.ts";
import { Commands } from "../components/commands.tsx";
import { History } from "../components/log.tsx";
import { Facts, Page, Section } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { DeleteNetworkDialog, NetworkDialog } from "../networks/dialogs.tsx";
import { type AddressView, networkApiPath, type NetworkDetails, type NetworkView } from "../networks/networks.ts";
import { AddressUsage, NetworkProblems } from "../networks/status.tsx";
import { shellQuote } from "../sanitize.ts";
import { SEARCH_ID } from "../shell/shortcuts.ts";

/** A network can have thousands of addresses. The search finds those that are not shown. */
const ADDRESSES_SHOWN = 100;

export function NetworkPage({ name }: { name: string }) {
  const catalog = useCatalog();
  const { value: network, error } = useItem<NetworkDetails>(networkApiPath(name));
  if (error instanceof ApiError && error.code === "not-found") {
    return (
      <Page title={name} lead={catalog.networks.notFound}>
        <Link href="/networks">{catalog.networks.title}</Link>
      </Page>
    );
  }
  return (
    <Page title={name} actions={network && <Actions network={network} />}>
      {error && <RequestError error={error} />}
      {network && (
        <>
          <NetworkProblems network={network} />
          <div className="columns">
            <div>
              <Addresses addresses={network.addresses} />
              <History entity={`network/${network.name}`} />
            </div>
            <div>
              <Settings network={network} />
            </div>
          </div>
        </>
      )}
    </Page>
  );
}

function Actions({ network }: { network: NetworkView }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const [, go] = useLocation();
  const [dialog, setDialog] = useState<"edit" | "delete" | null>(null);
  const close = () => setDialog(null);
  const name = shellQuote(network.name);
  const commands = [
    [texts.show, `quorate network show ${name}`],
    [texts.connectVm, `quorate vm hotplug VM --nic id=net1,network=${name}`],
    [texts.delete, `quorate network delete ${name}`],
  ] as const;
  return (
    <>
      <ActionButton variant="secondary" onClick={() => setDialog("edit")}>
        {catalog.actions.change}
      </ActionButton>
      <ActionButton variant="secondary" onClick={() => setDialog("delete")}>
        {texts.delete}
      </ActionButton>
      <Commands of={commands} />
      {dialog === "edit" && <NetworkDialog network={network} close={close} />}
      {dialog === "delete" && <DeleteNetworkDialog name={network.name} onDeleted={() => go("/networks")} close={close} />}
    </>
  );
}

function Settings({ network }: { network: NetworkView }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  return (
    <Section title={catalog.machine}>
      <Facts
        of={[
          [texts.subnet, network.subnet],
          [texts.usage, <AddressUsage key="usage" network={network} />],
          [texts.gateway, network.gateway],
          [texts.domain, network.domain],
          [texts.mtu, network.mtu],
          [texts.nat, network.nat ? texts.on : texts.off],
          [texts.encryption, network.encrypted ? "WireGuard" : texts.off],
          [texts.allow, network.allow.join(", ") || catalog.none],
          ["VNI", network.vni],
        ]}
      />
    </Section>
  );
}

function Addresses({ addresses }: { addresses: readonly AddressView[] }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const [query, setQuery] = useState("");
  const terms = query.toLowerCase().split(/\s+/);
  const found = addresses.filter(({ ip, mac, vm_name, dns_name, host_name }) => {
    const text = [ip, mac, vm_name, dns_name, host_name].join(" ").toLowerCase();
    return terms.every((term) => text.includes(term));
  });
  return (
    <Section title={texts.addresses}>
      {addresses.length > 0 && (
        <div className="search">
          <SearchInput
            searchInputId={SEARCH_ID}
            aria-label={texts.searchAddresses}
            placeholder={texts.searchAddresses}
            value={query}
            onChange={(_, value) => setQuery(value)}
            onClear={() => setQuery("")}
            resetButtonLabel={catalog.clear}
          />
        </div>
      )}
      {found.length === 0 ? (
        <p className="aside">{addresses.length === 0 ? texts.noAddresses : catalog.nothingFound}</p>
      ) : (
        <Table variant="compact" aria-label={texts.addresses} className="rows addresses" gridBreakPoint="">
          <Thead>
            <Tr>
              <Th className="col-name">{catalog.vm}</Th>
              <Th className="col-ip">{texts.ip}</Th>
              <Th className="col-nic">{catalog.nic}</Th>
              <Th className="col-dns">{texts.dnsName}</Th>
              <Th className="col-host">{catalog.host}</Th>
            </Tr>
          </Thead>
          <Tbody>
            {found.slice(0, ADDRESSES_SHOWN).map((address) => (
              <AddressRow key={address.ip} address={address} />
            ))}
          </Tbody>
        </Table>
      )}
      {found.length > ADDRESSES_SHOWN && <p className="aside">{catalog.more(found.length - ADDRESSES_SHOWN)}</p>}
    </Section>
  );
}

function AddressRow({ address: { ip, mac, vm_name, nic, dns_name, host_name } }: { address: AddressView }) {
  return (
    <Tr>
      <Td tooltip={null} className="col-name">
        <Link href={`/vms/${encodeURIComponent(vm_name)}`}>{vm_name}</Link>
      </Td>
      <Td tooltip={null} className="col-ip">
        {ip}
      </Td>
      <Td tooltip={null} className="col-nic">
        {`${nic}, ${mac}`}
      </Td>
      <Td tooltip={null} className="col-dns">
        {dns_name}
      </Td>
      <Td tooltip={null} className="col-host">
        {host_name !== null && <Link href={`/hosts/${encodeURIComponent(host_name)}`}>{host_name}</Link>}
      </Td>
    </Tr>
  );
}
