// Decodes the text files that users select.

/** Follows a byte order mark, because Windows PowerShell writes UTF-16. Without one, the text is UTF-8. */
export function decodeText(bytes: Uint8Array, options?: TextDecoderOptions): string {
  const hasUtf16LeBom = bytes[0] === 0xff && bytes[1] === 0xfe;
  const hasUtf16BeBom = bytes[0] === 0xfe && bytes[1] === 0xff;
  return new TextDecoder(hasUtf16LeBom ? "utf-16le" : hasUtf16BeBom ? "utf-16be" : "utf-8", options).decode(bytes);
}

/** Rejects a file with bytes that are not valid in its encoding. */
export const readText = async (file: Blob) => decodeText(new Uint8Array(await file.arrayBuffer()), { fatal: true });
