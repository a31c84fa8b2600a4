import { crc32 } from 'node:zlib';
import type { RandomAccessSource } from '../../base/files/source.ts';
import { isInRange, type KeyRange } from '../wal/request.ts';
import { blockBytes, DiskBackedBuffer, type BlockCache } from './block-cache.ts';
import { KeyInternTable } from './key-intern-table.ts';
import { DiskBackedNumberList } from './numbers.ts';

/** One change of one key. Its value stays in the file where it was found. */
export interface MvccChangeRecord {
  readonly main: number;
  readonly sub: number;
  /** An ID from `ChangeTable.keyOf`. */
  readonly key: number;
  readonly create: number;
  /** 0 for a deletion. */
  readonly version: number;
  readonly lease: bigint;
  /** An ID from `ChangeTable.fileOf`. */
  readonly file: number;
  readonly offset: number;
  readonly lengthBytes: number;
  /** See `hashKeyValue`. */
  readonly hash: number;
  readonly flags: number;
  /** A bit mask of the trees that contain this change. */
  readonly trees: number;
}

export const changeFlag = {
  /** No later change has the same main revision. */
  endsRevision: 1,
  /** The value may have been altered on disk. */
  suspect: 2,
  /** The value was certainly altered. */
  broken: 4,
  /** The key was brought back by `fillGaps`, although no tree shows that it still exists. */
  revived: 8,
} as const;

/** Identifies a put by its key and value, or a deletion by its key. */
export function hashKeyValue(key: Uint8Array | string, value?: Uint8Array): number {
  const keyHash = crc32(typeof key === 'string' ? Buffer.from(key, 'latin1') : key);
  if (value === undefined) return ~keyHash >>> 0;
  return value.length === 0 ? keyHash : crc32(value, keyHash);
}

/** Divides `blockBytes`, so a row never spans two blocks. */
const rowBytes = 64;

/** Where each field of a change begins in its row, in bytes. */
const fieldOffset = {
  main: 0,
  create: 8,
  lease: 16,
  offset: 24,
  sub: 32,
  key: 36,
  version: 40,
  lengthBytes: 44,
  hash: 48,
  flags: 52,
  trees: 54,
  file: 56,
} as const satisfies Record<keyof MvccChangeRecord, number>;

/** Where a change's row begins in its block. */
function rowStartOf(id: number): number {
  return (id * rowBytes) % blockBytes;
}

/** Every change that was found, packed into rows. */
export class ChangeTable {
  readonly #cache: BlockCache;
  readonly #rows: DiskBackedBuffer;
  readonly #names: KeyInternTable;
  readonly #files: RandomAccessSource[] = [];
  count = 0;

  constructor(cache: BlockCache) {
    this.#cache = cache;
    this.#rows = new DiskBackedBuffer(cache);
    this.#names = new KeyInternTable(cache);
  }

  get keyCount(): number {
    return this.#names.count;
  }

  /**
   * Creates an empty disk-backed list. Use it instead of an array for anything that grows with the number of keys or
   * changes.
   */
  newList(): DiskBackedNumberList {
    return new DiskBackedNumberList(this.#cache);
  }

  /** @returns the change's ID. */
  add(change: MvccChangeRecord): number {
    this.set(this.count, change);
    return this.count++;
  }

  set(id: number, change: MvccChangeRecord): void {
    const view = this.#blockOf(id, { markDirty: true });
    const rowStart = rowStartOf(id);
    view.setFloat64(rowStart + fieldOffset.main, change.main);
    view.setFloat64(rowStart + fieldOffset.create, change.create);
    view.setBigInt64(rowStart + fieldOffset.lease, change.lease);
    view.setFloat64(rowStart + fieldOffset.offset, change.offset);
    view.setUint32(rowStart + fieldOffset.sub, change.sub);
    view.setUint32(rowStart + fieldOffset.key, change.key);
    view.setUint32(rowStart + fieldOffset.version, change.version);
    view.setUint32(rowStart + fieldOffset.lengthBytes, change.lengthBytes);
    view.setUint32(rowStart + fieldOffset.hash, change.hash);
    view.setUint16(rowStart + fieldOffset.flags, change.flags);
    view.setUint16(rowStart + fieldOffset.trees, change.trees);
    view.setUint16(rowStart + fieldOffset.file, change.file);
  }

  get(id: number): MvccChangeRecord {
    const view = this.#blockOf(id);
    const rowStart = rowStartOf(id);
    return {
      main: view.getFloat64(rowStart + fieldOffset.main),
      create: view.getFloat64(rowStart + fieldOffset.create),
      lease: view.getBigInt64(rowStart + fieldOffset.lease),
      offset: view.getFloat64(rowStart + fieldOffset.offset),
      sub: view.getUint32(rowStart + fieldOffset.sub),
      key: view.getUint32(rowStart + fieldOffset.key),
      version: view.getUint32(rowStart + fieldOffset.version),
      lengthBytes: view.getUint32(rowStart + fieldOffset.lengthBytes),
      hash: view.getUint32(rowStart + fieldOffset.hash),
      flags: view.getUint16(rowStart + fieldOffset.flags),
      trees: view.getUint16(rowStart + fieldOffset.trees),
      file: view.getUint16(rowStart + fieldOffset.file),
    };
  }

  mainOf(id: number): number {
    return this.#blockOf(id).getFloat64(rowStartOf(id) + fieldOffset.main);
  }

  /** Orders changes by revision. */
  compare(a: number, b: number): number {
    return this.mainOf(a) - this.mainOf(b) || this.#subRevisionOf(a) - this.#subRevisionOf(b);
  }

  #subRevisionOf(id: number): number {
    return this.#blockOf(id).getUint32(rowStartOf(id) + fieldOffset.sub);
  }

  /** The block that holds a change's row. It is valid until any other block is requested. */
  #blockOf(id: number, options?: { readonly markDirty: boolean }): DataView {
    return this.#rows.blockAt(id * rowBytes, options?.markDirty).view;
  }

  /** The key's ID. IDs start at 0, in order of first use. */
  keyOf(name: string): number {
    return this.#names.keyOf(name);
  }

  /** Returns the name of the key with this ID, in latin1 (one character per byte). */
  nameOf(keyId: number): string {
    return this.#names.nameOf(keyId);
  }

  /** The keys in a range, in no particular order. */
  keysIn(range: KeyRange): number[] {
    const keyIds: number[] = [];
    for (let keyId = 0; keyId < this.keyCount; keyId++) if (isInRange(this.nameOf(keyId), range)) keyIds.push(keyId);
    return keyIds;
  }

  fileOf(source: RandomAccessSource): number {
    if (!this.#files.includes(source)) this.#files.push(source);
    return this.#files.indexOf(source);
  }

  async valueOf({ file, offset, lengthBytes }: MvccChangeRecord, target?: Buffer): Promise<Buffer> {
    const source = this.#files[file];
    return source === undefined || lengthBytes === 0 ? Buffer.alloc(0) : await source.read(offset, lengthBytes, target);
  }
}
