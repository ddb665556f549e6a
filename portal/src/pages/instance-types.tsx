// The instance types: named sizes that the VM forms offer.

import { AdminTable } from "../admin/admin-table.tsx";
import { parseIntegerInRange, useDraft } from "../admin/draft.ts";
import { FormDialog } from "../components/form-dialog.tsx";
import type { WriteRequest } from "../api.ts";
import { changedFields } from "../clusters/clusters.ts";
import { formatLimit, parseLimit } from "../clusters/limits.ts";
import { Field } from "../components/field.tsx";
import { Page } from "../components/page.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { Schema } from "../schemas.ts";
import { type DialogBaseProps, DialogButton } from "../storage/dialogs.tsx";
import { MemoryWarning } from "../vms/memory-warning.tsx";
import { MemoryField } from "../vms/memory-field.tsx";

type InstanceType = Schema<"InstanceTypeView">;

const FIELDS = { name: ["instance type name", "name-taken"], description: ["description"], vcpus: ["vCPU count"], memory: ["memory"] };
/** The largest number that the request can carry. The host enforces the real limit. */
const U32_MAX = 2 ** 32 - 1;

const pathOf = (name: string) => `/v1/instance-types/${encodeURIComponent(name)}`;

export function InstanceTypesPage() {
  const catalog = useCatalog();
  const texts = catalog.inventory;
  const createButton = (
    <DialogButton variant="primary" text={texts.createInstanceType} dialog={(props) => <TypeDialog {...props} type={null} />} />
  );
  const denialOf = (it: InstanceType) => it.built_in && texts.builtInIsFixed;
  return (
    <Page title={texts.instanceTypes} subtitle={texts.instanceTypesLead} actions={createButton}>
      <AdminTable
        id="instance-types"
        label={texts.instanceTypes}
        rows={useLiveResource<InstanceType[]>("/v1/instance-types")}
        sort="size"
        columns={[
          { title: catalog.columns.name, value: (it) => it.name },
          { title: catalog.metadata.description, value: (it) => (it.built_in ? texts.builtIn : it.description) },
          { title: catalog.columns.vcpus, value: (it) => it.vcpus, format: "number" },
          { title: catalog.columns.memory, key: "size", value: (it) => it.memory_mib, format: "mib" },
        ]}
        actions={(it) => [
          { text: catalog.actions.change, disabledReason: denialOf(it), dialog: (props) => <TypeDialog {...props} type={it} /> },
        ]}
        deletion={{
          warning: texts.deleteInstanceType,
          disabledReason: denialOf,
          request: (it) => ({ method: "DELETE", path: pathOf(it.name) }),
        }}
      />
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
  const [vcpus, memory_mib] = [parseIntegerInRange(draft.vcpus, 0, U32_MAX), parseLimit("memory_mib", draft.memory) ?? null];
  const definition = { description: draft.description, vcpus, memory_mib };
  const body = type ? changedFields<typeof definition>(type, definition) : definition;
  const request: WriteRequest | null = body && { method: type ? "PATCH" : "POST", path: pathOf(draft.name.trim()), body };
  const isComplete = draft.name.trim() !== "" && vcpus !== null && memory_mib !== null;
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={type ? catalog.actions.save : catalog.actions.create}
      request={isComplete ? request : null}
      fields={FIELDS}
    >
      {(errorOf) => (
        <>
          {!type && <Field label={catalog.columns.name} {...bind("name")} errorMessage={errorOf("name")} isRequired autoFocus />}
          <Field label={catalog.metadata.description} {...bind("description")} errorMessage={errorOf("description")} />
          <div className="side-by-side">
            <Field label={resources.vcpus} {...bind("vcpus")} errorMessage={vcpus === null ? texts.wholeNumber : errorOf("vcpus")} />
            <MemoryField
              label={resources.memory_mib}
              type="number"

              {...bind("memory")}
              errorMessage={memory_mib === null ? texts.number : errorOf("memory")}
            />
          </div>
          <MemoryWarning gib={draft.memory} />
        </>
      )}
    </FormDialog>
  );
}
