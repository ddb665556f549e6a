// The button and the dialog that import a VM from an OVA, or from another product's definition and images.

import { useCallback, useState } from "react";
import { useLocation } from "wouter";
import { ActionButton } from "../actions/action-button.tsx";
import { useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction } from "../actions/run-action.ts";
import { ApiError } from "../api.ts";
import { NewVmCluster } from "../clusters/choice.tsx";
import { capitalize } from "../components/command.tsx";
import { Checkbox, Field } from "../components/field.tsx";
import { Facts } from "../components/page.tsx";
import { useFormat } from "../format.ts";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import { useManageAvailability } from "../projects/membership.ts";
import { useNetworkChoices } from "../networks/networks.ts";
import { sanitizeJson } from "../sanitize.ts";
import { DomainChoice } from "../storage/domains.tsx";
import { TransferDialog, TransferErrorText } from "./dialog.tsx";
import { FileField, Notices } from "./fields.tsx";
import {
  EMPTY_DRAFT,
  type ImageEntry,
  type ImportDraft,
  buildImportPlan,
  type ImportPreview,
  SETTING_CLASSES,
  useImages,
  usePreview,
} from "./import-draft.ts";
import { ImageField, NetworkField } from "./import-fields.tsx";
import { type VmDefinition, diskDryRun, importVm, vmRequest } from "./import-vm.ts";
import type { TransferMonitor } from "./progress.ts";
import { openSource } from "./source.ts";
import { useAsync } from "./use-async.ts";

export function ImportVmButton() {
  const texts = useCatalog().transfer.import;
  const availability = useManageAvailability();
  const [isOpen, setOpen] = useState(false);
  return (
    <>
      <ActionButton availability={availability} variant="secondary" onClick={() => setOpen(true)}>
        {texts.title}
      </ActionButton>
      {isOpen && <ImportVmDialog close={() => setOpen(false)} />}
    </>
  );
}

