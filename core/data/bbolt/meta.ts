import type { RandomAccessSource } from '../../base/files/source.ts';
import {
  formatVersion,
  maxPageBytes,
  magic,
  noFreelistPageId,
  pageFlag,
  pageHeaderBytes,
  readPageId,
  minPageBytes,
} from './format.ts';

export interface Meta {
  /** Which of the two meta pages this is: 0 or 1. */
  readonly page: number;
  readonly pageBytes: number;
  /** The page of the root bucket. */
  readonly root: number;
  /** Undefined if no freelist is stored on disk. */
  readonly freelist: number | undefined;
  /** One more than the highest page in use or free: the database's size in pages. */
  readonly pageCount: number;
  readonly transaction: bigint;
}

/** An unusable meta page: its location and the problem. */
export interface BadMeta {
  readonly page: number;
  readonly offset: number;
  readonly why: string;
}

/** The meta follows the page header: 56 bytes and their FNV-64a checksum. */
const metaBytes = 64;
const checksumOffset = 56;
/** The size of the page header plus the metadata, which is the least that must be read to parse a meta page. */
export const minMetaPageBytes = pageHeaderBytes + metaBytes;

export interface MetaPages {
  /** The valid meta with the latest transaction. */
  readonly current: Meta | undefined;
  /** The older meta page, if it is also valid. */
  readonly older: Meta | undefined;
  /**
   * The invalid meta pages. bbolt always writes both, so an invalid one counts as damage even if the other is usable.
   */
  readonly badMetas: readonly BadMeta[];
}

/** The possible offsets of the second meta page: page sizes are powers of two. */
const pageSizes: readonly number[] = Array.from(
  { length: Math.log2(maxPageBytes / minPageBytes) + 1 },
  (_, power) => minPageBytes * 2 ** power,
);

type MetaSource = Pick<RandomAccessSource, 'sizeBytes' | 'read'>;

/** Reads both metas. If meta 0 is unreadable, looks for meta 1 at every page size. */
export async function readMetaPages(source: MetaSource): Promise<MetaPages> {
  const first = await readMeta(source, 0, 0);
  let second: Meta | BadMeta | undefined;
  for (const offset of 'why' in first ? pageSizes : [first.pageBytes]) {
    second = await readMeta(source, 1, offset);
    if (!('why' in second)) break;
  }
  const metas = [first, ...(second === undefined ? [] : [second])];
  const validMetas = metas.flatMap((meta) => ('why' in meta ? [] : [meta]));
  const [current, older] = validMetas.sort((a, b) => (b.transaction > a.transaction ? 1 : -1));
  return { current, older, badMetas: metas.filter((meta) => 'why' in meta) };
}

async function readMeta(source: MetaSource, page: number, offset: number): Promise<Meta | BadMeta> {
  if (offset + minMetaPageBytes > source.sizeBytes) {
    return { page, offset: source.sizeBytes, why: 'the file ends before this meta page' };
  }
  return parseMetaPage(await source.read(offset, minMetaPageBytes), page, offset);
}

/** Parses the meta at the start of page 0 or 1. `offset` is the page's position in the file. */
export function parseMetaPage(bytes: Buffer, page: number, offset: number): Meta | BadMeta {
  if (bytes.length < minMetaPageBytes) return { page, offset, why: 'this meta page is truncated' };
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const badMeta = (relativeOffset: number, why: string): BadMeta => ({ page, offset: offset + relativeOffset, why });
  const start = pageHeaderBytes;
  const actualMagic = view.getUint32(start, true);
  if (actualMagic !== magic) {
    return badMeta(start, `the magic number is 0x${actualMagic.toString(16)}, not 0x${magic.toString(16)}`);
  }
  const actualVersion = view.getUint32(start + 4, true);
  if (actualVersion !== formatVersion) {
    return badMeta(start + 4, `the format's version is ${actualVersion}, not ${formatVersion}`);
  }
  const checksum = view.getBigUint64(start + checksumOffset, true);
  if (fnv64a(bytes.subarray(start, start + checksumOffset)) !== checksum) {
    return badMeta(start + checksumOffset, "the meta's checksum does not match");
  }
  const id = readPageId(view, 0);
  if (id !== page) return badMeta(0, `the page says that it is page ${id}`);
  if (view.getUint16(8, true) !== pageFlag.meta) {
    return badMeta(8, `the flags 0x${view.getUint16(8, true).toString(16)} are invalid for a meta page`);
  }
  const pageBytes = view.getUint32(start + 8, true);
  if (pageBytes < minPageBytes || pageBytes > maxPageBytes || (pageBytes & (pageBytes - 1)) !== 0) {
    return badMeta(start + 8, `${pageBytes} is not a valid page size`);
  }
  if (page === 1 && pageBytes !== offset) {
    return badMeta(start + 8, `the page size is ${pageBytes}, but this page is at ${offset}`);
  }
  return {
    page,
    pageBytes,
    root: readPageId(view, start + 16),
    freelist: view.getBigUint64(start + 32, true) === noFreelistPageId ? undefined : readPageId(view, start + 32),
    pageCount: readPageId(view, start + 40),
    transaction: view.getBigUint64(start + 48, true),
  };
}

/** Builds a meta page as bbolt does, with the transaction numbers of a new database. */
export function encodeMetaPage({
  page,
  pageBytes,
  root,
  freelist,
  pageCount,
}: Required<Omit<Meta, 'transaction'>>): Buffer {
  const bytes = Buffer.alloc(pageBytes);
  bytes.writeBigUInt64LE(BigInt(page), 0);
  bytes.writeUInt16LE(pageFlag.meta, 8);
  const meta = bytes.subarray(pageHeaderBytes, minMetaPageBytes);
  meta.writeUInt32LE(magic, 0);
  meta.writeUInt32LE(formatVersion, 4);
  meta.writeUInt32LE(pageBytes, 8);
  meta.writeBigUInt64LE(BigInt(root), 16);
  meta.writeBigUInt64LE(freelist === undefined ? noFreelistPageId : BigInt(freelist), 32);
  meta.writeBigUInt64LE(BigInt(pageCount), 40);
  meta.writeBigUInt64LE(BigInt(page), 48);
  meta.writeBigUInt64LE(fnv64a(meta.subarray(0, checksumOffset)), checksumOffset);
  return bytes;
}

/** 64-bit FNV-1a, bbolt's checksum for a meta. */
export function fnv64a(bytes: Uint8Array): bigint {
  let hash = 0xcbf29ce484222325n;
  for (const byte of bytes) hash = ((hash ^ BigInt(byte)) * 0x100000001b3n) & 0xffff_ffff_ffff_ffffn;
  return hash;
}
