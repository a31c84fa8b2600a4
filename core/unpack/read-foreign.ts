/** Snapshots made by other tools: plain, compressed, encrypted, or in an archive. Detected by content, not by name. */
import { magic, pageHeaderBytes } from '../bbolt/format.ts';
import { hasChecksumTrailer } from '../database/checksum.ts';
import { advise, Failure, refusalFailure } from '../failure.ts';
import { readTar, type TarEntry } from '../files/archive/read-tar.ts';
import { isZip, readZip } from '../files/archive/read-zip.ts';
import type { Digest } from '../protocol/values.ts';
import { ByteReader } from '../seal/byte-reader.ts';
import { observeChunks } from '../seal/seal.ts';
import type { DecryptionKeys } from '../seal/unseal.ts';
import { entrySeparator } from './entry-name.ts';
import { autoDecryptAndDecompress } from './unwrap.ts';

export interface ExtractedSnapshotStream {
  /**
   * The database. Don't trust it until the stream ends without an error: a second database in an archive is detected
   * only then.
   */
  readonly bytes: AsyncIterable<Buffer>;
  /**
   * The layers that were removed, outermost first, such as `gzip`, `tar`. Call only after `bytes` is fully consumed.
   */
  found(): LocationInArchive;
  /** The digest of the original file. Call only after `bytes` is fully consumed. */
  stored(): Digest;
}

export interface LocationInArchive {
  readonly layers: readonly string[];
  /** The database's path in the archive. */
  readonly entry: string | undefined;
}

export interface ExtractSnapshotOptions {
  readonly identities: DecryptionKeys;
  /** Selects a file in an archive that holds several databases. */
  readonly entry?: string | undefined;
  /** Called for each file of an archive that belongs to a write-ahead log. It may read the file's bytes. */
  readonly onLogFile?: ((entry: TarEntry) => Promise<void>) | undefined;
  /** Called for each file of an archive that is not a database. */
  readonly onOtherFile?: ((entry: string) => void) | undefined;
  /** Guards against decompression bombs. The default exceeds any etcd database. */
  readonly mostBytes?: number | undefined;
}

const defaultMostBytes = 64 * 1024 ** 3;
const tarMagicAt = 257;
/** How many leading bytes are needed to detect the file type. */
export const formatProbeLengthBytes = tarMagicAt + 5;

/**
 * Extracts the database from another tool's snapshot, in one pass and with bounded memory.
 * @throws {Failure} while reading: `import-ambiguous`, `import-nothing-found`, `import-too-large`, `archive-damaged`.
 */
export function extractThirdPartySnapshot(
  stored: AsyncIterable<Buffer>,
  options: ExtractSnapshotOptions,
): ExtractedSnapshotStream {
  const outer = autoDecryptAndDecompress(stored, options);
  let layers: readonly string[] = [];
  let entry: string | undefined;

  async function* plain(): AsyncGenerator<Buffer, void, undefined> {
    await using reader = new ByteReader(outer.bytes);
    const beginning = await reader.peek(formatProbeLengthBytes);
    layers = outer.layers();
    if (!isArchive(beginning)) {
      if (options.entry !== undefined) throw nothingFound(0, options.entry);
      yield* reader;
      return;
    }
    const found: string[] = [];
    let others = 0;
    const onOtherFile = (path = '') => {
      others += 1;
      options.onOtherFile?.(path);
    };
    for await (const database of databasesInArchive(reader, { ...options, onOtherFile }, { layers })) {
      found.push(database.entry ?? '');
      if (found.length > 1) throw ambiguous(found);
      ({ entry, layers } = database);
      let sizeBytes = 0;
      yield* observeChunks(database.bytes, ({ length }) => (sizeBytes += length));
      // A snapshot has its own checksum, so damage further on in the archive doesn't matter.
      if (options.entry !== undefined && hasChecksumTrailer(sizeBytes)) return;
    }
    if (found.length === 0) throw nothingFound(others, options.entry);
  }

  return {
    bytes: atMost(plain(), options.mostBytes ?? defaultMostBytes),
    found: () => ({ layers, entry }),
    stored: () => outer.stored(),
  };
}

/** @param beginning the file's first `formatProbeLengthBytes`. */
export function isTar(beginning: Buffer): boolean {
  return beginning.toString('latin1', tarMagicAt, formatProbeLengthBytes) === 'ustar';
}

/** @param beginning the file's first `formatProbeLengthBytes`. */
export function isArchive(beginning: Buffer): boolean {
  return isTar(beginning) || isZip(beginning);
}

/** Recognizes a member's database by its path, which works even if its first page is destroyed. */
export function isMemberDatabasePath(path = ''): boolean {
  return /(^|\/)snap\/db$/.test(path);
}

export interface PackedDatabase extends LocationInArchive {
  /** Read it before requesting the next database. */
  readonly bytes: AsyncIterable<Buffer>;
  /** Its date in the archive. */
  readonly modifiedAt?: string | undefined;
}

interface WalkOptions extends Omit<ExtractSnapshotOptions, 'onOtherFile'> {
  /** Called for each file that is not a database, with its first bytes or the reason why it can't be decoded. */
  readonly onOtherFile: (entry: string | undefined, beginning: Buffer | Failure) => void;
}

