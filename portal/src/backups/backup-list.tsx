// A list of backups, with their details, restore and deletion.

import { FormDialog } from "../admin/form-dialog.tsx";
import { QueryDialog } from "../admin/result-dialog.tsx";
import { item, write, type WriteRequest } from "../api.ts";
import { Entries } from "../components/entries.tsx";
import { Facts } from "../components/page.tsx";
import { RequestError } from "../components/request-error.tsx";
import { StatusIcon } from "../components/status.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { useSignal } from "../signal.ts";
import { type DialogBaseProps, type RowAction, RowMenu } from "../storage/dialogs.tsx";
import { site } from "../stream.ts";
import { type Backup, type BackupDetails, backupPath, completedDeletions, shortId, useBackups } from "./backups.ts";
import { FilesDialog } from "./files-dialog.tsx";
import { RestoreDialog } from "./restore-dialog.tsx";
import { useMayManage } from "../projects/membership.ts";
import { useSession } from "../session.ts";

const SHOWN_OF_VM = 10;

interface Props {
  repositories: readonly string[];
  vm?: { id: string; name: string };
  query?: string;
}

export function BackupList({ repositories, vm, query = "" }: Props) {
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
      {errors.length < repositories.length && (
        <Entries
          of={{ value: backups, error: null }}
          query={query}
          none={texts.noBackups}
          text={(it) => [it.vm, shortId(it.id), it.schedule, it.damaged ? texts.damaged : ""].join(" ")}
          isExpandable
          {...(vm && { limit: SHOWN_OF_VM })}
        >
          {(backup) => <Row key={`${backup.repository}/${backup.id}`} backup={backup} pageVm={vm?.id} />}
        </Entries>
      )}
    </>
  );
}

/** `pageVm` is the ID of the VM whose page shows the row. */
function Row({ backup, pageVm }: { backup: Backup; pageVm: string | undefined }) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.backups;
  const isAdmin = useSession().purpose === "admin";
  const mayRestore = useMayManage();
  const vmExists = useSignal(site, (it) => it.vms.has(backup.vm_id));
  const isOfThisSite = useSignal(site, (it) => it.site.id === backup.site);
  const isOnVmPage = pageVm !== undefined;
  const source = isOfThisSite ? !vmExists && texts.deletedVm : texts.otherSite;
  const origin = isOnVmPage && pageVm !== backup.vm_id ? texts.otherVm : source;
  const details: RowAction = { text: texts.showDetails, dialog: (props) => <DetailsDialog {...props} backup={backup} /> };
  const restore: RowAction = { text: catalog.storage.restore, dialog: (props) => <RestoreDialog {...props} backup={backup} /> };
  const changes: RowAction[] = [
    { text: catalog.recovery.browse, dialog: (props) => <FilesDialog {...props} backup={backup} /> },
    { text: catalog.actions.vm.delete, dialog: (props) => <DeleteDialog {...props} backup={backup} /> },
  ];
  const notes = [
    shortId(backup.id),
    backup.schedule ?? texts.manual,
    !isOnVmPage && texts.sizes(format.bytes(backup.size_bytes), format.bytes(backup.added_bytes)),
    backup.consistency === "crash" && catalog.vmSnapshots.crashConsistent,
  ];
  return (
    <li className="backup">
      <span className="backup-subject">
        <strong>{isOnVmPage ? backup.repository : backup.vm}</strong>
        {origin && <span className="aside">{origin}</span>}
        {backup.damaged && (
          <span className="state">
            <StatusIcon tone="bad" />
            {texts.damaged}
          </span>
        )}
      </span>
      <time dateTime={backup.at}>{format.exact(Date.parse(backup.at))}</time>
      <span className="aside">{notes.filter(Boolean).join(" · ")}</span>
      <RowMenu
        name={`${backup.vm} (${shortId(backup.id)})`}
        rowActions={[details, ...(mayRestore ? [restore] : []), ...(isAdmin ? changes : [])]}
      />
    </li>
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
  const send = async (request: WriteRequest) => {
    await write(request);
    completedDeletions.set(completedDeletions.value + 1);
  };
  return (
    <FormDialog {...dialogProps} isLossy skipDryRun request={{ method: "DELETE", path: backupPath(backup) }} send={send}>
      <p>{texts.deleteBackupHelp(backup.vm, format.exact(Date.parse(backup.at)))}</p>
    </FormDialog>
  );
}
