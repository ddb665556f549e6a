// Decompresses a gzip file in bounded memory.

import { type Bytes, readBytes } from "./bytes.ts";
import { TransferError } from "./errors.ts";

/** Zeros expand about a thousandfold, and a browser decompresses a whole input chunk at once. */
const READ_BYTES = 64 << 10;

/** `onRead` gets the number of compressed bytes that were read. If it throws, decompression stops. */
export async function* gunzip(file: Blob, name: string, onRead?: (bytes: number) => void): AsyncGenerator<Bytes> {
  let offset = 0;
  const input = new ReadableStream<BufferSource>({
    async pull(controller) {
      if (offset >= file.size) controller.close();
      else controller.enqueue(await readBytes(file.slice(offset, offset + READ_BYTES)));
      offset += READ_BYTES;
    },
  });
  const reader = input.pipeThrough(new DecompressionStream("gzip")).getReader();
  try {
    for (;;) {
      const { done, value } = await reader.read().catch((error: unknown) => {
        throw new TransferError((texts) => texts.badGzip(name, (error as Error).message));
      });
      if (done) return;
      onRead?.(Math.min(offset, file.size));
      yield value;
    }
  } finally {
    await reader.cancel().catch(() => undefined);
  }
}
