// A list of backups, with their details, restore and deletion.

import { AdminTable } from "../admin/admin-table.tsx";
import { ErrorNotice } from "../admin/columns.tsx";
import { FormDialog } from "../components/form-dialog.tsx";
import { QueryDialog } from "../admin/result-dialog.tsx";
import { item, write } from "../api.ts";
import { Facts } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { vmPage } from "../page-paths.ts";
import { useSignal } from "../signal.ts";
import type { DialogBaseProps } from "../storage/dialogs.tsx";
import { site } from "../stream.ts";
import { type Backup, type BackupDetails, backupPath, completedDeletions, shortId, useBackups } from "./backups.ts";
import { FilesDialog } from "./files-dialog.tsx";
import { RestoreDialog } from "./restore-dialog.tsx";
import { useMayManage } from "../projects/membership.ts";

interface Props {
  repositories: readonly string[];
  vm?: { id: string; name: string };
}

export function BackupList({ repositories, vm }: Props) {
  const catalog = useCatalog();
  const texts = catalog.backups;
  const { backups, errors, reload } = useBackups(repositories, vm);
  if (!backups) return <p role="status">{texts.reading}</p>;
  return (
    <>
      {errors.map(({ repository, error }) => (
        <div key={repository}>
          <strong>{texts.cannotList(repository)}</strong>
          <RequestError error={error} again={reload} />
        </div>
      ))}
      {errors.length < repositories.length && <BackupTable backups={backups} pageVm={vm?.id} />}
    </>
  );
}

async function deleteBackup(backup: Backup): Promise<void> {
  await write({ method: "DELETE", path: backupPath(backup) });
  completedDeletions.set(completedDeletions.value + 1);
}

/** `pageVm` is the ID of the VM whose page shows the table. */
function BackupTable({ backups, pageVm }: { backups: Backup[]; pageVm: string | undefined }) {
  const catalog = useCatalog();
  const texts = catalog.backups;
  const mayRestore = useMayManage();
  const vms = useSignal(site, (it) => it.vms);
  const siteId = useSignal(site, (it) => it.site.id);
  const consistencies: Partial<Record<string, string>> = texts.consistencies;
  const originOf = (it: Backup) => {
    if (pageVm !== undefined && pageVm !== it.vm_id) return texts.otherVm;
    return it.site === siteId ? !vms.has(it.vm_id) && texts.deletedVm : texts.otherSite;
  };
  return (
    <AdminTable
      id="backups"
      label={texts.title}
      rows={backups}
      empty={texts.noBackups}
      sort="-time"
      {...(!pageVm && { searchLabel: texts.searchBackups })}
      searchText={(it) => (it.damaged ? texts.damaged : "")}
      keyOf={backupPath}
      nameOf={(it) => `${it.vm} (${shortId(it.id)})`}
      columns={[
        !pageVm && { title: catalog.vm, value: (it) => it.vm, href: (it) => vms.has(it.vm_id) && vmPage(it.vm_id) },
        { title: texts.time, key: "time", value: (it) => it.at, format: "time" },
        { title: texts.id, value: (it) => shortId(it.id) },
        pageVm !== undefined && { title: texts.repository, value: (it) => it.repository, filter: true },
        { title: texts.schedule, value: (it) => it.schedule ?? texts.manual, filter: true },
        { title: catalog.storage.size, value: (it) => it.size_bytes, format: "bytes" },
        { title: texts.added, value: (it) => it.added_bytes, format: "bytes", isSecondary: true },
        { title: texts.consistency, value: (it) => consistencies[it.consistency] ?? it.consistency },
        backups.some(originOf) && { title: texts.origin, value: originOf },
      ]}
      notice={(it) => it.damaged && <ErrorNotice reason={`${texts.damaged}: ${texts.damagedHelp}`} />}
      actions={(backup) => [
        { text: texts.showDetails, may: "possible", dialog: (props) => <DetailsDialog {...props} backup={backup} /> },
        { text: catalog.storage.restore, may: mayRestore, dialog: (props) => <RestoreDialog {...props} backup={backup} /> },
        { text: catalog.recovery.browse, dialog: (props) => <FilesDialog {...props} backup={backup} /> },
        { text: catalog.actions.vm.delete, dialog: (props) => <DeleteDialog {...props} backup={backup} /> },
      ]}
      bulk={[{ text: catalog.actions.vm.delete, warning: texts.deleteBackupsHelp, run: deleteBackup }]}
    />
  );
}

function DetailsDialog({ backup, title, close }: DialogBaseProps & { backup: Backup }) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.backups;
  const consistencies: Partial<Record<string, string>> = texts.consistencies;
  return (
    <QueryDialog title={title} close={close} query={() => item<BackupDetails>(backupPath(backup))}>
      {({ cluster, vcpus, memory_mib, disks, networks }) => (
        <>
          {backup.damaged && <p className="refused">{texts.damagedHelp}</p>}
          <Facts
            of={[
              [texts.id, backup.id],
              [texts.repository, backup.repository],
              [texts.time, format.exact(Date.parse(backup.at))],
              [texts.schedule, backup.schedule ?? texts.manual],
              [texts.consistency, consistencies[backup.consistency] ?? backup.consistency],
              [catalog.storage.size, texts.sizes(format.bytes(backup.size_bytes), format.bytes(backup.added_bytes))],
              [catalog.cluster, cluster],
              [catalog.columns.vcpus, vcpus],
              [catalog.columns.memory, format.mib(memory_mib)],
              [catalog.networks.title, networks.join(", ") || catalog.none],
              [
                catalog.storage.disks,
                disks.map(({ device, name, size_bytes, path }) => (
                  <p key={path}>
                    {`${device}: ${name}, ${format.bytes(size_bytes)}`}
                    <br />
                    <span className="aside">{path}</span>
                  </p>
                )),
              ],
            ]}
          />
        </>
      )}
    </QueryDialog>
  );
}

function DeleteDialog({ backup, ...dialogProps }: DialogBaseProps & { backup: Backup }) {
  const texts = useCatalog().backups;
  const format = useFormat();
  return (
    <FormDialog
      {...dialogProps}
      isLossy
      skipDryRun
      request={{ method: "DELETE", path: backupPath(backup) }}
      send={() => deleteBackup(backup)}
    >
      <p>{texts.deleteBackupHelp(backup.vm, format.exact(Date.parse(backup.at)))}</p>
    </FormDialog>
  );
}
