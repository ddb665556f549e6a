// Reads a disk at a snapshot through the backup API, in ranges that are retried separately.

import { apiFetch, NetworkError, read } from "../api.ts";
import type { Schema } from "../schemas.ts";
import { type Bytes, roundUp } from "./bytes.ts";
import { withRetries } from "./progress.ts";
import { type DiskData, GRAIN_BYTES } from "./vmdk.ts";

const REQUEST_BYTES = 8 << 20;
/** Downloading a gap of zeros up to this size is faster than a new request. */
const GAP_BYTES = 1 << 20;

type Extent = Pick<Schema<"ExtentView">, "start" | "length" | "zero">;

/** `end` is exclusive. */
export interface ByteRange {
  start: number;
  end: number;
}

export interface DiskReader {
  diskBytes: number;
  /** The ranges that may have data, in whole grains. */
  allocated: ByteRange[];
  read: (ranges: readonly ByteRange[], reportProgress: (bytes: number) => void) => AsyncGenerator<DiskData>;
}

function allocatedRanges(extents: readonly Extent[], diskBytes: number): ByteRange[] {
  const ranges: ByteRange[] = [];
  for (const extent of extents.filter(({ zero }) => !zero)) {
    const start = extent.start - (extent.start % GRAIN_BYTES);
    const end = Math.min(diskBytes, roundUp(extent.start + extent.length, GRAIN_BYTES));
    const last = ranges.at(-1);
    if (last && start < last.end + GAP_BYTES) last.end = end;
    else ranges.push({ start, end });
  }
  return ranges;
}

async function readRange(url: string, etag: string, { start, end }: ByteRange, signal: AbortSignal): Promise<Bytes> {
  const headers = { range: `bytes=${start}-${end - 1}`, "if-match": etag };
  const response = await apiFetch(url, { headers, signal, cache: "no-store" });
  // A host aborts the response if the disk's backing chain is merged meanwhile.
  const body = await response.arrayBuffer().catch(() => null);
  if (body?.byteLength !== end - start) throw new NetworkError(`the response for bytes ${start} to ${end} is incomplete`);
  return new Uint8Array(body);
}

export async function openDisk(disk: string, snapshot: string, signal: AbortSignal): Promise<DiskReader> {
  const query = `?snapshot=${encodeURIComponent(snapshot)}`;
  const { etag, extents } = await withRetries(signal, () => read<Schema<"DiskExtents">>(`/v1/disks/${disk}/extents` + query, signal));
  const last = extents.at(-1);
  const diskBytes = last ? last.start + last.length : 0;
  const url = `/v1/disks/${disk}/content` + query;
  return {
    diskBytes,
    allocated: allocatedRanges(extents, diskBytes),
    async *read(ranges, reportProgress) {
      let doneBytes = 0;
      for (const { start, end } of ranges) {
        for (let offset = start; offset < end; offset += REQUEST_BYTES) {
          reportProgress(doneBytes);
          const range = { start: offset, end: Math.min(end, offset + REQUEST_BYTES) };
          yield { offset, bytes: await withRetries(signal, () => readRange(url, etag, range, signal)) };
          doneBytes += range.end - range.start;
        }
      }
    },
  };
}
