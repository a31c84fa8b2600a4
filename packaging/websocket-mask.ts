/**
 * Stands in for `bufferutil`, the optional native code of ws. ws itself masks one byte at a time, which costs an upload
 * more CPU than TLS does.
 */

/** Writes the first `length` bytes of `source`, XORed with the four-byte `key`, to `output` at `offset` (RFC 6455, 5.3). */
export function mask(source: Buffer, key: Buffer, output: Buffer, offset: number, length: number): void {
  source.copy(output, offset, 0, length);
  unmask(output.subarray(offset, offset + length), key);
}

/** The same in place. */
export function unmask(bytes: Buffer, key: Buffer): void {
  // An Int32Array must be aligned, so the first and last bytes are left over. A DataView is no faster than single bytes.
  const start = Math.min(-bytes.byteOffset & 3, bytes.length);
  const count = (bytes.length - start) >> 2;
  const maskByte = (at: number) => bytes.writeUInt8(bytes.readUInt8(at) ^ key.readUInt8(at % 4), at);
  for (let at = 0; at < start; at += 1) maskByte(at);
  for (let at = start + 4 * count; at < bytes.length; at += 1) maskByte(at);
  const [word = 0] = new Int32Array(Uint8Array.from(key, (_, at) => key.readUInt8((start + at) % 4)).buffer);
  if (count > 0) maskWords(new Int32Array(bytes.buffer, bytes.byteOffset + start, count), word);
}

function maskWords(words: Int32Array, key: number): void {
  for (let at = 0; at < words.length; at += 1) words[at] = (words[at] ?? 0) ^ key;
}
