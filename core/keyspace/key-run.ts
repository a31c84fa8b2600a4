import { compareKeyBytes } from '../bbolt/format.ts';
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
export class KeySortBuffer {
  readonly #fullBytes: number;
  #bytes: Buffer;
  #view: DataView;
  #endBytes = 0;
  #starts = new Uint32Array(1024);
  #count = 0;
  /** How many bytes all keys have in common with the first. Sorting skips them. */
  #sharedBytes = 0;

  /** @param fullBytes the size at which the run counts as full. */
  constructor(fullBytes: number) {
    this.#fullBytes = fullBytes;
    // Leave room for the key that fills the run, or the whole buffer would be copied.
    this.#bytes = Buffer.allocUnsafeSlow(fullBytes + blockBytes);
    this.#view = viewOf(this.#bytes);
  }

  /** A full run still accepts keys, but should be flushed. */
  get isFull(): boolean {
    return this.#endBytes >= this.#fullBytes;
  }

  /** The key must not be in the run yet. */
  add(record: KeyRecord): void {
    const start = this.#endBytes;
    this.#endBytes = start + headBytes + record.key.length;
    if (this.#endBytes > this.#bytes.length) {
      this.#bytes = growBuffer(this.#bytes, this.#endBytes);
      this.#view = viewOf(this.#bytes);
    }
    if (this.#count === this.#starts.length) {
      const starts = this.#starts;
      this.#starts = new Uint32Array(2 * starts.length);
      this.#starts.set(starts);
    }
    this.#starts[this.#count++] = start;
    encode(record, this.#bytes, this.#view, start);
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
    for (const start of this.#order()) yield decode(this.#bytes, this.#view, start);
  }

  /** The sorted entries, encoded as blocks for `decodeKeyRecords`. */
  *blocks(): Generator<KeyBlock, void, undefined> {
    let bytes: Buffer = Buffer.allocUnsafe(blockBytes);
    let firstKey = '';
    let filled = 0;
    for (const start of this.#order()) {
      const end = entryEnd(this.#view, start);
      if (filled > 0 && filled + end - start > bytes.length) {
        yield { bytes: bytes.subarray(0, filled), firstKey };
        filled = 0;
      }
      // Rare: a key longer than a block.
      if (end - start > bytes.length) bytes = Buffer.allocUnsafe(end - start);
      if (filled === 0) firstKey = decode(this.#bytes, this.#view, start).key;
      filled += this.#bytes.copy(bytes, filled, start, end);
    }
    if (filled > 0) yield { bytes: bytes.subarray(0, filled), firstKey };
  }

  #order(): Uint32Array {
    const [bytes, view] = [this.#bytes, this.#view];
    const skipped = headBytes + this.#sharedBytes;
    return this.#starts
      .subarray(0, this.#count)
      .sort((a, b) => compareKeyBytes(bytes, a + skipped, entryEnd(view, a), bytes, b + skipped, entryEnd(view, b)));
  }
}

/** Decodes the entries of a block. @throws {RangeError} if the block is malformed. */
export function* decodeKeyRecords(bytes: Buffer): Generator<KeyRecord, void, undefined> {
  const view = viewOf(bytes);
  for (let at = 0; at < bytes.length; at = entryEnd(view, at)) yield decode(bytes, view, at);
}

/** Numbers go through a DataView, which is several times faster than Buffer's methods. */
function viewOf(bytes: Buffer): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
}

function entryEnd(view: DataView, start: number): number {
  return start + headBytes + view.getUint32(start, true);
}

function encode(record: KeyRecord, into: Buffer, view: DataView, start: number): void {
  view.setUint32(start, record.key.length, true);
  view.setFloat64(start + 4, record.createRevision, true);
  view.setFloat64(start + 12, record.modRevision, true);
  view.setFloat64(start + 20, record.sub, true);
  view.setFloat64(start + 28, record.version, true);
  view.setFloat64(start + 36, record.valueBytes, true);
  view.setFloat64(start + 44, record.createdSeconds ?? 0, true);
  view.setBigUint64(start + 52, record.lease === undefined ? 0n : BigInt(`0x${record.lease}`), true);
  into.write(record.key, start + headBytes, 'latin1');
}

function decode(bytes: Buffer, view: DataView, start: number): KeyRecord {
  const createdSeconds = view.getFloat64(start + 44, true);
  const lease = view.getBigUint64(start + 52, true);
  return {
    key: bytes.toString('latin1', start + headBytes, entryEnd(view, start)),
    createRevision: view.getFloat64(start + 4, true),
    modRevision: view.getFloat64(start + 12, true),
    sub: view.getFloat64(start + 20, true),
    version: view.getFloat64(start + 28, true),
    valueBytes: view.getFloat64(start + 36, true),
    lease: lease === 0n ? undefined : lease.toString(16),
    createdSeconds: createdSeconds === 0 ? undefined : createdSeconds,
  };
}

function growBuffer(bytes: Buffer, leastBytes: number): Buffer {
  const larger = Buffer.allocUnsafeSlow(Math.max(leastBytes, bytes.length + blockBytes));
  bytes.copy(larger);
  return larger;
}
