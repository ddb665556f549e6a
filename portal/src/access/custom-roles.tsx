// The roles that the site has defined from named permissions.

import { AdminMenu } from "../admin/admin-menu.tsx";
import { useDraft } from "../admin/draft.ts";
import { FormDialog } from "../admin/form-dialog.tsx";
import { latestItem, write, type WriteRequest } from "../api.ts";
import { Entries } from "../components/entries.tsx";
import { Checkbox, Field } from "../components/field.tsx";
import { Section } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import { type DialogBaseProps, DialogButton, type RowAction } from "../storage/dialogs.tsx";
import type { CustomRoleView, Permission } from "../users.ts";

const FIELDS = { name: ["role name", "name-taken"], description: ["description"] };

const pathOf = (name: string) => `/v1/custom-roles/${encodeURIComponent(name)}`;

export function CustomRoles({ query }: { query: string }) {
  const catalog = useCatalog();
  const texts = catalog.inventory;
  const actionsOf = (role: CustomRoleView): RowAction[] => [
    { text: catalog.actions.change, dialog: (props) => <RoleDialog {...props} role={role} /> },
    {
      text: catalog.actions.vm.delete,
      dialog: (props) => (
        <FormDialog {...props} isLossy request={{ method: "DELETE", path: pathOf(role.name) }}>
          <p>{texts.deleteRole}</p>
        </FormDialog>
      ),
    },
  ];
  return (
    <Section
      title={texts.customRoles}
      beside={<DialogButton text={texts.createRole} dialog={(props) => <RoleDialog {...props} role={null} />} />}
    >
      <Entries
        of={useItem<CustomRoleView[]>("/v1/custom-roles")}
        query={query}
        none={texts.noCustomRoles}
        text={(it) => `${it.name} ${it.description}`}
      >
        {(role) => (
          <li key={role.name} className="record">
            <p>
              <strong>{role.name}</strong>
              <span className="aside">{role.description}</span>
            </p>
            <AdminMenu name={role.name} rowActions={actionsOf(role)} />
            <p className="aside">{role.permissions.map((it) => texts.permissions[it]).join(" · ")}</p>
          </li>
        )}
      </Entries>
    </Section>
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
    const latest = (await latestItem<CustomRoleView[]>("/v1/custom-roles")).find((it) => it.name === name)?.permissions ?? initial;
    const added = draft.permissions.filter((it) => !initial.includes(it));
    const kept = latest.filter((it) => !initial.includes(it) || draft.permissions.includes(it));
    const edits = { permissions: [...kept, ...added], ...(draft.description !== description && { description: draft.description }) };
    return write({ ...request, body: edits });
  };
  const toggle = (permission: Permission, isOn: boolean) =>
    update({ permissions: isOn ? [...draft.permissions, permission] : draft.permissions.filter((it) => it !== permission) });
  return (
    <FormDialog
      {...dialogProps}
      does={role ? catalog.actions.save : catalog.actions.create}
      request={name.trim() !== "" && draft.permissions.length > 0 ? request : null}
      fields={FIELDS}
      send={role ? () => sendEdits(role) : write}
    >
      {(errorOf) => (
        <>
          {!role && <Field label={catalog.columns.name} {...bind("name")} syntaxError={errorOf("name")} isRequired autoFocus />}
          <Field label={catalog.metadata.description} {...bind("description")} syntaxError={errorOf("description")} />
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
