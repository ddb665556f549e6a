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
const UNSUPPORTED_SIGNATURES = {
  xz: "\xfd7zXZ",
  gzip: "\x1f\x8b\x08",
  zstd: "\x28\xb5\x2f\xfd",
  zip: "PK\x03\x04",
  bzip2: "BZh",
  zstdSkippableFrame: "\x50\x2a\x4d\x18",
  lz4: "\x04\x22\x4d\x18",
  lz4Legacy: "\x02\x21\x4c\x18",
  lzop: "\x89LZO",
  rar: "Rar!",
  proxmoxVma: "VMA\0",
  qed: "QED\0",
  vmdk3: "COWD",
  parallels: "WithoutFreeSpace",
  parallelsExtended: "WithouFreSpacExt",
  sevenZip: "7z\xbc\xaf",
  vhd: "conectix",
  vmdkDescriptor: "# Disk Desc",
  doctypeUppercase: "<!DOCTYPE",
  doctypeLowercase: "<!doctype",
  html: "<html",
  xml: "<?xml",
  gitLfsPointer: "version https://git-lfs",
  lzma: "\x5d\0\0",
  vmdkSeSparse: "\xbe\xba\xfe\xca\0\0\0\0",
  qcow1: "QFI\xfb\0\0\0\x01",
};
const RAW_NAME = /(\.raw|-flat\.vmdk)$/i;
const CONTAINER_NAME = /\.(qcow2?|qed|vmdk|vhdx?|vdi|iso|ova|tar|t?gz|zip|7z|xz|zst|bz2|lz4?|lzma)$/i;

export const FORMATS = [...new Set(SIGNATURES.map(([format]) => format))];

const readBytes = async (part: Blob) => new Uint8Array(await part.arrayBuffer());
const readLatin1 = async (part: Blob) => Array.from(await readBytes(part), (byte) => String.fromCharCode(byte)).join("");

/** Returns no format for a file that is not a usable image. */
export async function detectFormat(file: Blob): Promise<string | undefined> {
  const head = await readLatin1(file.slice(0, HEAD_BYTES));
  // A fixed VHD has its signature only in its footer.
  if ((await readLatin1(file.slice(-VHD_FOOTER_BYTES))).startsWith(UNSUPPORTED_SIGNATURES.vhd)) return undefined;
  if (Object.values(UNSUPPORTED_SIGNATURES).some((magic) => head.startsWith(magic)) || head.startsWith("ustar", TAR_MAGIC_OFFSET))
    return undefined;
  return SIGNATURES.find(([, offset, magic]) => head.startsWith(magic, offset))?.[0];
}

/** A guest can write any signature into a raw disk, so a name that specifies raw wins. Any other name must match the content. */
export async function detectFileFormat(file: File): Promise<string | undefined> {
  if (RAW_NAME.test(file.name) && file.size % SECTOR_BYTES === 0) return "raw";
  const format = await detectFormat(file);
  return format === "raw" && CONTAINER_NAME.test(file.name) ? undefined : format;
}

export async function computeSha256(file: Blob, signal: AbortSignal, reportProgress: (bytes: number) => void): Promise<string> {
  const hasher = sha256.create();
  for (let offset = 0; offset < file.size; offset += CHUNK_BYTES) {
    reportProgress(offset);
    hasher.update(await readBytes(file.slice(offset, offset + CHUNK_BYTES)));
    signal.throwIfAborted();
  }
  return bytesToHex(hasher.digest());
}
