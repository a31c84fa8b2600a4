import { compareRanges } from '../../bbolt/format.ts';
import type { KeyRecord } from './revision-match.ts';

/** The entry header: key length, six numbers and the lease, all little-endian. The key's bytes follow. */
const headBytes = 4 + 6 * 8 + 8;
/** Entries are written and read in blocks of this size. */
const blockBytes = 32 * 1024;

export interface KeyBlock {
  /** Complete entries in ascending key order. Valid until the next block is requested. */
  readonly bytes: Buffer;
  readonly firstKey: string;
}

/** Collects keys in any order and returns them sorted. Uses one reusable piece of memory instead of objects. */
export class KeyRun {
  readonly #fullBytes: number;
  #bytes: Buffer;
  #endBytes = 0;
  #starts = new Uint32Array(1024);
  #count = 0;
  /** How many bytes all keys have in common with the first. Sorting skips them. */
  #sharedBytes = 0;

  /** @param fullBytes the size at which the run counts as full. */
  constructor(fullBytes: number) {
    this.#fullBytes = fullBytes;
    this.#bytes = Buffer.allocUnsafeSlow(fullBytes);
  }

  /** A full run still accepts keys, but should be flushed. */
  get isFull(): boolean {
    return this.#endBytes >= this.#fullBytes;
  }

  /** The key must not be in the run yet. */
  add(record: KeyRecord): void {
    const start = this.#endBytes;
    this.#endBytes = start + headBytes + record.key.length;
    if (this.#endBytes > this.#bytes.length) this.#bytes = growBuffer(this.#bytes, this.#endBytes);
    if (this.#count === this.#starts.length) {
      const starts = this.#starts;
      this.#starts = new Uint32Array(2 * starts.length);
      this.#starts.set(starts);
    }
    this.#starts[this.#count++] = start;
    encode(record, this.#bytes, start);
    const bytes = this.#bytes;
    const most = Math.min(start === 0 ? Infinity : this.#sharedBytes, record.key.length);
    let shared = 0;
    while (shared < most && bytes[start + headBytes + shared] === bytes[headBytes + shared]) shared += 1;
    this.#sharedBytes = shared;
  }

  clear(): void {
    this.#endBytes = this.#count = 0;
  }

  *sorted(): Generator<KeyRecord, void, undefined> {
    for (const start of this.#order()) yield decode(this.#bytes, start);
  }

  /** The sorted entries, encoded as blocks for `recordsOf`. */
  *blocks(): Generator<KeyBlock, void, undefined> {
    let bytes: Buffer = Buffer.allocUnsafe(blockBytes);
    let firstKey = '';
    let filled = 0;
    for (const start of this.#order()) {
      const end = entryEnd(this.#bytes, start);
      if (filled > 0 && filled + end - start > bytes.length) {
        yield { bytes: bytes.subarray(0, filled), firstKey };
        filled = 0;
      }
      // Rare: a key longer than a block.
      if (end - start > bytes.length) bytes = Buffer.allocUnsafe(end - start);
      if (filled === 0) firstKey = decode(this.#bytes, start).key;
      filled += this.#bytes.copy(bytes, filled, start, end);
    }
    if (filled > 0) yield { bytes: bytes.subarray(0, filled), firstKey };
  }

  #order(): Uint32Array {
    const bytes = this.#bytes;
    const skipped = headBytes + this.#sharedBytes;
    return this.#starts
      .subarray(0, this.#count)
      .sort((a, b) => compareRanges(bytes, a + skipped, entryEnd(bytes, a), bytes, b + skipped, entryEnd(bytes, b)));
  }
}

/** Decodes the entries of a block. @throws {RangeError} if the block is malformed. */
export function* recordsOf(bytes: Buffer): Generator<KeyRecord, void, undefined> {
  for (let at = 0; at < bytes.length; at = entryEnd(bytes, at)) yield decode(bytes, at);
}

function entryEnd(bytes: Buffer, start: number): number {
  return start + headBytes + bytes.readUInt32LE(start);
}

function encode(record: KeyRecord, into: Buffer, start: number): void {
  const { key, createRevision, modRevision, sub, version, valueBytes, createdSeconds = 0, lease } = record;
  let at = into.writeUInt32LE(key.length, start);
  for (const number of [createRevision, modRevision, sub, version, valueBytes, createdSeconds])
    at = into.writeDoubleLE(number, at);
  at = into.writeBigUInt64LE(lease === undefined ? 0n : BigInt(`0x${lease}`), at);
  into.write(key, at, 'latin1');
}

function decode(bytes: Buffer, start: number): KeyRecord {
  const numberAt = (index: number) => bytes.readDoubleLE(start + 4 + 8 * index);
  const createdSeconds = numberAt(5);
  const lease = bytes.readBigUInt64LE(start + 52);
  return {
    key: bytes.toString('latin1', start + headBytes, entryEnd(bytes, start)),
    createRevision: numberAt(0),
    modRevision: numberAt(1),
    sub: numberAt(2),
    version: numberAt(3),
    valueBytes: numberAt(4),
    lease: lease === 0n ? undefined : lease.toString(16),
    createdSeconds: createdSeconds === 0 ? undefined : createdSeconds,
  };
}

function growBuffer(bytes: Buffer, leastBytes: number): Buffer {
  const larger = Buffer.allocUnsafeSlow(Math.max(leastBytes, bytes.length + blockBytes));
  bytes.copy(larger);
  return larger;
}
