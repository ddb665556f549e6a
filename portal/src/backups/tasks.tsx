// Backup tasks: backups and repository maintenance, with their progress or result.

import { AdminTable, confirmedAction } from "../admin/admin-table.tsx";
import { linkColumn, statusColumn } from "../admin/columns.tsx";
import { capitalize, TextWithCommands } from "../components/command.tsx";
import { Meter } from "../components/meter.tsx";
import { Section } from "../components/page.tsx";
import type { DataTableProps } from "../components/table/data-table.tsx";
import { type Format, useFormat } from "../format.ts";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import { useLiveResource } from "../item.ts";
import { hostPage } from "../page-paths.ts";
import { useManageAvailability } from "../projects/membership.ts";
import { useCanViewSite } from "../session.ts";
import { type BackupTask, shortId, useRepositorySettings } from "./backups.ts";

const TONES = { waiting: "idle", running: "busy", done: "good", failed: "bad" } as const;

export const isActive = ({ status }: BackupTask) => status === "waiting" || status === "running";

export function BackupTasks() {
  const texts = useCatalog().backups;
  const { value, error } = useLiveResource<BackupTask[]>("/v1/backup-tasks");
  const tasks = value?.toSorted((a, b) => Number(isActive(b)) - Number(isActive(a)) || b.id - a.id) ?? null;
  return (
    <Section title={texts.backupTasks}>
      <BackupTaskTable rows={{ value: tasks, error }} />
    </Section>
  );
}

/** A copy job runs in each maintenance that applies the retention. */
function taskTitle({ work, repository }: BackupTask, hasCopyJob: boolean, texts: Catalog["backups"]): string {
  if ("backup" in work) return texts.backUpTo(work.backup.vm_name, repository);
  if ("object_backup" in work) return texts.backUpTo(work.object_backup.name, repository);
  const { verify, expire, prune } = work.maintain;
  if (verify) return texts.maintenanceOf[prune ? "both" : "verify"](repository);
  if (prune) return texts.maintenanceOf.prune(repository);
  return texts.maintenanceOf[expire ? (hasCopyJob ? "copy" : "expire") : "readOne"](repository);
}

function resultOf({ work, stored, maintained }: BackupTask, catalog: Catalog, { bytes }: Format): string {
  const texts = catalog.backups;
  if (stored) {
    const reason = stored.full_read_reason ? ` (${catalog.reason(stored.full_read_reason)})` : "";
    return texts.stored(shortId(stored.id), bytes(stored.read_bytes), bytes(stored.added_bytes)) + reason;
  }
  if (!maintained || !("maintain" in work)) return "";
  const results = [
    (work.maintain.verify ?? maintained.verified_bytes > 0) && texts.verifiedBytes(bytes(maintained.verified_bytes)),
    work.maintain.expire && texts.expired(maintained.expired_backups),
    work.maintain.prune && texts.freed(bytes(maintained.freed_bytes)),
  ];
  return results.filter(Boolean).join(", ");
}

export function BackupTaskTable({ rows }: Pick<DataTableProps<BackupTask>, "rows">) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.backups;
  const [availability, canViewSite] = [useManageAvailability(), useCanViewSite()];
  const { settingsOf } = useRepositorySettings();
  const titleOf = (task: BackupTask) => taskTitle(task, Boolean(settingsOf(task.repository)?.settings.copy), texts);
  const resultCell = (task: BackupTask) => {
    const { done_bytes, total_bytes } = task.progress;
    return (
      <>
        {total_bytes > 0 && (
          <p className="progress">
            <Meter used={done_bytes} total={total_bytes} label={titleOf(task)} /> {Math.floor((100 * done_bytes) / total_bytes)} %
          </p>
        )}
        <TextWithCommands text={task.detail === null ? resultOf(task, catalog, format) : capitalize(catalog.reason(task.detail))} />
      </>
    );
  };
  const cancel = ({ id }: BackupTask) =>
    confirmedAction(
      catalog.tasks.cancel,
      texts.cancelHelp,
      { method: "POST", path: `/v1/backup-tasks/${id}/cancel` },
      { isDestructive: true },
    );
  return (
    <AdminTable<BackupTask>
      id="backup-tasks"
      label={texts.backupTasks}
      rows={rows}
      empty={texts.noTasks}
      sort="none"
      availability={availability}
      columns={[
        { title: catalog.tasks.task, value: titleOf },
        { title: texts.id, value: (it) => it.id, isSecondary: true },
        statusColumn(catalog.columns.status, (it) => [TONES[it.status], texts.taskStatuses[it.status]]),
        { title: catalog.tasks.started, value: (it) => it.ordered, format: "time" },
        canViewSite && linkColumn(catalog.host, (it) => it.host, hostPage),
        { title: catalog.networks.result, cell: resultCell },
      ]}
      actions={(it) => [isActive(it) && cancel(it)]}
    />
  );
}
