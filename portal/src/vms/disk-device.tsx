// The menu of a VM's disk, and the dialogs for its device options, for CDs, and for adopting and rebinding image files.

import { useMemo } from "react";
import { confirmedAction } from "../admin/admin-table.tsx";
import { rebaseDraft } from "../admin/draft.ts";
import { ApiError, readLatestItem } from "../api.ts";
import { diskApiPath, type DiskView, isStoredDiskPath } from "../disks.ts";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { compareNames } from "../search.ts";
import { useSignal } from "../signal.ts";
import { type DialogBaseProps, type RowAction, RowMenu } from "../storage/dialogs.tsx";
import { DownloadDisk, MoveDisk, ResizeDisk } from "../storage/disk-dialogs.tsx";
import { site } from "../stream.ts";
import type { DiskDevice, VmDetails } from "./details.ts";
import { BusField, HOST_PATH_OPTION, MediumField, mediumErrorFields, mediumPathOf, StorageField } from "./fields.tsx";
import { DraftDialog } from "./draft-dialog.tsx";
import { FormCheckbox, type Form, FilterableSelect, Select, FormText } from "./form.tsx";
import { parseOptionalInteger } from "./syntax.ts";
import { type Availability, rejectionOf } from "../actions/actions.ts";

const MIB_BYTES = 2 ** 20;

const patchRequest = (vm: VmDetails, body: object) => ({ method: "PATCH" as const, path: `/v1/vms/${vm.id}`, body });

export function DiskMenu({ vm, device, availability }: { vm: VmDetails; device: DiskDevice; availability: Availability | undefined }) {
  const catalog = useCatalog();
  const texts = catalog.vmDisks;
  const storedDiskAction = (text: string, Dialog: typeof MoveDisk): RowAction[] =>
    isStoredDiskPath(device.path) ? [{ text, dialog: (props) => <DiskDialogLoader {...props} path={device.path} Dialog={Dialog} /> }] : [];
  const isExcluded = device.no_backup === true;
  const backupSetting = confirmedAction(
    isExcluded ? catalog.backups.includeDisk : catalog.backups.excludeDisk,
    isExcluded ? catalog.backups.includeDiskHelp : catalog.backups.excludeDiskHelp,
    { method: "PUT", path: `/v1/vms/${vm.id}/disks/${encodeURIComponent(device.id)}/backup`, body: { included: isExcluded } },
  );
  const rowActions: RowAction[] = [
    ...storedDiskAction(catalog.storage.resize, ResizeDisk),
    ...storedDiskAction(texts.move, MoveDisk),
    ...storedDiskAction(texts.download, DownloadDisk),
    {
      text: catalog.actions.change,
      dialog: (props) => <EditDevice {...props} submitLabel={catalog.actions.save} vm={vm} device={device} />,
    },
    backupSetting,
    {
      text: texts.detach,
      dialog: (props) => (
        <DraftDialog {...props} isDestructive initial={{}} request={() => patchRequest(vm, { unplug: [device.id] })}>
          {() => <p>{texts.detachHelp}</p>}
        </DraftDialog>
      ),
    },
  ];
  return <RowMenu name={device.id} rowActions={rowActions.map((it) => ({ ...it, disabledReason: rejectionOf(availability) }))} />;
}

function DiskDialogLoader({ path, Dialog, ...props }: DialogBaseProps & { path: string; Dialog: typeof MoveDisk }) {
  const { value: disk, error } = useLiveResource<DiskView>(diskApiPath(path));
  if (disk) return <Dialog {...props} disk={disk} />;
  return (
    error && (
      <DraftDialog {...props} initial={{}} request={() => null}>
        {() => <p className="refused">{error.message}</p>}
      </DraftDialog>
    )
  );
}

type DeviceDraft = Record<"bus" | "onError" | "iops" | "bandwidth" | "serial", string> &
  Record<"isReadOnly" | "discards" | "isPassthrough", boolean>;

const deviceDraft = ({ bus, read_only, discard, on_error, rate_limit, serial, passthrough }: DiskDevice): DeviceDraft => ({
  bus: bus ?? "virtio",
  isReadOnly: read_only === true,
  discards: discard !== "ignore",
  isPassthrough: passthrough === true,
  onError: on_error ?? "stop",
  iops: String(rate_limit?.iops ?? ""),
  bandwidth: rate_limit?.bytes_per_second ? String(Math.ceil(rate_limit.bytes_per_second / MIB_BYTES)) : "",
  serial: serial ?? "",
});

function editedDevice(device: DiskDevice, draft: DeviceDraft): object {
  const initial = deviceDraft(device);
  const [iops, mib] = [parseOptionalInteger("iops", draft.iops), parseOptionalInteger("bandwidth", draft.bandwidth)];
  // The form rounds the bandwidth and has no burst limits, so an unchanged limit keeps its stored values.
  const limit = {
    ...device.rate_limit,
    ...(draft.iops !== initial.iops && { iops, burst_iops: null }),
    ...(draft.bandwidth !== initial.bandwidth && { bytes_per_second: mib === null ? null : mib * MIB_BYTES, burst_bytes: null }),
  };
  return {
    ...device,
    bus: draft.bus,
    read_only: draft.isReadOnly,
    discard: draft.discards ? "unmap" : "ignore",
    on_error: draft.onError,
    rate_limit: iops === null && mib === null ? null : limit,
    serial: draft.serial === "" ? null : draft.serial,
    passthrough: draft.isPassthrough,
  };
}

