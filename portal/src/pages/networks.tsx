// The network list, with address usage and problems.

import { SearchInput } from "@patternfly/react-core/dist/esm/components/SearchInput";
import EditIcon from "@patternfly/react-icons/dist/esm/icons/pencil-alt-icon";
import RemoveIcon from "@patternfly/react-icons/dist/esm/icons/times-icon";
import { useState } from "react";
import { Link } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { Commands } from "../components/commands.tsx";
import { Empty } from "../components/empty.tsx";
import { Entries } from "../components/entries.tsx";
import { Page } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { DeleteNetworkDialog, NetworkDialog } from "../networks/dialogs.tsx";
import { DEFAULT_NETWORK, networkPage, type NetworkView } from "../networks/networks.ts";
import { AddressUsage, NetworkProblems } from "../networks/status.tsx";
import { SEARCH_ID } from "../shell/shortcuts.ts";

export function NetworksPage() {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const networks = useItem<NetworkView[]>("/v1/networks");
  const [query, setQuery] = useState("");
  const [dialogFor, setDialogFor] = useState<{ set: NetworkView | null } | { remove: string } | null>(null);
  const close = () => setDialogFor(null);
  const commands = [
    [texts.list, "quorate network list"],
    [texts.create, "quorate network create NAME"],
  ] as const;
  const actions = (
    <>
      <Commands of={commands} />
      <ActionButton onClick={() => setDialogFor({ set: null })}>{texts.create}</ActionButton>
    </>
  );
  const summaryOf = ({ subnet, nat, encrypted }: NetworkView) =>
    [subnet, nat && "NAT", encrypted ? texts.encrypted : texts.unencrypted].filter(Boolean).join(" · ");
  return (
    <Page title={texts.title} actions={actions}>
      {networks.value?.length === 0 ? (
        <Empty title={texts.noNetworks} text={texts.firstNetwork} command={`quorate network create ${DEFAULT_NETWORK}`} />
      ) : (
        <>
          <div className="search">
            <SearchInput
              searchInputId={SEARCH_ID}
              aria-label={texts.search}
              placeholder={texts.search}
              value={query}
              onChange={(_, value) => setQuery(value)}
              onClear={() => setQuery("")}
              resetButtonLabel={catalog.clear}
            />
          </div>
          <div className="panel">
            <Entries of={networks} query={query} none={texts.noNetworks} text={({ name, subnet }) => `${name} ${subnet}`}>
              {(network) => (
                <li key={network.name}>
                  <Link href={networkPage(network.name)}>{network.name}</Link>
                  <span>{summaryOf(network)}</span>
                  <AddressUsage network={network} />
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
      {dialogFor &&
        ("set" in dialogFor ? (
          <NetworkDialog network={dialogFor.set} close={close} />
        ) : (
          <DeleteNetworkDialog name={dialogFor.remove} close={close} />
        ))}
    </Page>
  );
}
