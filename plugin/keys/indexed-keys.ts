/**
 * Reads the latest state of the key space through an index if possible. Older revisions, small files and all other
 * cases use a scan.
 */
import { createHash, randomUUID } from 'node:crypto';
import { mkdir, open, readdir, rename, rm, stat } from 'node:fs/promises';
import * as path from 'node:path';
import { crc32 } from 'node:zlib';
import * as v from 'valibot';
import { Failure, systemErrorCode } from '../../core/base/errors/failure.ts';
import { openFile, type RandomAccessSource } from '../../core/base/files/source.ts';
import { flatten } from '../../core/base/async/flatten.ts';
import type { KeySortBuffer } from '../../core/data/keyspace/key-run.ts';
import {
  readKey,
  readKeys,
  readSortedKeyRuns,
  type KeyRecord,
  type KeyspaceOptions,
} from '../../core/data/keyspace/keyspace.ts';
import {
  mergeSortedRuns,
  readSortedRun,
  writeSortedRun,
  type PositionalReader,
  type SpilledSortRun,
} from '../../core/data/keyspace/run-file.ts';
import { tryDecodeJson } from '../../core/base/protocol/decode.ts';

export interface IndexOptions {
  /** Where indexes are kept; undefined disables them. */
  readonly indexDirectory: string | undefined;
  /** The minimum database size for using an index. Smaller databases are scanned. Tests lower this limit. */
  readonly minBytes?: number | undefined;
}

/** Databases below this size need no index, because scanning them takes at most a few tenths of a second. */
const defaultMinBytes = 256 * 1024 * 1024;

/** Like `readKeys`, and saves an index for later commands. */
export async function* readKeysUsingIndex(
  options: KeyspaceOptions & IndexOptions,
): AsyncGenerator<KeyRecord, void, undefined> {
  await using index = (await openIndex(options)) ?? (await makeIndex(options));
  let lastKey: string | undefined;
  if (index !== undefined) {
    try {
      for (const prefix of minimalPrefixes(options.prefixes)) {
        for await (const record of index.range(prefix)) {
          lastKey = record.key;
          yield record;
        }
      }
      return;
    } catch (error) {
      await discardIndex(index, error);
    }
  }
  // Fall back to a scan. If the index failed partway, skip the keys already yielded: the index and the scan use the
  // same order.
  for await (const record of readKeys(options)) if (lastKey === undefined || record.key > lastKey) yield record;
}

/** Like `readKey`. Uses an existing index but doesn't build one, since a scan stops as soon as it finds the key. */
export async function readKeyUsingIndex(
  options: Parameters<typeof readKey>[0] & IndexOptions,
): Promise<KeyRecord | undefined> {
  await using index = await openIndex(options);
  if (index === undefined) return await readKey(options);
  try {
    const records: KeyRecord[] = [];
    for (const key of options.keys) {
      const record = await index.get(key);
      if (record !== undefined) records.push(record);
    }
    return records.sort((a, b) => b.modRevision - a.modRevision || b.sub - a.sub)[0];
  } catch (error) {
    await discardIndex(index, error);
    return await readKey(options);
  }
}

/**
 * Deletes an unreadable index so that the caller can fall back to the snapshot.
 * @throws any error that isn't a Failure.
 */
async function discardIndex(index: KeyIndex, error: unknown): Promise<void> {
  if (!(error instanceof Failure)) throw error;
  await index.remove();
}

/** Sorts the prefixes, and drops those that a shorter one already covers. */
function minimalPrefixes(prefixes: readonly string[]): string[] {
  const result: string[] = [];
  for (const prefix of [...prefixes].sort()) {
    const last = result.at(-1);
    if (last === undefined || !prefix.startsWith(last)) result.push(prefix);
  }
  return result;
}

type IndexRequest = Pick<KeyspaceOptions, 'database' | 'revision' | 'signal' | 'onProgress' | 'runBytes'> &
  IndexOptions;

