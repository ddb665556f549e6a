// Dialogs for creating, restoring and scheduling snapshots, and for creating templates and clones from them.

import { useLocation } from "wouter";
import { useCatalog } from "../i18n/index.ts";
import { StorageField } from "../vms/fields.tsx";
import { DraftDialog } from "../vms/draft-dialog.tsx";
import { FormCheckbox, Select, FormText } from "../vms/form.tsx";
import { parseInteger } from "../vms/syntax.ts";
import type { DialogBaseProps } from "./dialogs.tsx";
import type { Schema } from "../schemas.ts";
import { useFormat } from "../format.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";

export type SnapshotView = Schema<"SnapshotView">;

export type VmSnapshots = Schema<"VmSnapshots">;

/** The source of a template or a clone. */
type CloneSource = { vm: string } | { snapshot: { vm: string; snapshot: string } };

const FIELDS = {
  ...Object.fromEntries(["Snapshot", "snapshot", "Template", "template", "Vm", "VM"].map((noun) => [`${noun} name`, "name"])),
  note: "note",
  Domain: "storage",
};
const HOUR_MINUTES = 60;
const DEFAULT_KEPT_SNAPSHOTS = 7;
const INTERVALS_MINUTES = [15, 30, HOUR_MINUTES, 4 * HOUR_MINUTES, 12 * HOUR_MINUTES, 24 * HOUR_MINUTES, 7 * 24 * HOUR_MINUTES];

const postRequest = (path: string, body: object) => ({ method: "POST" as const, path, body });

export function CreateSnapshot({ vm, isRunning, ...dialogProps }: DialogBaseProps & { vm: string; isRunning: boolean }) {
  const catalog = useCatalog();
  const texts = catalog.vmSnapshots;
  const initial = { name: "", note: "", memory: false };
  const request = ({ name, note, memory }: typeof initial) =>
    postRequest(`/v1/vms/${vm}/snapshots`, { ...(name && { name }), note, memory });
  return (
    <DraftDialog {...dialogProps} isJob initial={initial} request={request} fields={FIELDS}>
      {(form) => (
        <>
          <FormText form={form} name="name" label={catalog.columns.name} help={texts.nameHelp} autoFocus />
          <FormText form={form} name="note" label={catalog.metadata.description} />
          {(isRunning || form.draft.memory) && (
            <FormCheckbox form={form} name="memory" label={texts.saveMemory} help={texts.saveMemoryHelp} />
          )}
        </>
      )}
    </DraftDialog>
  );
}

interface RestoreProps extends DialogBaseProps {
  vm: string;
  snapshot: SnapshotView;
  isPreview?: boolean;
}

export function RestoreSnapshot({ vm, snapshot, isPreview = false, ...dialogProps }: RestoreProps) {
  const catalog = useCatalog();
  const texts = catalog.vmSnapshots;
  const request = ({ withMemory }: { withMemory: boolean }) =>
    postRequest(`/v1/vms/${vm}/snapshots/${snapshot.id}/restore`, { preview: isPreview, without_memory: !withMemory });
  const format = useFormat();
  const vmName = useSignal(site, (it) => it.vms.get(vm)?.name ?? vm);
  const help = snapshot.kind === "before_preview" ? texts.undoHelp : isPreview ? texts.previewHelp : catalog.storage.restoreMeans;
  return (
    <DraftDialog {...dialogProps} isJob isDestructive={!isPreview} initial={{ withMemory: true }} request={request}>
      {(form) => (
        <>
          <p>{catalog.storage.restoreScope(vmName, format.fullDateTime(Date.parse(snapshot.at)))}</p>
          <p>{help}</p>
          {snapshot.memory && <FormCheckbox form={form} name="withMemory" label={texts.restoreMemory} help={texts.restoreMemoryHelp} />}
        </>
      )}
    </DraftDialog>
  );
}

