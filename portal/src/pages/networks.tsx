// The networks of all kinds, with address usage and problems, the MAC pools, the network roles, and the explanation of a
// connection.

import { AdminTable } from "../admin/admin-table.tsx";
import { linkColumn } from "../admin/columns.tsx";
import { Commands } from "../components/commands.tsx";
import { Empty } from "../components/empty.tsx";
import { Page } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { AdoptBridgeDialog, NetworkDialog } from "../networks/dialogs.tsx";
import { ExplainConnection } from "../networks/explain.tsx";
import { MacPools } from "../networks/mac-pools.tsx";
import { DEFAULT_NETWORK, kindOf, networkApiPath, networkPage, type NetworkView, segmentOf } from "../networks/networks.ts";
import { NetworkRoles } from "../networks/roles.tsx";
import { AddressUsage, NetworkProblems } from "../networks/status.tsx";
import { pointInTime } from "../point-in-time.ts";
import { shellQuote } from "../sanitize.ts";
import { DialogButton } from "../storage/dialogs.tsx";

export function NetworksPage() {
  const catalog = useCatalog();
  const texts = catalog.networks;
  const commands = [
    [texts.list, "quorate network list"],
    [texts.create, "quorate network create NAME"],
  ] as const;
  const actions = (
    <>
      <Commands commands={commands} />
      <DialogButton variant="secondary" text={texts.adoptBridge} dialog={({ close }) => <AdoptBridgeDialog close={close} />} />
      <DialogButton variant="primary" text={texts.create} dialog={({ close }) => <NetworkDialog network={null} close={close} />} />
    </>
  );
  const encryptionOf = ({ encrypted }: { encrypted: boolean }) => (encrypted ? texts.encrypted : texts.unencrypted);
  const optionsOf = (it: NetworkView) =>
    it.kind === "overlay"
      ? [it.ipv6_subnet && "IPv6", it.nat && "NAT", encryptionOf(it), it.options?.router && texts.routerOf(it.options.router)]
      : [it.layer2 && encryptionOf(it.layer2), it.required && texts.isRequired];
  return (
    <Page title={texts.title} actions={actions}>
      <AdminTable<NetworkView>
        id="networks"
        label={texts.title}
        searchLabel={texts.search}
        rows={useLiveResource<NetworkView[]>("/v1/networks")}
        empty={<Empty title={texts.noNetworks} text={texts.firstNetwork} command={`quorate network create ${DEFAULT_NETWORK}`} />}
        columns={[
          linkColumn(catalog.columns.name, (it) => it.name, networkPage),
          { title: texts.kind, value: (it) => texts.kinds[kindOf(it)], filter: true },
          { title: texts.segment, value: (it) => !it.layer2 && segmentOf(it, texts) },
          { title: texts.uplink, value: (it) => it.kind === "physical" && !it.layer2 && it.uplink },
          { title: texts.mtu, value: (it) => it.mtu, isSecondary: true },
          { title: texts.options, value: (it) => optionsOf(it).filter(Boolean).join(", ") },
          {
            title: texts.usage,
            value: (it) => it.kind === "overlay" && it.used_addresses,
            cell: (it) => it.kind === "overlay" && <AddressUsage usage={it} />,
          },
        ]}
        notice={(it) => it.problems.length > 0 && <NetworkProblems network={it} />}
        edit={(it, { close }) => <NetworkDialog network={it} close={close} />}
        deletion={{
          warning: texts.deleteWarning,
          request: (it) => ({ method: "DELETE", path: networkApiPath(it.name) }),
          command: (it) => `quorate network delete ${shellQuote(it.name)}`,
        }}
      />
      <MacPools />
      <NetworkRoles />
      {pointInTime === null && <ExplainConnection />}
    </Page>
  );
}
