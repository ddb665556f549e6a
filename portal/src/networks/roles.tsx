// The subnets that each cluster uses for migration, display and storage traffic.

import { useState } from "react";
import { lastCompletedAction } from "../actions/run-action.ts";
import { TableSection } from "../admin/admin-table.tsx";
import { ErrorNotice, linkColumn } from "../admin/columns.tsx";
import { write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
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
      headerActions={<DialogButton text={texts.setRole} dialog={({ close }) => <RoleDialog editedRole={null} close={close} />} />}
      rows={useLiveResource<NetworkRoleView[]>("/v1/network-roles")}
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
      edit={(it, { close }) => <RoleDialog editedRole={it} close={close} />}
      deletion={{
        warning: (it) => texts.deleteRoleWarning[it.role],
        request: (it) => ({ method: "DELETE", path: rolePath(it.cluster, it.role) }),
      }}
    />
  );
}

function RoleDialog({ editedRole, close }: { editedRole: NetworkRoleView | null; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.hostNetwork;
  const clusters = [...useSignal(site, (it) => it.clusters).values()];
  const [cluster, setCluster] = useState(String(editedRole?.cluster ?? clusters[0]?.id));
  const [role, setRole] = useState(editedRole?.role ?? "migration");
  const [text, setText] = useState(editedRole?.subnet ?? "");
  const subnets = parseHostAddresses(text);
  const subnet = subnets?.length === 1 ? subnets[0] : undefined;
  const title = editedRole ? catalog.actions.changeOf(texts.roleOf(texts.roleNames[role], editedRole.cluster_name)) : texts.setRole;
  return (
    <Dialog
      title={title}
      submitLabel={catalog.actions.save}
      isReady={subnet !== undefined}
      submit={() => write({ method: "PUT", path: rolePath(cluster, role), body: { subnet } }).then(() => lastCompletedAction.set(title))}
      close={close}
    >
      {!editedRole && (
        <div className="side-by-side">
          <Choice
            label={catalog.cluster}
            value={cluster}
            change={setCluster}
            options={clusters.map(({ id, name }) => [String(id), name])}
          />
          <Choice label={texts.role} value={role} change={setRole} options={NETWORK_ROLES.map((it) => [it, texts.roleNames[it]])} />
        </div>
      )}
      <Field
        label={catalog.networks.subnet}
        value={text}
        change={setText}
        help={texts.roleHelp[role]}
        errorMessage={text.trim() !== "" && subnet === undefined && texts.subnetSyntax}
        autoFocus
      />
    </Dialog>
  );
}
