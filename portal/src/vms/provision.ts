// Operations of several writes: a VM or a device together with its new disk. A failure undoes the earlier writes.

import { ApiError, isRejection, write, type WriteRequest, type WriteResult } from "../api.ts";
import { JobError, type JobProgress, waitForJobs } from "./jobs.ts";
import { dryRunWithPlaceholder, PLACEHOLDER_DISK_PATH } from "./planned-disk.ts";

const MAX_NAME_LENGTH = 64;
const MAX_NAME_ATTEMPTS = 20;

export interface CreatedObject {
  kind: "vms" | "disks";
  id: string;
  name: string;
  /** The job that creates it, if any. */
  seq: number;
  /** The operation may have succeeded, so the object may be in use. */
  isUncertain?: true;
}

/** The operation failed, and `remaining` could not be deleted. */
export class PartialFailure extends Error {
  constructor(
    readonly reason: Error,
    readonly remaining: readonly CreatedObject[],
  ) {
    super(reason.message);
  }
}

export interface ProvisionPlan {
  vmName: string;
  /** The device ID of the new disk, and the body of `POST /v1/disks` without a name. */
  disk: { device: string; body: object } | null;
  /** Builds the write that creates or changes the VM. */
  request: (diskPath: string) => WriteRequest;
}

/** The dry run of the plan's disk. Its name is irrelevant, because `provision` finds an unused one. */
export const diskDryRun = ({ disk }: ProvisionPlan): WriteRequest | null => disk && diskRequest("portal-dry-run", disk.body);

export const diskRequest = (name: string, body: object): WriteRequest => ({
  method: "POST",
  path: "/v1/disks",
  body: { ...body, name, with_vm: true },
});

/** Names the disk `VM-DEVICE`, as the CLI does. A detached disk may still have that name. */
export async function createDisk(vmName: string, { device, body }: NonNullable<ProvisionPlan["disk"]>): Promise<CreatedObject> {
  for (let attempt = 1; ; attempt += 1) {
    const suffix = attempt === 1 ? `-${device}` : `-${device}-${attempt}`;
    const name =
      Array.from(vmName)
        .slice(0, MAX_NAME_LENGTH - suffix.length)
        .join("") + suffix;
    try {
      const { id, seq } = await write(diskRequest(name, body));
      return { kind: "disks", id: id ?? name, name, seq };
    } catch (error) {
      if (!(error instanceof ApiError && error.code === "name-taken") || attempt === MAX_NAME_ATTEMPTS) throw error;
    }
  }
}

const isNotFound = (error: unknown) => error instanceof ApiError && error.problem.status === 404;

/** Deletes the objects in their order, and returns those that remain. The server keeps a disk that a VM uses. */
export async function deleteCreated(created: readonly CreatedObject[]): Promise<CreatedObject[]> {
  const remaining: CreatedObject[] = [];
  for (const object of created) {
    await write({ method: "DELETE", path: `/v1/${object.kind}/${object.id}` }).catch((error: unknown) => {
      if (!isNotFound(error)) remaining.push(object);
    });
  }
  return remaining;
}

async function rollBack(created: readonly CreatedObject[]): Promise<CreatedObject[]> {
  // An unfinished job blocks the deletion. Cancelling one that has ended is rejected, which is harmless.
  for (const { seq } of created) await write({ method: "POST", path: `/v1/jobs/${seq}/cancel` }).catch(() => undefined);
  return deleteCreated(created);
}

export async function rollBackAndThrow(error: unknown, created: readonly CreatedObject[], isOutcomeKnown: boolean): Promise<never> {
  // After a lost response the write may have succeeded, and a rollback would take the disk from a working VM.
  const remaining = isOutcomeKnown ? await rollBack(created) : created.map((it) => ({ ...it, isUncertain: true as const }));
  throw remaining.length > 0 ? new PartialFailure(error as Error, remaining) : error;
}

/** The VM is defined before its disk is complete, so that closing the page during a long copy leaves a whole VM. */
export async function createVm(plan: ProvisionPlan, report: (job: JobProgress) => void): Promise<string> {
  await dryRunWithPlaceholder(plan.request(PLACEHOLDER_DISK_PATH));
  const disk = plan.disk && (await createDisk(plan.vmName, plan.disk));
  const disks = disk ? [disk] : [];
  const { id, seq }: WriteResult = await write(plan.request(disk ? `disk:${disk.id}` : "")).catch((error: unknown) =>
    rollBackAndThrow(error, disks, isRejection(error)),
  );
  const vm: CreatedObject = { kind: "vms", id: id ?? plan.vmName, name: plan.vmName, seq };
  const created = [vm, ...disks];
  const seqs = created.map((it) => it.seq);
  await waitForJobs(seqs, report).catch((error: unknown) => rollBackAndThrow(error, created, error instanceof JobError));
  return vm.id;
}

/** A running guest can get only a complete disk, so this waits for the disk first. */
export async function addDisk(plan: ProvisionPlan, report: (job: JobProgress) => void): Promise<void> {
  const disk = plan.disk && (await createDisk(plan.vmName, plan.disk));
  try {
    if (disk) await waitForJobs([disk.seq], report);
    await write(plan.request(disk ? `disk:${disk.id}` : ""));
  } catch (error) {
    await rollBackAndThrow(error, disk ? [disk] : [], isRejection(error) || error instanceof JobError);
  }
}
