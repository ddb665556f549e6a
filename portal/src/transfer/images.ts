// Finds the file of each disk of an import, and determines its format. Only the start of a file is read.

import type { Schema } from "../schemas.ts";
import { formatOf } from "../storage/image.ts";
import { type Bytes, bytesOf, hasMagic, viewOf } from "./bytes.ts";
import { type Capacity, capacityOf, checkRawSize } from "./capacity.ts";
import { type Text, TransferError } from "./errors.ts";
import { gunzip } from "./gzip.ts";
import { entriesFor, type ManifestEntry } from "./manifest.ts";
import { baseName, findMember, type Source } from "./source.ts";

const HEAD_BYTES = 1 << 16;
const SECTOR_BYTES = 512;
const CHUNK_SUFFIX_DIGITS = 9;
const GZIP_MAGIC = "\x1f\x8b\x08";
const QCOW2 = { headerBytes: 72, backingOffset: 8, encryption: 32, snapshots: 60 };

export type ImportImage = Schema<"ImportImage">;

/** A file or a chunk, with its checksums in the manifest. */
interface Part {
  content: Blob;
  expected: readonly ManifestEntry[];
}

interface LocatedImage extends Part {
  name: string;
  /** The chunks that `content` is joined from, if any. */
  chunks: readonly Part[];
  /** The format according to the definition. */
  declared: string | null;
  isGzip: boolean;
}

export interface ImageFile extends LocatedImage {
  format: string;
  capacity: Capacity | undefined;
  notices: Text[];
}

export type ImagePlan = { emptyBytes: number } | { file: ImageFile } | { error: Error };

const isInManifest = ({ expected }: Part) => expected.length > 0;

/** A chunked file is stored as `NAME.000000000`, `NAME.000000001` and so on. */
function chunksOf(source: Source, name: string): Part[] {
  const prefix = `${baseName(name)}.`;
  const fileNames = [...source.members.map(({ path }) => path), ...source.manifest.map(({ file }) => file)].map(baseName);
  const chunks = new Set(fileNames.filter((it) => it.startsWith(prefix) && /^\d{9}$/.test(it.slice(prefix.length))));
  return Array.from({ length: Math.max(1, chunks.size) }, (_, index) =>
    partOf(source, `${name}.${String(index).padStart(CHUNK_SUFFIX_DIGITS, "0")}`),
  );
}

function partOf(source: Source, name: string): Part {
  const member = findMember(source, name);
  if (!member) throw new TransferError((texts) => texts.missingFile(name));
  return { content: member.content, expected: entriesFor(source.manifest, name) };
}

/** The location of a volume, such as `local:100/vm-100-disk-0.qcow2`, often ends with the name of its file. */
const nameOf = ({ file, location }: ImportImage) => file ?? location;

/** Whether another disk has a file of the same name in another directory. */
function sharesBaseName(image: ImportImage, allImages: readonly ImportImage[]): boolean {
  const name = nameOf(image);
  return allImages.map(nameOf).some((otherName) => otherName !== name && baseName(otherName) === baseName(name));
}

function locate(source: Source, image: ImportImage, allImages: readonly ImportImage[]): LocatedImage {
  const [name, { location }] = [nameOf(image), image];
  if (image.has_backing) throw new TransferError((texts) => texts.overlay(location));
  if (image.encrypted) throw new TransferError((texts) => texts.encrypted(location));
  if (image.file === null && !findMember(source, name)) throw new TransferError((texts) => texts.unnamedFile(location));
  // Without their directories, such files are indistinguishable.
  if (!source.isArchive && sharesBaseName(image, allImages)) throw new TransferError((texts) => texts.ambiguousFile(name));
  const chunks = image.chunked ? chunksOf(source, name) : [];
  const content = image.chunked ? new Blob(chunks.map((it) => it.content)) : partOf(source, name).content;
  return { name: baseName(name), content, expected: entriesFor(source.manifest, name), chunks, declared: image.format, isGzip: image.gzip };
}

/** A file that replaces one of the package is a converted copy, to which the manifest does not apply. */
function locateSelectedFile(source: Source, image: ImportImage, file: File): LocatedImage {
  const name = image.file ?? file.name;
  const expected = findMember(source, name) ? [] : entriesFor(source.manifest, name);
  return { name: file.name, content: file, expected, chunks: [], declared: image.format, isGzip: false };
}

