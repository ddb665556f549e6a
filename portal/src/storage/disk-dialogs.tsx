// Dialogs for showing, creating, copying, editing, resizing, moving and downloading a disk.

import { useState } from "react";
import { apiFetch } from "../api.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice } from "../components/field.tsx";
import { Facts } from "../components/page.tsx";
import type { DiskView } from "../disks.ts";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { Schema } from "../schemas.ts";
import { StorageField } from "../vms/fields.tsx";
import { DraftDialog } from "../vms/draft-dialog.tsx";
import { FormCheckbox, Select, FormText } from "../vms/form.tsx";
import { toFormError } from "../vms/rejection.ts";
import { parseDiskBytes, gibOfBytes } from "../vms/syntax.ts";
import type { DialogBaseProps } from "./dialogs.tsx";
import type { VmSnapshots } from "./snapshot-dialogs.tsx";

type Props = DialogBaseProps & { disk: DiskView };

const GIB_BYTES = 2 ** 30;
const DEFAULT_SETTINGS: Required<Schema<"DiskSettings">> = { delete_protected: false, comment: "" };
const FIELDS = {
  "Disk name": "name",
  "disk name": "name",
  size: "sizeGib",
  "storage quota": "sizeGib",
  allocation: "allocation",
  comment: "comment",
  Domain: "storage",
  storage: "storage",
};

const postRequest = (path: string, body: object) => ({ method: "POST" as const, path, body });

export function DiskDetails({ disk, ...dialogProps }: Props) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.vmDisks;
  const allocations: Partial<Record<string, string>> = texts.allocations;
  const yesNo = (value: boolean) => (value ? catalog.yes : catalog.no);
  const encryption = useLiveResource<Schema<"DiskEncryption">>(`/v1/disks/${disk.id}/encryption`).value?.status;
  return (
    <Dialog {...dialogProps} submitLabel={catalog.vmGuest.close} isReadOnly submit={() => Promise.resolve()}>
      <Facts
        entries={[
          [catalog.storage.size, format.bytes(disk.bytes)],
          [catalog.storage.domain, disk.storage],
          [catalog.vms, disk.vms.join(", ") || catalog.none],
          disk.template === null ? null : [catalog.vmForm.sources.template, disk.template],
          [texts.chain, disk.layers.map(({ id, allocation }) => <div key={id}>{allocations[allocation] ?? allocation}</div>)],
          [texts.shareable, yesNo(disk.shareable)],
          [texts.wipe, yesNo(disk.wipe)],
          [texts.deleteProtection, yesNo(disk.settings?.delete_protected ?? false)],
          disk.settings?.comment ? [texts.comment, disk.settings.comment] : null,
          encryption ? [catalog.storage.encryption, catalog.storage.encryptionStatus[encryption]] : null,
          [texts.withVm, yesNo(disk.with_vm)],
          [catalog.id, <code key="id">{disk.id}</code>],
        ]}
      />
    </Dialog>
  );
}

export function CreateDisk(dialogProps: DialogBaseProps) {
  const catalog = useCatalog();
  const texts = catalog.vmDisks;
  const initial = { name: "", sizeGib: "20", storage: "", allocation: "thin", shareable: false, wipe: false, encrypted: false };
  const request = ({ name, sizeGib, storage, ...options }: typeof initial) =>
    name ? postRequest("/v1/disks", { name, bytes: parseDiskBytes("sizeGib", sizeGib), ...(storage && { storage }), ...options }) : null;
  return (
    <DraftDialog {...dialogProps} isJob initial={initial} request={request} fields={FIELDS}>
      {(form) => (
        <>
          <FormText form={form} name="name" label={catalog.columns.name} autoFocus />
          <FormText form={form} name="sizeGib" label={catalog.storage.size} type="number" unit="GiB" />
          <StorageField form={form} emptyLabel={catalog.actions.clusterChooses} />
          <Select form={form} name="allocation" label={texts.allocation} options={Object.entries(texts.allocations)} />
          <FormCheckbox form={form} name="shareable" label={texts.shareable} />
          <FormCheckbox form={form} name="wipe" label={texts.wipe} />
          <FormCheckbox form={form} name="encrypted" label={catalog.storage.encrypt} />
        </>
      )}
    </DraftDialog>
  );
}

export function CopyDisk({ disk, ...dialogProps }: Props) {
  const catalog = useCatalog();
  const initial = { name: `${disk.name}-copy`, storage: "", encrypted: false };
  const request = ({ name, storage, encrypted }: typeof initial) =>
    name ? postRequest("/v1/disks", { name, copy_of: disk.id, ...(storage && { storage }), ...(encrypted && { encrypted }) }) : null;
  return (
    <DraftDialog {...dialogProps} isJob initial={initial} request={request} fields={FIELDS}>
      {(form) => (
        <>
          <FormText form={form} name="name" label={catalog.columns.name} autoFocus />
          <StorageField form={form} emptyLabel={catalog.vmDisks.sameDomain} />
          <FormCheckbox form={form} name="encrypted" label={catalog.storage.encrypt} />
        </>
      )}
    </DraftDialog>
  );
}

