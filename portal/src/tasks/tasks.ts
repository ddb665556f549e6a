// Tasks: long operations, each with its result. The log has their starts and ends, and the job list and the VM rows have
// their progress.

import type { CommandEvents, EventView } from "../events.ts";
import type { VmRow } from "../rows.ts";
import type { EventData, Schema } from "../schemas.ts";

export const TASKS_PAGE = "/tasks";

type JobView = Schema<"JobView">;

export type TaskKind = JobView["kind"] | "migrate" | "suspend" | "upgrade" | "network" | "power_on" | "power_off" | "power";

/** `unknown`: the task ended without a result, for example because its host was deleted. */
export type TaskStatus = "queued" | "running" | "completed" | "failed" | "canceled" | "unknown";

export interface Task {
  /** A noun and the seq that started the task, or the ID of a job. */
  id: string;
  kind: TaskKind;
  status: TaskStatus;
  job?: number;
  /** The name of a job's disk, VM, template or storage domain. */
  subject?: string;
  vm?: string | null;
  /** The host that the task changes, or the source of a migration. */
  host?: number;
  to?: number;
  /** The start, the end and the actor are absent if they precede the loaded events. */
  started?: number;
  ended?: number;
  actor?: string;
  percent?: number;
  /** Why the task is waiting or has failed. */
  detail?: string | null;
}

type Change = Pick<Task, "id" | "kind" | "status"> & Partial<Task>;

/** The stored failure of a job that a user canceled. */
const JOB_CANCELED = "it was cancelled";

const resultOf = (failure: string | null | undefined): Pick<Task, "status" | "detail"> =>
  failure == null || failure === JOB_CANCELED
    ? { status: failure == null ? "completed" : "canceled", detail: null }
    : { status: "failed", detail: failure };

function abortOf({ reason, detail }: { reason: Schema<"AbortReason">; detail: string }): Pick<Task, "status" | "detail"> {
  return reason === "cancelled" ? { status: "canceled" } : { status: "failed", detail: detail || reason };
}

/** How each event starts or ends a task. Hosts identify a task by the seq of its start. */
const CHANGES = {
  JobOrdered: ({ job, definition: { kind, subject, vm = null } }: EventData<"JobOrdered">): Change => ({
    id: `job/${job}`,
    kind,
    status: "queued",
    job,
    subject,
    vm,
  }),
  JobEnded: ({ job, kind, subject, vm = null, failure }: EventData<"JobEnded">): Change => ({
    id: `job/${job}`,
    kind,
    job,
    subject,
    vm,
    ...resultOf(failure),
  }),
  MigrationStarted: ({ vm, from, to }: EventData<"MigrationStarted">, seq: number): Change => ({
    id: `vm/${seq}`,
    kind: "migrate",
    status: "running",
    vm,
    host: from,
    to,
  }),
  MigrationCommitted: ({ migration, vm, from, to }: EventData<"MigrationCommitted">): Change => ({
    id: `vm/${migration}`,
    kind: "migrate",
    status: "completed",
    vm,
    host: from,
    to,
  }),
  MigrationAborted: ({ migration, vm, from, to, ...abort }: EventData<"MigrationAborted">): Change => ({
    id: `vm/${migration}`,
    kind: "migrate",
    vm,
    host: from,
    to,
    ...abortOf(abort),
  }),
  SuspensionStarted: ({ vm }: EventData<"SuspensionStarted">, seq: number): Change => ({
    id: `vm/${seq}`,
    kind: "suspend",
    status: "running",
    vm,
  }),
  SuspensionCompleted: ({ suspension, vm }: EventData<"SuspensionCompleted">): Change => ({
    id: `vm/${suspension}`,
    kind: "suspend",
    status: "completed",
    vm,
  }),
  SuspensionAborted: ({ suspension, vm, ...abort }: EventData<"SuspensionAborted">): Change => ({
    id: `vm/${suspension}`,
    kind: "suspend",
    vm,
    ...abortOf(abort),
  }),
  HostUpgradeBegan: ({ host }: EventData<"HostUpgradeBegan">, seq: number): Change => ({
    id: `host/${seq}`,
    kind: "upgrade",
    status: "running",
    host,
  }),
  HostUpgradeEnded: ({ order, host, failure }: EventData<"HostUpgradeEnded">): Change => ({
    id: `host/${order}`,
    kind: "upgrade",
    host,
    ...resultOf(failure),
  }),
  HostNetworkChangeRequested: ({ host }: EventData<"HostNetworkChangeRequested">, seq: number): Change => ({
    id: `host/${seq}`,
    kind: "network",
    status: "running",
    host,
  }),
  HostNetworkChangeEnded: ({ order, host, failure }: EventData<"HostNetworkChangeEnded">): Change => ({
    id: `host/${order}`,
    kind: "network",
    host,
    ...resultOf(failure),
  }),
  HostPowerOrdered: ({ host, action }: EventData<"HostPowerOrdered">, seq: number): Change => ({
    id: `host/${seq}`,
    kind: `power_${action}`,
    status: "running",
    host,
  }),
  HostPowerAnswered: ({ order, host, outcome }: EventData<"HostPowerAnswered">): Change => ({
    id: `host/${order}`,
    kind: "power",
    host,
    ...resultOf(outcome === "done" ? null : outcome.failed),
  }),
};

