// The blocks of a small pcapng file, as in draft-ietf-opsawg-pcapng.

function block(type: number, words: number[]): Buffer {
  const length = 12 + 4 * words.length;
  const bytes = Buffer.alloc(length);
  [type, length, ...words, length].forEach((word, index) => bytes.writeUInt32LE(word, 4 * index));
  return bytes;
}

/** The section header and the description of an Ethernet interface. */
export const HEADER_BLOCKS = [block(0x0a0d0d0a, [0x1a2b3c4d, 1, 0xffffffff, 0xffffffff]), block(1, [1, 1600])];

/** An enhanced packet block with a frame of 60 bytes that are not valid UTF-8. */
export const PACKET_BLOCK = block(6, [0, 0, 0, 60, 60, ...Array<number>(15).fill(0xfffefdfc)]);
