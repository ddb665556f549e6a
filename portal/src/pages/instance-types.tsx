// The instance types: named sizes that the VM forms offer.

import { AdminMenu } from "../admin/admin-menu.tsx";
import { parseWhole, useDraft } from "../admin/draft.ts";
import { FormDialog } from "../admin/form-dialog.tsx";
import type { WriteRequest } from "../api.ts";
import { changedFields } from "../clusters/clusters.ts";
import { formatLimit, parseLimit } from "../clusters/limits.ts";
import { Entries } from "../components/entries.tsx";
import { Field } from "../components/field.tsx";
import { Page, Section } from "../components/page.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import type { Schema } from "../schemas.ts";
import { type DialogBaseProps, DialogButton, type RowAction } from "../storage/dialogs.tsx";
import { MemoryWarning } from "../vms/memory-warning.tsx";
import { MemoryField } from "../vms/memory-field.tsx";

type InstanceType = Schema<"InstanceTypeView">;

const FIELDS = { name: ["instance type name", "name-taken"], description: ["description"], vcpus: ["vCPU count"], memory: ["memory"] };
/** The largest number that the request can carry. The host enforces the real limit. */
const U32_MAX = 2 ** 32 - 1;

const pathOf = (name: string) => `/v1/instance-types/${encodeURIComponent(name)}`;

export function InstanceTypesPage() {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.inventory;
  const actionsOf = (type: InstanceType): RowAction[] => [
    { text: catalog.actions.change, dialog: (props) => <TypeDialog {...props} type={type} /> },
    {
      text: catalog.actions.vm.delete,
      dialog: (props) => (
        <FormDialog {...props} isLossy request={{ method: "DELETE", path: pathOf(type.name) }}>
          <p>{texts.deleteInstanceType}</p>
        </FormDialog>
      ),
    },
  ];
  return (
    <Page title={texts.instanceTypes} lead={texts.instanceTypesLead}>
      <Section
        title={texts.sizes}
        beside={<DialogButton text={texts.createInstanceType} dialog={(props) => <TypeDialog {...props} type={null} />} />}
      >
        <Entries of={useItem<InstanceType[]>("/v1/instance-types")} none="" text={({ name }) => name}>
          {(it) => (
            <li key={it.name} className="record">
              <p>
                <strong>{it.name}</strong>
                <span className="aside">{it.built_in ? texts.builtIn : it.description}</span>
              </p>
              {!it.built_in && <AdminMenu name={it.name} rowActions={actionsOf(it)} />}
              <p className="aside">{`${it.vcpus} ${catalog.units.vcpus(it.vcpus)} · ${format.mib(it.memory_mib)}`}</p>
            </li>
          )}
        </Entries>
      </Section>
    </Page>
  );
}

function TypeDialog({ type, ...dialogProps }: DialogBaseProps & { type: InstanceType | null }) {
  const catalog = useCatalog();
  const texts = catalog.inventory;
  const { resources } = catalog.clusters;
  const [draft, bind] = useDraft({
    name: type?.name ?? "",
    description: type?.description ?? "",
    vcpus: String(type?.vcpus ?? 2),
    memory: formatLimit("memory_mib", type?.memory_mib ?? 4096),
  });
  const [vcpus, memory_mib] = [parseWhole(draft.vcpus, 0, U32_MAX), parseLimit("memory_mib", draft.memory) ?? null];
  const definition = { description: draft.description, vcpus, memory_mib };
  const body = type ? changedFields<typeof definition>(type, definition) : definition;
  const request: WriteRequest | null = body && { method: type ? "PATCH" : "POST", path: pathOf(draft.name.trim()), body };
  const isComplete = draft.name.trim() !== "" && vcpus !== null && memory_mib !== null;
  return (
    <FormDialog
      {...dialogProps}
      does={type ? catalog.actions.save : catalog.actions.create}
      request={isComplete ? request : null}
      fields={FIELDS}
    >
      {(errorOf) => (
        <>
          {!type && <Field label={catalog.columns.name} {...bind("name")} syntaxError={errorOf("name")} isRequired autoFocus />}
          <Field label={catalog.metadata.description} {...bind("description")} syntaxError={errorOf("description")} />
          <div className="side-by-side">
            <Field label={resources.vcpus} {...bind("vcpus")} syntaxError={vcpus === null ? texts.wholeNumber : errorOf("vcpus")} />
            <MemoryField
              label={resources.memory_mib}
              type="number"

              {...bind("memory")}
              syntaxError={memory_mib === null ? texts.number : errorOf("memory")}
            />
          </div>
          <MemoryWarning gib={draft.memory} />
        </>
      )}
    </FormDialog>
  );
}
