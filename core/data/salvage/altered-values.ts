/**
 * Finds values that have changed on disk. Database pages have no checksums, but the write-ahead log does, and it holds
 * the recent puts in the order of their revisions. Unlike a replay, this also works below the compacted revision.
 */
import { crc32 } from 'node:zlib';
import type { Database } from '../bbolt/database.ts';
import { scanLeaves } from '../bbolt/scan.ts';
import { KeyValueParser } from '../database/key-value.ts';
import { revisionKeyBytes } from '../database/revision.ts';
import { summarizeDatabase } from '../database/summary.ts';
import { readEntries } from '../wal/entries.ts';
import type { WalFolder } from '../wal/read-wal.ts';
import { listPossibleWrites } from '../wal/request.ts';
import { sortedSegments } from '../wal/segments.ts';
import { decodeLogEntryRequest } from './inspect-log.ts';

/** A put in a database or a log. The offsets are within `file`. */
export interface StoredPut {
  readonly file: string;
  readonly keyOffset: number;
  readonly keyBytes: number;
  readonly keyChecksum: number;
  readonly valueOffset: number;
  readonly valueBytes: number;
  /** Undefined for a put that keeps the key's value. */
  readonly valueChecksum: number | undefined;
}

export interface AlteredValue {
  readonly storedPut: StoredPut;
  /**
   * The unaltered version of the put, from the log. Undefined if several different puts in the log could be the
   * original.
   */
  readonly original: StoredPut | undefined;
}

/** How many of the newest log segments to read. Two segments cover at least 64 MB, even if the last is nearly empty. */
const maxSegments = 2;
/** How many of the log's puts to keep, which limits memory use to about 12 MiB. */
const maxPuts = 100_000;
/**
 * Once this many consecutive revisions are missing from the log, we assume that the rest of the database predates the
 * log.
 */
const maxMisses = 32;

/**
 * Finds the revisions whose key or value differs from the log. The log also contains puts that failed or were
 * compacted. To avoid false matches, a revision is reported only if a logged put has the same size and lies between the
 * puts of the neighboring revisions. Skips damaged pages, and revisions that are older than the log.
 * @throws {Failure} if the database's buckets can't be read; the signal's reason.
 */
export async function findAlteredValues(
  database: Database,
  log: WalFolder,
  signal?: AbortSignal,
): Promise<AlteredValue[]> {
  const { consistentIndex = 0 } = await summarizeDatabase(database, () => Promise.resolve(0));
  const remainingLogPuts = await readAppliedPuts(log, consistentIndex, signal);
  const allLogPuts = [...remainingLogPuts];
  const alteredValues: AlteredValue[] = [];
  let unconfirmedValues: AlteredValue[] = [];
  let unmatchedPuts: StoredPut[] = [];
  for await (const storedPut of readStoredPuts(database)) {
    signal?.throwIfAborted();
    const matchIndex = remainingLogPuts.findLastIndex((put) => countDifferences(put, storedPut) === 0);
    if (matchIndex === -1) {
      if (unmatchedPuts.push(storedPut) > maxMisses) break;
      continue;
    }
    // Accept the pending results only after a second match, which shows that the log reaches back this far. A single
    // match could be a failed put that repeats an old value.
    alteredValues.push(...unconfirmedValues);
    const skippedPuts = remainingLogPuts.splice(matchIndex).slice(1);
    // Rule out revisions that have an exact match anywhere in the log. A corrupt value may equal an older put, which
    // would make us skip the puts of intact revisions.
    unconfirmedValues = unmatchedPuts
      .flatMap((put) => matchOriginalPut(put, skippedPuts))
      .filter((value) => allLogPuts.every((put) => countDifferences(put, value.storedPut) > 0));
    unmatchedPuts = [];
  }
  return alteredValues;
}