/** The events that `tasksOf` needs. */
export const TASK_EVENT_KINDS = [...Object.keys(CHANGES), "HostRemoved", "SiteUpgradeOrdered", "SiteRecovered"];

/** Returns the task that an event starts or ends. */
export function changeOf({ kind, data, seq }: EventView): Change | undefined {
  const changes = CHANGES as Record<string, ((data: never, seq: number) => Change) | undefined>;
  return changes[kind]?.(data as never, seq);
}

export const isActive = ({ status }: Pick<Task, "status">) => status === "queued" || status === "running";

/** Whether no result may follow for this task after the event. A result that still arrives replaces `unknown`. */
function isAbandoned(task: Task, { kind, data }: EventView): boolean {
  if (kind === "SiteRecovered") return true;
  if (kind === "SiteUpgradeOrdered") return task.kind === "upgrade";
  if (task.vm !== undefined || task.host !== data.host) return false;
  return kind === "HostRemoved" || (kind === "HostPowerOrdered" && task.kind.startsWith("power"));
}

/** Returns the tasks of `commands`, which are newest first, by ID. */
function replay(commands: readonly CommandEvents[]): Map<string, Task> {
  const [tasks, active] = [new Map<string, Task>(), new Set<Task>()];
  for (const { at, actor, events } of [...commands].reverse()) {
    for (const event of events) {
      for (const task of active) if (isActive(task) && isAbandoned(task, event)) task.status = "unknown";
      const change = changeOf(event);
      if (!change) continue;
      const start = tasks.get(change.id);
      if (start) active.delete(start);
      const task = isActive(change)
        ? { ...change, started: at, actor }
        : { ...start, ...change, kind: start?.kind ?? change.kind, ended: at };
      tasks.set(task.id, task);
      if (isActive(task)) active.add(task);
    }
  }
  return tasks;
}

function taskOfJob({ id, kind, subject, vm, ordered, status, progress, detail }: JobView): Task {
  const task = { id: `job/${id}`, kind, job: id, subject, vm, started: Date.parse(ordered) };
  if (status === "done" || status === "failed") return { ...task, ...resultOf(detail) };
  const percent = progress.total_bytes > 0 && { percent: Math.floor((100 * progress.done_bytes) / progress.total_bytes) };
  return { ...task, status: status === "waiting" ? "queued" : "running", detail, ...percent };
}

/** Returns the active tasks and then the finished ones, each newest first. */
export function tasksOf(commands: readonly CommandEvents[], jobs: readonly JobView[], vms: Iterable<VmRow>): Task[] {
  const tasks = replay(commands);
  for (const job of jobs.map(taskOfJob)) {
    const logged = tasks.get(job.id);
    // The two sources are read at different times, so the one with the result is newer.
    tasks.set(job.id, logged?.ended === undefined ? { ...logged, ...job } : { ...job, ...logged });
  }
  const lastMigrations = new Map([...tasks.values()].filter(({ kind }) => kind === "migrate").map((task) => [task.vm, task]));
  for (const { id: vm, host, progress } of vms) {
    if (!progress || host === null) continue;
    const task = lastMigrations.get(vm) ?? { id: `vm/${vm}`, kind: "migrate", status: "running", vm, host, to: progress.to };
    // The VM's local disks are copied before its memory.
    const percent = progress.percent || (tasks.get(task.id.replace("vm/", "job/"))?.percent ?? 0);
    if (isActive(task)) tasks.set(task.id, { ...task, percent });
  }
  // The job that copies a VM's local disks has the ID of its migration, and starts and ends with it.
  const isPartOfMigration = ({ job }: Task) => job !== undefined && tasks.get(`vm/${job}`)?.kind === "migrate";
  // Hosts start these by themselves after most deletions.
  const isRoutine = ({ kind, status }: Task) => kind === "cleanup" && status !== "failed";
  const timeOf = ({ started, ended }: Task) => started ?? ended ?? 0;
  return [...tasks.values()]
    .filter((task) => !isPartOfMigration(task) && !isRoutine(task))
    .sort((a, b) => Number(isActive(b)) - Number(isActive(a)) || timeOf(b) - timeOf(a));
}
