// The dialog for editing a VM's definition, notes and tags. A running guest gets new hardware at its next start.

import { Button } from "@patternfly/react-core/dist/esm/components/Button";
import { useEffect, useState } from "react";
import { flushSync } from "react-dom";
import { useLocation } from "wouter";
import { rebaseDraft } from "../admin/draft.ts";
import { apiFetch, readLatestItem } from "../api.ts";
import { CPU_MODELS } from "../clusters/clusters.ts";
import { Dialog } from "../components/dialog.tsx";
import { Choice } from "../components/field.tsx";
import { RequestError } from "../components/request-error.tsx";
import { confirmIfUnsaved } from "../components/unsaved-input.tsx";
import { isStoredDiskPath } from "../disks.ts";
import { useCatalog } from "../i18n/index.ts";
import { HOT_PLUG_MACHINE_VERSION, upgradedMachineType } from "../machine-type.ts";
import { vmPage } from "../page-paths.ts";
import { CloudInitFields } from "../vms/cloud-init-fields.tsx";
import type { VmDetails } from "../vms/details.ts";
import { type EditDraft, editDraft, machineOf, buildMetadataPatch, buildVmPatch, resizeRetryPatch } from "../vms/edit-vm.ts";
import { FirmwareFields, SizeFields } from "../vms/fields.tsx";
import { DraftDialog } from "../vms/draft-dialog.tsx";
import { FormCheckbox, type Form, FieldGroup, FormMemory, Select, FieldSlot, FormText } from "../vms/form.tsx";
import { VM_FIELDS } from "../vms/new-vm.ts";
import { dismissError } from "./run-action.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";

const FIELDS = {
  ...VM_FIELDS,
  description: "description",
  comment: "comment",
  tag: "tags",
  tags: "tags",
  machine: "firmware",
  "UEFI variables": "firmware",
  "virtio transitional": "transitional",
  "clock offset": "clockOffset",
  "boot order": "bootOrder",
  cdroms: "drives",
  kernel: "kernel",
  initrd: "initrd",
  cmdline: "cmdline",
  "unattend file": "unattend",
  "CPU model": "cpuModel",
  "CPU topology": "topology",
  "CPU weight": "cpuWeight",
  "CPU cap": "cpuCap",
  "guaranteed memory": "guaranteedGib",
  "maximum vCPUs": "maxVcpus",
  "maximum memory": "maxMemoryGib",
  "NUMA nodes": "numaNodes",
  priority: "priority",
  label: "labels",
  labels: "labels",
  probe: "probes",
  probes: "probes",
  "SMBIOS uuid": "uuid",
};
const DRIVE_COUNTS = ["0", "1", "2", "3", "4"];

interface Props {
  form: Form<EditDraft>;
  view: VmDetails;
}

