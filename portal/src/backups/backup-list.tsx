// A list of backups, with their state and their actions.

import { type ReactNode, useState } from "react";
import { useLocation } from "wouter";
import { type AdminAction, AdminTable, confirmedAction } from "../admin/admin-table.tsx";
import { statusColumn } from "../admin/columns.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { write, type WriteRequest } from "../api.ts";
import { Checkbox, Field } from "../components/field.tsx";
import { RequestError } from "../components/request-error.tsx";
import type { Optional } from "../components/table/columns.ts";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { vmPage } from "../page-paths.ts";
import { useSignal } from "../signal.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import { site } from "../stream.ts";
import { type Backup, backupPath, completedDeletions, isPresentBackup, shortId, useBackups, useRepositorySettings } from "./backups.ts";
import { BackupNotes, DetailsDialog } from "./details-dialog.tsx";
import { FilesDialog } from "./files-dialog.tsx";
import { ObjectRestoreDialog, RestoreDialog } from "./restore-dialog.tsx";
import { useManageAvailability } from "../projects/membership.ts";

const TONES = { complete: "good", salvaged: "warning", damaged: "bad", missing: "bad", removed: "idle" } as const;

interface Props {
  repositories: readonly string[];
  vm?: { id: string; name: string };
}

export function BackupList({ repositories, vm }: Props) {
  const catalog = useCatalog();
  const texts = catalog.backups;
  const [showsRemoved, setShowsRemoved] = useState(false);
  const { backups, errors, reload } = useBackups(repositories, vm, showsRemoved);
  const toolbar = <Checkbox label={texts.showRemoved} value={showsRemoved} change={setShowsRemoved} />;
  if (!backups) return <p role="status">{texts.reading}</p>;
  return (
    <>
      {errors.map(({ repository, error }) => (
        <div key={repository}>
          <strong>{texts.cannotList(repository)}</strong>
          <RequestError error={error} retry={reload} />
        </div>
      ))}
      {errors.length < repositories.length && <BackupTable backups={backups} pageVmId={vm?.id} toolbar={toolbar} />}
    </>
  );
}

async function deleteBackup(backup: Backup): Promise<void> {
  await write({ method: "DELETE", path: backupPath(backup) });
  completedDeletions.set(completedDeletions.value + 1);
}

function statusOf({ removed, missing, damaged, salvaged_from }: Backup): keyof typeof TONES {
  if (removed) return "removed";
  if (missing) return "missing";
  if (damaged) return "damaged";
  return salvaged_from === null ? "complete" : "salvaged";
}

