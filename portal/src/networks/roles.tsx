// The subnets that each cluster uses for migration, display and storage traffic.

import EditIcon from "@patternfly/react-icons/dist/esm/icons/pencil-alt-icon";
import RemoveIcon from "@patternfly/react-icons/dist/esm/icons/times-icon";
import { useState } from "react";
import { ActionButton } from "../actions/action-button.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { write } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Entries } from "../components/entries.tsx";
import { Choice, Field } from "../components/field.tsx";
import { Section } from "../components/page.tsx";
import { StatusIcon } from "../components/status.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { NETWORK_ROLES, type NetworkRole, type NetworkRoleView } from "./host-config.ts";
import { parseHostAddresses } from "./syntax.ts";

const rolePath = (cluster: number | string, role: NetworkRole) => `/v1/clusters/${cluster}/network-roles/${role}`;

/** Reading the network roles needs a role on the site. */
export function NetworkRoles() {
  const catalog = useCatalog();
  const texts = catalog.hostNetwork;
  const roles = useItem<NetworkRoleView[]>("/v1/network-roles");
  const [dialogFor, setDialogFor] = useState<{ set: NetworkRoleView | null } | { remove: NetworkRoleView } | null>(null);
  const close = () => setDialogFor(null);
  const nameOf = ({ role, cluster_name }: NetworkRoleView) => texts.roleOf(texts.roleNames[role], cluster_name);
  const remove = async (removed: NetworkRoleView) => {
    await write({ method: "DELETE", path: rolePath(removed.cluster, removed.role) });
    lastCompletedAction.set(catalog.actions.did(catalog.networks.delete, nameOf(removed)));
  };
  return (
    <Section
      title={texts.networkRoles}
      beside={
        <ActionButton hideIfDenied variant="link" isInline onClick={() => setDialogFor({ set: null })}>
          {texts.setRole}
        </ActionButton>
      }
    >
      <div className="network-roles">
        <Entries of={roles} none={texts.noRoles} text={nameOf}>
          {(entry) => (
            <li key={`${entry.cluster} ${entry.role}`}>
              <span>{catalog.networks.cluster(entry.cluster_name)}</span>
              <span>{texts.roleNames[entry.role]}</span>
              <span>{entry.subnet}</span>
              <div>
                <ActionButton
                  hideIfDenied
                  variant="plain"
                  icon={<EditIcon />}
                  aria-label={catalog.actions.changeOf(nameOf(entry))}
                  onClick={() => setDialogFor({ set: entry })}
                />
                <ActionButton
                  hideIfDenied
                  variant="plain"
                  icon={<RemoveIcon />}
                  aria-label={catalog.actions.did(catalog.networks.delete, nameOf(entry))}
                  onClick={() => setDialogFor({ remove: entry })}
                />
              </div>
              {entry.hosts_without_address.length > 0 && (
                <p className="banner network-problem">
                  <StatusIcon tone="bad" />
                  <span>{texts.hostsWithoutAddress(entry.hosts_without_address.join(", "))}</span>
                </p>
              )}
            </li>
          )}
        </Entries>
      </div>
      {dialogFor &&
        ("set" in dialogFor ? (
          <RoleDialog edited={dialogFor.set} close={close} />
        ) : (
          <Dialog
            title={catalog.actions.confirm(catalog.networks.delete, nameOf(dialogFor.remove))}
            does={catalog.networks.delete}
            isLossy
            submit={() => remove(dialogFor.remove)}
            close={close}
          >
            <p>{texts.deleteRoleWarning[dialogFor.remove.role]}</p>
          </Dialog>
        ))}
    </Section>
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