function indexLocationOf({ database, revision, indexDirectory, minBytes = defaultMinBytes }: IndexRequest) {
  const { identity } = database.pages.source;
  if (indexDirectory === undefined || identity === undefined || revision !== undefined) return undefined;
  return database.sizeBytes < minBytes ? undefined : { directory: indexDirectory, identity };
}

async function openIndex(request: IndexRequest): Promise<KeyIndex | undefined> {
  const location = indexLocationOf(request);
  return location === undefined ? undefined : await KeyIndex.open(location.directory, location.identity);
}

async function makeIndex(request: IndexRequest): Promise<KeyIndex | undefined> {
  const location = indexLocationOf(request);
  if (location === undefined) return undefined;
  const { database, signal, onProgress, runBytes } = request;
  const runs = () => readSortedKeyRuns({ database, prefixes: [''], signal, onProgress, runBytes });
  const assertValid = async () => await database.pages.source.assertUnchanged();
  if (!(await writeKeyIndex(location.directory, location.identity, { runs, assertValid }))) return undefined;
  return await KeyIndex.open(location.directory, location.identity);
}

// A key index is an on-disk cache of a snapshot's keys, in key order. The snapshot itself is sorted by revision, so
// without the index every lookup would scan gigabytes. The index holds names, numbers and times, but never values.
// The file consists of sorted runs, a JSON directory of their blocks, and the directory's CRC-32 and length. We use the
// index only if the directory is intact and belongs to this snapshot, and verify each block's checksum on read.

const indexFormat = 'kubectl-etcd keys 3';
const indexSuffix = '.keys';
const partSuffix = '.part';
/** How many of the newest indexes to keep. */
const maxIndexes = 8;
/** A partial file older than this is assumed to be abandoned. */
const abandonedAfterMs = 24 * 3_600_000;
/** The size of the index file's trailer, which holds the CRC-32 and length of the block directory. */
const trailerBytes = 8;

/** First key, length and CRC-32 of each block of each run. Blocks are contiguous in the file. */
const blockDirectorySchema = v.object({
  format: v.literal(indexFormat),
  identity: v.string(),
  runs: v.array(v.array(v.tuple([v.string(), v.number(), v.number()]))),
});
type BlockDirectory = v.InferOutput<typeof blockDirectorySchema>;

export class KeyIndex implements AsyncDisposable {
  readonly #source: RandomAccessSource;
  readonly #runs: readonly SpilledSortRun[];

  /** Opens the index of a snapshot. Returns undefined if it is missing or unusable. */
  static async open(directory: string, identity: string): Promise<KeyIndex | undefined> {
    const source = await openFile(indexPathOf(directory, identity)).catch(() => undefined);
    if (source === undefined) return undefined;
    const runs = await readBlockDirectory(source, identity).catch(ignoreFailure);
    if (runs !== undefined) return new KeyIndex(source, runs);
    await source[Symbol.asyncDispose]();
    return undefined;
  }

  private constructor(source: RandomAccessSource, runs: readonly SpilledSortRun[]) {
    this.#source = source;
    this.#runs = runs;
  }