/** `pageVmId` is the ID of the VM whose page shows the table. */
function BackupTable({ backups, pageVmId, toolbar }: { backups: Backup[]; pageVmId: string | undefined; toolbar: ReactNode }) {
  const catalog = useCatalog();
  const texts = catalog.backups;
  const mayRestore = useManageAvailability();
  const vms = useSignal(site, (it) => it.vms);
  const siteId = useSignal(site, (it) => it.site.id);
  const consistencies: Partial<Record<string, string>> = texts.consistencies;
  const originOf = (it: Backup) => {
    if (it.kind !== "vm") return texts.objectKinds[it.kind];
    if (pageVmId !== undefined && pageVmId !== it.vm_id) return texts.otherVm;
    return it.site === siteId ? !vms.has(it.vm_id) && texts.deletedVm : texts.otherSite;
  };
  const [, navigate] = useLocation();
  const { settingsOf } = useRepositorySettings();
  const isAppendOnly = (it: Backup) => settingsOf(it.repository)?.settings.append_only === true;
  const deletionDenial = (it: Backup) =>
    isAppendOnly(it) ? texts.appendOnlyDeletion : it.protected && !it.missing && texts.protectedDeletion;
  const presentBackupActions = (backup: Backup): Optional<AdminAction>[] => {
    const path = backupPath(backup);
    // A dry run would start a worker process.
    const taskDialogOptions = { skipDryRun: true, send: (request: WriteRequest) => write(request).then(() => navigate("/backups/tasks")) };
    const [text, help] = backup.protected ? [texts.unprotect, texts.unprotectHelp] : [texts.protect, texts.protectHelp];
    const Restore = backup.kind === "vm" ? RestoreDialog : ObjectRestoreDialog;
    return [
      { text: catalog.storage.restore, availability: mayRestore, dialog: (props) => <Restore {...props} backup={backup} /> },
      backup.kind === "vm" && { text: catalog.recovery.browse, dialog: (props) => <FilesDialog {...props} backup={backup} /> },
      confirmedAction(texts.verify, texts.verifyBackupHelp, { method: "POST", path: `${path}/verify` }, taskDialogOptions),
      backup.damaged &&
        backup.salvaged_from === null &&
        confirmedAction(texts.salvage, texts.salvageHelp, { method: "POST", path: `${path}/salvage` }, taskDialogOptions),
      confirmedAction(text, help, { method: "PATCH", path, body: { protected: !backup.protected } }, { skipDryRun: true }),
      { text: texts.editNote, dialog: (props) => <NoteDialog {...props} backup={backup} /> },
    ];
  };
  return (
    <AdminTable
      id="backups"
      label={texts.title}
      rows={backups}
      empty={texts.noBackups}
      sort="-time"
      {...(!pageVmId && { searchLabel: texts.searchBackups })}
      searchText={(it) => it.note}
      toolbar={toolbar}
      keyOf={backupPath}
      nameOf={(it) => `${it.vm} (${shortId(it.id)})`}
      columns={[
        !pageVmId && { title: catalog.vm, value: (it) => it.vm, href: (it) => vms.has(it.vm_id) && vmPage(it.vm_id) },
        { title: texts.time, key: "time", value: (it) => it.at, format: "time" },
        { title: texts.id, value: (it) => shortId(it.id) },
        statusColumn(catalog.columns.status, (it: Backup) => {
          const text = texts.statuses[statusOf(it)];
          return [TONES[statusOf(it)], it.protected ? texts.andProtected(text) : text];
        }),
        pageVmId !== undefined && { title: texts.repository, value: (it) => it.repository, filter: true },
        { title: texts.schedule, value: (it) => it.schedule ?? texts.manual, filter: true },
        { title: catalog.storage.size, value: (it) => it.size_bytes, format: "bytes" },
        { title: texts.added, value: (it) => it.added_bytes, format: "bytes", isSecondary: true },
        { title: texts.consistency, value: (it) => consistencies[it.consistency] ?? it.consistency },
        backups.some(originOf) && { title: texts.origin, value: originOf },
      ]}
      notice={(it) => <BackupNotes backup={it} />}
      actions={(backup) => [
        { text: texts.showDetails, availability: "possible", dialog: (props) => <DetailsDialog {...props} backup={backup} /> },
        ...(isPresentBackup(backup) ? presentBackupActions(backup) : []),
        !backup.removed && {
          text: catalog.actions.vm.delete,
          disabledReason: deletionDenial(backup),
          dialog: (props) => <DeleteDialog {...props} backup={backup} />,
        },
      ]}
      bulk={[!backups.every(isAppendOnly) && { text: catalog.actions.vm.delete, warning: texts.deleteBackupsHelp, run: deleteBackup }]}
    />
  );
}

function NoteDialog({ backup, ...dialogProps }: DialogBaseProps & { backup: Backup }) {
  const catalog = useCatalog();
  const [note, setNote] = useState(backup.note);
  const request: WriteRequest = { method: "PATCH", path: backupPath(backup), body: { note } };
  return (
    <FormDialog
      {...dialogProps}
      submitLabel={catalog.actions.save}
      skipDryRun
      request={note === backup.note ? null : request}
      fields={{ note: ["note"] }}
    >
      {(errorOf) => <Field label={catalog.backups.note} value={note} change={setNote} errorMessage={errorOf("note")} autoFocus />}
    </FormDialog>
  );
}

function DeleteDialog({ backup, ...dialogProps }: DialogBaseProps & { backup: Backup }) {
  const texts = useCatalog().backups;
  const format = useFormat();
  return (
    <FormDialog
      {...dialogProps}
      isDestructive
      skipDryRun
      request={{ method: "DELETE", path: backupPath(backup) }}
      send={() => deleteBackup(backup)}
    >
      <p>{backup.missing ? texts.deleteMissingHelp : texts.deleteBackupHelp(backup.vm, format.fullDateTime(Date.parse(backup.at)))}</p>
    </FormDialog>
  );
}
