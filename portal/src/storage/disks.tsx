// The table of disks or images. A site can have 40,000, so the host searches, sorts and pages them.

import { useState } from "react";
import { Link } from "wouter";
import { NameLinks } from "../admin/name-links.tsx";
import { write } from "../api.ts";
import { ObjectBackupDialog } from "../backups/create-dialog.tsx";
import { Choice } from "../components/field.tsx";
import { DataTable } from "../components/table/data-table.tsx";
import { useServerList } from "../components/table/server-list.ts";
import { DISK_FILTERS, type DiskView } from "../disks.ts";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { domainPage } from "../page-paths.ts";
import { useManageAvailability } from "../projects/membership.ts";
import { useCanViewSite } from "../session.ts";
import { CreateVmLink } from "./create-vm-link.tsx";
import { confirmedAction } from "../admin/admin-table.tsx";
import { writeJob } from "../vms/jobs.ts";
import type { RowAction } from "./dialogs.tsx";
import { CopyDisk, DiskDetails, DownloadDisk, EditDisk, MoveDisk, ResizeDisk } from "./disk-dialogs.tsx";
import type { DomainView } from "./domain-view.ts";
import { UploadDialog } from "./upload.tsx";

const STATUSES: DiskView["status"][] = ["Ok", "Locked", "Illegal"];

const deleteRequest = ({ id }: DiskView) => ({ method: "DELETE" as const, path: `/v1/disks/${id}` });

export function DiskTable({ kind, domain }: { kind: "disk" | "iso" | "image"; domain?: string }) {
  const catalog = useCatalog();
  const texts = catalog.objects;
  const [mayManage, canViewSite] = [useManageAvailability() === "possible", useCanViewSite()];
  const filter = DISK_FILTERS[kind] + (domain === undefined ? "" : `,storage:${domain}`);
  const disks = useServerList<DiskView>(`/v1/disks?${new URLSearchParams({ filter })}`);
  const domains = (useLiveResource<DomainView[]>("/v1/storage").value ?? []).map(({ name }): [string, string] => [name, name]);
  const [destination, setDestination] = useState("");
  return (
    <DataTable
      id={`${kind}s`}
      label={{ disk: catalog.storage.disks, iso: texts.isoImages, image: texts.diskImages }[kind]}
      empty={{ disk: texts.noDisks, iso: texts.noIsoImages, image: texts.noDiskImages }[kind]}
      {...(kind === "disk" && { searchLabel: catalog.storage.search })}
      rows={disks}
      columns={[
        { key: "name", title: catalog.columns.name, value: (disk) => disk.name },
        {
          key: "status",
          title: catalog.columns.status,
          value: (disk) => (disk.upload ? texts.uploadIncomplete : catalog.storage.status(disk.status)),
          filter: STATUSES.map((status) => [status, catalog.storage.status(status)]),
        },
        { key: "bytes", title: catalog.storage.size, value: (disk) => disk.bytes, format: "bytes" },
        domain === undefined && {
          key: "storage",
          title: catalog.storage.domain,
          value: (disk) => disk.storage,
          href: (disk) => canViewSite && domainPage(disk.storage),
          filter: domains,
        },
        kind !== "image" && {
          key: "vms",
          title: texts.usedBy,
          value: (disk) => disk.template ?? disk.vms.join(", "),
          cell: ({ template, vms }) =>
            template === null ? <NameLinks page="/vms" names={vms} /> : <Link href="/templates">{template}</Link>,
        },
        kind === "disk" && { key: "id", title: "ID", value: (disk) => disk.id, isHidden: true },
      ]}
      controls={({ id, name, status }) =>
        status === "Ok" && (kind === "iso" || (kind === "image" && mayManage)) && <CreateVmLink source={kind} id={id} name={name} />
      }
      actions={(disk) => actionsOf(disk, catalog)}
      bulk={[
        mayManage && {
          text: catalog.vmDisks.move,
          fields: (
            <Choice
              label={catalog.storage.domain}
              value={destination}
              change={setDestination}
              options={[["", catalog.vmForm.select], ...domains]}
            />
          ),
          isReady: destination !== "",
          run: ({ id }) => write({ method: "POST", path: `/v1/disks/${id}/move`, body: { storage: destination } }),
        },
        mayManage && { text: catalog.actions.vm.delete, warning: catalog.storage.lost, run: (disk) => write(deleteRequest(disk)) },
      ]}
    />
  );
}

function actionsOf(disk: DiskView, catalog: Catalog): RowAction[] {
  const remove = confirmedAction(catalog.actions.vm.delete, catalog.storage.lost, deleteRequest(disk), {
    isDestructive: true,
    send: writeJob,
  });
  if (disk.upload) return [{ text: catalog.storage.resume, dialog: (props) => <UploadDialog {...props} disk={disk} /> }, remove];
  return [
    { text: catalog.vmDisks.details, dialog: (props) => <DiskDetails {...props} disk={disk} /> },
    { text: catalog.actions.change, dialog: (props) => <EditDisk {...props} disk={disk} /> },
    { text: catalog.storage.resize, dialog: (props) => <ResizeDisk {...props} disk={disk} /> },
    confirmedAction(
      catalog.storage.sparsify,
      catalog.storage.sparsifyHelp,
      { method: "POST", path: `/v1/disks/${disk.id}/sparsify`, body: {} },
      { send: writeJob },
    ),
    { text: catalog.vmDisks.copy, dialog: (props) => <CopyDisk {...props} disk={disk} /> },
    { text: catalog.vmDisks.move, dialog: (props) => <MoveDisk {...props} disk={disk} /> },
    { text: catalog.vmDisks.download, dialog: (props) => <DownloadDisk {...props} disk={disk} /> },
    { text: catalog.backups.backUpNow, dialog: (props) => <ObjectBackupDialog {...props} path={`/v1/disks/${disk.id}`} /> },
    remove,
  ];
}
