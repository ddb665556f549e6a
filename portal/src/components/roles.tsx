// Role bindings: all on the site, or those that apply to one VM.

import RemoveIcon from "@patternfly/react-icons/dist/esm/icons/times-icon";
import { useState } from "react";
import { Link } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { GrantDialog, RevokeDialog } from "../actions/role.tsx";
import { useItem } from "../item.ts";
import type { RoleBinding, ScopedRoleBinding } from "../users.ts";
import type { VmRow } from "../rows.ts";
import { useCatalog } from "../i18n/index.ts";
import { Entries } from "./entries.tsx";
import { Section } from "./page.tsx";

export function Roles({ vm, query = "" }: { vm?: VmRow; query?: string }) {
  const texts = useCatalog().users;
  const general = useItem<RoleBinding[]>(vm ? `/v1/roles?vm=${vm.id}` : "/v1/roles");
  const onStorage = useItem<ScopedRoleBinding[]>(vm ? null : "/v1/storage-roles");
  const more = vm ? [] : onStorage.value;
  const value: ScopedRoleBinding[] | null = general.value && more && [...general.value, ...more];
  const bindings = { value, error: general.error ?? onStorage.error };
  const [dialogFor, setDialogFor] = useState<ScopedRoleBinding | "new" | null>(null);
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
            <span>{texts.roleNames[binding.role]}</span>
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
                onClick={() => setDialogFor(binding)}
              />
            </div>
          </li>
        )}
      </Entries>
      {dialogFor &&
        (dialogFor === "new" ? <GrantDialog vm={vm?.name} close={close} /> : <RevokeDialog binding={dialogFor} close={close} />)}
    </Section>
  );
}
