// The table of tasks, and the dialog that cancels one.

import { FormDialog } from "../components/form-dialog.tsx";
import { AdminTable } from "../admin/admin-table.tsx";
import { capitalize, TextWithCommands } from "../components/command.tsx";
import { type LogFormatter, useLogFormatter } from "../components/log.tsx";
import { Meter } from "../components/meter.tsx";
import { StatusIcon } from "../components/status.tsx";
import type { DataTableProps } from "../components/table/data-table.tsx";
import { useCatalog } from "../i18n/index.ts";
import { STORED_REASONS } from "../i18n/reason.ts";
import { useCanViewSite, useSession } from "../session.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { isActive, operationOf, type Task } from "./tasks.ts";
import { useManageAvailability } from "../projects/membership.ts";

const TONES = { queued: "waiting", running: "busy", completed: "good", failed: "bad", canceled: "idle", unknown: "idle" } as const;

export function TaskTable(table: Pick<DataTableProps<Task>, "rows" | "toolbar" | "empty">) {
  const catalog = useCatalog();
  const texts = catalog.tasks;
  const { purpose } = useSession();
  const mayManage = useManageAvailability();
  const { vms, hosts } = useSignal(site);
  const formatter = useLogFormatter(catalog);
  const namesOf = ({ subject, vm, host, target_host }: Task) => [
    subject,
    vm && vms.get(vm)?.name,
    ...[host, target_host].map((id) => hosts.get(id ?? -1)?.name),
  ];
  const durationOf = ({ started, ended }: Task) => (started && ended ? Date.parse(ended) - Date.parse(started) : null);
  return (
    <AdminTable
      {...table}
      id="tasks"
      label={texts.title}
      sort="none"
      searchLabel={texts.search}
      searchText={(it) => `${it.id} ${it.detail ?? ""}`}
      nameOf={(it) => `${texts.kinds[operationOf(it)]} ${it.subject ?? ""}`.trim()}
      columns={[
        { title: texts.task, value: (it) => texts.kinds[operationOf(it)], filter: true },
        {
          title: texts.object,
          value: (it) => namesOf(it).filter(Boolean).join(" "),
          cell: (it) => <TaskSubject task={it} formatter={formatter} />,
        },
        { title: catalog.columns.status, value: (it) => texts.statuses[it.state], cell: (it) => <TaskStatus task={it} /> },
        { title: texts.started, value: (it) => it.started, format: "time" },
        {
          title: texts.duration,
          value: durationOf,
          cell: (it) => it.started && it.ended && texts.durationOf(durationOf(it) ?? 0),
          noWrap: true,
        },
        {
          title: catalog.users.user,
          value: (it) => it.actor,
          cell: (it) => it.actor && <span className="actor">{formatter.actor(it.actor)}</span>,
        },
      ]}
      actions={(task) => [
        isActive(task) && {
          text: texts.cancel,
          availability: task.kind === "migration" && purpose === "operator" ? "possible" : mayManage,
          disabledReason: !task.is_cancelable && texts.notCancelable,
          dialog: (props) => <CancelDialog {...props} task={task} />,
        },
      ]}
    />
  );
}

function TaskSubject({ task: { subject, vm, host, target_host }, formatter }: { task: Task; formatter: LogFormatter }) {
  const vmName = useSignal(site, (it) => it.vms.get(vm ?? "")?.name);
  const canViewSite = useCanViewSite();
  if (vm === null) return host === null ? subject : formatter.host(host, subject ?? undefined);
  if (subject !== null && subject !== vmName && target_host === null) return subject;
  return (
    <>
      {formatter.vm(vm, subject ?? undefined)}
      {target_host !== null && canViewSite && (
        <span className="aside">
          {" "}
          {formatter.host(host)} → {formatter.host(target_host)}
        </span>
      )}
    </>
  );
}

function TaskStatus({ task }: { task: Task }) {
  const catalog = useCatalog();
  const texts = catalog.tasks;
  const { state, percent, detail } = task;
  const abortReasons: Record<string, string | undefined> = texts.abortReasons;
  const code = Object.entries(STORED_REASONS).find(([, text]) => text === detail)?.[0] ?? "";
  return (
    <>
      <span className="state">
        <StatusIcon tone={TONES[state]} />
        {texts.statuses[state]}
      </span>
      {percent !== null && (
        <span className="progress">
          <Meter used={percent} total={100} label={texts.kinds[operationOf(task)]} /> {percent} %
        </span>
      )}
      {detail && (
        <p className="aside">
          <TextWithCommands text={abortReasons[code] ?? capitalize(catalog.reason(detail))} />
        </p>
      )}
    </>
  );
}

function CancelDialog({ task: { id, kind }, title, close }: { task: Task; title: string; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.tasks;
  const effects: Partial<Record<Task["kind"], string>> = {
    ...texts.cancelEffects,
    job: catalog.storage.cancelMeans,
    backup: catalog.backups.cancelHelp,
    maintenance: catalog.backups.cancelHelp,
  };
  return (
    <FormDialog
      title={title}
      submitLabel={texts.cancel}
      isDestructive={kind !== "migration"}
      command={`quorate task cancel ${id}`}
      request={{ method: "POST", path: `/v1/tasks/${id}/cancel` }}
      close={close}
    >
      <p>{effects[kind]}</p>
    </FormDialog>
  );
}
