// The network page: settings, problems, connectivity check and history, with the DHCP options and addresses of an overlay
// network, or the NICs, profiles and floating IP range of a physical one.

import { useState } from "react";
import { useLocation } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { Commands } from "../components/commands.tsx";
import { History } from "../components/log.tsx";
import { Facts, Section } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { ConnectivityCheck } from "../networks/check.tsx";
import { DetailsPage } from "../networks/details-page.tsx";
import { DhcpOptions } from "../networks/dhcp.tsx";
import { DeleteNetworkDialog, NetworkDialog } from "../networks/dialogs.tsx";
import { FloatingRanges } from "../networks/floating-ranges.tsx";
import { networkApiPath, type NetworkDetails, type NetworkView, type OverlayNetwork, type PhysicalNetwork } from "../networks/networks.ts";
import { Profiles } from "../networks/profiles.tsx";
import { AddressUsage, NetworkProblems } from "../networks/status.tsx";
import { formatHostUplinks } from "../networks/syntax.ts";
import { Addresses, Nics } from "../networks/tables.tsx";
import { shellQuote } from "../sanitize.ts";
import { RequiredGroup } from "../networks/required-group.tsx";

export function NetworkPage({ name }: { name: string }) {
  const texts = useCatalog().networks;
  return (
    <DetailsPage
      name={name}
      of={useItem<NetworkDetails>(networkApiPath(name))}
      notFound={texts.notFound}
      list={["/networks", texts.title]}
      actions={(network) => <Actions network={network} />}
    >
      {(network) => (
        <>
          <NetworkProblems network={network} />
          <div className="sections">
            <div className="columns">
              {network.kind === "overlay" ? <OverlaySettings network={network} /> : <PhysicalSettings network={network} />}
              {network.kind === "overlay" && <DhcpOptions network={network} />}
              <RequiredGroup network={network.name} />
            </div>
            {network.kind === "overlay" ? (
              <Addresses addresses={network.addresses} />
            ) : (
              <>
                <Nics nics={network.nics} />
                <Profiles network={network} />
                <FloatingRanges networks={[network.name]} isOnNetworkPage />
              </>
            )}
            <ConnectivityCheck network={network.name} />
            <History entity={`network/${network.name}`} />
          </div>
        </>
      )}
    </DetailsPage>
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
      <Commands of={commands} />
      {dialog === "edit" && <NetworkDialog network={network} close={close} />}
      {dialog === "delete" && <DeleteNetworkDialog name={network.name} onDeleted={() => go("/networks")} close={close} />}
    </>
  );
}

function OverlaySettings({ network }: { network: OverlayNetwork }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  return (
    <Section title={catalog.machine}>
      <Facts
        of={[
          [texts.kind, texts.kinds.overlay],
          [texts.subnet, network.subnet],
          [texts.ipv6Subnet, network.ipv6_subnet ?? texts.off],
          [texts.usage, <AddressUsage key="usage" of={network} />],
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

function PhysicalSettings({ network }: { network: PhysicalNetwork }) {
  const catalog = useCatalog();
  const texts = catalog.networks;
  return (
    <Section title={catalog.machine}>
      <Facts
        of={[
          [texts.kind, texts.kinds.physical],
          [texts.vlan, network.vlan ?? texts.untagged],
          [texts.uplink, network.uplink ?? texts.clusterInterface],
          [texts.hostUplinks, formatHostUplinks(network.host_uplinks).join(", ") || catalog.none],
          [texts.mtu, network.mtu],
          [texts.required, network.required ? texts.on : texts.off],
        ]}
      />
    </Section>
  );
}