export function EditVmDialog({ vm: { id, name }, close }: { vm: { id: string; name: string }; close: () => void }) {
  const catalog = useCatalog();
  const [, navigate] = useLocation();
  const view = useStoredDefinition(id);
  const dialogProps: DialogBaseProps = { title: catalog.actions.changeOf(name), submitLabel: catalog.actions.save, close };
  if (view === null) return null;
  if (view instanceof Error)
    return (
      <Dialog {...dialogProps} isReady={false} submit={() => Promise.resolve()}>
        <RequestError error={view} />
      </Dialog>
    );
  const [path, initial] = [`/v1/vms/${id}`, editDraft(view)];
  const requestFor = (base: VmDetails, draft: EditDraft) => {
    const [definition, metadata] = [buildVmPatch(base, rebaseDraft(draft, initial, editDraft(base))), buildMetadataPatch(initial, draft)];
    if (metadata) return { method: "POST" as const, path: `${path}/update`, body: { definition, metadata } };
    const body = definition ?? resizeRetryPatch(base);
    return body && { method: "PATCH" as const, path, body };
  };
  // The API replaces the CPU, migration, SMBIOS and cloud-init settings and the list of CDs as a whole.
  const rebase = async (draft: EditDraft) => requestFor(await readLatestItem<VmDetails>(path), draft);
  const onSaved = (draft: EditDraft) => {
    // The error of an earlier action, such as a start, is about the previous settings.
    dismissError(`vm/${id}`);
    if (draft.name !== view.name) navigate(`/vms/${encodeURIComponent(draft.name.trim())}`, { replace: true });
  };
  const openDevices = () => {
    // The form must be unmounted first, or the router would ask about its input again.
    flushSync(close);
    navigate(`${vmPage(name)}/hardware`);
  };
  return (
    <DraftDialog
      {...dialogProps}
      initial={initial}
      request={(draft) => requestFor(view, draft)}
      rebase={rebase}
      fields={FIELDS}
      onSuccess={onSaved}
    >
      {(form) => (
        <>
          <FormText form={form} name="name" label={catalog.columns.name} />
          <SizeFields form={form} />
          <Button variant="link" isInline className="own-width" onClick={() => confirmIfUnsaved(openDevices)}>
            {catalog.vmPage.goToDevices}
          </Button>
          <Select
            form={form}
            name="runStrategy"
            label={catalog.runStrategy}
            options={["Manual", "Always", "Halted"].map((it) => [it, catalog.runStrategies[it] ?? it])}
          />
          <FormCheckbox form={form} name="ha" label={catalog.highlyAvailable} help={catalog.vmForm.haHelp} />
          <FormText form={form} name="description" label={catalog.metadata.description} />
          <FormText form={form} name="tags" label={catalog.metadata.tags} help={catalog.metadata.tagsHelp} />
          <FormText form={form} name="comment" label={catalog.metadata.comment} rows={2} />
          <FormCheckbox
            form={form}
            name="isProtected"
            label={catalog.metadata.deleteProtection}
            help={catalog.metadata.deleteProtectionHelp}
          />
          <FirmwareGroup form={form} view={view} />
          <BootGroup form={form} view={view} />
          <CpuGroup form={form} view={view} />
          <CloudInitFields form={form} nics={view.spec.nics.map((nic) => nic.id)} hasPassword={view.spec.password !== undefined} />
          <SchedulingGroup form={form} view={view} />
          <MigrationGroup form={form} view={view} />
          <SmbiosGroup form={form} view={view} />
        </>
      )}
    </DraftDialog>
  );
}

/** Reads the VM once, without the usual replacement of control characters, because the form writes its texts back. */
function useStoredDefinition(id: string): VmDetails | Error | null {
  const [result, setResult] = useState<VmDetails | Error | null>(null);
  useEffect(() => {
    const controller = new AbortController();
    apiFetch(`/v1/vms/${id}`, { signal: controller.signal })
      .then(async (response) => setResult(((await response.json()) as { item: VmDetails }).item))
      .catch((error: unknown) => controller.signal.aborted || setResult(error as Error));
    return () => controller.abort();
  }, [id]);
  return result;
}

