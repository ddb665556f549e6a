// The disk sizes that an OVF declares. Without a manifest, only they reveal a truncated raw image.

import { decodeText } from "../text-file.ts";
import { TransferError } from "./errors.ts";
import type { ImportSource } from "./source.ts";

const GIB = 2 ** 30;
const SECTOR_BYTES = 512;

export interface Capacity {
  bytes: number;
  /** oVirt rounds to whole GiB. */
  isRounded: boolean;
}

/** The attributes of each element of this name, without namespace prefixes. */
function attributesOfElements(xml: string, name: string): Map<string | undefined, string | undefined>[] {
  const tags = Array.from(xml.matchAll(new RegExp(`<(?:\\w+:)?${name}\\s[^<]*`, "g")), (match) => match[0]);
  const attribute = /\s(?:\w+:)?([\w-]+)\s*=\s*(["'])(.*?)\2/g;
  return tags.map((tag) => new Map(Array.from(tag.matchAll(attribute), (match) => [match[1], match[3]] as const)));
}

/** Returns nothing unless the capacity is a number of bytes, or of a power of two. */
export function declaredCapacity(source: ImportSource, file: string | null): Capacity | undefined {
  if (!source.isOvf || file === null) return undefined;
  const xml = decodeText(Uint8Array.from(atob(source.definitionBase64), (char) => char.charCodeAt(0)));
  const reference = attributesOfElements(xml, "File").find((it) => it.get("href") === file);
  const disk = attributesOfElements(xml, "Disk").find((it) => it.get("fileRef") === (reference?.get("id") ?? file));
  const unit = /^byte(?:\s*\*\s*2\^(\d+))?$/.exec(disk?.get("capacityAllocationUnits") ?? "byte");
  if (!disk || !unit) return undefined;
  const unitBytes = 2 ** Number(unit[1] ?? 0);
  const bytes = Number(disk.get("capacity")) * unitBytes;
  return bytes > 0 ? { bytes, isRounded: unitBytes === GIB && disk.has("volume-format") } : undefined;
}

export function checkRawSize(name: string, bytes: number, capacity: Capacity | undefined): void {
  if (capacity && capacity.bytes - bytes >= (capacity.isRounded ? GIB : SECTOR_BYTES)) {
    throw new TransferError((texts) => texts.belowCapacity(name, bytes, capacity.bytes));
  }
}
