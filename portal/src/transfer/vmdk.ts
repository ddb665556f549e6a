// Writes a streamOptimized VMDK in one pass (VMware Virtual Disk Format 5.0, "Stream-Optimized Compressed Sparse Extents").
//
// header | descriptor | (grains, grain table)... | grain directory | footer | end of stream

import { type Bytes, isAllZero, roundUp, dataViewOf } from "./bytes.ts";
import { TransferError } from "./errors.ts";

const SECTOR_BYTES = 512;
const GRAIN_SECTORS = 128;
export const GRAIN_BYTES = GRAIN_SECTORS * SECTOR_BYTES;
const TABLE_ENTRIES = 512;
const TABLE_COVERAGE_BYTES = TABLE_ENTRIES * GRAIN_BYTES;
/** Table entries are 32-bit sector numbers. */
const FILE_SECTORS_MAX = 2 ** 32;
const GRAIN_MARKER_BYTES = 12;
const HEADER_OFFSETS = {
  version: 4,
  flags: 8,
  capacity: 12,
  grainSize: 20,
  descriptorOffset: 28,
  descriptorSize: 36,
  numGTEsPerGT: 44,
  gdOffset: 56,
  overHead: 64,
  endLineChars: 73,
  compressAlgorithm: 77,
};
const MARKER_OFFSETS = { size: 8, type: 12 };
const VERSION = 3;
const COMPRESSION_DEFLATE = 1;
const ENTRY_BYTES = 4;
const GEOMETRY = { heads: 16, sectors: 63 };
const MARKERS = { end: 0, table: 1, directory: 2, footer: 3 };
const FLAG_VALID_NEWLINE_TEST = 1 << 0;
const FLAG_COMPRESSED_GRAINS = 1 << 16;
const FLAG_MARKERS = 1 << 17;
const HEADER_FLAGS = FLAG_VALID_NEWLINE_TEST | FLAG_COMPRESSED_GRAINS | FLAG_MARKERS;
/** In the header, this offset refers to the footer. */
const DIRECTORY_AT_END = 2n ** 64n - 1n;

/** A part of a disk. It starts at a grain boundary, and ends at one or at the end of the disk. */
export interface DiskData {
  offset: number;
  bytes: Bytes;
}

interface GrainTable {
  /** The position in the grain directory. */
  index: number;
  entries: Bytes;
}

const encode = (text: string) => new TextEncoder().encode(text);

function sparseExtentHeader(capacitySectors: number, directorySector: bigint): Bytes {
  const sector = new Uint8Array(SECTOR_BYTES);
  const view = dataViewOf(sector);
  sector.set(encode("KDMV"));
  view.setUint32(HEADER_OFFSETS.version, VERSION, true);
  view.setUint32(HEADER_OFFSETS.flags, HEADER_FLAGS, true);
  view.setBigUint64(HEADER_OFFSETS.capacity, BigInt(capacitySectors), true);
  view.setBigUint64(HEADER_OFFSETS.grainSize, BigInt(GRAIN_SECTORS), true);
  view.setBigUint64(HEADER_OFFSETS.descriptorOffset, 1n, true);
  view.setBigUint64(HEADER_OFFSETS.descriptorSize, 1n, true);
  view.setUint32(HEADER_OFFSETS.numGTEsPerGT, TABLE_ENTRIES, true);
  view.setBigUint64(HEADER_OFFSETS.gdOffset, directorySector, true);
  view.setBigUint64(HEADER_OFFSETS.overHead, BigInt(GRAIN_SECTORS), true);
  sector.set(encode("\n \r\n"), HEADER_OFFSETS.endLineChars);
  view.setUint16(HEADER_OFFSETS.compressAlgorithm, COMPRESSION_DEFLATE, true);
  return sector;
}

