// The manifest of an OVF package: its checksums, and their verification.

import { sha1 } from "@noble/hashes/legacy.js";
import { sha256, sha512 } from "@noble/hashes/sha2.js";
import { bytesToHex } from "@noble/hashes/utils.js";
import { readText } from "../text-file.ts";
import { readBytes } from "./bytes.ts";
import { TransferError } from "./errors.ts";

const READ_BYTES = 4 << 20;
const MANIFEST_MAX_BYTES = 1 << 20;
const HASHES = { SHA1: sha1, SHA256: sha256, SHA512: sha512 };

type Algorithm = keyof typeof HASHES;
type Checksums = Partial<Record<Algorithm, string>>;

export interface ManifestEntry {
  file: string;
  algorithm: string;
  checksum: string;
}

const stripDotPrefix = (path: string) => path.replace(/^(\.\/)+/, "");

/** VMware writes `SHA256(NAME)= HEX`, VirtualBox `SHA1 (NAME) = HEX`, OpenSSL 3 `SHA2-256`, and PowerShell UTF-16. */
export async function readManifest(content: Blob): Promise<ManifestEntry[]> {
  const text = await readText(content.slice(0, MANIFEST_MAX_BYTES)).catch(() => "");
  if (text.trim() === "") throw new TransferError((texts) => texts.unreadableManifest);
  const lines = text.matchAll(/^([^(\r\n]*)\((.*)\)(.*)$/gm);
  return [...lines].map(([, algorithm = "", file = "", checksum = ""]) => ({
    file: stripDotPrefix(file),
    algorithm: algorithm.trim().toUpperCase().replace("SHA2-", "SHA"),
    checksum: checksum.replace(/[\s=]/g, "").toLowerCase(),
  }));
}

export const entriesFor = (manifest: readonly ManifestEntry[], name: string) =>
  manifest.filter(({ file }) => file === stripDotPrefix(name));

/** Computes all checksums in one pass. */
export async function computeChecksums(
  content: Blob,
  algorithms: readonly Algorithm[],
  signal: AbortSignal,
  reportProgress?: (bytes: number) => void,
): Promise<Checksums> {
  const hashes = [...new Set(algorithms)].map((algorithm) => [algorithm, HASHES[algorithm].create()] as const);
  for (let offset = 0; offset < content.size && hashes.length > 0; offset += READ_BYTES) {
    reportProgress?.(offset);
    const bytes = await readBytes(content.slice(offset, offset + READ_BYTES));
    signal.throwIfAborted();
    for (const [, hash] of hashes) hash.update(bytes);
  }
  return Object.fromEntries(hashes.map(([algorithm, hash]) => [algorithm, bytesToHex(hash.digest())]));
}

function algorithmOf({ file, algorithm }: ManifestEntry): Algorithm {
  if (Object.hasOwn(HASHES, algorithm)) return algorithm as Algorithm;
  throw new TransferError((texts) => texts.unknownAlgorithm(file, algorithm));
}

/** Throws unless `content` matches all `entries`. Returns its checksums, including those of the `extra` algorithms. */
export async function verifyChecksums(
  content: Blob,
  entries: readonly ManifestEntry[],
  extraAlgorithms: readonly Algorithm[],
  signal: AbortSignal,
  reportProgress?: (bytes: number) => void,
): Promise<Checksums> {
  const checksums = await computeChecksums(content, [...entries.map(algorithmOf), ...extraAlgorithms], signal, reportProgress);
  const mismatch = entries.find((entry) => checksums[algorithmOf(entry)] !== entry.checksum);
  if (mismatch) throw new TransferError((texts) => texts.wrongChecksum(mismatch.file, mismatch.algorithm));
  return checksums;
}
