// Writes a tar archive in the POSIX ustar format.

const BLOCK_BYTES = 512;
const SIZE_FIELD_BYTES = 12;
const NUMBER_DIGITS = 11;
const MODE_AND_ID_DIGITS = 7;
const CHECKSUM_FIELD_BYTES = 8;
const CHECKSUM_DIGITS = 6;
const BASE_256_FLAG = 0x80;
const [NAME_BYTES, PREFIX_BYTES] = [100, 155];
/** The offsets of the header's fields. */
const FIELD_OFFSETS = { name: 0, mode: 100, uid: 108, gid: 116, size: 124, mtime: 136, checksum: 148, type: 156, magic: 257, prefix: 345 };

const encode = (text: string) => new TextEncoder().encode(text);
const octal = (value: number, digits: number) => value.toString(8).padStart(digits, "0");

/** A size of 8 GiB or more does not fit in octal digits, and is stored in GNU's base 256. */
function sizeField(size: number): Uint8Array {
  if (size < 8 ** NUMBER_DIGITS) return encode(octal(size, NUMBER_DIGITS));
  const field = new Uint8Array(SIZE_FIELD_BYTES);
  field[0] = BASE_256_FLAG;
  new DataView(field.buffer).setBigUint64(SIZE_FIELD_BYTES - BigUint64Array.BYTES_PER_ELEMENT, BigInt(size));
  return field;
}

export function tarHeader(directory: string, name: string, size: number, mtimeSeconds: number): Uint8Array<ArrayBuffer> {
  if (encode(name).length > NAME_BYTES || encode(directory).length > PREFIX_BYTES) {
    throw new Error(`cannot archive ${directory}/${name}: the path is too long`);
  }
  const block = new Uint8Array(BLOCK_BYTES);
  const fields: Record<Exclude<keyof typeof FIELD_OFFSETS, "size">, string> = {
    name,
    mode: octal(0o600, MODE_AND_ID_DIGITS),
    uid: octal(0, MODE_AND_ID_DIGITS),
    gid: octal(0, MODE_AND_ID_DIGITS),
    mtime: octal(mtimeSeconds, NUMBER_DIGITS),
    // The checksum counts its own field as spaces.
    checksum: " ".repeat(CHECKSUM_FIELD_BYTES),
    type: "0",
    magic: "ustar\u000000",
    prefix: directory,
  };
  for (const [field, text] of Object.entries(fields)) block.set(encode(text), FIELD_OFFSETS[field as keyof typeof FIELD_OFFSETS]);
  block.set(sizeField(size), FIELD_OFFSETS.size);
  const checksum = block.reduce((sum, byte) => sum + byte, 0);
  block.set(encode(`${octal(checksum, CHECKSUM_DIGITS)}\0`), FIELD_OFFSETS.checksum);
  return block;
}

/** `files` maps paths below `directory` to their content. */
export function createTar(directory: string, files: ReadonlyMap<string, string | Blob>, mtimeMs: number): Blob {
  const members = [...files].flatMap(([name, data]) => {
    const content = typeof data === "string" ? new Blob([data]) : data;
    const padding = new Uint8Array((BLOCK_BYTES - (content.size % BLOCK_BYTES)) % BLOCK_BYTES);
    return [tarHeader(directory, name, content.size, Math.floor(mtimeMs / 1000)), content, padding];
  });
  return new Blob([...members, new Uint8Array(2 * BLOCK_BYTES)]);
}
