// The table of templates.

import { write } from "../api.ts";
import { ObjectBackupDialog } from "../backups/create-dialog.tsx";
import { DataTable } from "../components/table/data-table.tsx";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { useManageAvailability } from "../projects/membership.ts";
import type { Schema } from "../schemas.ts";
import { CreateVmLink } from "./create-vm-link.tsx";
import { confirmedAction } from "../admin/admin-table.tsx";
import { writeJob } from "../vms/jobs.ts";

export type TemplateView = Schema<"TemplateView">;

const nameOf = ({ name, version }: TemplateView) => `${name}@${version}`;
const deleteRequest = ({ id }: TemplateView) => ({ method: "DELETE" as const, path: `/v1/templates/${id}` });

export function TemplateTable() {
  const catalog = useCatalog();
  const texts = catalog.storage;
  const mayManage = useManageAvailability() === "possible";
  return (
    <DataTable
      id="templates"
      label={texts.templates}
      empty={catalog.objects.noTemplates}
      rows={useLiveResource<TemplateView[]>("/v1/templates")}
      columns={[
        { title: catalog.columns.name, value: nameOf },
        { title: catalog.columns.status, value: (it) => texts.status(it.ready ? "Ok" : "Locked") },
        { title: catalog.columns.vcpus, value: (it) => it.vcpus, format: "number" },
        { title: catalog.columns.memory, value: (it) => it.memory_mib, format: "mib" },
        { title: texts.disks, value: (it) => it.disks.length, format: "number" },
        { title: catalog.projects.description, value: (it) => it.note },
      ]}
      controls={(it) => it.ready && <CreateVmLink source="template" id={it.id} name={nameOf(it)} />}
      actions={(it) => [
        { text: catalog.backups.backUpNow, dialog: (props) => <ObjectBackupDialog {...props} path={`/v1/templates/${it.id}`} /> },
        confirmedAction(catalog.actions.vm.delete, texts.templateLost, deleteRequest(it), { isDestructive: true, send: writeJob }),
      ]}
      bulk={[mayManage && { text: catalog.actions.vm.delete, warning: texts.templateLost, run: (it) => write(deleteRequest(it)) }]}
    />
  );
}
