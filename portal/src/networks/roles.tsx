// The subnets that each cluster uses for migration, display and storage traffic.

import { useState } from "react";
import { lastCompletedAction } from "../actions/run-action.ts";
import { TableSection } from "../admin/admin-table.tsx";
import { ErrorNotice, linkColumn } from "../admin/columns.tsx";
import { write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { clusterPage } from "../page-paths.ts";
import { useSignal } from "../signal.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import { site } from "../stream.ts";
import { NETWORK_ROLES, type NetworkRole, type NetworkRoleView } from "./host-config.ts";
import { parseHostAddresses } from "./syntax.ts";

const rolePath = (cluster: number | string, role: NetworkRole) => `/v1/clusters/${cluster}/network-roles/${role}`;

/** Reading the network roles needs a role on the site. */
export function NetworkRoles() {
  const catalog = useCatalog();
  const texts = catalog.hostNetwork;
  return (
    <TableSection<NetworkRoleView>
      id="network-roles"
      label={texts.networkRoles}
      beside={<DialogButton text={texts.setRole} dialog={({ close }) => <RoleDialog edited={null} close={close} />} />}
      rows={useItem<NetworkRoleView[]>("/v1/network-roles")}
      empty={texts.noRoles}
      nameOf={(it) => texts.roleOf(texts.roleNames[it.role], it.cluster_name)}
      columns={[
        linkColumn(catalog.cluster, (it) => it.cluster_name, clusterPage),
        { title: texts.role, value: (it) => texts.roleNames[it.role] },
        { title: catalog.networks.subnet, value: (it) => it.subnet },
      ]}
      notice={({ hosts_without_address: hosts }) =>
        hosts.length > 0 && <ErrorNotice reason={texts.hostsWithoutAddress(hosts.join(", "))} />
      }
      edit={(it, { close }) => <RoleDialog edited={it} close={close} />}
      deletion={{
        warning: (it) => texts.deleteRoleWarning[it.role],
        request: (it) => ({ method: "DELETE", path: rolePath(it.cluster, it.role) }),
      }}
    />
  );
}

function RoleDialog({ edited, close }: { edited: NetworkRoleView | null; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.hostNetwork;
  const clusters = [...useSignal(site, (it) => it.clusters).values()];
  const [cluster, setCluster] = useState(String(edited?.cluster ?? clusters[0]?.id));
  const [role, setRole] = useState(edited?.role ?? "migration");
  const [text, setText] = useState(edited?.subnet ?? "");
  const subnets = parseHostAddresses(text);
  const subnet = subnets?.length === 1 ? subnets[0] : undefined;
  const title = edited ? catalog.actions.changeOf(texts.roleOf(texts.roleNames[role], edited.cluster_name)) : texts.setRole;
  return (
    <Dialog
      title={title}
      does={catalog.actions.save}
      isReady={subnet !== undefined}
      submit={() => write({ method: "PUT", path: rolePath(cluster, role), body: { subnet } }).then(() => lastCompletedAction.set(title))}
      close={close}
    >
      {!edited && (
        <div className="side-by-side">
          <Choice label={catalog.cluster} value={cluster} change={setCluster} of={clusters.map(({ id, name }) => [String(id), name])} />
          <Choice label={texts.role} value={role} change={setRole} of={NETWORK_ROLES.map((it) => [it, texts.roleNames[it]])} />
        </div>
      )}
      <Field
        label={catalog.networks.subnet}
        value={text}
        change={setText}
        means={texts.roleHelp[role]}
        syntaxError={text.trim() !== "" && subnet === undefined && texts.subnetSyntax}
        autoFocus
      />
    </Dialog>
  );
}