function FirmwareGroup({ form, view }: Props) {
  const catalog = useCatalog();
  const texts = catalog.vmForm;
  const { draft } = form;
  const initial = editDraft(view);
  const currentMachine = machineOf({ ...draft, version: initial.version });
  const upgrade = upgradedMachineType(currentMachine);
  // Settings that the new firmware lacks are visibly turned off with it.
  const change = (changes: Partial<EditDraft>) =>
    form.change({
      ...(changes.firmware !== undefined && changes.firmware !== "uefi" && { tpm: false, secureBoot: false }),
      ...(changes.firmware !== undefined && changes.firmware !== "bios" && { transitional: false }),
      ...(changes.version !== undefined &&
        changes.version !== HOT_PLUG_MACHINE_VERSION && { maxVcpus: "", maxMemoryGib: "", clipboard: false }),
      ...changes,
    });
  return (
    <FieldGroup title={texts.firmwareAndOs}>
      <FirmwareFields form={{ ...form, change }} hasDirectBoot />
      {draft.firmware !== initial.firmware && <p className="banner">{texts.firmwareWarning}</p>}
      {initial.tpm && !draft.tpm && <p className="banner">{texts.tpmWarning}</p>}
      {upgrade !== undefined && (
        <Select
          form={form}
          name="version"
          label={catalog.machineType}
          options={[
            [initial.version, currentMachine],
            [upgrade.slice(-1), catalog.machineUpgrade(upgrade)],
          ]}
        />
      )}
      {draft.firmware === "bios" && (
        <FormCheckbox form={form} name="transitional" label={texts.transitional} help={texts.transitionalHelp} />
      )}
      {draft.firmware === "uefi" && !isStoredDiskPath(initial.uefiVariables) && (
        <FormText form={form} name="uefiVariables" label={texts.uefiVariables} help={texts.uefiVariablesHelp} />
      )}
      <FormText form={form} name="clockOffset" label={texts.clockOffset} help={texts.clockOffsetHelp} />
      {(draft.os === "windows" || initial.unattend !== "") && (
        <FormText form={form} name="unattend" label={texts.unattend} help={texts.unattendHelp} rows={4} />
      )}
    </FieldGroup>
  );
}

function BootGroup({ form, view }: Props) {
  const catalog = useCatalog();
  const texts = catalog.vmForm;
  return (
    <FieldGroup title={texts.boot}>
      <Select form={form} name="drives" label={texts.drives} options={DRIVE_COUNTS.map((count) => [count, count])} />
      {form.draft.firmware === "direct" ? (
        <>
          <FormText form={form} name="kernel" label={texts.kernel} help={texts.hostPath} />
          <FormText form={form} name="initrd" label={texts.initrd} help={texts.hostPath} />
          <FormText form={form} name="cmdline" label={texts.cmdline} />
        </>
      ) : (
        <BootOrder form={form} view={view} />
      )}
    </FieldGroup>
  );
}

/** One list for each position, and an empty one to append a device. */
function BootOrder({ form, view: { spec, stored_disks } }: Props) {
  const catalog = useCatalog();
  const texts = catalog.vmForm;
  const { bootOrder, drives } = form.draft;
  const devices = [
    ...spec.disks.map(({ id, path }) => [id, `${catalog.disk} ${id} (${stored_disks?.[path]?.name ?? path})`] as const),
    ...Array.from({ length: Number(drives) }, (_, drive) => [`CD${drive + 1}`, `${catalog.cdrom} ${drive + 1}`] as const),
    ...spec.nics.map(({ id }) => [id, `${catalog.nic} ${id}`] as const),
  ];
  const removedDevices = bootOrder.filter((id) => !devices.some(([device]) => device === id)).map((id) => [id, id] as const);
  const positions = bootOrder.length < devices.length ? [...bootOrder, ""] : bootOrder;
  // Selecting a device that is already listed swaps the two.
  const select = (position: number, id: string) =>
    form.change({
      bootOrder: positions
        .map((previousId, index) => (index === position ? id : id !== "" && previousId === id ? (positions[position] ?? "") : previousId))
        .filter(Boolean),
    });
  return (
    <FieldSlot form={form} name="bootOrder">
      {positions.map((id, position) => (
        <Choice
          key={position}
          label={texts.bootDevice(position + 1)}
          value={id}
          change={(id) => select(position, id)}
          options={[["", position === 0 && bootOrder.length < 2 ? texts.defaultOrder : catalog.none], ...devices, ...removedDevices]}
        />
      ))}
      <p className="aside">{texts.bootOrderHelp}</p>
    </FieldSlot>
  );
}

