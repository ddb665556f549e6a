// Dialogs for granting and revoking a role.

import { useState } from "react";
import { type WriteRequest, write } from "../api.ts";
import { shellQuote } from "../sanitize.ts";
import { useLiveResource } from "../item.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice, Field } from "../components/field.tsx";
import { RequestError } from "../components/request-error.tsx";
import { bindingOf, type CustomRoleView, isBuiltInRole, type RoleAssignment, ROLES, type ScopeKind, type UserView } from "../users.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { useCatalog } from "../i18n/index.ts";
import { lastCompletedAction } from "./run-action.ts";
import { useDryRun } from "./dry-run.tsx";
import { useHasProjects } from "../projects/membership.ts";

/** The API collections of the objects that are not in the stream of rows. */
const COLLECTIONS = {
  project: "projects",
  data_center: "data-centers",
  storage: "storage",
  template: "templates",
  pool: "pools",
  network: "networks",
} as const;
const LISTED_SCOPES = ["project", "data_center", "storage", "template", "pool", "network"] as const;
const CUSTOM_ROLE_SCOPES: readonly ScopeKind[] = ["site", "data_center", "cluster", "project", "vm"];

const grantRequest = (body: RoleAssignment): WriteRequest => ({ method: "POST", path: "/v1/role-assignments", body });

export function argumentsOf({ role, user, group, scope, object }: RoleAssignment): string {
  const principalOption = user ? `--user ${shellQuote(user)}` : `--group ${shellQuote(group ?? "")}`;
  return [shellQuote(role ?? ""), principalOption, ...(object ? [`--${scope.replace("_", "-")} ${shellQuote(object)}`] : [])].join(" ");
}

/** If `vm` or `project` is set, the scope is fixed to that object. */
export function GrantDialog({ vm, project, close }: { vm?: string | undefined; project?: string; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.users;
  const { vms, clusters } = useSignal(site);
  const users = useLiveResource<UserView[]>("/v1/users").value ?? [];
  const [kind, setKind] = useState<"user" | "group">("user");
  const [principalName, setPrincipalName] = useState("");
  const [chosenRole, setRole] = useState("operator");
  const [scope, setScope] = useState<ScopeKind>(project === undefined ? "vm" : "project");
  const [fixedObject, hasProjects] = [vm ?? project, useHasProjects()];
  const [objectName, setObjectName] = useState(fixedObject ?? "");
  const customRoles = useLiveResource<CustomRoleView[]>(CUSTOM_ROLE_SCOPES.includes(scope) ? "/v1/custom-roles" : null).value ?? [];
  const role = isBuiltInRole(chosenRole) || customRoles.some(({ name }) => name === chosenRole) ? chosenRole : "viewer";
  const object = scope === "site" ? null : objectName.trim();
  const assignment: RoleAssignment = { role, user: null, group: null, [kind]: principalName.trim(), scope, object };
  const isComplete = principalName.trim() !== "" && object !== "";
  const { error } = useDryRun(isComplete ? grantRequest(assignment) : null);
  const listedScope = LISTED_SCOPES.find((it) => it === scope);
  const listedObjects = useLiveResource<{ name: string }[]>(listedScope ? `/v1/${COLLECTIONS[listedScope]}` : null).value ?? [];
  const scopeObjects: { name: string }[] = listedScope ? listedObjects : [...(scope === "vm" ? vms : clusters).values()];
  const roleDescriptions = listedScope ? texts.objectRoleMeans[listedScope] : texts.roleMeans;
  const labels = { vm: catalog.vm, cluster: catalog.cluster, ...texts.objectScopes };
  const roles = [
    ...ROLES.map((it) => [it, `${texts.roleNames[it]}: ${roleDescriptions[it]}`] as const),
    ...customRoles.map(({ name, description }) => [name, description ? `${name}: ${description}` : name] as const),
  ];
  return (
    <Dialog
      title={texts.grantTitle}
      submitLabel={texts.grant}
      isReady={isComplete}
      {...(isComplete && { command: `quorate role grant ${argumentsOf(assignment)}` })}
      submit={() => write(grantRequest(assignment)).then(() => lastCompletedAction.set(texts.binding(bindingOf(assignment))))}
      close={close}
    >
      <Choice
        label={texts.to}
        value={kind}
        change={setKind}
        options={[
          ["user", texts.user],
          ["group", texts.group],
        ]}
      />
      <Field
        label={catalog.columns.name}
        value={principalName}
        change={setPrincipalName}
        help={texts.nameMeans}
        suggestions={users.flatMap((user) => (kind === "user" ? user.name : user.groups))}
        autoFocus
      />
      <Choice label={texts.role} value={role} change={setRole} options={roles} />
      {fixedObject === undefined && (
        <Choice
          label={texts.on}
          value={scope}
          change={setScope}
          options={[
            ["vm", texts.oneVm],
            ["cluster", texts.oneCluster],
            ...LISTED_SCOPES.filter((it) => hasProjects || it !== "project").map((it) => [it, texts.objectScopes[it]] as const),
            ["site", texts.site],
          ]}
        />
      )}
      {fixedObject === undefined && scope !== "site" && (
        <Field
          label={labels[scope]}
          value={objectName}
          change={setObjectName}
          suggestions={[...new Set(scopeObjects.map(({ name }) => name))]}
        />
      )}
      {error && <RequestError error={error} />}
    </Dialog>
  );
}

export function RevokeDialog({ assignment, close }: { assignment: RoleAssignment; close: () => void }) {
  const binding = bindingOf(assignment);
  const texts = useCatalog().users;
  return (
    <Dialog
      title={texts.revokeTitle}
      submitLabel={texts.revoke}
      isDestructive
      command={`quorate role revoke ${argumentsOf(assignment)}`}
      submit={() =>
        write({ method: "POST", path: "/v1/role-assignments/revoke", body: assignment }).then(() =>
          lastCompletedAction.set(`${texts.revoke}: ${texts.binding(binding)}`),
        )
      }
      close={close}
    >
      <p>
        <strong>{texts.binding(binding)}</strong>
      </p>
      <p>{texts.revokeHelp}</p>
    </Dialog>
  );
}
