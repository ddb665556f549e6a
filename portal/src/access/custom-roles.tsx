// The roles that the site has defined from named permissions.

import { TableSection } from "../admin/admin-table.tsx";
import { useDraft } from "../admin/draft.ts";
import { FormDialog } from "../components/form-dialog.tsx";
import { readLatestItem, write, type WriteRequest } from "../api.ts";
import { Checkbox, Field } from "../components/field.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { type DialogBaseProps, DialogButton } from "../storage/dialogs.tsx";
import type { CustomRoleView, Permission } from "../users.ts";

const FIELDS = { name: ["role name", "name-taken"], description: ["description"] };

const pathOf = (name: string) => `/v1/custom-roles/${encodeURIComponent(name)}`;

export function CustomRoles() {
  const catalog = useCatalog();
  const texts = catalog.inventory;
  return (
    <TableSection
      id="custom-roles"
      label={texts.customRoles}
      headerActions={<DialogButton text={texts.createRole} dialog={(props) => <RoleDialog {...props} role={null} />} />}
      rows={useLiveResource<CustomRoleView[]>("/v1/custom-roles")}
      empty={texts.noCustomRoles}
      columns={[
        { title: catalog.columns.name, value: (it) => it.name },
        { title: catalog.metadata.description, value: (it) => it.description },
        { title: texts.allows, cell: (role) => role.permissions.map((it) => <p key={it}>{texts.permissions[it]}</p>) },
      ]}
      edit={(it, props) => <RoleDialog {...props} role={it} />}
      deletion={{ warning: texts.deleteRole, request: (it) => ({ method: "DELETE", path: pathOf(it.name) }) }}
    />
  );
}

function RoleDialog({ role, ...dialogProps }: DialogBaseProps & { role: CustomRoleView | null }) {
  const catalog = useCatalog();
  const texts = catalog.inventory;
  const [draft, bind, update] = useDraft(role ?? { name: "", description: "", permissions: [] as Permission[] });
  const { name, ...body } = draft;
  const request: WriteRequest = { method: role ? "PATCH" : "POST", path: pathOf(name.trim()), body };
  // The request replaces all permissions, so an outdated list would restore one that another admin has removed.
  const sendEdits = async ({ description, permissions: initial }: CustomRoleView) => {
    const latestPermissions =
      (await readLatestItem<CustomRoleView[]>("/v1/custom-roles")).find((it) => it.name === name)?.permissions ?? initial;
    const addedPermissions = draft.permissions.filter((it) => !initial.includes(it));
    const retainedPermissions = latestPermissions.filter((it) => !initial.includes(it) || draft.permissions.includes(it));
    const edits = {
      permissions: [...retainedPermissions, ...addedPermissions],
      ...(draft.description !== description && { description: draft.description }),
    };
    return write({ ...request, body: edits });
  };
  const toggle = (permission: Permission, isOn: boolean) =>
    update({ permissions: isOn ? [...draft.permissions, permission] : draft.permissions.filter((it) => it !== permission) });
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={role ? catalog.actions.save : catalog.actions.create}
      request={name.trim() !== "" && draft.permissions.length > 0 ? request : null}
      fields={FIELDS}
      send={role ? () => sendEdits(role) : write}
    >
      {(errorOf) => (
        <>
          {!role && <Field label={catalog.columns.name} {...bind("name")} errorMessage={errorOf("name")} isRequired autoFocus />}
          <Field label={catalog.metadata.description} {...bind("description")} errorMessage={errorOf("description")} />
          <fieldset className="group-choice">
            <legend>{texts.allows}</legend>
            {(Object.keys(texts.permissions) as Permission[]).map((it) => (
              <Checkbox key={it} label={texts.permissions[it]} value={draft.permissions.includes(it)} change={(isOn) => toggle(it, isOn)} />
            ))}
          </fieldset>
        </>
      )}
    </FormDialog>
  );
}
