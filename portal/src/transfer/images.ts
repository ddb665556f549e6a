// Finds the file of each disk of an import, and determines its format. Only the start of a file is read.

import type { Schema } from "../schemas.ts";
import { detectFormat } from "../storage/image.ts";
import { type Bytes, readBytes, hasMagic, dataViewOf } from "./bytes.ts";
import { type Capacity, declaredCapacity, checkRawSize } from "./capacity.ts";
import { type LocalizedMessage, TransferError } from "./errors.ts";
import { gunzip } from "./gzip.ts";
import { entriesFor, type ManifestEntry } from "./manifest.ts";
import { baseName, findMember, type ImportSource } from "./source.ts";

const HEAD_BYTES = 1 << 16;
const SECTOR_BYTES = 512;
const CHUNK_SUFFIX_DIGITS = 9;
const GZIP_MAGIC = "\x1f\x8b\x08";
const QCOW2_HEADER = { headerBytes: 72, backingOffset: 8, encryption: 32, snapshots: 60 };

export type ImportImage = Schema<"ImportImage">;

/** A file or a chunk, with its checksums in the manifest. */
interface FilePart {
  content: Blob;
  manifestEntries: readonly ManifestEntry[];
}

interface LocatedImage extends FilePart {
  name: string;
  /** The chunks that `content` is joined from, if any. */
  chunks: readonly FilePart[];
  /** The format according to the definition. */
  declaredFormat: string | null;
  isGzip: boolean;
}

export interface ImageFile extends LocatedImage {
  format: string;
  capacity: Capacity | undefined;
  notices: LocalizedMessage[];
}

export type ImagePlan = { emptyBytes: number } | { file: ImageFile } | { error: Error };

const isInManifest = ({ manifestEntries }: FilePart) => manifestEntries.length > 0;

/** A chunked file is stored as `NAME.000000000`, `NAME.000000001` and so on. */
function chunksOf(source: ImportSource, name: string): FilePart[] {
  const prefix = `${baseName(name)}.`;
  const fileNames = [...source.members.map(({ path }) => path), ...source.manifest.map(({ file }) => file)].map(baseName);
  const chunks = new Set(fileNames.filter((it) => it.startsWith(prefix) && /^\d{9}$/.test(it.slice(prefix.length))));
  return Array.from({ length: Math.max(1, chunks.size) }, (_, index) =>
    requireFilePart(source, `${name}.${String(index).padStart(CHUNK_SUFFIX_DIGITS, "0")}`),
  );
}

function requireFilePart(source: ImportSource, name: string): FilePart {
  const member = findMember(source, name);
  if (!member) throw new TransferError((texts) => texts.missingFile(name));
  return { content: member.content, manifestEntries: entriesFor(source.manifest, name) };
}

/** The location of a volume, such as `local:100/vm-100-disk-0.qcow2`, often ends with the name of its file. */
const nameOf = ({ file, location }: ImportImage) => file ?? location;

/** Whether another disk has a file of the same name in another directory. */
function sharesBaseName(image: ImportImage, allImages: readonly ImportImage[]): boolean {
  const name = nameOf(image);
  return allImages.map(nameOf).some((otherName) => otherName !== name && baseName(otherName) === baseName(name));
}

function locateImage(source: ImportSource, image: ImportImage, allImages: readonly ImportImage[]): LocatedImage {
  const [name, { location }] = [nameOf(image), image];
  if (image.has_backing) throw new TransferError((texts) => texts.overlay(location));
  if (image.encrypted) throw new TransferError((texts) => texts.encrypted(location));
  if (image.file === null && !findMember(source, name)) throw new TransferError((texts) => texts.unnamedFile(location));
  // Without their directories, such files are indistinguishable.
  if (!source.isArchive && sharesBaseName(image, allImages)) throw new TransferError((texts) => texts.ambiguousFile(name));
  const chunks = image.chunked ? chunksOf(source, name) : [];
  const content = image.chunked ? new Blob(chunks.map((it) => it.content)) : requireFilePart(source, name).content;
  return {
    name: baseName(name),
    content,
    manifestEntries: entriesFor(source.manifest, name),
    chunks,
    declaredFormat: image.format,
    isGzip: image.gzip,
  };
}

/** A file that replaces one of the package is a converted copy, to which the manifest does not apply. */
function locateSelectedFile(source: ImportSource, image: ImportImage, file: File): LocatedImage {
  const name = image.file ?? file.name;
  const manifestEntries = findMember(source, name) ? [] : entriesFor(source.manifest, name);
  return { name: file.name, content: file, manifestEntries, chunks: [], declaredFormat: image.format, isGzip: false };
}

