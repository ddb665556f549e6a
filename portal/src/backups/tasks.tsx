// Backup tasks: backups and repository maintenance, with their progress or result.

import { AdminMenu } from "../admin/admin-menu.tsx";
import { FormDialog } from "../admin/form-dialog.tsx";
import { capitalize, Sentence } from "../components/command.tsx";
import { Entries } from "../components/entries.tsx";
import { Meter } from "../components/meter.tsx";
import { Section } from "../components/page.tsx";
import { StatusIcon } from "../components/status.tsx";
import { type Format, useFormat } from "../format.ts";
import { type Catalog, useCatalog } from "../i18n/index.ts";
import { useItem } from "../item.ts";
import type { RowAction } from "../storage/dialogs.tsx";
import { type BackupTask, shortId } from "./backups.ts";

const TONES = { waiting: "idle", running: "busy", done: "good", failed: "bad" } as const;

export const isActive = ({ status }: BackupTask) => status === "waiting" || status === "running";

export function BackupTasks() {
  const texts = useCatalog().backups;
  const { value, error } = useItem<BackupTask[]>("/v1/backup-tasks");
  const tasks = value?.toSorted((a, b) => Number(isActive(b)) - Number(isActive(a)) || b.id - a.id) ?? null;
  return (
    <Section title={texts.backupTasks}>
      <Entries of={{ value: tasks, error }} none={texts.noTasks} text={() => ""} isExpandable>
        {(task) => <TaskRow key={task.id} task={task} />}
      </Entries>
    </Section>
  );
}

function titleOf({ work, repository }: BackupTask, texts: Catalog["backups"]): string {
  if ("backup" in work) return texts.backUpTo(work.backup.vm_name, repository);
  const { verify, prune } = work.maintain;
  return texts.maintenanceOf[verify ? (prune ? "both" : "verify") : prune ? "prune" : "expire"](repository);
}

function resultOf({ work, stored, maintained }: BackupTask, catalog: Catalog, { bytes }: Format): string {
  const texts = catalog.backups;
  if (stored) {
    const reason = stored.full_read_reason ? ` (${catalog.reason(stored.full_read_reason)})` : "";
    return texts.stored(shortId(stored.id), bytes(stored.read_bytes), bytes(stored.added_bytes)) + reason;
  }
  if (!maintained || !("maintain" in work)) return "";
  const results = [
    work.maintain.verify && texts.verifiedBytes(bytes(maintained.verified_bytes)),
    work.maintain.expire && texts.expired(maintained.expired_backups),
    work.maintain.prune && texts.freed(bytes(maintained.freed_bytes)),
  ];
  return results.filter(Boolean).join(" · ");
}

export function TaskRow({ task }: { task: BackupTask }) {
  const catalog = useCatalog();
  const format = useFormat();
  const texts = catalog.backups;
  const { id, status, host, progress, detail } = task;
  const title = titleOf(task, texts);
  const note = detail === null ? resultOf(task, catalog, format) : capitalize(catalog.reason(detail));
  const cancel: RowAction = {
    text: catalog.tasks.cancel,
    dialog: (props) => (
      <FormDialog {...props} isLossy request={{ method: "POST", path: `/v1/backup-tasks/${id}/cancel` }}>
        <p>{texts.cancelHelp}</p>
      </FormDialog>
    ),
  };
  return (
    <li>
      <strong>{title}</strong>
      <span className="backup-subject">
        <span className="state">
          <StatusIcon tone={TONES[status]} />
          {texts.taskStatuses[status]}
        </span>
        {progress.total_bytes > 0 && (
          <span>
            <Meter used={progress.done_bytes} all={progress.total_bytes} label={title} />{" "}
            {Math.floor((100 * progress.done_bytes) / progress.total_bytes)}%
          </span>
        )}
      </span>
      <span className="aside">{[`#${id}`, format.moment(Date.parse(task.ordered)), host].filter(Boolean).join(" · ")}</span>
      {isActive(task) && <AdminMenu name={`${title} #${id}`} rowActions={[cancel]} />}
      {note && (
        <small className="full-row">
          <Sentence text={note} />
        </small>
      )}
    </li>
  );
}
