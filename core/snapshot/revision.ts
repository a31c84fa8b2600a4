/** A key of etcd's `key` bucket: 8 bytes main revision, `_`, 8 bytes sub revision (big endian), and `t` for a deletion (mvcc/revision.go). */
export interface Revision {
  /** Counts transactions. */
  readonly main: number;
  /** Counts the changes within a transaction. */
  readonly sub: number;
  readonly tombstone: boolean;
}

/** Key length of a revision that is not a deletion. */
export const plainBytes = 17;
const tombstoneBytes = 18;
const underscore = 0x5f;
const letterT = 0x74;

/** Returns the main revision of the key from `start` to `end` without allocating, or -1 if it is malformed. */
export function mainRevision(bytes: Uint8Array, start: number, end: number): number {
  const length = end - start;
  if (length !== plainBytes && length !== tombstoneBytes) return -1;
  if (bytes[start + 8] !== underscore || (length === tombstoneBytes && bytes[start + 17] !== letterT)) return -1;
  let main = 0;
  for (let at = start; at < start + 8; at++) main = main * 256 + (bytes[at] ?? 0);
  // A valid sub-revision is also below 2^53.
  const sub = (bytes[start + 9] ?? 0) * 256 + (bytes[start + 10] ?? 0);
  return main > Number.MAX_SAFE_INTEGER || sub >= 0x20 ? -1 : main;
}

/** Returns undefined if the key is malformed. */
export function parseRevision(key: Uint8Array): Revision | undefined {
  if (key.length !== plainBytes && key.length !== tombstoneBytes) return undefined;
  if (key[8] !== underscore || (key.length === tombstoneBytes && key[17] !== letterT)) return undefined;
  const view = new DataView(key.buffer, key.byteOffset, key.length);
  const main = toNumber(view, 0);
  const sub = toNumber(view, 9);
  if (main === undefined || sub === undefined) return undefined;
  return { main, sub, tombstone: key.length === tombstoneBytes };
}

/** The smallest bucket key at or after a revision. */
export function revisionKey(main: number, sub = 0): Buffer {
  const key = Buffer.alloc(plainBytes);
  key.writeBigUInt64BE(BigInt(main), 0);
  key.writeUInt8(underscore, 8);
  key.writeBigUInt64BE(BigInt(sub), 9);
  return key;
}

/** Revisions count up from 1, so a value above 2^53 means corruption. */
function toNumber(view: DataView, offset: number): number | undefined {
  const high = view.getUint32(offset);
  return high > 0x1f_ffff ? undefined : high * 0x1_0000_0000 + view.getUint32(offset + 4);
}