function matchOriginalPut(storedPut: StoredPut, puts: readonly StoredPut[]): AlteredValue[] {
  const [firstMatch, ...otherMatches] = puts.filter((put) => countDifferences(put, storedPut) === 1);
  if (firstMatch === undefined) return [];
  return [
    {
      storedPut,
      original: otherMatches.every((other) => countDifferences(other, firstMatch) === 0) ? firstMatch : undefined,
    },
  ];
}

/** 0 if the puts are equal, 1 if only their keys or only their values differ, and otherwise 2. */
function countDifferences(loggedPut: StoredPut, storedPut: StoredPut): number {
  const isSameKey = loggedPut.keyChecksum === storedPut.keyChecksum;
  if (loggedPut.valueChecksum === undefined) return isSameKey ? 0 : 2;
  if (loggedPut.keyBytes !== storedPut.keyBytes || loggedPut.valueBytes !== storedPut.valueBytes) return 2;
  return Number(!isSameKey) + Number(loggedPut.valueChecksum !== storedPut.valueChecksum);
}

/** @param start added to a buffer's `byteOffset` to get its offset in the file. */
function describePut(file: string, start: number, key: Buffer, value: Buffer): StoredPut {
  return {
    file,
    keyOffset: start + key.byteOffset,
    keyBytes: key.length,
    // `| 0` makes the checksum a signed integer, which takes less memory than an unsigned one.
    keyChecksum: crc32(key) | 0,
    valueOffset: start + value.byteOffset,
    valueBytes: value.length,
    valueChecksum: value.length === 0 ? 0 : crc32(value) | 0,
  };
}

/** The puts of the entries that lead up to `appliedIndex` without a gap, oldest first. */
async function readAppliedPuts(log: WalFolder, appliedIndex: number, signal?: AbortSignal): Promise<StoredPut[]> {
  const segments = sortedSegments(log.files).filter(({ firstIndex }) => firstIndex <= appliedIndex);
  let puts: StoredPut[] = [];
  let lastIndex = 0;
  for await (const event of readEntries({ ...log, files: segments.slice(-maxSegments).map(({ file }) => file) })) {
    signal?.throwIfAborted();
    if (event.kind !== 'entry' || event.index > appliedIndex) continue;
    const { index, data, file, offset } = event;
    if (index !== lastIndex + 1) puts = [];
    lastIndex = index;
    const entryStart = puts.length;
    for (const write of listPossibleWrites(decodeLogEntryRequest(event))) {
      if (write.kind !== 'put') continue;
      const keyOffset = data.indexOf(write.key, 0, 'latin1');
      const put = describePut(
        file,
        offset - data.byteOffset,
        data.subarray(keyOffset, keyOffset + write.key.length),
        write.value,
      );
      // Both branches of a transaction may have the same put. A match with the second would hide the puts in between.
      if (puts.slice(entryStart).some((earlier) => countDifferences(earlier, put) === 0)) continue;
      puts.push(write.keepsValue ? { ...put, valueChecksum: undefined } : put);
    }
    if (puts.length > 1.2 * maxPuts) puts = puts.slice(-maxPuts);
  }
  return lastIndex === appliedIndex ? puts : [];
}

/** The database's revisions without the deletions, newest first. */
async function* readStoredPuts(database: Database): AsyncGenerator<StoredPut, void, undefined> {
  const keyBucket = await database.bucket('key');
  if (keyBucket === undefined) return;
  const record = new KeyValueParser();
  for await (const leaves of scanLeaves(database.pages, keyBucket, { reverse: true, onDamage: () => undefined })) {
    for (const page of leaves) {
      for (let index = page.count - 1; index >= 0; index--) {
        const { bytes, location } = page;
        const isDeletion = page.keyEnd(index) - page.keyStart(index) !== revisionKeyBytes;
        if (isDeletion || !record.parse(bytes, page.keyEnd(index), page.valueEnd(index))) continue;
        const key = bytes.subarray(record.keyStart, record.keyEnd);
        const value = bytes.subarray(record.valueStart, record.valueEnd);
        yield describePut(location.file, location.offset - bytes.byteOffset, key, value);
      }
    }
  }
}