/** Returns the descriptor, padded to the first grain. Its adapter and geometry are those that qemu-img writes. */
function descriptor(capacitySectors: number): Bytes {
  const [contentId = 0] = crypto.getRandomValues(new Uint32Array(1));
  const lines = [
    "# Disk DescriptorFile",
    "version=1",
    `CID=${(contentId >>> 1).toString(16).padStart(8, "0")}`,
    "parentCID=ffffffff",
    'createType="streamOptimized"',
    "",
    "# Extent description",
    `RW ${capacitySectors} SPARSE "disk.vmdk"`,
    "",
    "# The Disk Data Base",
    "#DDB",
    "",
    'ddb.virtualHWVersion = "4"',
    `ddb.geometry.cylinders = "${Math.floor(capacitySectors / (GEOMETRY.heads * GEOMETRY.sectors))}"`,
    'ddb.geometry.heads = "16"',
    'ddb.geometry.sectors = "63"',
    'ddb.adapterType = "ide"',
    "",
  ];
  const padded = new Uint8Array(GRAIN_BYTES - SECTOR_BYTES);
  padded.set(encode(lines.join("\n")));
  return padded;
}

async function grainRecord(offset: number, data: Bytes): Promise<Bytes> {
  // The last grain of a disk may be short, and some readers accept only whole grains.
  const grain = new Uint8Array(GRAIN_BYTES);
  grain.set(data);
  const { readable, writable } = new CompressionStream("deflate");
  const writer = writable.getWriter();
  const [compressed] = await Promise.all([new Response(readable).arrayBuffer(), writer.write(grain), writer.close()]);
  const record = new Uint8Array(roundUp(GRAIN_MARKER_BYTES + compressed.byteLength, SECTOR_BYTES));
  dataViewOf(record).setBigUint64(0, BigInt(offset / SECTOR_BYTES), true);
  dataViewOf(record).setUint32(MARKER_OFFSETS.size, compressed.byteLength, true);
  record.set(new Uint8Array(compressed), GRAIN_MARKER_BYTES);
  return record;
}

/** Returns a marker sector followed by `content`. */
function metadataRecord(type: keyof typeof MARKERS, content: Uint8Array): Bytes {
  const sectors = Math.ceil(content.length / SECTOR_BYTES);
  const record = new Uint8Array((1 + sectors) * SECTOR_BYTES);
  dataViewOf(record).setBigUint64(0, BigInt(sectors), true);
  dataViewOf(record).setUint32(MARKER_OFFSETS.type, MARKERS[type], true);
  record.set(content, SECTOR_BYTES);
  return record;
}

/** `parts` are in ascending order. What they omit reads as zeros. */
export async function* streamOptimizedVmdk(diskBytes: number, parts: AsyncIterable<DiskData>): AsyncGenerator<Bytes> {
  const capacitySectors = Math.ceil(diskBytes / SECTOR_BYTES);
  const directory = new Uint8Array(ENTRY_BYTES * Math.ceil(diskBytes / TABLE_COVERAGE_BYTES));
  let table = null as GrainTable | null;
  let nextSector = 0;
  const advancePast = (record: Bytes) => {
    nextSector += record.length / SECTOR_BYTES;
    if (nextSector >= FILE_SECTORS_MAX) throw new TransferError((texts) => texts.vmdkTooLarge);
    return record;
  };
  const tableRecord = ({ index, entries }: GrainTable) => {
    dataViewOf(directory).setUint32(ENTRY_BYTES * index, nextSector + 1, true);
    return advancePast(metadataRecord("table", entries));
  };

  yield advancePast(sparseExtentHeader(capacitySectors, DIRECTORY_AT_END));
  yield advancePast(descriptor(capacitySectors));
  for await (const part of parts) {
    for (let start = 0; start < part.bytes.length; start += GRAIN_BYTES) {
      const [offset, data] = [part.offset + start, part.bytes.subarray(start, start + GRAIN_BYTES)];
      if (isAllZero(data)) continue;
      const index = Math.floor(offset / TABLE_COVERAGE_BYTES);
      if (table?.index !== index) {
        if (table) yield tableRecord(table);
        table = { index, entries: new Uint8Array(ENTRY_BYTES * TABLE_ENTRIES) };
      }
      dataViewOf(table.entries).setUint32(ENTRY_BYTES * ((offset % TABLE_COVERAGE_BYTES) / GRAIN_BYTES), nextSector, true);
      yield advancePast(await grainRecord(offset, data));
    }
  }
  if (table) yield tableRecord(table);
  const footer = sparseExtentHeader(capacitySectors, BigInt(nextSector + 1));
  yield metadataRecord("directory", directory);
  yield metadataRecord("footer", footer);
  yield metadataRecord("end", new Uint8Array(0));
}
