import library from 'crc-32/crc32c.js';

/**
 * CRC-32C (Castagnoli), the checksum of etcd's write-ahead log and of `etcdutl snapshot status`. Node's own crc32 uses another polynomial.
 * @param before the checksum of the bytes that precede `bytes`.
 */
export function crc32c(bytes: Uint8Array, before = 0): number {
  return library.buf(bytes, before) >>> 0;
}
