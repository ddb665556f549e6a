// Verifies an exported log, as `quorate events verify` does. The formats are in `statemachine/src/{codec,batch}.rs`.

import { blake3 } from "@noble/hashes/blake3.js";
import { bytesToHex } from "@noble/hashes/utils.js";
import { HEADER_BYTES, LENGTH_OFFSET, VARINT_U16_TAG, VARINT_U32_TAG, VARINT_U64_TAG, varintAt } from "../event-export.ts";
import { readBytes, hasMagic, dataViewOf } from "./bytes.ts";
import { crc32c } from "./crc32c.ts";
import { TransferError } from "./errors.ts";

/** The magic bytes, record version 1, and the kind of a batch. */
const BATCH_RECORD_MAGIC = "Qr\x01\x01";
const VERSION_OFFSET = 2;
const CHECKSUM_OFFSET = 8;
const BATCH_MAX_BYTES = 8 << 20;
const HASH_BYTES = 32;
const READ_BYTES = 1 << 20;
/** The length of a bincode varint by its marker. Other values take one byte. */
const VARINT_BYTES_BY_TAG: Partial<Record<number, number>> = { [VARINT_U16_TAG]: 1 + 2, [VARINT_U32_TAG]: 1 + 4, [VARINT_U64_TAG]: 1 + 8 };

/** A verified run of consecutive batches. The fields are those of `quorate events verify -o json`. */
export interface ChainSummary {
  batchCount: number;
  firstSeq: number;
  seq: number;
  hash: string;
}

/** Returns the length of the record that starts with `header`. */
function recordLength(header: Uint8Array, { seq, batchCount }: ChainSummary): number {
  const payloadBytes = dataViewOf(header).getUint32(LENGTH_OFFSET, true);
  if (hasMagic(header, BATCH_RECORD_MAGIC) && payloadBytes <= BATCH_MAX_BYTES) return HEADER_BYTES + payloadBytes;
  throw new TransferError((texts) => (batchCount === 0 ? texts.noLog : texts.badRecord(seq)));
}

function verifyAndAppend(chain: ChainSummary, record: Uint8Array): ChainSummary {
  const [view, payload] = [dataViewOf(record), record.subarray(HEADER_BYTES)];
  if (crc32c(record.subarray(VERSION_OFFSET, CHECKSUM_OFFSET), payload) !== view.getUint32(CHECKSUM_OFFSET, true)) {
    throw new TransferError((texts) => texts.badChecksum(chain.seq));
  }
  // A batch begins with the seq and the hash of its predecessor.
  const seqBytes = VARINT_BYTES_BY_TAG[payload[0] ?? 0] ?? 1;
  if (payload.length < seqBytes + HASH_BYTES) throw new TransferError((texts) => texts.badRecord(chain.seq));
  const seq = varintAt(view, HEADER_BYTES) + 1;
  const previousHash = bytesToHex(payload.subarray(seqBytes, seqBytes + HASH_BYTES));
  if (chain.batchCount > 0 && (seq !== chain.seq + 1 || previousHash !== chain.hash)) {
    throw new TransferError((texts) => texts.brokenChain(seq, chain.seq));
  }
  return {
    batchCount: chain.batchCount + 1,
    firstSeq: chain.batchCount === 0 ? seq : chain.firstSeq,
    seq,
    hash: bytesToHex(blake3(record)),
  };
}

/** Holds at most one read, or one batch, in memory. */
export async function verifyLog(file: Blob, signal: AbortSignal, reportProgress: (bytes: number) => void): Promise<ChainSummary> {
  if (file.size === 0) throw new TransferError((texts) => texts.noLog);
  let chain: ChainSummary = { batchCount: 0, firstSeq: 0, seq: 0, hash: "" };
  let [offset, buffer] = [0, new Uint8Array(0)];
  const peek = async (length: number) => {
    if (offset + length > file.size) throw new TransferError((texts) => texts.truncatedLog(file.size - offset));
    if (buffer.length < length) {
      reportProgress(offset);
      buffer = await readBytes(file.slice(offset, offset + Math.max(length, READ_BYTES)));
      signal.throwIfAborted();
    }
    return buffer.subarray(0, length);
  };
  while (offset < file.size) {
    const length = recordLength(await peek(HEADER_BYTES), chain);
    chain = verifyAndAppend(chain, await peek(length));
    [offset, buffer] = [offset + length, buffer.subarray(length)];
  }
  return chain;
}
