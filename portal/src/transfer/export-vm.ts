// Builds an OVA (DMTF DSP0243) from a temporary snapshot, as `quorate vm export` does.

import { apiFetch, isRejection, write, type WriteRequest } from "../api.ts";
import type { Schema } from "../schemas.ts";
import { createTar } from "../site-settings/tar.ts";
import { waitForJobs } from "../vms/jobs.ts";
import type { Bytes } from "./bytes.ts";
import { openDisk } from "./disk-reader.ts";
import { TransferError } from "./errors.ts";
import { computeChecksums } from "./manifest.ts";
import { byteProgressReporter, type TransferMonitor, withRetries } from "./progress.ts";
import { verifyBlobStored, spool, type SpooledFile } from "./spool.ts";
import { type DiskData, streamOptimizedVmdk } from "./vmdk.ts";

export type OvfPackage = Schema<"OvfPackage">;

export const isExportSnapshot = (name: string) => /^export-\d+$/.test(name);

export const snapshotRequest = (vm: string, name?: string): WriteRequest => ({
  method: "POST",
  path: `/v1/vms/${vm}/snapshots`,
  body: { name },
});

/** The response is not sanitized, because the envelope must keep the cloud-init data unchanged. */
export async function fetchOvfPackage(vm: string, signal: AbortSignal): Promise<OvfPackage> {
  return (await (await apiFetch(`/v1/vms/${vm}/ovf`, { signal })).json()) as OvfPackage;
}

async function packDisk({ disk, file }: OvfPackage["disks"][number], snapshot: string, monitor: TransferMonitor): Promise<SpooledFile> {
  const { diskBytes, allocated, read } = await openDisk(disk, snapshot, monitor.signal);
  const dataBytes = allocated.reduce((sum, { start, end }) => sum + end - start, 0);
  return spool(streamOptimizedVmdk(diskBytes, read(allocated, byteProgressReporter(monitor, "download", file, dataBytes))));
}

async function* contentOf(parts: AsyncIterable<DiskData>): AsyncGenerator<Bytes> {
  for await (const { bytes } of parts) yield bytes;
}

/** Variables that were adopted from a larger device use only its start. */
async function packUefiVariables(
  { disk, file, bytes }: NonNullable<OvfPackage["uefi_variables"]>,
  snapshot: string,
  monitor: TransferMonitor,
) {
  const { read } = await openDisk(disk, snapshot, monitor.signal);
  return spool(contentOf(read([{ start: 0, end: bytes }], byteProgressReporter(monitor, "download", file, bytes))));
}

/** The standard requires this order: envelope, manifest, and the files as the envelope lists them. */
async function buildOva(
  { envelope, disks, uefi_variables: variables }: OvfPackage,
  snapshot: string,
  monitor: TransferMonitor,
): Promise<Blob> {
  const files = new Map<string, SpooledFile>();
  for (const disk of disks) files.set(disk.file, await packDisk(disk, snapshot, monitor));
  if (variables) files.set(variables.file, await packUefiVariables(variables, snapshot, monitor));
  const ovf = new Blob([envelope]);
  const { SHA256: ovfChecksum = "" } = await computeChecksums(ovf, ["SHA256"], monitor.signal);
  const manifest = [["vm.ovf", { sha256: ovfChecksum }] as const, ...files].map(([name, { sha256 }]) => `SHA256(${name})= ${sha256}\n`);
  const imageEntries = [...files].map(([name, { content }]) => [name, content] as const);
  const ova = createTar("", new Map([["vm.ovf", ovf], ["vm.mf", new Blob(manifest)], ...imageEntries]), Date.now());
  return verifyBlobStored(ova, ova.size);
}

interface ExportCallbacks {
  save: (ova: Blob) => void;
  /** Sends the request, and reports its failure itself. */
  deleteSnapshot: (name: string, request: WriteRequest) => Promise<void>;
}

export async function exportVm(vm: string, monitor: TransferMonitor, { save, deleteSnapshot }: ExportCallbacks): Promise<void> {
  const currentPackage = () => withRetries(monitor.signal, () => fetchOvfPackage(vm, monitor.signal));
  const ovfPackage = await currentPackage();
  const name = `export-${Math.floor(Date.now() / 1000)}`;
  const cleanUp = async () => {
    monitor.report({ step: "cleanUp" });
    await deleteSnapshot(name, { method: "DELETE", path: `/v1/vms/${vm}/snapshots/${name}` });
  };
  monitor.report({ step: "snapshot" });
  const { seq } = await write(snapshotRequest(vm, name)).catch(async (error: unknown) => {
    // After a lost response the snapshot may exist. After a rejection, a snapshot of this name belongs to another export.
    if (!isRejection(error)) await cleanUp();
    throw error;
  });
  try {
    // A cancellation also waits, because a snapshot cannot be deleted while it is created.
    await waitForJobs([seq]);
    // The envelope describes the current VM, so it matches the snapshot only if nothing changed meanwhile.
    if (JSON.stringify(await currentPackage()) !== JSON.stringify(ovfPackage)) throw new TransferError((texts) => texts.vmChanged);
    const ova = await buildOva(ovfPackage, name, monitor);
    monitor.signal.throwIfAborted();
    save(ova);
  } finally {
    await cleanUp();
  }
}
