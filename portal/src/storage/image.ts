// Inspects an image file before upload.

import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex } from "@noble/hashes/utils.js";

const CHUNK_BYTES = 4 << 20;
const HEAD_BYTES = 64 << 10;
const SECTOR_BYTES = 512;
const VHD_FOOTER_BYTES = 512;
const TAR_MAGIC_OFFSET = 257;
/** Format signatures and their offsets. Hosts never probe the format, so the form suggests one. */
const SIGNATURES = [
  ["qcow2", 0, "QFI\xfb"],
  ["vmdk", 0, "KDMV"],
  ["vhdx", 0, "vhdxfile"],
  ["vdi", 64, "\x7f\x10\xda\xbe"],
  ["iso", 0x8001, "CD001"],
  ["iso", 0x8001, "BEA01"],
  ["raw", 0, ""],
] as const;
/** Compressed files and archives, image formats that hosts do not read, a VMDK descriptor, the page of a failed download. */
const UNSUPPORTED_SIGNATURES = [
  "\xfd7zXZ",
  "\x1f\x8b\x08",
  "\x28\xb5\x2f\xfd",
  "PK\x03\x04",
  "BZh",
  "\x50\x2a\x4d\x18",
  "\x04\x22\x4d\x18",
  "\x02\x21\x4c\x18",
  "\x89LZO",
  "Rar!",
  "VMA\0",
  "QED\0",
  "COWD",
  "WithoutFreeSpace",
  "WithouFreSpacExt",
  "7z\xbc\xaf",
  "conectix",
  "# Disk Desc",
  "<!DOCTYPE",
  "<!doctype",
  "<html",
  "<?xml",
  "version https://git-lfs",
  "\x5d\0\0",
  "\xbe\xba\xfe\xca\0\0\0\0",
  "QFI\xfb\0\0\0\x01",
];
const RAW_NAME = /(\.raw|-flat\.vmdk)$/i;
const CONTAINER_NAME = /\.(qcow2?|qed|vmdk|vhdx?|vdi|iso|ova|tar|t?gz|zip|7z|xz|zst|bz2|lz4?|lzma)$/i;

export const FORMATS = [...new Set(SIGNATURES.map(([format]) => format))];

const bytesOf = async (part: Blob) => new Uint8Array(await part.arrayBuffer());
const textOf = async (part: Blob) => Array.from(await bytesOf(part), (byte) => String.fromCharCode(byte)).join("");

/** Returns no format for a file that is not a usable image. */
export async function formatOf(file: Blob): Promise<string | undefined> {
  const head = await textOf(file.slice(0, HEAD_BYTES));
  // A fixed VHD has its signature only in its footer.
  if ((await textOf(file.slice(-VHD_FOOTER_BYTES))).startsWith("conectix")) return undefined;
  if (UNSUPPORTED_SIGNATURES.some((magic) => head.startsWith(magic)) || head.startsWith("ustar", TAR_MAGIC_OFFSET)) return undefined;
  return SIGNATURES.find(([, offset, magic]) => head.startsWith(magic, offset))?.[0];
}

/** A guest can write any signature into a raw disk, so a name that specifies raw wins. Any other name must match the content. */
export async function formatOfFile(file: File): Promise<string | undefined> {
  if (RAW_NAME.test(file.name) && file.size % SECTOR_BYTES === 0) return "raw";
  const format = await formatOf(file);
  return format === "raw" && CONTAINER_NAME.test(file.name) ? undefined : format;
}

export async function checksumOf(file: Blob, signal: AbortSignal, reportProgress: (bytes: number) => void): Promise<string> {
  const hasher = sha256.create();
  for (let offset = 0; offset < file.size; offset += CHUNK_BYTES) {
    reportProgress(offset);
    hasher.update(await bytesOf(file.slice(offset, offset + CHUNK_BYTES)));
    signal.throwIfAborted();
  }
  return bytesToHex(hasher.digest());
}
