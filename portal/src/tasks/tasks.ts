// Tasks: long operations, each with its progress or its result.

import type { Schema } from "../schemas.ts";

export const TASKS_PAGE = "/tasks";

export type Task = Schema<"TaskView">;

/** A task's kind, refined for jobs and power operations. */
export type TaskOperation = Task["kind"] | NonNullable<Task["job_kind"]> | "power_on" | "power_off";

export const operationOf = ({ kind, job_kind, power_action }: Task): TaskOperation =>
  power_action === null ? (job_kind ?? kind) : `power_${power_action}`;

export const isActive = ({ state }: Task) => state === "queued" || state === "running";
