// Role bindings: all on the site, or those that apply to one VM.

import RemoveIcon from "@patternfly/react-icons/dist/esm/icons/times-icon";
import { useState } from "react";
import { Link } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { GrantDialog, RevokeDialog } from "../actions/role.tsx";
import { useItem } from "../item.ts";
import type { DataCenterView } from "../clusters/clusters.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { bindingOf, type RoleAssignment, type ScopeKind } from "../users.ts";
import type { VmRow } from "../rows.ts";
import { useCatalog } from "../i18n/index.ts";
import { Entries } from "./entries.tsx";
import { Section } from "./page.tsx";
import { useProjectOfVm } from "../projects/membership.ts";

export function Roles({ vm, query = "" }: { vm?: VmRow; query?: string }) {
  const texts = useCatalog().users;
  const { value, error } = useItem<RoleAssignment[]>("/v1/role-assignments");
  const cluster = useSignal(site, (it) => vm && it.clusters.get(vm.cluster)?.name);
  const dataCenters = useItem<DataCenterView[]>(vm ? "/v1/data-centers" : null).value;
  const dataCenter = dataCenters?.find((it) => cluster !== undefined && it.clusters.includes(cluster))?.name;
  const project = useProjectOfVm(vm?.id);
  // A project's VM inherits no role from its cluster.
  const parents: Partial<Record<ScopeKind, string | undefined>> = {
    vm: vm?.name,
    ...(project === undefined ? { cluster, data_center: dataCenter } : { project }),
  };
  const applies = ({ scope, object }: RoleAssignment) => !vm || scope === "site" || parents[scope] === object;
  const bindings = { value: value?.filter(applies).map((it) => ({ ...bindingOf(it), assignment: it })) ?? null, error };
  const [dialogFor, setDialogFor] = useState<RoleAssignment | "new" | null>(null);
  const close = () => setDialogFor(null);
  return (
    <Section
      title={texts.roles}
      beside={
        <ActionButton variant="link" isInline onClick={() => setDialogFor("new")}>
          {texts.grantTitle}
        </ActionButton>
      }
    >
      <Entries of={bindings} query={query} none={texts.noRoles} text={texts.binding}>
        {(binding) => (
          <li key={texts.binding(binding)}>
            <span>{texts.who(binding)}</span>
            <span>{texts.roleName(binding.role)}</span>
            {binding.vm && !vm ? (
              <Link href={`/vms/${encodeURIComponent(binding.vm)}`}>{texts.what(binding)}</Link>
            ) : (
              <span>{texts.what(binding)}</span>
            )}
            <div>
              <ActionButton
                variant="plain"
                icon={<RemoveIcon />}
                aria-label={`${texts.revoke}: ${texts.binding(binding)}`}
                onClick={() => setDialogFor(binding.assignment)}
              />
            </div>
          </li>
        )}
      </Entries>
      {dialogFor &&
        (dialogFor === "new" ? <GrantDialog vm={vm?.name} close={close} /> : <RevokeDialog assignment={dialogFor} close={close} />)}
    </Section>
  );
}
