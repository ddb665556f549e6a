// Creates an imported VM with its disks, in the order of the CLI's `provision::with_disks`: the disks, then the VM, and
// the uploads last, so that an invalid definition fails before a long upload. A failure deletes what was created.

import { isRejection, readLatestItem, write, type WriteRequest } from "../api.ts";
import type { DiskView } from "../disks.ts";
import type { Schema } from "../schemas.ts";
import { uploadImage } from "../storage/upload.tsx";
import { waitForJobs } from "../vms/jobs.ts";
import { dryRunWithPlaceholder, PLACEHOLDER_DISK_PATH } from "../vms/planned-disk.ts";
import { type CreatedObject, createDisk, diskRequest, rollBackAndThrow } from "../vms/provision.ts";
import { roundUp } from "./bytes.ts";
import { checkRawSize } from "./capacity.ts";
import { gunzip } from "./gzip.ts";
import type { ImageFile } from "./images.ts";
import { verifyChecksums } from "./manifest.ts";
import { byteProgressReporter, type TransferMonitor, untilAborted, withRetries } from "./progress.ts";
import { spool, type SpooledFile } from "./spool.ts";

const UEFI_VARIABLES_DEVICE = "efivars";
const SECTOR_BYTES = 512;

export type VmDefinition = Schema<"ImportPreview">["definition"];

export type DiskSource = { emptyBytes: number } | { file: ImageFile };

export interface ImportPlan {
  definition: VmDefinition;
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
  const disks = definition.spec.disks?.map((disk, index) => ({
    ...disk,
    path: paths?.disks[index] ?? `${PLACEHOLDER_DISK_PATH}-${index}`,
  }));
  const uefi_variables = variables ? (paths?.variables ?? `${PLACEHOLDER_DISK_PATH}-${UEFI_VARIABLES_DEVICE}`) : undefined;
  return { method: "POST", path: "/v1/vms", body: { ...definition, spec: { ...definition.spec, disks, uefi_variables } } };
}

function diskBody(source: DiskSource, storage: string, spooled?: SpooledFile): object {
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
async function prepareFile({ name, content, manifestEntries, chunks, isGzip }: ImageFile, monitor: TransferMonitor): Promise<SpooledFile> {
  const { signal } = monitor;
  const progressReporterOf = (blob: Blob) => byteProgressReporter(monitor, "verify", name, blob.size);
  for (const chunk of chunks) await verifyChecksums(chunk.content, chunk.manifestEntries, [], signal, progressReporterOf(chunk.content));
  const { SHA256: sha256 = "" } = await verifyChecksums(
    content,
    manifestEntries,
    isGzip ? [] : ["SHA256"],
    signal,
    progressReporterOf(content),
  );
  if (!isGzip) return { content, sha256 };
  const reportProgress = byteProgressReporter(monitor, "decompress", name, content.size);
  const onRead = (bytes: number) => {
    signal.throwIfAborted();
    reportProgress(bytes);
  };
  return spool(gunzip(content, name, onRead));
}

async function prepareDisk(device: string, source: DiskSource, storage: string, monitor: TransferMonitor): Promise<NewDisk> {
  if ("emptyBytes" in source) return { device, body: diskBody(source, storage), upload: null };
  const spooled = await prepareFile(source.file, monitor);
  if (source.file.format === "raw") checkRawSize(source.file.name, spooled.content.size, source.file.capacity);
  return { device, body: diskBody(source, storage, spooled), upload: { name: source.file.name, content: spooled.content } };
}

function waitForJob(seq: number, subject: string, { signal, report }: TransferMonitor): Promise<void> {
  report({ step: "prepare", subject });
  const job = waitForJobs([seq], ({ progress }) => {
    if (!signal.aborted) report({ step: "prepare", subject, doneBytes: progress.done_bytes, totalBytes: progress.total_bytes });
  });
  return untilAborted(job, signal);
}

/** Uploads the disk's file, if it has one, and waits until the disk is ready. */
async function uploadAndWait({ id, name, seq }: CreatedObject, { upload }: NewDisk, monitor: TransferMonitor): Promise<void> {
  if (upload) {
    const reportProgress = byteProgressReporter(monitor, "upload", upload.name, upload.content.size);
    let sentBytes = 0;
    const path = `/v1/disks/${id}`;
    await withRetries(monitor.signal, async (resetRetries) => {
      // If only the last response was lost, the job may have ended, and the host would reject more data.
      if (!(await readLatestItem<DiskView>(path)).upload) return;
      await uploadImage(path, upload.content, monitor.signal, (bytes) => {
        if (bytes > sentBytes) resetRetries();
        sentBytes = bytes;
        reportProgress(bytes);
      });
    });
  }
  await waitForJob(seq, name, monitor);
}

/** Never starts the VM. */
export async function importVm(plan: ImportPlan, monitor: TransferMonitor): Promise<void> {
  const { definition, storage } = plan;
  await dryRunWithPlaceholder(vmRequest(plan), monitor.signal);
  const disks: NewDisk[] = [];
  for (const [index, source] of plan.disks.entries()) {
    disks.push(await prepareDisk(definition.spec.disks?.[index]?.id ?? `disk${index}`, source, storage, monitor));
  }
  const variables = plan.variables && (await prepareDisk(UEFI_VARIABLES_DEVICE, plan.variables, storage, monitor));

  const created: CreatedObject[] = [];
  const createTracked = async (disk: NewDisk) => {
    monitor.signal.throwIfAborted();
    const createdDisk = await createDisk(definition.name, disk);
    created.push(createdDisk);
    return createdDisk;
  };
  let isOutcomeKnown = true;
  try {
    const createdDisks: (readonly [CreatedObject, NewDisk])[] = [];
    for (const disk of disks) createdDisks.push([await createTracked(disk), disk]);
    const paths = { disks: createdDisks.map(([{ id }]) => `disk:${id}`), variables: "" };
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
    for (const [disk, content] of createdDisks) await uploadAndWait(disk, content, monitor);
  } catch (error) {
    monitor.report({ step: "cleanUp" });
    await rollBackAndThrow(error, created, isOutcomeKnown);
  }
}