function EditDevice({ vm, device, ...props }: DialogBaseProps & { vm: VmDetails; device: DiskDevice }) {
  const texts = useCatalog().vmDisks;
  const initial = deviceDraft(device);
  const requestFor = ({ spec }: VmDetails, draft: DeviceDraft) => {
    const isEdited = ({ id, path }: DiskDevice) => id === device.id && path === device.path;
    if (!spec.disks.some(isEdited)) throw new ApiError({ type: "", title: "", status: 409, detail: texts.replaced(device.id) });
    const disks = spec.disks.map((it) => (isEdited(it) ? editedDevice(it, rebaseDraft(draft, initial, deviceDraft(it))) : it));
    return patchRequest(vm, { spec: { disks } });
  };
  const request = (draft: DeviceDraft) => (JSON.stringify(draft) === JSON.stringify(initial) ? null : requestFor(vm, draft));
  // The request replaces all disks, so an outdated list would detach those that were attached since.
  const rebase = async (draft: DeviceDraft) => requestFor(await readLatestItem<VmDetails>(`/v1/vms/${vm.id}`), draft);
  return (
    <DraftDialog {...props} initial={initial} request={request} rebase={rebase} fields={{ "disk bus": "bus", "disk serial": "serial" }}>
      {(form) => (
        <>
          <BusField form={form} />
          <FormCheckbox form={form} name="isReadOnly" label={texts.readOnly} />
          <FormCheckbox form={form} name="discards" label={texts.discard} />
          {device.path.startsWith("lun:") && <FormCheckbox form={form} name="isPassthrough" label={texts.passthrough} />}
          <Select form={form} name="onError" label={texts.onError} options={Object.entries(texts.errorPolicies)} />
          <div className="side-by-side">
            <FormText form={form} name="iops" label={texts.iops} />
            <FormText form={form} name="bandwidth" label={texts.bandwidth} />
          </div>
          <FormText form={form} name="serial" label={texts.serial} />
        </>
      )}
    </DraftDialog>
  );
}

/** A VM without the drive gets one. */
export function ChangeCdDialog({ vm, drive, close }: { vm: VmDetails; drive: number; close: () => void }) {
  const catalog = useCatalog();
  const { cdroms = [] } = vm.spec;
  const currentPath = cdroms[drive] ?? "";
  const initial =
    currentPath === "" || isStoredDiskPath(currentPath)
      ? { medium: currentPath, path: "" }
      : { medium: HOST_PATH_OPTION, path: currentPath };
  const request = (draft: typeof initial, drives = cdroms) => {
    const path = mediumPathOf(draft);
    if (path === currentPath || (draft.medium === HOST_PATH_OPTION && path === "")) return null;
    return patchRequest(vm, { spec: { cdroms: [...drives.slice(0, drive), path, ...drives.slice(drive + 1)] } });
  };
  // The request replaces all drives, and another user may have changed one meanwhile.
  const rebase = async (draft: typeof initial) => request(draft, (await readLatestItem<VmDetails>(`/v1/vms/${vm.id}`)).spec.cdroms ?? []);
  const title = `${catalog.actions.devices.changeMedium}: ${vm.name}`;
  return (
    <DraftDialog
      title={title}
      submitLabel={catalog.actions.save}
      close={close}
      initial={initial}
      request={request}
      rebase={rebase}
      fields={mediumErrorFields(initial)}
    >
      {(form) => (
        <>
          <MediumField form={form} label={catalog.vmForm.iso} kind="iso" emptyLabel={catalog.vmDisks.emptyDrive} />
          {drive >= cdroms.length && <p className="aside">{catalog.vmDisks.newDriveHelp}</p>}
        </>
      )}
    </DraftDialog>
  );
}

/** Without `vm`, the dialog has a list of the VMs. */
export function AdoptDialog({ vm, ...props }: DialogBaseProps & { vm?: string }) {
  const catalog = useCatalog();
  const request = (draft: { vm: string; storage: string }) =>
    draft.vm === ""
      ? null
      : { method: "POST" as const, path: `/v1/vms/${draft.vm}/adopt`, body: draft.storage ? { storage: draft.storage } : {} };
  return (
    <DraftDialog {...props} isJob initial={{ vm: vm ?? "", storage: "" }} request={request} fields={{ Domain: "storage" }}>
      {(form) => (
        <>
          {vm === undefined && <VmField form={form} />}
          <StorageField form={form} emptyLabel={catalog.actions.clusterChooses} />
          <p className="aside">{catalog.vmDisks.adoptHelp}</p>
          <p className="aside">{catalog.vmDisks.adoptWarning}</p>
        </>
      )}
    </DraftDialog>
  );
}

export function RebindDialog({ vm, ...props }: DialogBaseProps & { vm: VmDetails }) {
  const catalog = useCatalog();
  const hosts = useSignal(site, (it) => it.hosts);
  const options = [...hosts.values()].filter(({ cluster }) => cluster === vm.cluster).map(({ name }) => [name, name] as const);
  const request = (body: { host: string }) =>
    body.host === "" ? null : { method: "POST" as const, path: `/v1/vms/${vm.id}/rebind`, body };
  return (
    <DraftDialog {...props} isDestructive initial={{ host: "" }} request={request}>
      {(form) => (
        <>
          <FilterableSelect form={form} name="host" label={catalog.host} fixedOptions={[["", catalog.vmForm.select]]} options={options} />
          <p className="aside">{catalog.vmDisks.rebindHelp}</p>
        </>
      )}
    </DraftDialog>
  );
}

function VmField({ form }: { form: Form<{ vm: string }> }) {
  const catalog = useCatalog();
  const vms = useSignal(site, (it) => it.vms);
  const options = useMemo(
    () => [...vms.values()].map(({ id, name }) => [id, name] as const).sort(([, a], [, b]) => compareNames(a, b)),
    [vms],
  );
  return <FilterableSelect form={form} name="vm" label={catalog.vm} fixedOptions={[["", catalog.vmForm.select]]} options={options} />;
}