function ImportVmDialog({ close }: { close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.transfer.import;
  const [, navigate] = useLocation();
  const [files, setFiles] = useState<readonly File[]>([]);
  const [draft, setDraft] = useState(EMPTY_DRAFT);
  const [isRunning, setRunning] = useState(false);
  const change = (changes: Partial<ImportDraft>) => setDraft((before) => ({ ...before, ...changes }));
  const selectFiles = (selected: File[]) => {
    setFiles(selected);
    setDraft(({ cluster, storage }) => ({ ...EMPTY_DRAFT, cluster, storage }));
  };

  const open = useCallback((signal: AbortSignal) => openSource(files, signal), [files]);
  const sourceResult = useAsync(files.length > 0 ? open : null);
  const source = sourceResult.isCurrent ? sourceResult.value : null;
  const preview = usePreview(source, draft);
  const images = useImages(source, preview.value, draft.files);
  const plan =
    preview.value && preview.isCurrent && images.value && images.isCurrent ? buildImportPlan(draft, preview.value, images.value) : null;
  const planToCheck = isRunning ? null : plan;
  const vmCheck = useDryRun(planToCheck && vmRequest(planToCheck));
  const diskCheck = useDryRun(planToCheck && diskDryRun(planToCheck));
  const error = sourceResult.error ?? preview.error ?? images.error ?? vmCheck.error ?? diskCheck.error;

  const run = async (monitor: TransferMonitor) => {
    if (!plan) return;
    setRunning(true);
    await importVm(plan, monitor).finally(() => setRunning(false));
    lastCompletedAction.set(catalog.actions.did(texts.start, plan.definition.name));
    navigate(`/vms/${encodeURIComponent(plan.definition.name)}`);
  };
  // A file with several VMs has no preview until one is named. The networks of one VM are no valid keys for another.
  const needsVmName = draft.vm !== null || (preview.error !== null && !preview.value);
  const notices = preview.value ? noticesOf(preview.value, images.value ?? [], catalog) : [];
  const formError = error && (
    <>
      <TransferErrorText error={error} />
      {!draft.unique && isMacConflict(error) && <p>{texts.macConflict}</p>}
    </>
  );
  return (
    <TransferDialog
      title={texts.title}
      submitLabel={texts.start}
      isReady={plan !== null && !error}
      formError={formError}
      run={run}
      close={close}
    >
      <FileField label={texts.files} help={texts.filesHelp} isMultiple change={selectFiles} />
      {source && (
        <>
          {notices.length > 0 && <p className="banner">{texts.noticesHint}</p>}
          {needsVmName && (
            <Field label={texts.vm} help={texts.vmHelp} value={draft.vm ?? ""} change={(vm) => change({ vm, networks: new Map() })} />
          )}
          <Field
            label={catalog.columns.name}
            value={draft.name ?? preview.value?.definition.name ?? ""}
            change={(name) => change({ name })}
            isRequired
          />
          <NewVmCluster value={draft.cluster} change={(cluster) => change({ cluster })} />
          <DomainChoice value={draft.storage} change={(storage) => change({ storage })} />
          {preview.value && <Devices preview={preview.value} images={images.value ?? []} draft={draft} change={change} />}
          {source.isOvf && (
            <Field
              label={texts.configuration}
              help={texts.configurationHelp}
              value={draft.configuration}
              change={(configuration) => change({ configuration, networks: new Map() })}
            />
          )}
          <Checkbox label={texts.unique} help={texts.uniqueHelp} value={draft.unique} change={(unique) => change({ unique })} />
          <Checkbox label={texts.bios} help={texts.biosHelp} value={draft.bios} change={(bios) => change({ bios })} />
          <Checkbox label={texts.virtio} help={texts.virtioHelp} value={draft.virtio} change={(virtio) => change({ virtio })} />
          {SETTING_CLASSES.map((name) => (
            <Checkbox
              key={name}
              label={texts.keep[name]}
              help={texts.keepHelp[name]}
              value={draft.keep.includes(name)}
              change={(isKept) => change({ keep: isKept ? [...draft.keep, name] : draft.keep.filter((it) => it !== name) })}
            />
          ))}
          {preview.value && <Summary definition={preview.value.definition} notices={notices} />}
        </>
      )}
    </TransferDialog>
  );
}

interface DevicesProps {
  preview: ImportPreview;
  images: readonly ImageEntry[];
  draft: ImportDraft;
  change: (changes: Partial<ImportDraft>) => void;
}

function Devices({ preview, images, draft, change }: DevicesProps) {
  const networks = useNetworkChoices() ?? [];
  const mapNetwork = (source: string, target: string | undefined) => {
    const mapped = new Map(draft.networks);
    if (target === undefined) mapped.delete(source);
    else mapped.set(source, target);
    change({ networks: mapped });
  };
  return (
    <>
      {images.map((entry) => (
        <ImageField
          key={entry.key}
          entry={entry}
          hasSelection={draft.files.has(entry.key)}
          select={(file) => change({ files: new Map(draft.files).set(entry.key, file) })}
        />
      ))}
      {preview.source_networks.map((source) => (
        <NetworkField
          key={source}
          source={source}
          isInvalid={preview.invalid_networks.includes(source)}
          networks={networks}
          target={draft.networks.get(source)}
          change={(target) => mapNetwork(source, target)}
        />
      ))}
    </>
  );
}

const nicsOf = ({ spec }: VmDefinition) =>
  (spec.nics ?? []).map(({ id, network, bridge, mac }) => sanitizeJson(`${id}: ${[network, bridge, mac].filter(Boolean).join(", ")}`));

function noticesOf({ notices, had_autostart }: ImportPreview, images: readonly ImageEntry[], { transfer }: Catalog): string[] {
  const imageNotices = images.flatMap(({ plan }) => ("file" in plan ? plan.file.notices.map((text) => text(transfer.messages)) : []));
  return [...imageNotices, ...notices.map(capitalize), ...(had_autostart ? [transfer.import.autostart] : [])];
}

function Summary({ definition, notices }: { definition: VmDefinition; notices: readonly string[] }) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.transfer.import;
  const { vcpus, memory_mib, machine } = definition.spec;
  const nics = nicsOf(definition).map((nic) => <div key={nic}>{nic}</div>);
  return (
    <>
      <Facts
        entries={[
          vcpus ? [catalog.columns.vcpus, vcpus] : null,
          memory_mib ? [catalog.columns.memory, format.mib(memory_mib)] : null,
          machine ? [catalog.boots, catalog.firmware(machine)] : null,
          nics.length > 0 ? [texts.nics, nics] : null,
        ]}
      />
      <Notices title={texts.notices} notices={notices} />
      <p className="aside">{texts.help}</p>
    </>
  );
}

function isMacConflict(error: Error): boolean {
  if (!(error instanceof ApiError)) return false;
  const { params = {} } = error.problem;
  return error.code === "mac-in-use" || params.field === "MAC address" || params["why.code"] === "nic-listed-twice";
}
