// Collects a pcapng stream. Only complete blocks are kept, because Wireshark reports a file that ends inside one as damaged.

const ENHANCED_PACKET_BLOCK_TYPE = 6;
/** The block type, and the block length before and after the body. */
const MIN_BLOCK_BYTES = 12;
const BLOCK_LENGTH_OFFSET = 4;

export class PcapngFile {
  readonly parts: Uint8Array<ArrayBuffer>[] = [];
  packets = 0;
  private partialBlock = new Uint8Array();

  /** Throws if the stream is not little-endian pcapng, which all hosts write. */
  push(chunk: Uint8Array): void {
    const bytes = new Uint8Array(this.partialBlock.length + chunk.length);
    bytes.set(this.partialBlock);
    bytes.set(chunk, this.partialBlock.length);
    const view = new DataView(bytes.buffer);
    let offset = 0;
    while (offset + MIN_BLOCK_BYTES <= bytes.length) {
      const length = view.getUint32(offset + BLOCK_LENGTH_OFFSET, true);
      if (length < MIN_BLOCK_BYTES) throw new Error(`cannot read the capture: a pcapng block has the invalid length ${length}`);
      if (offset + length > bytes.length) break;
      if (view.getUint32(offset, true) === ENHANCED_PACKET_BLOCK_TYPE) this.packets += 1;
      this.parts.push(bytes.subarray(offset, offset + length));
      offset += length;
    }
    this.partialBlock = bytes.subarray(offset);
  }
}
