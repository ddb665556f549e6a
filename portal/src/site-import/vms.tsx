// The last step of a site import: copying, cutting over, rolling back and finishing its VMs.

import { useState } from "react";
import { AdminTable, confirmedAction } from "../admin/admin-table.tsx";
import { linkColumn, statusColumn } from "../admin/columns.tsx";
import { parseIntegerInRange } from "../admin/draft.ts";
import { Dialog } from "../components/dialog.tsx";
import { Checkbox, Field } from "../components/field.tsx";
import { Section } from "../components/page.tsx";
import type { BulkAction, Column } from "../components/table/data-table.tsx";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { vmPage } from "../page-paths.ts";
import type { Schema } from "../schemas.ts";
import { type DialogBaseProps, DialogButton } from "../storage/dialogs.tsx";
import { startRun, type StepOptions } from "./runs.ts";

type VmImport = Schema<"VmImportView">;
type Phase = VmImport["phase"];

const VM_STEPS = ["sync", "cutover", "rollback", "finish"] as const;
type VmStep = (typeof VM_STEPS)[number];

/** The importer decides. This only hides the steps that cannot apply. */
const PHASES_BY_STEP: Record<VmStep, readonly Phase[]> = {
  sync: ["copying"],
  cutover: ["copying", "cutting_over"],
  rollback: ["cutting_over", "moved", "rolling_back"],
  finish: ["moved"],
};

const TONES = { creating: "busy", copying: "waiting", cutting_over: "busy", moved: "good", rolling_back: "warning" } as const;
const BANDWIDTH_MAX_MIB = 1_000_000;
const DEFAULTS = { bandwidth: "", overwrite: false, discardChanges: false, splitGroups: false, powerOff: false };
type Draft = typeof DEFAULTS;

/** `null` if the input is invalid. */
function optionsOf(step: VmStep, draft: Draft): StepOptions | null {
  if (step === "cutover") return { split_groups: draft.splitGroups, power_off: draft.powerOff };
  if (step === "rollback") return { discard_changes: draft.discardChanges, power_off: draft.powerOff };
  if (step === "finish") return {};
  const limit = draft.bandwidth.trim() === "" ? undefined : parseIntegerInRange(draft.bandwidth, 1, BANDWIDTH_MAX_MIB);
  return limit === null ? null : { bandwidth_mib: limit, overwrite: draft.overwrite };
}

function StepFields({ step, draft, change }: { step: VmStep; draft: Draft; change: (draft: Draft) => void }) {
  const texts = useCatalog().siteImport;
  const bind = <K extends keyof Draft>(key: K) => ({ value: draft[key], change: (value: Draft[K]) => change({ ...draft, [key]: value }) });
  if (step === "finish") return null;
  if (step !== "sync") {
    return (
      <>
        {step === "cutover" && <Checkbox label={texts.splitGroups} help={texts.splitGroupsHelp} {...bind("splitGroups")} />}
        {step === "rollback" && <Checkbox label={texts.discardChanges} help={texts.discardChangesHelp} {...bind("discardChanges")} />}
        <Checkbox label={texts.powerOff} help={texts.powerOffHelp} {...bind("powerOff")} />
      </>
    );
  }
  const errorMessage = optionsOf(step, draft) === null && texts.bandwidthHelp;
  return (
    <>
      <Field label={texts.bandwidth} unit="MiB/s" help={texts.bandwidthHelp} errorMessage={errorMessage} {...bind("bandwidth")} />
      <Checkbox label={texts.overwrite} help={texts.overwriteHelp} {...bind("overwrite")} />
    </>
  );
}

function StepDialog({ step, vms, ...dialogProps }: DialogBaseProps & { step: VmStep; vms: string[] }) {
  const texts = useCatalog().siteImport;
  const [draft, setDraft] = useState(DEFAULTS);
  const options = optionsOf(step, draft);
  return (
    <Dialog {...dialogProps} isDestructive={step !== "sync"} isReady={options !== null} submit={() => startRun(step, { ...options, vms })}>
      <p>{texts.stepHelp[step]}</p>
      <StepFields step={step} draft={draft} change={setDraft} />
    </Dialog>
  );
}

function abandonAction({ vm }: VmImport, { siteImport: texts }: Catalog) {
  return confirmedAction(texts.abandon, texts.abandonHelp, { method: "DELETE", path: `/v1/vm-imports/${vm}`, body: { force: true } });
}

/** `disabledReason` is why no step can start. */
export function ImportedVms({ disabledReason }: { disabledReason: string | false }) {
  const catalog = useCatalog();
  const texts = catalog.siteImport;
  const rows = useLiveResource<VmImport[]>("/v1/vm-imports");
  const [draft, setDraft] = useState(DEFAULTS);
  const columns: Column<VmImport>[] = [
    linkColumn(catalog.vm, (it) => it.name, vmPage),
    statusColumn(texts.phase, (it) => [TONES[it.phase], texts.phases[it.phase]]),
    { title: texts.details, value: (it) => it.summary },
    { title: texts.updated, value: (it) => it.changed, format: "time", isSecondary: true },
    { title: texts.engine, value: (it) => it.source, isHidden: true },
  ];
  const actions = (row: VmImport) => [
    ...VM_STEPS.filter((step) => PHASES_BY_STEP[step].includes(row.phase)).map((step) => ({
      text: texts.steps[step],
      disabledReason,
      dialog: (props: DialogBaseProps) => <StepDialog {...props} step={step} vms={[row.vm]} />,
    })),
    row.phase !== "moved" && row.phase !== "creating" && abandonAction(row, catalog),
  ];
  const bulk = VM_STEPS.map((step): BulkAction<VmImport> => {
    const options = optionsOf(step, draft);
    return {
      text: texts.steps[step],
      title: (count) => texts.confirm(texts.steps[step], count),
      warning: step === "sync" ? undefined : texts.stepHelp[step],
      noteOf: ({ phase }) => !PHASES_BY_STEP[step].includes(phase) && texts.phases[phase],
      fields: <StepFields step={step} draft={draft} change={setDraft} />,
      isReady: options !== null,
      reset: () => setDraft(DEFAULTS),
      isOneRequest: true,
      run: (_, imports) => startRun(step, { ...options, vms: imports.map(({ vm }) => vm) }),
    };
  });
  const imports = rows.value ?? [];
  const syncAllButton = (
    <DialogButton
      text={texts.syncAll}
      variant="primary"
      disabledReason={disabledReason || (!imports.some(({ phase }) => phase === "copying") && texts.nothingToSync)}
      dialog={(props) => <StepDialog {...props} step="sync" vms={[]} />}
    />
  );
  return (
    <Section title={texts.importedVms} headerActions={syncAllButton}>
      {imports.length > 0 && (
        <p className="aside">{texts.vmsHelp(imports.filter(({ phase }) => phase === "moved").length, imports.length)}</p>
      )}
      <AdminTable
        id="vm-imports"
        label={texts.importedVms}
        {...{ rows, columns, actions }}
        keyOf={(it) => it.vm}
        bulk={disabledReason ? [] : bulk}
        empty={texts.noVms}
      />
    </Section>
  );
}
