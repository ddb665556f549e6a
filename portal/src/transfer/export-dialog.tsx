// The dialog that exports a VM as an OVA.

import { useCallback, useState } from "react";
import { useDryRun } from "../actions/dry-run.tsx";
import { lastCompletedAction, runAction } from "../actions/run-action.ts";
import { ApiError, write, type WriteRequest } from "../api.ts";
import { capitalize } from "../components/command.tsx";
import { download } from "../download.ts";
import { useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import type { VmRow } from "../rows.ts";
import { shellQuote } from "../sanitize.ts";
import { waitForJobs } from "../vms/jobs.ts";
import { TransferDialog, TransferErrorText } from "./dialog.tsx";
import { exportVm, isExportSnapshot, fetchOvfPackage, snapshotRequest } from "./export-vm.ts";
import { Notices } from "./fields.tsx";
import type { TransferMonitor } from "./progress.ts";
import { useAsync } from "./use-async.ts";

export function ExportVmDialog({ row: { id, name }, close }: { row: VmRow; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.transfer.export;
  // After the start, these checks would report the export's own snapshot.
  const [hasStarted, setStarted] = useState(false);
  const ovf = useAsync(useCallback((signal: AbortSignal) => fetchOvfPackage(id, signal), [id]));
  const snapshotCheck = useDryRun(hasStarted ? null : snapshotRequest(id));
  const snapshots =
    useLiveResource<{ snapshots: { name: string }[] }>(hasStarted ? null : `/v1/vms/${id}/snapshots`).value?.snapshots ?? [];
  const fileName = `${name}.ova`;
  const deleteSnapshot = async (snapshot: string, request: WriteRequest) => {
    try {
      // The merge can take long, and the task list shows its result. Polling refreshes the page when it ends.
      waitForJobs([(await write(request)).seq]).catch(() => undefined);
    } catch (error) {
      // A second failure appears on the VM's page with a retry button, and so outlasts this dialog.
      const isAbsent = error instanceof ApiError && error.problem.status === 404;
      if (!isAbsent) await runAction(`vm/${id}`, texts.deleteSnapshot(snapshot), request);
    }
  };
  const run = async (monitor: TransferMonitor) => {
    setStarted(true);
    await exportVm(id, monitor, { save: (ova) => download(ova, fileName), deleteSnapshot });
    lastCompletedAction.set(texts.title(name));
  };
  const error = ovf.error ?? snapshotCheck.error;
  return (
    <TransferDialog
      title={texts.title(name)}
      submitLabel={texts.start}
      command={`quorate vm export ${shellQuote(name)} ${shellQuote(fileName)}`}
      isReady={ovf.isCurrent && !error}
      formError={error && <TransferErrorText error={error} />}
      run={run}
      close={close}
    >
      <p>{texts.help(fileName)}</p>
      <p className="banner">{texts.secrets}</p>
      <Notices title={texts.omitted} notices={ovf.value?.omitted.map((it) => capitalize(catalog.reason(it))) ?? []} />
      {snapshots.map((it) => isExportSnapshot(it.name) && <p key={it.name}>{texts.otherSnapshot(it.name)}</p>)}
      <p className="aside">{texts.limit}</p>
    </TransferDialog>
  );
}
