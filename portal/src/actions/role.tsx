// Dialogs for granting and revoking a role.

import { useState } from "react";
import { type WriteRequest, write } from "../api.ts";
import { shellQuote } from "../sanitize.ts";
import { useItem } from "../item.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { RequestError } from "../components/request-error.tsx";
import { type Role, ROLES, type ScopedRoleBinding, type UserView } from "../users.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { useCatalog } from "../i18n/index.ts";
import { lastCompletedAction } from "./run-action.ts";
import { useDryRun } from "./dry-run.tsx";

/** The API collections whose members have a separate `roles` route. */
const COLLECTIONS = { storage: "storage", template: "templates", pool: "pools" } as const;
const STORAGE_SCOPES = ["storage", "template", "pool"] as const;
type Scope = "vm" | "cluster" | "site" | (typeof STORAGE_SCOPES)[number];

/** Sets the role of the binding's user or group, or revokes it with `null`. */
function requestOf(binding: ScopedRoleBinding, role: Role | null): WriteRequest {
  const scope = STORAGE_SCOPES.find((it) => binding[it]);
  if (!scope) return { method: "PUT", path: "/v1/roles", body: { ...binding, role } };
  const path = `/v1/${COLLECTIONS[scope]}/${encodeURIComponent(binding[scope] ?? "")}/roles`;
  return { method: "PUT", path, body: { role, user: binding.user, group: binding.group } };
}

function optionsOf(binding: ScopedRoleBinding): string {
  return (["user", "group", "cluster", "vm", ...STORAGE_SCOPES] as const)
    .flatMap((key) => (binding[key] ? `--${key} ${shellQuote(binding[key])}` : []))
    .join(" ");
}

/** If `vm` is set, the scope is fixed to that VM. */
export function GrantDialog({ vm, close }: { vm: string | undefined; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.users;
  const { vms, clusters } = useSignal(site);
  const users = useItem<UserView[]>("/v1/users").value ?? [];
  const [kind, setKind] = useState<"user" | "group">("user");
  const [who, setWho] = useState("");
  const [role, setRole] = useState<Role>("operator");
  const [scope, setScope] = useState<Scope>("vm");
  const [what, setWhat] = useState(vm ?? "");
  const binding: ScopedRoleBinding = { role, [kind]: who.trim(), ...(scope !== "site" && { [scope]: what.trim() }) };
  const isWhole = Object.values(binding).every(Boolean);
  const { error } = useDryRun(isWhole ? requestOf(binding, role) : null);
  const storageScope = STORAGE_SCOPES.find((it) => it === scope);
  const stored = useItem<{ name: string }[]>(storageScope ? `/v1/${COLLECTIONS[storageScope]}` : null).value ?? [];
  const things: { name: string }[] = storageScope ? stored : [...(scope === "vm" ? vms : clusters).values()];
  const means = storageScope ? texts.storageRoleMeans[storageScope] : texts.roleMeans;
  const labels = { vm: catalog.vm, cluster: catalog.cluster, ...texts.storageScopes };
  return (
    <Dialog
      title={texts.grantTitle}
      does={texts.grant}
      isReady={isWhole}
      {...(isWhole && { command: `quorate role grant ${role} ${optionsOf(binding)}` })}
      submit={() => write(requestOf(binding, role)).then(() => lastCompletedAction.set(texts.binding(binding)))}
      close={close}
    >
      <Choice
        label={texts.to}
        value={kind}
        change={setKind}
        of={[
          ["user", texts.user],
          ["group", texts.group],
        ]}
      />
      <Field
        label={catalog.columns.name}
        value={who}
        change={setWho}
        means={texts.nameMeans}
        known={users.flatMap((user) => (kind === "user" ? user.name : user.groups))}
        autoFocus
      />
      <Choice label={texts.role} value={role} change={setRole} of={ROLES.map((it) => [it, `${texts.roleNames[it]}: ${means[it]}`])} />
      {vm === undefined && (
        <Choice
          label={texts.on}
          value={scope}
          change={setScope}
          of={[
            ["vm", texts.oneVm],
            ["cluster", texts.oneCluster],
            ["storage", texts.storageScopes.storage],
            ["template", texts.storageScopes.template],
            ["pool", texts.storageScopes.pool],
            ["site", texts.site],
          ]}
        />
      )}
      {vm === undefined && scope !== "site" && (
        <Field label={labels[scope]} value={what} change={setWhat} known={[...new Set(things.map(({ name }) => name))]} />
      )}
      {error && <RequestError error={error} />}
    </Dialog>
  );
}

export function RevokeDialog({ binding, close }: { binding: ScopedRoleBinding; close: () => void }) {
  const texts = useCatalog().users;
  return (
    <Dialog
      title={texts.revokeTitle}
      does={texts.revoke}
      isLossy
      command={`quorate role revoke ${optionsOf(binding)}`}
      submit={() => write(requestOf(binding, null)).then(() => lastCompletedAction.set(`${texts.revoke}: ${texts.binding(binding)}`))}
      close={close}
    >
      <p>
        <strong>{texts.binding(binding)}</strong>
      </p>
      <p>{texts.revokeHelp}</p>
    </Dialog>
  );
}