export function DeleteSnapshot({ vm, snapshot, ...dialogProps }: Omit<RestoreProps, "isPreview">) {
  const catalog = useCatalog();
  const request = () => ({ method: "DELETE" as const, path: `/v1/vms/${vm}/snapshots/${snapshot.id}` });
  const helpByKind: Partial<Record<SnapshotView["kind"], string>> = {
    before_preview: catalog.vmSnapshots.commitHelp,
    checkpoint: catalog.backups.deleteCheckpointHelp,
  };
  return (
    <DraftDialog {...dialogProps} isJob isDestructive initial={{}} request={request}>
      {() => <p>{helpByKind[snapshot.kind] ?? catalog.vmSnapshots.deleteHelp}</p>}
    </DraftDialog>
  );
}

export function ScheduleSnapshots({ vm, schedule, ...dialogProps }: DialogBaseProps & { vm: string; schedule: VmSnapshots["schedule"] }) {
  const catalog = useCatalog();
  const texts = catalog.vmSnapshots;
  const initial = { every: String(schedule?.every_minutes ?? 24 * HOUR_MINUTES), keep: String(schedule?.keep ?? DEFAULT_KEPT_SNAPSHOTS) };
  const path = `/v1/vms/${vm}/snapshot-schedule`;
  const request = ({ every, keep }: typeof initial) => {
    if (every === "") return schedule ? { method: "DELETE" as const, path } : null;
    return { method: "PUT" as const, path, body: { every_minutes: Number(every), keep: parseInteger("keep", keep) } };
  };
  const intervals = [...new Set([...INTERVALS_MINUTES, Number(initial.every)])].sort((a, b) => a - b);
  const options = intervals.map((minutes) => [String(minutes), texts.every(minutes)] as const);
  return (
    <DraftDialog {...dialogProps} submitLabel={catalog.actions.save} initial={initial} request={request} fields={{ keep: "keep" }}>
      {(form) => (
        <>
          <Select form={form} name="every" label={texts.interval} options={[["", texts.noSchedule], ...options]} />
          {form.draft.every !== "" && <FormText form={form} name="keep" label={texts.keep} type="number" help={texts.keepHelp} />}
          {form.draft.every !== "" && <p className="aside">{texts.scheduleHelp}</p>}
        </>
      )}
    </DraftDialog>
  );
}

export function CreateTemplate({ from, ...dialogProps }: DialogBaseProps & { from: CloneSource }) {
  const catalog = useCatalog();
  const texts = catalog.vmSnapshots;
  const initial = { name: "", note: "", storage: "", seal: false, keep_tpm: false };
  const request = ({ storage, ...body }: typeof initial) =>
    body.name ? postRequest("/v1/templates", { ...body, from, ...(storage && { storage }) }) : null;
  return (
    <DraftDialog {...dialogProps} isJob initial={initial} request={request} fields={FIELDS}>
      {(form) => (
        <>
          <FormText form={form} name="name" label={catalog.columns.name} help={texts.templateNameHelp} autoFocus />
          <FormText form={form} name="note" label={catalog.metadata.description} />
          <StorageField form={form} emptyLabel={catalog.vmDisks.sameDomain} />
          <FormCheckbox form={form} name="keep_tpm" label={catalog.vmForm.keepTpm} help={catalog.vmForm.keepTpmHelp} />
          <FormCheckbox form={form} name="seal" label={texts.seal} help={texts.sealHelp} />
        </>
      )}
    </DraftDialog>
  );
}

export function CloneSnapshot({ from, ...dialogProps }: DialogBaseProps & { from: CloneSource }) {
  const catalog = useCatalog();
  const [, navigate] = useLocation();
  const initial = { name: "", storage: "", keep_tpm: false };
  const request = ({ storage, ...body }: typeof initial) =>
    body.name ? postRequest("/v1/clones", { ...body, from, ...(storage && { storage }) }) : null;
  const openClone = ({ name }: typeof initial) => navigate(`/vms/${encodeURIComponent(name.trim().normalize("NFC"))}`);
  return (
    <DraftDialog {...dialogProps} isJob initial={initial} request={request} fields={FIELDS} onSuccess={openClone}>
      {(form) => (
        <>
          <FormText form={form} name="name" label={catalog.columns.name} autoFocus />
          <StorageField form={form} emptyLabel={catalog.vmDisks.sameDomain} />
          <FormCheckbox form={form} name="keep_tpm" label={catalog.vmForm.keepTpm} help={catalog.vmForm.keepTpmHelp} />
        </>
      )}
    </DraftDialog>
  );
}