/** ESXi stores a disk as a text descriptor and a raw `-flat.vmdk`. Returns that file. */
function flatExtent(source: ImportSource, name: string, descriptor: string, isAmbiguous: boolean): LocatedImage {
  const [extent, ...extraExtents] = descriptor.match(/^(?:RW|RDONLY|NOACCESS) .*/gm) ?? [];
  const [, sectors, file] = /^\w+ (\d+) (?:VMFS|FLAT) "(.+)"(?: 0)?\s*$/.exec(extent ?? "") ?? [];
  if (/^parentFileNameHint/m.test(descriptor)) throw new TransferError((texts) => texts.overlay(name));
  if (file === undefined || extraExtents.length > 0) throw new TransferError((texts) => texts.unsupportedImage(name));
  // Descriptors of the same name also give their extents the same name.
  if (isAmbiguous) throw new TransferError((texts) => texts.ambiguousFile(file));
  const part = requireFilePart(source, file);
  if (part.content.size !== Number(sectors) * SECTOR_BYTES) throw new TransferError((texts) => texts.wrongSize(file));
  return { ...part, name: file, chunks: [], declaredFormat: "raw", isGzip: false };
}

async function readHead(file: LocatedImage): Promise<Bytes> {
  if (!file.isGzip) return readBytes(file.content.slice(0, HEAD_BYTES));
  const chunks: Bytes[] = [];
  let length = 0;
  for await (const chunk of gunzip(file.content, file.name)) {
    chunks.push(chunk);
    length += chunk.length;
    if (length >= HEAD_BYTES) break;
  }
  return readBytes(new Blob(chunks));
}

/** Hosts reject an overlay or an encrypted image too, but only after the upload. */
function qcow2Notices(name: string, head: Bytes): LocalizedMessage[] {
  if (head.length < QCOW2_HEADER.headerBytes) throw new TransferError((texts) => texts.wrongSize(name));
  const view = dataViewOf(head);
  if (view.getBigUint64(QCOW2_HEADER.backingOffset) !== 0n) throw new TransferError((texts) => texts.overlay(name));
  if (view.getUint32(QCOW2_HEADER.encryption) !== 0) throw new TransferError((texts) => texts.encrypted(name));
  return view.getUint32(QCOW2_HEADER.snapshots) > 0 ? [(texts) => texts.internalSnapshots(name)] : [];
}

async function inspectImage(
  source: ImportSource,
  image: ImportImage,
  allImages: readonly ImportImage[],
  located: LocatedImage,
): Promise<ImageFile> {
  const { name } = located;
  // A guest controls every byte of a raw disk, so no signature in one may decide how it is read.
  const isRaw = located.declaredFormat === "raw" || /-flat\.vmdk$/i.test(name);
  const hasGzipMagic = hasMagic(await readBytes(located.content.slice(0, GZIP_MAGIC.length)), GZIP_MAGIC);
  const file = { ...located, isGzip: located.isGzip || (hasGzipMagic && (!isRaw || image.gzip || /\.gz$/i.test(name))) };
  const head = await readHead(file);
  if (head.length === 0) throw new TransferError((texts) => texts.wrongSize(name));
  if (!isRaw && hasMagic(head, "# Disk DescriptorFile")) {
    return inspectImage(
      source,
      image,
      allImages,
      flatExtent(source, name, new TextDecoder().decode(head), sharesBaseName(image, allImages)),
    );
  }
  if (image.encrypted && hasMagic(head, "LUKS\xba\xbe")) throw new TransferError((texts) => texts.encrypted(name));
  // A disk may have a CD file system, and is still a disk.
  const probed = (await detectFormat(file.isGzip ? new Blob([head]) : file.content))?.replace("iso", "raw");
  const format = isRaw ? "raw" : probed;
  if (format === undefined) throw new TransferError((texts) => texts.unsupportedImage(name));
  const notices = format === "qcow2" ? qcow2Notices(name, head) : [];
  const { declaredFormat } = file;
  if (isRaw && probed !== "raw") notices.push((texts) => texts.keptRaw(name));
  if (!isRaw && declaredFormat && declaredFormat !== format) notices.push((texts) => texts.otherFormat(name, declaredFormat, format));
  const isVerified = isInManifest(file) || (file.chunks.length > 0 && file.chunks.every(isInManifest));
  if (source.hasManifest && !isVerified) notices.push((texts) => texts.unverified(name));
  const capacity = declaredCapacity(source, image.file);
  if (format === "raw" && !file.isGzip) checkRawSize(name, file.content.size, capacity);
  return { ...file, format, capacity, notices };
}

/** `file` is the user's own selection for this image. `all` are the images of the VM. */
export async function planImage(
  source: ImportSource,
  image: ImportImage,
  allImages: readonly ImportImage[],
  file?: File,
): Promise<ImagePlan> {
  if (image.empty_bytes !== null) return { emptyBytes: image.empty_bytes };
  try {
    return {
      file: await inspectImage(
        source,
        image,
        allImages,
        file ? locateSelectedFile(source, image, file) : locateImage(source, image, allImages),
      ),
    };
  } catch (error) {
    return { error: error as Error };
  }
}
