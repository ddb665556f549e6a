// The network page: settings, problems, connectivity check and history, with the DHCP options and addresses of an overlay
// network, or the NICs and profiles of a layer 2 overlay or a physical network.

import { Fragment, useState } from "react";
import { Link, useLocation } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { Commands } from "../components/commands.tsx";
import { EventHistory } from "../components/log.tsx";
import { Facts, Section } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { ConnectivityCheck } from "../networks/check.tsx";
import { DetailsPage } from "../networks/details-page.tsx";
import { DhcpOptions } from "../networks/dhcp.tsx";
import { DeleteNetworkDialog, NetworkDialog } from "../networks/dialogs.tsx";
import { FloatingRanges } from "../networks/floating-ranges.tsx";
import {
  kindOf,
  networkApiPath,
  type NetworkDetails,
  networkPage,
  type NetworkView,
  type OverlayNetwork,
  type PhysicalNetwork,
} from "../networks/networks.ts";
import { Profiles } from "../networks/profiles.tsx";
import { AddressUsage, NetworkProblems } from "../networks/status.tsx";
import { formatAddressRange, formatHostUplinks } from "../networks/syntax.ts";
import { Addresses, AdditionalAddressTable, Nics, OutboundAddresses } from "../networks/tables.tsx";
import { shellQuote } from "../sanitize.ts";
import { RequiredGroup } from "../networks/required-group.tsx";

export function NetworkPage({ name }: { name: string }) {
  const texts = useCatalog().networks;
  return (
    <DetailsPage
      name={name}
      resource={useLiveResource<NetworkDetails>(networkApiPath(name))}
      notFound={texts.notFound}
      list={["/networks", texts.title]}
      actions={(network) => <Actions network={network} />}
    >
      {(network) => (
        <>
          <NetworkProblems network={network} />
          <div className="sections">
            <div className="columns">
              {network.kind === "overlay" ? (
                <OverlaySettings network={network} routed={network.routed_networks ?? []} />
              ) : (
                <PhysicalSettings network={network} />
              )}
              {network.kind === "overlay" && <DhcpOptions network={network} />}
              <RequiredGroup network={network.name} />
            </div>
            {network.kind === "overlay" ? (
              <Addresses addresses={network.addresses} />
            ) : (
              <>
                <Nics nics={network.nics} />
                <Profiles network={network} />
                {!network.layer2 && <FloatingRanges networks={[network.name]} isOnNetworkPage />}
              </>
            )}
            {network.further_addresses && <AdditionalAddressTable nics={network.further_addresses} />}
            {network.host_outbound_addresses && <OutboundAddresses byHost={network.host_outbound_addresses} />}
            <ConnectivityCheck network={network.name} />
            <EventHistory entity={`network/${network.name}`} />
          </div>
        </>
      )}
    </DetailsPage>
  );
}

function Actions({ network }: { network: NetworkView }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const [, navigate] = useLocation();
  const [dialog, setDialog] = useState<"edit" | "delete" | null>(null);
  const close = () => setDialog(null);
  const name = shellQuote(network.name);
  const commands = [
    [texts.show, `quorate network show ${name}`],
    [texts.check, `quorate network check ${name}`],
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
      <Commands commands={commands} />
      {dialog === "edit" && <NetworkDialog network={network} close={close} />}
      {dialog === "delete" && <DeleteNetworkDialog name={network.name} onDeleted={() => navigate("/networks")} close={close} />}
    </>
  );
}

function OverlaySettings({ network, routed }: { network: OverlayNetwork; routed: readonly string[] }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const { router, outbound_addresses, outbound_ipv6 } = network.options ?? {};
  const routedLinks = routed.map((name, index) => (
    <Fragment key={name}>
      {index > 0 && ", "}
      <Link href={networkPage(name)}>{name}</Link>
    </Fragment>
  ));
  return (
    <Section title={catalog.machine}>
      <Facts
        entries={[
          [texts.kind, texts.kinds.overlay],
          [texts.subnet, network.subnet],
          [texts.ipv6Subnet, network.ipv6_subnet ?? texts.off],
          [texts.usage, <AddressUsage key="usage" usage={network} />],
          [texts.gateway, network.gateway],
          [texts.domain, network.domain],
          [texts.mtu, network.mtu],
          [texts.nat, network.nat ? texts.on : texts.off],
          network.nat || outbound_addresses
            ? [texts.outboundAddresses, outbound_addresses ? formatAddressRange(outbound_addresses) : texts.hostAddresses]
            : null,
          network.ipv6_subnet ? [texts.outboundIpv6, outbound_ipv6 ? texts.on : texts.off] : null,
          [texts.router, router ?? catalog.none],
          router ? [texts.routedNetworks, routed.length > 0 ? routedLinks : catalog.none] : null,
          [texts.encryption, network.encrypted ? "WireGuard" : texts.off],
          [texts.allow, network.allow.join(", ") || catalog.none],
          ["VNI", network.vni],
        ]}
      />
    </Section>
  );
}

function PhysicalSettings({ network }: { network: PhysicalNetwork }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const transport: [string, string | number][] = network.layer2
    ? [[texts.encryption, network.layer2.encrypted ? "WireGuard" : texts.off]]
    : [
        [texts.vlan, network.vlan ?? texts.untagged],
        [texts.uplink, network.uplink ?? texts.clusterInterface],
        [texts.hostUplinks, formatHostUplinks(network.host_uplinks).join(", ") || catalog.none],
      ];
  return (
    <Section title={catalog.machine}>
      <Facts
        entries={[
          [texts.kind, texts.kinds[kindOf(network)]],
          ...transport,
          [texts.mtu, network.mtu],
          [texts.required, network.required ? texts.on : texts.off],
        ]}
      />
    </Section>
  );
}