  /** Yields the keys with a prefix, ascending. @throws {Failure} if a block is damaged or unreadable. */
  range(prefix: string): AsyncGenerator<KeyRecord, void, undefined> {
    const read: PositionalReader = async (offset, lengthBytes, buffer) =>
      await this.#source.read(offset, lengthBytes, buffer);
    return flatten(mergeSortedRuns(this.#runs.map((run) => readSortedRun(read, run, prefix))));
  }

  /**
   * Looks up one key.
   * @throws {Failure} if a block is damaged or unreadable.
   */
  async get(key: string): Promise<KeyRecord | undefined> {
    for await (const record of this.range(key)) return record.key === key ? record : undefined;
    return undefined;
  }

  /** Deletes the index. It is rebuilt on next use. */
  async remove(): Promise<void> {
    await rm(this.#source.name, { force: true }).catch(() => undefined);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#source[Symbol.asyncDispose]();
  }
}

function ignoreFailure(error: unknown): undefined {
  if (!(error instanceof Failure)) throw error;
  return undefined;
}

async function readBlockDirectory(source: RandomAccessSource, identity: string): Promise<SpilledSortRun[] | undefined> {
  const trailerOffset = source.sizeBytes - trailerBytes;
  if (trailerOffset < 0) return undefined;
  const trailer = await source.read(trailerOffset, trailerBytes);
  const lengthBytes = trailer.readUInt32LE(4);
  if (lengthBytes > trailerOffset) return undefined;
  const directoryJson = await source.read(trailerOffset - lengthBytes, lengthBytes);
  if (crc32(directoryJson) !== trailer.readUInt32LE(0)) return undefined;
  const directory = tryDecodeJson(blockDirectorySchema, directoryJson.toString('utf8'));
  if (directory?.identity !== identity) return undefined;
  let offset = 0;
  const runs = directory.runs.map((blocks) =>
    blocks.map(([firstKey, blockBytes, crc]) => {
      offset += blockBytes;
      return { offset: offset - blockBytes, lengthBytes: blockBytes, firstKey, crc };
    }),
  );
  return offset === trailerOffset - lengthBytes ? runs : undefined;
}

/**
 * Writes a snapshot's index atomically with mode 0600, and deletes the oldest indexes.
 * @param runs yields the sorted runs of keys, as `readSortedKeyRuns` does.
 * @param assertValid throws if the snapshot has changed.
 * @returns whether the index was written.
 */
export async function writeKeyIndex(
  directory: string,
  identity: string,
  source: { readonly runs: () => AsyncIterable<KeySortBuffer>; readonly assertValid: () => Promise<void> },
): Promise<boolean> {
  const tempFile = path.join(directory, `${randomUUID()}${partSuffix}`);
  try {
    await mkdir(directory, { recursive: true, mode: 0o700 });
    await using handle = await open(tempFile, 'wx', 0o600);
    const runs: BlockDirectory['runs'] = [];
    for await (const run of source.runs()) {
      runs.push(
        (await writeSortedRun(handle, run)).map(({ firstKey, lengthBytes, crc }) => [firstKey, lengthBytes, crc]),
      );
    }
    await source.assertValid();
    const directoryJson = Buffer.from(JSON.stringify({ format: indexFormat, identity, runs } satisfies BlockDirectory));
    const trailer = Buffer.alloc(trailerBytes);
    trailer.writeUInt32LE(crc32(directoryJson), 0);
    trailer.writeUInt32LE(directoryJson.length, 4);
    await handle.appendFile(Buffer.concat([directoryJson, trailer]));
    await rename(tempFile, indexPathOf(directory, identity));
    await pruneIndexes(directory);
    return true;
  } catch (error) {
    if (systemErrorCode(error) === undefined) throw error;
    return false;
  } finally {
    await rm(tempFile, { force: true }).catch(() => undefined);
  }
}

/** Deletes the oldest indexes, and part files left by killed processes. */
async function pruneIndexes(directory: string): Promise<void> {
  const names = await readdir(directory);
  const entries = await Promise.all(
    names.map(async (name) => {
      const file = path.join(directory, name);
      // Ignore a failed stat, because another process may have deleted the file.
      return { file, timeMs: (await stat(file).catch(() => undefined))?.mtimeMs ?? 0 };
    }),
  );
  entries.sort((a, b) => b.timeMs - a.timeMs);
  const oldIndexes = entries.filter(({ file }) => file.endsWith(indexSuffix)).slice(maxIndexes);
  const abandonedFiles = entries.filter(
    ({ file, timeMs }) => file.endsWith(partSuffix) && Date.now() - timeMs > abandonedAfterMs,
  );
  await Promise.all([...oldIndexes, ...abandonedFiles].map(async ({ file }) => await rm(file, { force: true })));
}

/** The index's path. The identity is hashed, because it may not be a valid file name. */
function indexPathOf(directory: string, identity: string): string {
  return path.join(directory, `${createHash('sha256').update(identity).digest('hex').slice(0, 32)}${indexSuffix}`);
}
