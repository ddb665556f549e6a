// Creates an imported VM with its disks, in the order of the CLI's `provision::with_disks`: the disks, then the VM, and
// the uploads last, so that an invalid definition fails before a long upload. A failure deletes what was created.

import { isRejection, latestItem, write, type WriteRequest } from "../api.ts";
import type { DiskView } from "../disks.ts";
import type { Schema } from "../schemas.ts";
import { sendImage } from "../storage/upload.tsx";
import { waitForJobs } from "../vms/jobs.ts";
import { checkPlanned, PLANNED_DISK } from "../vms/planned-disk.ts";
import { type Created, createDisk, diskRequest, rollBackAndThrow } from "../vms/provision.ts";
import { roundUp } from "./bytes.ts";
import { checkRawSize } from "./capacity.ts";
import { gunzip } from "./gzip.ts";
import type { ImageFile } from "./images.ts";
import { verify } from "./manifest.ts";
import { byteCounter, type Monitor, untilAborted, withRetries } from "./progress.ts";
import { spool, type Spooled } from "./spool.ts";

const VARIABLES_DEVICE = "efivars";
const SECTOR_BYTES = 512;

export type Definition = Schema<"ImportPreview">["definition"];

export type DiskSource = { emptyBytes: number } | { file: ImageFile };

export interface ImportPlan {
  definition: Definition;
  /** Empty for the site's choice. */
  storage: string;
  /** In the order of the definition's disks. */
  disks: readonly DiskSource[];
  variables: DiskSource | null;
}

interface NewDisk {
  device: string;
  /** The body of `POST /v1/disks` without a name. */
  body: object;
  upload: { name: string; content: Blob } | null;
}

/** Without `paths`, the request has placeholders for a dry run. */
export function vmRequest({ definition, variables }: ImportPlan, paths?: { disks: readonly string[]; variables: string }): WriteRequest {
  const disks = definition.spec.disks?.map((disk, index) => ({ ...disk, path: paths?.disks[index] ?? `${PLANNED_DISK}-${index}` }));
  const uefi_variables = variables ? (paths?.variables ?? `${PLANNED_DISK}-${VARIABLES_DEVICE}`) : undefined;
  return { method: "POST", path: "/v1/vms", body: { ...definition, spec: { ...definition.spec, disks, uefi_variables } } };
}

function diskBody(source: DiskSource, storage: string, spooled?: Spooled): object {
  const storageField = storage !== "" && { storage };
  if ("emptyBytes" in source) return { ...storageField, bytes: roundUp(source.emptyBytes, SECTOR_BYTES) };
  return { ...storageField, upload: { format: source.file.format, bytes: (spooled ?? source.file).content.size, sha256: spooled?.sha256 } };
}

/** Checks the user's role and the storage domain. */
export function diskDryRun({ disks, storage }: ImportPlan): WriteRequest | null {
  const source = disks.find((it) => "file" in it) ?? disks[0];
  return source ? diskRequest("portal-dry-run", diskBody(source, storage)) : null;
}

/** Verifies a file against the manifest, and returns what to upload. The host checks its SHA-256 after the upload. */
async function prepareFile({ name, content, expected, chunks, isGzip }: ImageFile, monitor: Monitor): Promise<Spooled> {
  const { signal } = monitor;
  const counter = (blob: Blob) => byteCounter(monitor, "verify", name, blob.size);
  for (const chunk of chunks) await verify(chunk.content, chunk.expected, [], signal, counter(chunk.content));
  const { SHA256: sha256 = "" } = await verify(content, expected, isGzip ? [] : ["SHA256"], signal, counter(content));
  if (!isGzip) return { content, sha256 };
  const reportProgress = byteCounter(monitor, "decompress", name, content.size);
  const onRead = (bytes: number) => {
    signal.throwIfAborted();
    reportProgress(bytes);
  };
  return spool(gunzip(content, name, onRead));
}

async function prepareDisk(device: string, source: DiskSource, storage: string, monitor: Monitor): Promise<NewDisk> {
  if ("emptyBytes" in source) return { device, body: diskBody(source, storage), upload: null };
  const spooled = await prepareFile(source.file, monitor);
  if (source.file.format === "raw") checkRawSize(source.file.name, spooled.content.size, source.file.capacity);
  return { device, body: diskBody(source, storage, spooled), upload: { name: source.file.name, content: spooled.content } };
}

function waitForJob(seq: number, subject: string, { signal, report }: Monitor): Promise<void> {
  report({ step: "prepare", subject });
  const job = waitForJobs([seq], ({ progress }) => {
    if (!signal.aborted) report({ step: "prepare", subject, doneBytes: progress.done_bytes, totalBytes: progress.total_bytes });
  });
  return untilAborted(job, signal);
}

/** Uploads the disk's file, if it has one, and waits until the disk is ready. */
async function uploadAndWait({ id, name, seq }: Created, { upload }: NewDisk, monitor: Monitor): Promise<void> {
  if (upload) {
    const reportProgress = byteCounter(monitor, "upload", upload.name, upload.content.size);
    let sentBytes = 0;
    const path = `/v1/disks/${id}`;
    await withRetries(monitor.signal, async (resetRetries) => {
      // If only the last response was lost, the job may have ended, and the host would reject more data.
      if (!(await latestItem<DiskView>(path)).upload) return;
      await sendImage(path, upload.content, monitor.signal, (bytes) => {
        if (bytes > sentBytes) resetRetries();
        sentBytes = bytes;
        reportProgress(bytes);
      });
    });
  }
  await waitForJob(seq, name, monitor);
}

/** Never starts the VM. */
export async function importVm(plan: ImportPlan, monitor: Monitor): Promise<void> {
  const { definition, storage } = plan;
  await checkPlanned(vmRequest(plan), monitor.signal);
  const disks: NewDisk[] = [];
  for (const [index, source] of plan.disks.entries()) {
    disks.push(await prepareDisk(definition.spec.disks?.[index]?.id ?? `disk${index}`, source, storage, monitor));
  }
  const variables = plan.variables && (await prepareDisk(VARIABLES_DEVICE, plan.variables, storage, monitor));

  const created: Created[] = [];
  const createTracked = async (disk: NewDisk) => {
    monitor.signal.throwIfAborted();
    const createdDisk = await createDisk(definition.name, disk);
    created.push(createdDisk);
    return createdDisk;
  };
  let isOutcomeKnown = true;
  try {
    const createdDisk: (readonly [Created, NewDisk])[] = [];
    for (const disk of disks) createdDisk.push([await createTracked(disk), disk]);
    const paths = { disks: createdDisk.map(([{ id }]) => `disk:${id}`), variables: "" };
    // A definition accepts only variables that are complete.
    if (variables) {
      const disk = await createTracked({ ...variables, body: { ...variables.body, allocation: "preallocated" } });
      await uploadAndWait(disk, variables, monitor);
      paths.variables = `disk:${disk.id}`;
    }
    const { id, seq } = await write(vmRequest(plan, paths)).catch((error: unknown) => {
      isOutcomeKnown = isRejection(error);
      throw error;
    });
    // The VM is deleted first, because the site keeps a disk that a VM uses.
    created.unshift({ kind: "vms", id: id ?? definition.name, name: definition.name, seq });
    // This job creates the UEFI variables if the source has none.
    await waitForJob(seq, definition.name, monitor);
    for (const [disk, content] of createdDisk) await uploadAndWait(disk, content, monitor);
  } catch (error) {
    monitor.report({ step: "cleanUp" });
    await rollBackAndThrow(error, created, isOutcomeKnown);
  }
}
