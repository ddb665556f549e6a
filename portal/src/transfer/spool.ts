// Collects a large file in the browser's blob store, which can page to disk, unlike buffers.

import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex } from "@noble/hashes/utils.js";
import type { Bytes } from "./bytes.ts";
import { TransferError } from "./errors.ts";

const PART_BYTES = 32 << 20;

export interface SpooledFile {
  content: Blob;
  sha256: string;
}

/** Chromium creates a blob even if its store is full, and fails only when the blob is read. */
export async function verifyBlobStored(blob: Blob, expectedBytes: number): Promise<Blob> {
  const tail = await blob
    .slice(-1)
    .arrayBuffer()
    .catch(() => null);
  if (blob.size === expectedBytes && tail?.byteLength === Math.min(1, expectedBytes)) return blob;
  throw new TransferError((texts) => texts.storeFull);
}

async function storeAsBlob(chunks: readonly Bytes[], length: number): Promise<Blob> {
  const stream = new ReadableStream<Bytes>({
    start(controller) {
      for (const chunk of chunks) controller.enqueue(chunk);
      controller.close();
    },
  });
  // A streamed blob goes to a temporary file. In Chromium, blobs that are built from buffers can fail at a total of 500 MB.
  const blob = await new Response(stream).blob().catch(() => new Blob());
  return verifyBlobStored(blob, length);
}

export async function spoolBlob(chunks: AsyncIterable<Bytes>, type = ""): Promise<Blob> {
  const parts: Blob[] = [];
  let [pending, pendingBytes, totalBytes] = [[] as Bytes[], 0, 0];
  for await (const chunk of chunks) {
    pending.push(chunk);
    [pendingBytes, totalBytes] = [pendingBytes + chunk.length, totalBytes + chunk.length];
    if (pendingBytes < PART_BYTES) continue;
    parts.push(await storeAsBlob(pending, pendingBytes));
    [pending, pendingBytes] = [[], 0];
  }
  parts.push(await storeAsBlob(pending, pendingBytes));
  return verifyBlobStored(new Blob(parts, { type }), totalBytes);
}

/** Like `spoolBlob`, and computes the checksum in the same pass. */
export async function spool(chunks: AsyncIterable<Bytes>): Promise<SpooledFile> {
  const hash = sha256.create();
  async function* hashed() {
    for await (const chunk of chunks) {
      hash.update(chunk);
      yield chunk;
    }
  }
  return { content: await spoolBlob(hashed()), sha256: bytesToHex(hash.digest()) };
}
