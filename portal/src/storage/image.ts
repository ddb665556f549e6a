// What a file is that somebody wants to upload.

import { sha256 } from "@noble/hashes/sha2";
import { bytesToHex } from "@noble/hashes/utils";

const PIECE_BYTES = 4 << 20;
/** Where a format has its mark. Hosts never guess, so the form proposes one. */
const MARKS = [
  ["qcow2", 0, "QFI\xfb"],
  ["vmdk", 0, "KDMV"],
  ["vhdx", 0, "vhdxfile"],
  ["vdi", 64, "\x7f\x10\xda\xbe"],
  ["iso", 0x8001, "CD001"],
  ["iso", 0x8001, "BEA01"],
  ["raw", 0, ""],
] as const;
/** xz, gzip, zstd, zip, bzip2, 7z; a VHD, the descriptor of a VMDK, the page of a download that failed. */
const NO_IMAGES = [
  "\xfd7zXZ",
  "\x1f\x8b\x08",
  "\x28\xb5\x2f\xfd",
  "PK\x03\x04",
  "BZh9",
  "7z\xbc\xaf",
  "conectix",
  "# Disk Desc",
  "<!DOCTYPE",
  "<!doctype",
  "<html",
];

export const FORMATS = [...new Set(MARKS.map(([format]) => format))];

const bytesOf = async (part: Blob) => new Uint8Array(await part.arrayBuffer());

/** None for a file of which no guest could make sense. */
export async function formatOf(file: Blob): Promise<string | undefined> {
  const start = Array.from(await bytesOf(file.slice(0, 1 << 16)), (byte) => String.fromCharCode(byte)).join("");
  if (NO_IMAGES.some((mark) => start.startsWith(mark)) || start.startsWith("ustar", 257)) return undefined;
  return MARKS.find(([, at, mark]) => start.startsWith(mark, at))?.[0];
}

export async function checksumOf(file: Blob, signal: AbortSignal, tell: (bytes: number) => void): Promise<string> {
  const sum = sha256.create();
  for (let at = 0; at < file.size; at += PIECE_BYTES) {
    tell(at);
    sum.update(await bytesOf(file.slice(at, at + PIECE_BYTES)));
    signal.throwIfAborted();
  }
  return bytesToHex(sum.digest());
}
