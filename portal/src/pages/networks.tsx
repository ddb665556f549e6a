// The networks of both kinds, with address usage and problems, the MAC pools, the network roles, and the explanation of a
// connection.

import EditIcon from "@patternfly/react-icons/dist/esm/icons/pencil-alt-icon";
import RemoveIcon from "@patternfly/react-icons/dist/esm/icons/times-icon";
import { useState } from "react";
import { Link } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { Commands } from "../components/commands.tsx";
import { Empty } from "../components/empty.tsx";
import { Entries } from "../components/entries.tsx";
import { Page } from "../components/page.tsx";
import { SearchBox } from "../components/search-box.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { AdoptBridgeDialog, DeleteNetworkDialog, NetworkDialog } from "../networks/dialogs.tsx";
import { ExplainConnection } from "../networks/explain.tsx";
import { INBOUND_PAGE } from "../networks/inbound.ts";
import { MacPools } from "../networks/mac-pools.tsx";
import { DEFAULT_NETWORK, networkPage, type NetworkView, segmentOf } from "../networks/networks.ts";
import { NetworkRoles } from "../networks/roles.tsx";
import { GROUPS_PAGE } from "../networks/security-groups.ts";
import { AddressUsage, NetworkProblems } from "../networks/status.tsx";
import { pointInTime } from "../point-in-time.ts";
import { useSeesSite } from "../session.ts";

export function NetworksPage() {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const networks = useItem<NetworkView[]>("/v1/networks");
  const [query, setQuery] = useState("");
  const [dialogFor, setDialogFor] = useState<{ set: NetworkView | null } | { remove: string } | null>(null);
  const [isAdopting, setAdopting] = useState(false);
  const seesSite = useSeesSite();
  const close = () => setDialogFor(null);
  const commands = [
    [texts.list, "quorate network list"],
    [texts.create, "quorate network create NAME"],
  ] as const;
  const actions = (
    <>
      <Link href={GROUPS_PAGE}>{catalog.traffic.groups}</Link>
      <Link href={INBOUND_PAGE}>{catalog.inbound.title}</Link>
      <Commands of={commands} />
      <ActionButton hideIfDenied variant="secondary" onClick={() => setAdopting(true)}>
        {texts.adoptBridge}
      </ActionButton>
      <ActionButton onClick={() => setDialogFor({ set: null })}>{texts.create}</ActionButton>
    </>
  );
  const summaryOf = (network: NetworkView) => {
    const details =
      network.kind === "overlay"
        ? [network.ipv6_subnet && "IPv6", network.nat && "NAT", network.encrypted ? texts.encrypted : texts.unencrypted]
        : [network.uplink, network.required && texts.isRequired];
    return [texts.kinds[network.kind], segmentOf(network, texts), ...details].filter(Boolean).join(" · ");
  };
  return (
    <Page title={texts.title} actions={actions}>
      {networks.value?.length === 0 ? (
        <Empty title={texts.noNetworks} text={texts.firstNetwork} command={`quorate network create ${DEFAULT_NETWORK}`} />
      ) : (
        <>
          <SearchBox label={texts.search} query={query} change={setQuery} />
          <div className="panel">
            <Entries of={networks} query={query} none={texts.noNetworks} text={(network) => `${network.name} ${summaryOf(network)}`}>
              {(network) => (
                <li key={network.name}>
                  <Link href={networkPage(network.name)}>{network.name}</Link>
                  <span>{summaryOf(network)}</span>
                  {network.kind === "overlay" ? <AddressUsage of={network} /> : <span />}
                  <div>
                    <ActionButton
                      variant="plain"
                      icon={<EditIcon />}
                      aria-label={catalog.actions.changeOf(network.name)}
                      onClick={() => setDialogFor({ set: network })}
                    />
                    <ActionButton
                      variant="plain"
                      icon={<RemoveIcon />}
                      aria-label={catalog.actions.did(texts.delete, network.name)}
                      onClick={() => setDialogFor({ remove: network.name })}
                    />
                  </div>
                  <NetworkProblems network={network} />
                </li>
              )}
            </Entries>
          </div>
        </>
      )}
      {seesSite && <MacPools />}
      {seesSite && <NetworkRoles />}
      {pointInTime === null && <ExplainConnection />}
      {isAdopting && <AdoptBridgeDialog close={() => setAdopting(false)} />}
      {dialogFor &&
        ("set" in dialogFor ? (
          <NetworkDialog network={dialogFor.set} close={close} />
        ) : (
          <DeleteNetworkDialog name={dialogFor.remove} close={close} />
        ))}
    </Page>
  );
}