/** ESXi stores a disk as a text descriptor and a raw `-flat.vmdk`. Returns that file. */
function flatExtent(source: Source, name: string, descriptor: string, isAmbiguous: boolean): LocatedImage {
  const [extent, ...extraExtents] = descriptor.match(/^(?:RW|RDONLY|NOACCESS) .*/gm) ?? [];
  const [, sectors, file] = /^\w+ (\d+) (?:VMFS|FLAT) "(.+)"(?: 0)?\s*$/.exec(extent ?? "") ?? [];
  if (/^parentFileNameHint/m.test(descriptor)) throw new TransferError((texts) => texts.overlay(name));
  if (file === undefined || extraExtents.length > 0) throw new TransferError((texts) => texts.unsupportedImage(name));
  // Descriptors of the same name also give their extents the same name.
  if (isAmbiguous) throw new TransferError((texts) => texts.ambiguousFile(file));
  const part = partOf(source, file);
  if (part.content.size !== Number(sectors) * SECTOR_BYTES) throw new TransferError((texts) => texts.wrongSize(file));
  return { ...part, name: file, chunks: [], declared: "raw", isGzip: false };
}

async function headOf(file: LocatedImage): Promise<Bytes> {
  if (!file.isGzip) return bytesOf(file.content.slice(0, HEAD_BYTES));
  const chunks: Bytes[] = [];
  let length = 0;
  for await (const chunk of gunzip(file.content, file.name)) {
    chunks.push(chunk);
    length += chunk.length;
    if (length >= HEAD_BYTES) break;
  }
  return bytesOf(new Blob(chunks));
}

/** Hosts reject an overlay or an encrypted image too, but only after the upload. */
function qcow2Notices(name: string, head: Bytes): Text[] {
  if (head.length < QCOW2.headerBytes) throw new TransferError((texts) => texts.wrongSize(name));
  const view = viewOf(head);
  if (view.getBigUint64(QCOW2.backingOffset) !== 0n) throw new TransferError((texts) => texts.overlay(name));
  if (view.getUint32(QCOW2.encryption) !== 0) throw new TransferError((texts) => texts.encrypted(name));
  return view.getUint32(QCOW2.snapshots) > 0 ? [(texts) => texts.internalSnapshots(name)] : [];
}

async function inspect(source: Source, image: ImportImage, allImages: readonly ImportImage[], located: LocatedImage): Promise<ImageFile> {
  const { name } = located;
  // A guest controls every byte of a raw disk, so no signature in one may decide how it is read.
  const isRaw = located.declared === "raw" || /-flat\.vmdk$/i.test(name);
  const hasGzipMagic = hasMagic(await bytesOf(located.content.slice(0, GZIP_MAGIC.length)), GZIP_MAGIC);
  const file = { ...located, isGzip: located.isGzip || (hasGzipMagic && (!isRaw || image.gzip || /\.gz$/i.test(name))) };
  const head = await headOf(file);
  if (head.length === 0) throw new TransferError((texts) => texts.wrongSize(name));
  if (!isRaw && hasMagic(head, "# Disk DescriptorFile")) {
    return inspect(source, image, allImages, flatExtent(source, name, new TextDecoder().decode(head), sharesBaseName(image, allImages)));
  }
  if (image.encrypted && hasMagic(head, "LUKS\xba\xbe")) throw new TransferError((texts) => texts.encrypted(name));
  // A disk may have a CD file system, and is still a disk.
  const probed = (await formatOf(file.isGzip ? new Blob([head]) : file.content))?.replace("iso", "raw");
  const format = isRaw ? "raw" : probed;
  if (format === undefined) throw new TransferError((texts) => texts.unsupportedImage(name));
  const notices = format === "qcow2" ? qcow2Notices(name, head) : [];
  const { declared } = file;
  if (isRaw && probed !== "raw") notices.push((texts) => texts.keptRaw(name));
  if (!isRaw && declared && declared !== format) notices.push((texts) => texts.otherFormat(name, declared, format));
  const isVerified = isInManifest(file) || (file.chunks.length > 0 && file.chunks.every(isInManifest));
  if (source.hasManifest && !isVerified) notices.push((texts) => texts.unverified(name));
  const capacity = capacityOf(source, image.file);
  if (format === "raw" && !file.isGzip) checkRawSize(name, file.content.size, capacity);
  return { ...file, format, capacity, notices };
}

/** `file` is the user's own selection for this image. `all` are the images of the VM. */
export async function planImage(source: Source, image: ImportImage, allImages: readonly ImportImage[], file?: File): Promise<ImagePlan> {
  if (image.empty_bytes !== null) return { emptyBytes: image.empty_bytes };
  try {
    return {
      file: await inspect(source, image, allImages, file ? locateSelectedFile(source, image, file) : locate(source, image, allImages)),
    };
  } catch (error) {
    return { error: error as Error };
  }
}
