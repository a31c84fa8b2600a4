/** Snapshots made by other tools: plain, compressed, encrypted, or in an archive. Detected by content, not by name. */
import { magic, pageHeaderBytes } from '../../data/bbolt/format.ts';
import { hasChecksumTrailer } from '../../data/database/checksum.ts';
import { advise, Failure, refusalFailure } from '../../base/errors/failure.ts';
import { readTar, type TarEntry } from '../../base/files/archive/read-tar.ts';
import { isZip, readZip } from '../../base/files/archive/read-zip.ts';
import type { Digest } from '../../base/protocol/values.ts';
import { ByteReader } from '../seal/byte-reader.ts';
import { limitToDeclaredSize, type DeclaredSizeOptions } from '../seal/declared-size.ts';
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
  location(): LocationInArchive;
  /** The digest of the original file. Call only after `bytes` is fully consumed. */
  stored(): Digest;
}

export interface LocationInArchive {
  readonly layers: readonly string[];
  /** The database's path in the archive. */
  readonly entry: string | undefined;
}

export interface ExtractSnapshotOptions extends DeclaredSizeOptions {
  readonly identities: DecryptionKeys;
  /** Selects a file in an archive that holds several databases. */
  readonly entry?: string | undefined;
  /** Called for each file of an archive that belongs to a write-ahead log. It may read the file's bytes. */
  readonly onLogFile?: ((entry: TarEntry) => Promise<void>) | undefined;
  /** Called for each file of an archive that is not a database. */
  readonly onOtherFile?: ((entry: string) => void) | undefined;
}

/** Larger than any etcd database. */
const maxZipBytes = 64 * 1024 ** 3;
const tarMagicOffset = 257;
/** How many leading bytes are needed to detect the file type. */
export const formatProbeLengthBytes = tarMagicOffset + 5;

/**
 * Extracts the database from another tool's snapshot, in one pass and with bounded memory.
 * @throws {Failure} while reading: `import-ambiguous`, `import-nothing-found`, `archive-damaged`; the failures of
 * `limitToDeclaredSize`.
 */
export function extractThirdPartySnapshot(
  storedBytes: AsyncIterable<Buffer>,
  options: ExtractSnapshotOptions,
): ExtractedSnapshotStream {
  const decodedStream = autoDecryptAndDecompress(storedBytes, options);
  let layers: readonly string[] = [];
  let entry: string | undefined;

  async function* extract(): AsyncGenerator<Buffer, void, undefined> {
    await using reader = new ByteReader(decodedStream.bytes);
    const firstBytes = await reader.peek(formatProbeLengthBytes);
    layers = decodedStream.layers();
    if (!isArchive(firstBytes)) {
      if (options.entry !== undefined) throw noDatabaseFailure(0, options.entry);
      yield* limitToDeclaredSize(reader, options);
      return;
    }
    const databasePaths: string[] = [];
    let otherFileCount = 0;
    const onOtherFile = (path = '') => {
      otherFileCount += 1;
      options.onOtherFile?.(path);
    };
    for await (const database of databasesInArchive(reader, { ...options, onOtherFile }, { layers })) {
      databasePaths.push(database.entry ?? '');
      if (databasePaths.length > 1) throw ambiguousArchiveFailure(databasePaths);
      ({ entry, layers } = database);
      let sizeBytes = 0;
      yield* observeChunks(database.bytes, ({ length }) => (sizeBytes += length));
      // A snapshot has its own checksum, so damage further on in the archive doesn't matter.
      if (options.entry !== undefined && hasChecksumTrailer(sizeBytes)) return;
    }
    if (databasePaths.length === 0) throw noDatabaseFailure(otherFileCount, options.entry);
  }

  return { bytes: extract(), location: () => ({ layers, entry }), stored: () => decodedStream.stored() };
}

/** @param firstBytes the file's first `formatProbeLengthBytes`. */
export function isTar(firstBytes: Buffer): boolean {
  return firstBytes.toString('latin1', tarMagicOffset, formatProbeLengthBytes) === 'ustar';
}

/** @param firstBytes the file's first `formatProbeLengthBytes`. */
export function isArchive(firstBytes: Buffer): boolean {
  return isTar(firstBytes) || isZip(firstBytes);
}

/** Recognizes a member's database by its path, which works even if its first page is destroyed. */
export function isMemberDatabasePath(path = ''): boolean {
  return /(^|\/)snap\/db$/.test(path);
}

export interface PackedDatabase extends LocationInArchive {
  /** Consume this stream before requesting the next database. */
  readonly bytes: AsyncIterable<Buffer>;
  /** Its date in the archive. */
  readonly modifiedAt?: string | undefined;
}

interface WalkOptions extends Omit<ExtractSnapshotOptions, 'onOtherFile'> {
  /** Called for each file that is not a database, with its first bytes or the reason why it can't be decoded. */
  readonly onOtherFile: (entry: string | undefined, firstBytes: Buffer | Failure) => void;
}

/**
 * Yields every database in a file: the file itself, or those in an archive.
 * @throws {Failure} the same errors as `extractThirdPartySnapshot`.
 */