function CpuGroup({ form }: Props) {
  const catalog = useCatalog();
  const texts = catalog.vmForm;
  const models = [...CPU_MODELS, "host-nested"].map((model) => [model, model === "cluster" ? texts.asInCluster : model] as const);
  return (
    <FieldGroup title={texts.cpu}>
      <Select form={form} name="cpuModel" label={catalog.cpuModel} options={models} />
      <FormText form={form} name="topology" label={texts.topology} help={texts.topologyHelp} />
      <div className="side-by-side">
        <FormText form={form} name="cpuWeight" label={texts.cpuWeight} help={texts.cpuWeightHelp} />
        <FormText form={form} name="cpuCap" label={texts.cpuCap} help={texts.cpuCapHelp} />
      </div>
      <Select form={form} name="cpuPolicy" label={texts.cpuPolicy} options={Object.entries(texts.cpuPolicies)} />
      <FormText form={form} name="numaNodes" label={texts.numaNodes} help={texts.numaNodesHelp} />
      <FormMemory form={form} name="guaranteedGib" label={texts.guaranteedMemory} help={texts.guaranteedMemoryHelp} />
      {form.draft.version === HOT_PLUG_MACHINE_VERSION && (
        <>
          <FormText form={form} name="maxVcpus" label={texts.specFields.max_vcpus} help={texts.maxVcpusHelp} />
          <FormMemory form={form} name="maxMemoryGib" label={texts.specFields.max_memory_mib} help={texts.maxMemoryHelp} />
        </>
      )}
      <Select form={form} name="pages" label={texts.pages} options={Object.entries(texts.pageSizes)} />
    </FieldGroup>
  );
}

function SchedulingGroup({ form, view }: Props) {
  const catalog = useCatalog();
  const texts = catalog.vmForm;
  // The API cannot reset a release class to the default.
  const releases = Object.entries(texts.releases).filter(([release]) => release !== "" || view.spec.release === null);
  const actions = (...names: (keyof typeof texts.guestActions)[]) => names.map((name) => [name, texts.guestActions[name]] as const);
  return (
    <FieldGroup title={texts.scheduling}>
      <FormText form={form} name="priority" label={catalog.priority} help={texts.priorityHelp} />
      <FormText form={form} name="labels" label={texts.labels} help={texts.labelsHelp} />
      <Select form={form} name="eviction" label={texts.eviction} options={Object.entries(texts.evictions)} />
      <Select form={form} name="release" label={texts.release} options={releases} />
      <FormText form={form} name="probes" label={texts.probes} help={texts.expected.probe} rows={2} />
      <div className="side-by-side">
        <Select
          form={form}
          name="onWatchdog"
          label={texts.onWatchdog}
          options={actions("reset", "power_off", "pause", "inject_nmi", "none")}
        />
        <Select form={form} name="onPanic" label={texts.onPanic} options={actions("report", "reset", "power_off", "pause")} />
      </div>
    </FieldGroup>
  );
}

function MigrationGroup({ form }: Props) {
  const catalog = useCatalog();
  const texts = catalog.clusters;
  const { asInCluster } = catalog.vmForm;
  const choices = { "": asInCluster, true: catalog.yes, false: catalog.no };
  return (
    <FieldGroup title={texts.migration}>
      <Select form={form} name="migrateAutomatically" label={texts.automaticMigration} options={Object.entries(choices)} />
      <FormText form={form} name="downtime" label={`${texts.downtime} (ms)`} placeholder={asInCluster} />
      <FormText form={form} name="bandwidth" label={`${texts.bandwidth} (MiB/s)`} placeholder={asInCluster} />
      <FormText form={form} name="migrationTimeout" label={catalog.vmForm.migrationTimeout} placeholder={asInCluster} />
    </FieldGroup>
  );
}

function SmbiosGroup({ form }: Props) {
  const { smbios } = useCatalog();
  return (
    <FieldGroup title="SMBIOS">
      {(["uuid", "manufacturer", "product", "smbiosVersion", "serial", "sku", "family"] as const).map((name) => (
        <FormText key={name} form={form} name={name} label={smbios[name === "smbiosVersion" ? "version" : name]} />
      ))}
    </FieldGroup>
  );
}
