// The table of tasks, and the dialog that cancels one.

import { useState } from "react";
import { ActionButton } from "../actions/action-button.tsx";
import { WriteDialog } from "../actions/write-dialog.tsx";
import { capitalize, Sentence } from "../components/command.tsx";
import type { LogFormatter } from "../components/log.tsx";
import { Meter } from "../components/meter.tsx";
import { StatusIcon } from "../components/status.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { STORED_REASONS } from "../i18n/reason.ts";
import { DetailsTable } from "../networks/tables.tsx";
import { useSeesSite, useSession } from "../session.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { operationOf, type Task } from "./tasks.ts";
import { useMayManage } from "../projects/membership.ts";

const TONES = { queued: "held", running: "busy", completed: "good", failed: "bad", canceled: "idle", unknown: "idle" } as const;

export function TaskTable({ tasks, formatter }: { tasks: readonly Task[]; formatter: LogFormatter }) {
  const catalog = useCatalog();
  const texts = catalog.tasks;
  const format = useFormat();
  const { purpose } = useSession();
  const mayManage = useMayManage();
  const [canceledId, setCanceledId] = useState<string | null>(null);
  const cancelTitle = (task: Task) => `${texts.cancel}: ${texts.kinds[operationOf(task)]} ${task.subject ?? ""}`.trim();
  const cancelButton = (task: Task) =>
    task.is_cancelable && (
      <ActionButton
        may={task.kind === "migration" && purpose === "operator" ? "possible" : mayManage}
        variant="link"
        isInline
        aria-label={cancelTitle(task)}
        onClick={() => setCanceledId(task.id)}
      >
        {catalog.actions.cancel}
      </ActionButton>
    );
  const started = ({ started }: Task) =>
    started !== null && (
      <time dateTime={new Date(started).toISOString()} title={format.exact(Date.parse(started))}>
        {format.moment(Date.parse(started))}
      </time>
    );
  const canceled = tasks.find((task) => task.id === canceledId && task.is_cancelable);
  if (tasks.length === 0) return null;
  return (
    <div className="tasks">
      <DetailsTable
        label={texts.title}
        rows={tasks}
        keyOf={({ id }) => id}
        columns={[
          ["col-name", texts.task, (task) => texts.kinds[operationOf(task)]],
          ["col-object", texts.object, (task) => <Subject task={task} formatter={formatter} />],
          ["col-result", catalog.columns.status, (task) => <Result task={task} />],
          ["col-started", texts.started, started],
          [
            "col-duration",
            texts.duration,
            ({ started, ended }) => started && ended && texts.durationOf(Date.parse(ended) - Date.parse(started)),
          ],
          ["col-actor", catalog.users.user, ({ actor }) => actor && formatter.actor(actor)],
          ["col-cancel", catalog.actions.actions, cancelButton],
        ]}
      />
      {canceled && <CancelDialog task={canceled} title={cancelTitle(canceled)} close={() => setCanceledId(null)} />}
    </div>
  );
}

function Subject({ task: { subject, vm, host, target_host }, formatter }: { task: Task; formatter: LogFormatter }) {
  const vmName = useSignal(site, (it) => it.vms.get(vm ?? "")?.name);
  const seesSite = useSeesSite();
  if (vm === null) return host === null ? subject : formatter.host(host, subject ?? undefined);
  if (subject !== null && subject !== vmName && target_host === null) return subject;
  return (
    <>
      {formatter.vm(vm, subject ?? undefined)}
      {target_host !== null && seesSite && (
        <span className="aside">
          {" "}
          {formatter.host(host)} → {formatter.host(target_host)}
        </span>
      )}
    </>
  );
}

function Result({ task }: { task: Task }) {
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
          <Meter used={percent} all={100} label={texts.kinds[operationOf(task)]} /> {percent} %
        </span>
      )}
      {detail && (
        <p className="aside">
          <Sentence text={abortReasons[code] ?? capitalize(catalog.reason(detail))} />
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
    <WriteDialog
      title={title}
      does={texts.cancel}
      isLossy={kind !== "migration"}
      command={`quorate task cancel ${id}`}
      writeRequest={{ method: "POST", path: `/v1/tasks/${id}/cancel` }}
      close={close}
    >
      <p>{effects[kind]}</p>
    </WriteDialog>
  );
}
