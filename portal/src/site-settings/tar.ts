// Writes a tar archive of text files in the POSIX ustar format.

const BLOCK = 512;
const [NAME_BYTES, PREFIX_BYTES] = [100, 155];
/** The offsets of the header's fields. */
const AT = { name: 0, mode: 100, uid: 108, gid: 116, size: 124, mtime: 136, checksum: 148, type: 156, magic: 257, prefix: 345 };

const encode = (text: string) => new TextEncoder().encode(text);
const octal = (value: number, digits: number) => value.toString(8).padStart(digits, "0");

function header(directory: string, name: string, size: number, mtimeSeconds: number): Uint8Array<ArrayBuffer> {
  if (encode(name).length > NAME_BYTES || encode(directory).length > PREFIX_BYTES) {
    throw new Error(`cannot archive ${directory}/${name}: the path is too long`);
  }
  const block = new Uint8Array(BLOCK);
  const fields: Record<keyof typeof AT, string> = {
    name,
    mode: octal(0o600, 7),
    uid: octal(0, 7),
    gid: octal(0, 7),
    size: octal(size, 11),
    mtime: octal(mtimeSeconds, 11),
    // The checksum counts its own field as spaces.
    checksum: " ".repeat(8),
    type: "0",
    magic: "ustar\u000000",
    prefix: directory,
  };
  for (const [field, offset] of Object.entries(AT)) block.set(encode(fields[field as keyof typeof AT]), offset);
  const checksum = block.reduce((sum, byte) => sum + byte, 0);
  block.set(encode(`${octal(checksum, 6)}\0`), AT.checksum);
  return block;
}

/** `files` maps paths below `directory` to their content. */
export function tar(directory: string, files: ReadonlyMap<string, string>, mtimeMs: number): Blob {
  const members = [...files].flatMap(([name, text]) => {
    const content = encode(text);
    const padding = new Uint8Array((BLOCK - (content.length % BLOCK)) % BLOCK);
    return [header(directory, name, content.length, Math.floor(mtimeMs / 1000)), content, padding];
  });
  return new Blob([...members, new Uint8Array(2 * BLOCK)]);
}
