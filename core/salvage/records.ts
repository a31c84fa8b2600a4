import { crc32 } from 'node:zlib';
import { compareRanges } from '../bbolt/format.ts';
import type { RandomAccess } from '../files/source.ts';
import { KeySet } from '../snapshot/keys/key-set.ts';
import type { KeyRange } from '../wal/request.ts';

/** One change of one key. Its value stays in the file where it was found. */
export interface Change {
  readonly main: number;
  readonly sub: number;
  /** A number from `Records.keyOf`. */
  readonly key: number;
  readonly create: number;
  /** 0 for a deletion. */
  readonly version: number;
  readonly lease: bigint;
  /** A number from `Records.fileOf`. */
  readonly file: number;
  readonly offset: number;
  readonly lengthBytes: number;
  /** See `hashOf`. */
  readonly hash: number;
  readonly flags: number;
  /** One bit for each tree that holds it. */
  readonly trees: number;
}

export const flag = {
  /** No later change has the same main revision. */
  endsRevision: 1,
  /** The value may have been altered on disk. */
  suspect: 2,
  /** The value was certainly altered. */
  broken: 4,
} as const;

/** Identifies a put by its key and value, or a deletion by its key. */
export function hashOf(key: Uint8Array | string, value?: Uint8Array): number {
  const ofKey = crc32(typeof key === 'string' ? Buffer.from(key, 'latin1') : key);
  if (value === undefined) return ~ofKey >>> 0;
  return value.length === 0 ? ofKey : crc32(value, ofKey);
}

const rowBytes = 56;
const rowsInChunk = 16_384;
const nameChunkBytes = 1024 * 1024;

/** Every change that was found, packed into buffers: a million objects would take several times the memory. */
export class Records {
  readonly #rows: Buffer[] = [];
  readonly #files: RandomAccess[] = [];
  readonly #known = new KeySet();
  readonly #names: Buffer[] = [];
  /** For each key, its chunk times 2^32 plus its offset. */
  readonly #nameAt: number[] = [];
  #nameEnd = 0;
  count = 0;

  get keyCount(): number {
    return this.#nameAt.length;
  }

  /** @returns the change's number. */
  add(change: Change): number {
    if (this.count === this.#rows.length * rowsInChunk) this.#rows.push(Buffer.alloc(rowsInChunk * rowBytes));
    this.set(this.count, change);
    return this.count++;
  }

  set(id: number, change: Change): void {
    const [row, at] = [this.#chunkOf(id), (id % rowsInChunk) * rowBytes];
    row.writeDoubleLE(change.main, at);
    row.writeDoubleLE(change.create, at + 8);
    row.writeBigInt64LE(change.lease, at + 16);
    row.writeUIntLE(change.offset, at + 24, 6);
    row.writeUInt16LE(change.file, at + 30);
    row.writeUInt32LE(change.sub >>> 0, at + 32);
    row.writeUInt32LE(change.key, at + 36);
    row.writeUInt32LE(change.version >>> 0, at + 40);
    row.writeUInt32LE(change.lengthBytes, at + 44);
    row.writeUInt32LE(change.hash, at + 48);
    row.writeUInt16LE(change.flags, at + 52);
    row.writeUInt16LE(change.trees, at + 54);
  }

  get(id: number): Change {
    const [row, at] = [this.#chunkOf(id), (id % rowsInChunk) * rowBytes];
    return {
      main: row.readDoubleLE(at),
      create: row.readDoubleLE(at + 8),
      lease: row.readBigInt64LE(at + 16),
      offset: row.readUIntLE(at + 24, 6),
      file: row.readUInt16LE(at + 30),
      sub: row.readUInt32LE(at + 32),
      key: row.readUInt32LE(at + 36),
      version: row.readUInt32LE(at + 40),
      lengthBytes: row.readUInt32LE(at + 44),
      hash: row.readUInt32LE(at + 48),
      flags: row.readUInt16LE(at + 52),
      trees: row.readUInt16LE(at + 54),
    };
  }

  mainOf(id: number): number {
    return this.#chunkOf(id).readDoubleLE((id % rowsInChunk) * rowBytes);
  }

  /** Orders changes by revision. */
  compare(one: number, other: number): number {
    const subOf = (id: number) => this.#chunkOf(id).readUInt32LE((id % rowsInChunk) * rowBytes + 32);
    return this.mainOf(one) - this.mainOf(other) || subOf(one) - subOf(other);
  }

  /** Numbers keys from 0, in the order in which they are first seen. */
  keyOf(name: Buffer | string): number {
    const bytes = typeof name === 'string' ? Buffer.from(name, 'latin1') : name;
    if (!this.#known.add(bytes, 0, bytes.length)) return this.#known.number;
    let chunk = this.#names.at(-1);
    if (chunk === undefined || this.#nameEnd + 4 + bytes.length > chunk.length) {
      this.#names.push((chunk = Buffer.alloc(Math.max(nameChunkBytes, 4 + bytes.length))));
      this.#nameEnd = 0;
    }
    this.#nameAt.push((this.#names.length - 1) * 2 ** 32 + this.#nameEnd);
    this.#nameEnd = chunk.writeUInt32LE(bytes.length, this.#nameEnd);
    this.#nameEnd += bytes.copy(chunk, this.#nameEnd);
    return this.#known.number;
  }

  /** One character per byte. */
  nameOf(key: number): string {
    const place = this.#nameAt[key] ?? 0;
    const [chunk, at] = [this.#names[Math.floor(place / 2 ** 32)], place % 2 ** 32];
    return chunk?.toString('latin1', at + 4, at + 4 + chunk.readUInt32LE(at)) ?? '';
  }

  /** The keys in a range, in no particular order. An `end` of "\0" means no limit. */
  keysIn({ key, end }: KeyRange): number[] {
    const [from, below] = [Buffer.from(key, 'latin1'), Buffer.from(end, 'latin1')];
    const found: number[] = [];
    for (let id = 0; id < this.#nameAt.length; id++) {
      const place = this.#nameAt[id] ?? 0;
      const [chunk = from, at] = [this.#names[Math.floor(place / 2 ** 32)], (place % 2 ** 32) + 4];
      const stop = at + chunk.readUInt32LE(at - 4);
      if (compareRanges(chunk, at, stop, from, 0, from.length) < 0) continue;
      if (end === '\0' || compareRanges(chunk, at, stop, below, 0, below.length) < 0) found.push(id);
    }
    return found;
  }

  fileOf(source: RandomAccess): number {
    if (!this.#files.includes(source)) this.#files.push(source);
    return this.#files.indexOf(source);
  }

  async valueOf({ file, offset, lengthBytes }: Change, into?: Buffer): Promise<Buffer> {
    const source = this.#files[file];
    return source === undefined || lengthBytes === 0 ? Buffer.alloc(0) : await source.read(offset, lengthBytes, into);
  }

  #chunkOf(id: number): Buffer {
    const chunk = this.#rows[Math.floor(id / rowsInChunk)];
    if (chunk === undefined) throw new RangeError(`there is no record ${id}`);
    return chunk;
  }
}
