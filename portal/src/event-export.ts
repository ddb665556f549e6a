// Downloads the raw log, as `quorate events export` does, so that `quorate events verify` can check the file offline.

import { apiFetch } from "./api.ts";
import type { Bytes } from "./transfer/bytes.ts";
import { spoolBlob } from "./transfer/spool.ts";

export const VARINT_U16_TAG = 251;
export const VARINT_U32_TAG = 252;
export const VARINT_U64_TAG = 253;

/** The record format of `statemachine/src/codec.rs`, which stored data depends on. */
export const HEADER_BYTES = 12;
export const LENGTH_OFFSET = 4;

/** Reads a bincode varint: one byte up to 250, or a marker followed by 2, 4 or 8 bytes. */
export function varintAt(view: DataView, offset: number): number {
  const first = view.getUint8(offset);
  if (first === VARINT_U16_TAG) return view.getUint16(offset + 1, true);
  if (first === VARINT_U32_TAG) return view.getUint32(offset + 1, true);
  return first === VARINT_U64_TAG ? Number(view.getBigUint64(offset + 1, true)) : first;
}

/** Returns the seq of the last batch in a page of `GET /v1/log`. A batch begins with the seq of its predecessor. */
export function lastSeqOf(page: ArrayBuffer): number {
  const view = new DataView(page);
  for (let start = 0; ;) {
    const end = start + HEADER_BYTES + view.getUint32(start + LENGTH_OFFSET, true);
    if (end >= page.byteLength) return varintAt(view, start + HEADER_BYTES) + 1;
    start = end;
  }
}

async function* logPages(signal: AbortSignal): AsyncGenerator<Bytes> {
  for (let after = 0; ;) {
    const page = await (await apiFetch(`/v1/log?after=${after}`, { signal })).arrayBuffer();
    if (page.byteLength === 0) return;
    after = lastSeqOf(page);
    yield new Uint8Array(page);
  }
}

/** Returns all retained batches. */
export const readRawLog = (signal: AbortSignal): Promise<Blob> => spoolBlob(logPages(signal), "application/octet-stream");
