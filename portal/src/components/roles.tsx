// Role bindings: all on the site, or those that apply to one VM.

import { argumentsOf, GrantDialog } from "../actions/role.tsx";
import { TableSection } from "../admin/admin-table.tsx";
import { useLiveResource } from "../item.ts";
import type { DataCenterView } from "../clusters/clusters.ts";
import { networkPage } from "../networks/networks.ts";
import { clusterPage, domainPage, projectPage, vmPage } from "../page-paths.ts";
import { useSignal } from "../signal.ts";
import { DialogButton } from "../storage/dialogs.tsx";
import { site } from "../stream.ts";
import { bindingOf, type RoleAssignment, type ScopeKind } from "../users.ts";
import type { VmRow } from "../rows.ts";
import { useCatalog } from "../i18n/index.ts";
import { useProjectOfVm } from "../projects/membership.ts";

const PAGES: Partial<Record<ScopeKind, (name: string) => string>> = {
  vm: vmPage,
  cluster: clusterPage,
  project: projectPage,
  storage: domainPage,
  network: networkPage,
};

export function Roles({ vm }: { vm?: VmRow }) {
  const texts = useCatalog().users;
  const { value, error } = useLiveResource<RoleAssignment[]>("/v1/role-assignments");
  const cluster = useSignal(site, (it) => vm && it.clusters.get(vm.cluster)?.name);
  const dataCenters = useLiveResource<DataCenterView[]>(vm ? "/v1/data-centers" : null).value;
  const dataCenter = dataCenters?.find((it) => cluster !== undefined && it.clusters.includes(cluster))?.name;
  const project = useProjectOfVm(vm?.id);
  // A project's VM inherits no role from its cluster.
  const parents: Partial<Record<ScopeKind, string | undefined>> = {
    vm: vm?.name,
    ...(project === undefined ? { cluster, data_center: dataCenter } : { project }),
  };
  const applies = ({ scope, object }: RoleAssignment) => !vm || scope === "site" || parents[scope] === object;
  const bindings = { value: value?.filter(applies).map((it) => ({ ...bindingOf(it), assignment: it })) ?? null, error };
  return (
    <TableSection
      id="permissions"
      label={texts.roles}
      headerActions={<DialogButton text={texts.grantTitle} dialog={({ close }) => <GrantDialog vm={vm?.name} close={close} />} />}
      rows={bindings}
      empty={texts.noRoles}
      nameOf={(it) => texts.binding(it)}
      columns={[
        { title: texts.holder, value: (it) => texts.who(it) },
        { title: texts.role, value: (it) => texts.roleName(it.role), filter: true },
        { title: texts.on, value: (it) => texts.what(it), href: ({ assignment: { scope, object } }) => object && PAGES[scope]?.(object) },
      ]}
      deletion={{
        text: texts.revoke,
        warning: texts.revokeHelp,
        request: (it) => ({ method: "POST", path: "/v1/role-assignments/revoke", body: it.assignment }),
        command: (it) => `quorate role revoke ${argumentsOf(it.assignment)}`,
      }}
    />
  );
}
