// The dialog that adds a new or an existing disk to a VM. A running guest gets it by hot plug.

import { useState } from "react";
import { freeDeviceId } from "../actions/devices.tsx";
import { useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { Dialog } from "../components/dialog.tsx";
import { useCatalog } from "../i18n/index.ts";
import type { VmDetails } from "./details.ts";
import { BusField, qcow2FormatField, MediumField, mediumErrorFields, mediumPathOf, StorageField } from "./fields.tsx";
import { FormCheckbox, type Form, FormError, Select, FormText, useDraft, useForm } from "./form.tsx";
import type { JobProgress } from "./jobs.ts";
import { DEFAULT_DISK_GIB } from "./new-vm.ts";
import { LeftoverObjects, Progress } from "./progress.tsx";
import { PLACEHOLDER_DISK_PATH } from "./planned-disk.ts";
import { addDisk, type CreatedObject, diskDryRun, PartialFailure, type ProvisionPlan } from "./provision.ts";
import { toFormError } from "./rejection.ts";
import { parseDiskBytes, catchSyntaxError } from "./syntax.ts";

const EMPTY_DRAFT = {
  source: "new",
  sizeGib: DEFAULT_DISK_GIB,
  storage: "",
  allocation: "thin",
  encrypted: false,
  medium: "",
  path: "",
  bus: "virtio",
  isReadOnly: false,
};
const FIELDS = { size: "sizeGib", "storage quota": "sizeGib", Domain: "storage", storage: "storage", "disk bus": "bus" };

type Draft = typeof EMPTY_DRAFT;

function buildDiskPlan(draft: Draft, vm: VmDetails, id: string): ProvisionPlan | null {
  const { source, storage, allocation, encrypted, bus } = draft;
  const request = (path: string, options: object) => ({
    method: "PATCH" as const,
    path: `/v1/vms/${vm.id}`,
    body: { plug: { disks: [{ id, path, bus, ...options }] } },
  });
  if (source === "new") {
    const body = {
      bytes: parseDiskBytes("sizeGib", draft.sizeGib),
      allocation,
      ...(storage && { storage }),
      ...(encrypted && { encrypted }),
    };
    return { vmName: vm.name, disk: { device: id, body }, request: (path) => request(path, {}) };
  }
  const path = mediumPathOf(draft);
  if (path === "") return null;
  return { vmName: vm.name, disk: null, request: () => request(path, { read_only: draft.isReadOnly, ...qcow2FormatField(path) }) };
}

export function AddDiskDialog({ vm, close }: { vm: VmDetails; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.vmDisks;
  const [id] = useState(() => freeDeviceId("disk", vm.spec));
  const [draft, change] = useDraft({ ...EMPTY_DRAFT, bus: vm.spec.disks[0]?.bus ?? EMPTY_DRAFT.bus });
  const [job, setJob] = useState<JobProgress | null>(null);
  const [leftovers, setLeftovers] = useState<readonly CreatedObject[]>([]);
  const [plan, syntaxError] = catchSyntaxError(() => buildDiskPlan(draft, vm, id));
  const vmCheck = useDryRun(plan?.request(PLACEHOLDER_DISK_PATH) ?? null);
  const diskCheck = useDryRun(plan && diskDryRun(plan));
  const error = syntaxError ?? vmCheck.error ?? diskCheck.error;
  const form = useForm(draft, change, error, { ...FIELDS, ...mediumErrorFields(draft) });
  const title = catalog.actions.devices.addDisk;
  const submit = async () => {
    if (!plan) return;
    try {
      await addDisk(plan, setJob);
      lastCompletedAction.set(`${title}: ${vm.name}`);
    } catch (error) {
      setJob(null);
      if (error instanceof PartialFailure) setLeftovers((before) => [...before, ...error.remaining]);
      throw toFormError(error instanceof PartialFailure ? error.reason : (error as Error));
    }
  };
  return (
    <Dialog title={title} submitLabel={catalog.actions.devices.add} isReady={plan !== null && !error} submit={submit} close={close}>
      <Select form={form} name="source" label={catalog.vmForm.source} options={Object.entries(texts.sources)} />
      {draft.source === "new" ? (
        <>
          <FormText form={form} name="sizeGib" label={catalog.storage.size} type="number" unit="GiB" autoFocus />
          <StorageField form={form} emptyLabel={catalog.actions.clusterChooses} />
          <Select form={form} name="allocation" label={texts.allocation} options={Object.entries(texts.allocations)} />
          <FormCheckbox form={form} name="encrypted" label={catalog.storage.encrypt} />
        </>
      ) : (
        <ExistingDisk form={form} vm={vm} />
      )}
      <BusField form={form} />
      <FormError form={form} />
      <LeftoverObjects leftovers={leftovers} change={setLeftovers} />
      {job && <Progress job={job} />}
    </Dialog>
  );
}

function ExistingDisk({ form, vm }: { form: Form<Draft>; vm: VmDetails }) {
  const catalog = useCatalog();
  return (
    <>
      <MediumField form={form} label={catalog.disk} kind="attachable" vm={vm.name} emptyLabel={catalog.vmForm.select} />
      <FormCheckbox form={form} name="isReadOnly" label={catalog.vmDisks.readOnly} />
    </>
  );
}
