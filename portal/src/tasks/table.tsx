// The table of tasks, and the dialog that cancels one.

import { useState } from "react";
import { ActionButton } from "../actions/action-button.tsx";
import { vmRequest } from "../actions/actions.ts";
import { WriteDialog } from "../actions/write-dialog.tsx";
import { capitalize, Sentence } from "../components/command.tsx";
import type { LogFormatter } from "../components/log.tsx";
import { Meter } from "../components/meter.tsx";
import { StatusIcon } from "../components/status.tsx";
import { useFormat } from "../format.ts";
import { useCatalog } from "../i18n/index.ts";
import { DetailsTable } from "../networks/tables.tsx";
import { shellQuote } from "../sanitize.ts";
import { useSeesSite, useSession } from "../session.ts";
import { useSignal } from "../signal.ts";
import { site } from "../stream.ts";
import { isActive, type Task } from "./tasks.ts";

const TONES = { queued: "held", running: "busy", completed: "good", failed: "bad", canceled: "idle", unknown: "idle" } as const;

export function TaskTable({ tasks, formatter }: { tasks: readonly Task[]; formatter: LogFormatter }) {
  const catalog = useCatalog();
  const texts = catalog.tasks;
  const format = useFormat();
  const { purpose } = useSession();
  const vms = useSignal(site, (it) => it.vms);
  const [canceledId, setCanceledId] = useState<string | null>(null);
  const nameOf = ({ subject, vm }: Task) => subject ?? vms.get(vm ?? "")?.name ?? "";
  const cancelButton = (task: Task) =>
    isActive(task) &&
    (task.job !== undefined || task.kind === "migrate") && (
      <ActionButton
        may={task.kind === "migrate" && purpose === "operator" ? "possible" : undefined}
        variant="link"
        isInline
        aria-label={`${texts.cancel}: ${texts.kinds[task.kind]} ${nameOf(task)}`}
        onClick={() => setCanceledId(task.id)}
      >
        {catalog.actions.cancel}
      </ActionButton>
    );
  const started = ({ started }: Task) =>
    started !== undefined && (
      <time dateTime={new Date(started).toISOString()} title={format.exact(started)}>
        {format.moment(started)}
      </time>
    );
  // The dialog closes when its task ends, because the request of a migration would cancel the VM's next one.
  const canceled = tasks.find((task) => task.id === canceledId && isActive(task));
  if (tasks.length === 0) return null;
  return (
    <div className="tasks">
      <DetailsTable
        label={texts.title}
        rows={tasks}
        keyOf={({ id }) => id}
        columns={[
          ["col-name", texts.task, ({ kind }) => texts.kinds[kind]],
          ["col-object", texts.object, (task) => <Subject task={task} formatter={formatter} />],
          ["col-result", catalog.columns.status, (task) => <Result task={task} />],
          ["col-started", texts.started, started],
          ["col-duration", texts.duration, ({ started, ended }) => started && ended && texts.durationOf(ended - started)],
          ["col-actor", catalog.users.user, ({ actor }) => actor && formatter.actor(actor)],
          ["col-cancel", catalog.actions.actions, cancelButton],
        ]}
      />
      {canceled && <CancelDialog task={canceled} name={nameOf(canceled)} close={() => setCanceledId(null)} />}
    </div>
  );
}

function Subject({ task: { subject, vm, host, to }, formatter }: { task: Task; formatter: LogFormatter }) {
  const vmName = useSignal(site, (it) => it.vms.get(vm ?? "")?.name);
  const seesSite = useSeesSite();
  if (subject !== undefined && subject !== vmName) return subject;
  if (!vm) return formatter.host(host);
  return (
    <>
      {formatter.vm(vm)}
      {to !== undefined && seesSite && (
        <span className="aside">
          {" "}
          {formatter.host(host)} → {formatter.host(to)}
        </span>
      )}
    </>
  );
}

function Result({ task }: { task: Task }) {
  const catalog = useCatalog();
  const texts = catalog.tasks;
  const { kind, status, percent, detail } = task;
  const abortReasons: Record<string, string | undefined> = texts.abortReasons;
  return (
    <>
      <span className="state">
        <StatusIcon tone={TONES[status]} />
        {texts.statuses[status]}
      </span>
      {isActive(task) && percent !== undefined && (
        <span className="progress">
          <Meter used={percent} all={100} label={texts.kinds[kind]} /> {percent} %
        </span>
      )}
      {detail && (
        <p className="aside">
          <Sentence text={(Object.hasOwn(abortReasons, detail) ? abortReasons[detail] : undefined) ?? capitalize(catalog.reason(detail))} />
        </p>
      )}
    </>
  );
}

function CancelDialog({ task: { kind, job, vm }, name, close }: { task: Task; name: string; close: () => void }) {
  const catalog = useCatalog();
  const texts = catalog.tasks;
  return (
    <WriteDialog
      title={`${texts.cancel}: ${texts.kinds[kind]} ${name}`}
      does={texts.cancel}
      isLossy={job !== undefined}
      command={job === undefined ? `quorate vm cancel-migration ${shellQuote(name)}` : `quorate job cancel ${job}`}
      writeRequest={job === undefined ? vmRequest(vm ?? "", "cancel_migration") : { method: "POST", path: `/v1/jobs/${job}/cancel` }}
      close={close}
    >
      <p>{job === undefined ? texts.cancelMigrationHelp : catalog.storage.cancelMeans}</p>
    </WriteDialog>
  );
}