export function EditDisk({ disk, ...dialogProps }: Props) {
  const catalog = useCatalog();
  const [initial] = useState({ name: disk.name, wipe: disk.wipe, ...DEFAULT_SETTINGS, ...disk.settings });
  const request = ({ name, wipe, ...settings }: typeof initial) => {
    const before: Record<string, unknown> = initial;
    const changed = Object.entries(settings).filter(([key, value]) => value !== before[key]);
    const body = {
      ...(name !== initial.name && { name }),
      ...(wipe !== initial.wipe && { wipe }),
      ...(changed.length > 0 && { settings: Object.fromEntries(changed) }),
    };
    return Object.keys(body).length > 0 ? { method: "PATCH" as const, path: `/v1/disks/${disk.id}`, body } : null;
  };
  return (
    <DraftDialog {...dialogProps} submitLabel={catalog.actions.save} initial={initial} request={request} fields={FIELDS}>
      {(form) => (
        <>
          <FormText form={form} name="name" label={catalog.columns.name} autoFocus />
          <FormCheckbox form={form} name="wipe" label={catalog.vmDisks.wipe} />
          <FormCheckbox form={form} name="delete_protected" label={catalog.vmDisks.deleteProtection} />
          <FormText form={form} name="comment" label={catalog.vmDisks.comment} />
        </>
      )}
    </DraftDialog>
  );
}

export function ResizeDisk({ disk, ...dialogProps }: Props) {
  const catalog = useCatalog();
  const format = useFormat();
  // The row may date from the job that created the disk, when it had no size.
  const { bytes } = useLiveResource<DiskView>(`/v1/disks/${disk.id}`).value ?? disk;
  const withSize = ({ sizeGib }: { sizeGib: string | null }) => ({ sizeGib: sizeGib ?? String(Math.floor(bytes / GIB_BYTES) + 1) });
  const request = (draft: { sizeGib: string | null }) =>
    postRequest(`/v1/disks/${disk.id}/resize`, { bytes: parseDiskBytes("sizeGib", withSize(draft).sizeGib) });
  const minLargerGib = String(gibOfBytes(bytes + 1));
  return (
    <DraftDialog<{ sizeGib: string | null }>
      {...dialogProps}
      isJob
      initial={{ sizeGib: null }}
      request={request}
      fields={{ ...FIELDS, Disk: "sizeGib" }}
    >
      {(form) => (
        <FormText
          form={{ ...form, draft: withSize(form.draft) }}
          name="sizeGib"
          label={catalog.storage.size}
          type="number"
          unit="GiB"
          help={catalog.vmDisks.resizeHelp(format.bytes(bytes))}
          fix={
            Number(withSize(form.draft).sizeGib) < Number(minLargerGib)
              ? { text: catalog.vmForm.use(`${minLargerGib} GiB`), apply: () => form.change({ sizeGib: minLargerGib }) }
              : undefined
          }
          autoFocus
        />
      )}
    </DraftDialog>
  );
}

export function MoveDisk({ disk, ...dialogProps }: Props) {
  const catalog = useCatalog();
  const request = ({ storage }: { storage: string }) => (storage ? postRequest(`/v1/disks/${disk.id}/move`, { storage }) : null);
  return (
    <DraftDialog {...dialogProps} isJob initial={{ storage: "" }} request={request} fields={FIELDS}>
      {(form) => (
        <>
          <StorageField form={form} emptyLabel={catalog.vmForm.select} />
          <p className="aside">{catalog.vmDisks.moveHelp(disk.storage)}</p>
        </>
      )}
    </DraftDialog>
  );
}

export function DownloadDisk({ disk, ...dialogProps }: Props) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.vmDisks;
  const vm = disk.content === "iso" ? undefined : disk.vms[0];
  const vmSnapshots =
    useLiveResource<VmSnapshots>(vm === undefined ? null : `/v1/vms/${encodeURIComponent(vm)}/snapshots`).value?.snapshots ?? [];
  const snapshots = vmSnapshots.filter(({ disks }) => disks.includes(disk.name)).map(({ name }) => [name, name] as const);
  const [snapshot, setSnapshot] = useState("");
  const submit = async () => {
    const url = `/v1/disks/${disk.id}/content${snapshot && `?snapshot=${encodeURIComponent(snapshot)}`}`;
    // A browser does not show why a download was rejected, so the first byte is requested here.
    const probe = await apiFetch(url, { headers: { range: "bytes=0-0" } }).catch((error: unknown) =>
      Promise.reject(toFormError(error as Error)),
    );
    await probe.arrayBuffer();
    const extension = disk.content === "iso" ? ".iso" : ".raw";
    const name = [disk.name.replace(/\.(?:iso|raw)$/, ""), snapshot].filter(Boolean).join("-") + extension;
    Object.assign(document.createElement("a"), { href: url, download: name }).click();
  };
  return (
    <Dialog {...dialogProps} submit={submit}>
      {snapshots.length > 0 && (
        <Choice label={texts.version} value={snapshot} change={setSnapshot} options={[["", texts.current], ...snapshots]} />
      )}
      <p>{texts.downloadHelp(format.bytes(disk.bytes))}</p>
      {vm !== undefined && <p className="aside">{texts.downloadRunningHelp}</p>}
    </Dialog>
  );
}