/** Yields every database in a file: the file itself, or those in an archive. @throws {Failure} as `extractThirdPartySnapshot`. */
export async function* databasesIn(
  stored: AsyncIterable<Buffer>,
  options: WalkOptions,
): AsyncGenerator<PackedDatabase, void, undefined> {
  const outer = autoDecryptAndDecompress(stored, options);
  await using reader = new ByteReader(outer.bytes);
  const beginning = await reader.peek(formatProbeLengthBytes);
  if (isArchive(beginning)) yield* databasesInArchive(reader, options, { layers: outer.layers() });
  else if (looksLikeBbolt(beginning)) yield { bytes: reader, layers: outer.layers(), entry: undefined };
  else options.onOtherFile(undefined, beginning);
}

/** Each database may itself be compressed, or in one more archive, as in a tar of k3s's zip files. */
async function* databasesInArchive(
  archive: ByteReader,
  options: WalkOptions,
  outer: { readonly layers: readonly string[]; readonly prefix?: string },
): AsyncGenerator<PackedDatabase, void, undefined> {
  const { identities, onLogFile, onOtherFile, mostBytes = defaultMostBytes } = options;
  const wanted = options.entry && withoutDot(options.entry);
  const format = isTar(await archive.peek(formatProbeLengthBytes)) ? 'tar' : 'zip';
  for await (const file of format === 'tar' ? readTar(archive) : readZip(archive, { mostBytes })) {
    if (file.kind !== 'file') continue;
    const entry = `${outer.prefix ?? ''}${withoutDot(file.path)}`;
    const prefix = `${entry}${entrySeparator}`;
    // Only a member's own log may be replayed on its database.
    if (entry.endsWith('.wal') && (wanted === undefined || entry.replace(/wal\/[^/]+$/, 'snap/db') === wanted))
      await onLogFile?.(file);
    if (wanted !== undefined && wanted !== entry && !wanted.startsWith(prefix)) continue;
    // db.tmp.* is what an interrupted defragmentation leaves beside the database.
    if (/\.wal$|(^|\/)db\.tmp[^/]*$/.test(entry)) {
      onOtherFile(entry, Buffer.alloc(0));
      continue;
    }
    const inner = autoDecryptAndDecompress(file.bytes, { identities, within: outer.layers });
    await using reader = new ByteReader(inner.bytes);
    const beginning = await beginningOf(reader);
    const layers = [...outer.layers, format, ...inner.layers()];
    if (beginning instanceof Failure) onOtherFile(entry, beginning);
    else if (looksLikeBbolt(beginning) || isMemberDatabasePath(entry))
      yield { bytes: reader, layers, entry, modifiedAt: file.modifiedAt?.toJSON() };
    else if (!isArchive(beginning) || outer.prefix !== undefined) onOtherFile(entry, beginning);
    else
      try {
        yield* databasesInArchive(reader, options, { layers, prefix });
      } catch (thrown) {
        if (!(thrown instanceof Failure) || !thrown.reason.endsWith('-damaged') || wanted !== undefined) throw thrown;
        onOtherFile(entry, thrown);
      }
  }
}

function withoutDot(path: string): string {
  return path.replace(/^\.\//, '');
}

/** Returns the error of a damaged or undecryptable file, because another file in the archive may be the database. */
async function beginningOf(reader: ByteReader): Promise<Buffer | Failure> {
  try {
    return await reader.peek(formatProbeLengthBytes);
  } catch (thrown) {
    if (thrown instanceof Failure && thrown.reason.startsWith('seal-')) return thrown;
    throw thrown;
  }
}

export function looksLikeBbolt(beginning: Buffer): boolean {
  return beginning.length >= pageHeaderBytes + 4 && beginning.readUInt32LE(pageHeaderBytes) === magic;
}

async function* atMost(bytes: AsyncIterable<Buffer>, mostBytes: number): AsyncGenerator<Buffer, void, undefined> {
  let passedBytes = 0;
  for await (const piece of bytes) {
    passedBytes += piece.length;
    if (passedBytes > mostBytes)
      throw refusalFailure({
        reason: 'import-too-large',
        what: 'the unpacked file is larger than any etcd database',
        why: `it is larger than ${mostBytes} bytes`,
        next: 'check what the file contains before you unpack it',
      });
    yield piece;
  }
}

function ambiguous(paths: readonly string[]): Failure {
  return refusalFailure({
    reason: 'import-ambiguous',
    what: 'the archive contains more than one database',
    why: paths.join(', '),
    next: 'unpack the archive, and give its folder or one of its files instead',
  });
}

function nothingFound(others: number, wanted: string | undefined): Failure {
  return refusalFailure({
    reason: 'import-nothing-found',
    what: wanted === undefined ? 'the archive contains no etcd database' : `the archive contains no database ${wanted}`,
    why: wanted === undefined ? `none of its ${others} files is a database` : undefined,
    next: advise`list its files: $ tar -tvf ARCHIVE; or for a zip: $ unzip -l ARCHIVE`,
  });
}
