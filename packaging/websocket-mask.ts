/**
 * Stands in for `bufferutil`, the optional native code of ws. ws itself masks one byte at a time, which costs an upload
 * more CPU than TLS does.
 */

/** Writes the first `length` bytes of `source`, XORed with the four-byte `key`, to `output` at `offset` (RFC 6455, 5.3). */
export function mask(source: Buffer, key: Buffer, output: Buffer, offset: number, length: number): void {
  const from = new DataView(source.buffer, source.byteOffset, length);
  const to = new DataView(output.buffer, output.byteOffset + offset, length);
  const word = key.readInt32LE();
  let at = 0;
  for (; at + 4 <= length; at += 4) to.setInt32(at, from.getInt32(at, true) ^ word, true);
  for (; at < length; at += 1) to.setUint8(at, from.getUint8(at) ^ key.readUInt8(at % 4));
}

export function unmask(bytes: Buffer, key: Buffer): void {
  mask(bytes, key, bytes, 0, bytes.length);
}
