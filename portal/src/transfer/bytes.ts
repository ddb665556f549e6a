// Small helpers for binary data.

export type Bytes = Uint8Array<ArrayBuffer>;

export const readBytes = async (blob: Blob): Promise<Bytes> => new Uint8Array(await blob.arrayBuffer());

export const dataViewOf = (bytes: Uint8Array) => new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);

export const roundUp = (value: number, unit: number) => Math.ceil(value / unit) * unit;

export const isAllZero = (bytes: Uint8Array) => bytes.every((byte) => byte === 0);

/** `magic` has one character per byte. */
export const hasMagic = (bytes: Uint8Array, magic: string, offset = 0) =>
  String.fromCharCode(...bytes.subarray(offset, offset + magic.length)) === magic;