export async function* databasesIn(
  storedBytes: AsyncIterable<Buffer>,
  options: WalkOptions,
): AsyncGenerator<PackedDatabase, void, undefined> {
  const decodedStream = autoDecryptAndDecompress(storedBytes, options);
  await using reader = new ByteReader(decodedStream.bytes);
  const firstBytes = await reader.peek(formatProbeLengthBytes);
  if (isArchive(firstBytes)) yield* databasesInArchive(reader, options, { layers: decodedStream.layers() });
  else if (looksLikeBbolt(firstBytes)) {
    yield { bytes: limitToDeclaredSize(reader, options), layers: decodedStream.layers(), entry: undefined };
  } else options.onOtherFile(undefined, firstBytes);
}

/**
 * Yields the databases in an archive. Each may itself be compressed, or inside one nested archive, as in a tar of k3s's
 * zip files.
 */
async function* databasesInArchive(
  archive: ByteReader,
  options: WalkOptions,
  parent: { readonly layers: readonly string[]; readonly prefix?: string },
): AsyncGenerator<PackedDatabase, void, undefined> {
  const { identities, onLogFile, onOtherFile } = options;
  const wantedEntry = options.entry && stripLeadingDotSlash(options.entry);
  const format = isTar(await archive.peek(formatProbeLengthBytes)) ? 'tar' : 'zip';
  for await (const file of format === 'tar' ? readTar(archive) : readZip(archive, { maxBytes: maxZipBytes })) {
    if (file.kind !== 'file') continue;
    const entry = `${parent.prefix ?? ''}${stripLeadingDotSlash(file.path)}`;
    const prefix = `${entry}${entrySeparator}`;
    // An archive may hold several members. Pass on only the log files that belong to the wanted database.
    if (
      entry.endsWith('.wal') &&
      (wantedEntry === undefined || entry.replace(/wal\/[^/]+$/, 'snap/db') === wantedEntry)
    ) {
      await onLogFile?.(file);
    }
    if (wantedEntry !== undefined && wantedEntry !== entry && !wantedEntry.startsWith(prefix)) continue;
    // db.tmp.* is what an interrupted defragmentation leaves beside the database.
    if (/\.wal$|(^|\/)db\.tmp[^/]*$/.test(entry)) {
      onOtherFile(entry, Buffer.alloc(0));
      continue;
    }
    const decodedEntry = autoDecryptAndDecompress(file.bytes, { identities, outerLayers: parent.layers });
    await using reader = new ByteReader(decodedEntry.bytes);
    const firstBytes = await peekFirstBytes(reader);
    const layers = [...parent.layers, format, ...decodedEntry.layers()];
    if (firstBytes instanceof Failure) onOtherFile(entry, firstBytes);
    else if (looksLikeBbolt(firstBytes) || isMemberDatabasePath(entry)) {
      // A member's log may make up for the first pages of its database.
      const acceptsAnyContent = options.acceptsAnyContent === true || isMemberDatabasePath(entry);
      yield {
        bytes: limitToDeclaredSize(reader, { ...options, acceptsAnyContent }),
        layers,
        entry,
        modifiedAt: file.modifiedAt?.toJSON(),
      };
    } else if (!isArchive(firstBytes) || parent.prefix !== undefined) onOtherFile(entry, firstBytes);
    else {
      try {
        yield* databasesInArchive(reader, options, { layers, prefix });
      } catch (error) {
        if (!(error instanceof Failure) || !error.reason.endsWith('-damaged') || wantedEntry !== undefined) throw error;
        onOtherFile(entry, error);
      }
    }
  }
}

function stripLeadingDotSlash(path: string): string {
  return path.replace(/^\.\//, '');
}

/**
 * If the file is damaged or can't be decrypted, returns the failure instead of throwing it. The database may be in
 * another file of the archive.
 */
async function peekFirstBytes(reader: ByteReader): Promise<Buffer | Failure> {
  try {
    return await reader.peek(formatProbeLengthBytes);
  } catch (error) {
    if (error instanceof Failure && error.reason.startsWith('seal-')) return error;
    throw error;
  }
}

export function looksLikeBbolt(firstBytes: Buffer): boolean {
  return firstBytes.length >= pageHeaderBytes + 4 && firstBytes.readUInt32LE(pageHeaderBytes) === magic;
}

function ambiguousArchiveFailure(paths: readonly string[]): Failure {
  return refusalFailure({
    reason: 'import-ambiguous',
    what: 'the archive contains more than one database',
    why: paths.join(', '),
    next: 'unpack the archive, and give its folder or one of its files instead',
  });
}

function noDatabaseFailure(otherFileCount: number, wantedEntry: string | undefined): Failure {
  return refusalFailure({
    reason: 'import-nothing-found',
    what:
      wantedEntry === undefined
        ? 'the archive contains no etcd database'
        : `the archive contains no database ${wantedEntry}`,
    why: wantedEntry === undefined ? `none of its ${otherFileCount} files is a database` : undefined,
    next: advise`list its files: $ tar -tvf ARCHIVE; or for a zip: $ unzip -l ARCHIVE`,
  });
}
