/**
 * Finds values that have changed on disk. Database pages have no checksums, but the write-ahead log has, and it holds
 * the recent puts in the order of their revisions. This is much cheaper than a replay, and only counts the damage.
 */
import { crc32 } from 'node:zlib';
import type { Database } from '../bbolt/database.ts';
import { scanLeaves } from '../bbolt/scan.ts';
import { KeyValueParser } from '../database/key-value.ts';
import { revisionKeyBytes } from '../database/revision.ts';
import { summarizeDatabase } from '../database/summary.ts';
import { tryDecodeProtobuf } from '../protobuf.ts';
import { readEntries } from '../wal/entries.ts';
import type { WalFolder } from '../wal/read-wal.ts';
import { decodeRequest, listPossibleWrites } from '../wal/request.ts';

interface Put {
  readonly keyChecksum: number;
  readonly valueChecksum: number;
  readonly sizeBytes: number;
}

/** Limits memory to a few MiB. */
const mostPuts = 100_000;
/** After this many revisions in a row that the log lacks, the rest of the database is older than the log. */
const mostMisses = 16;

/**
 * Counts the revisions whose key or value differs from the put that the log has in their place. The log also has puts
 * that failed or were compacted, so a revision counts only if such a put has the same size, and lies between the puts
 * of the revision's neighbours. Revisions that are older than the log aren't checked.
 * @throws {Failure} if the database is damaged; the signal's reason.
 */
export async function countAlteredValues(database: Database, log: WalFolder, signal: AbortSignal): Promise<number> {
  const { consistentIndex = 0 } = await summarizeDatabase(database);
  const puts = await appliedPuts(log, consistentIndex, signal);
  let [count, misses] = [0, 0];
  let suspects: number[] = [];
  for await (const stored of storedPuts(database)) {
    signal.throwIfAborted();
    const at = puts.findLastIndex((put) => differences(put, stored) === 0);
    if (at === -1) {
      if (++misses > mostMisses) break;
      suspects.push(puts.findLastIndex((put) => differences(put, stored) === 1));
      continue;
    }
    count += suspects.filter((suspect) => suspect > at).length;
    [puts.length, suspects, misses] = [at, [], 0];
  }
  return count;
}

/** 0 if the puts are equal, 1 if only their keys or only their values differ, and else 2. */
function differences(one: Put, other: Put): number {
  if (one.sizeBytes !== other.sizeBytes) return 2;
  return Number(one.keyChecksum !== other.keyChecksum) + Number(one.valueChecksum !== other.valueChecksum);
}

function toPut(key: Buffer, value: Buffer): Put {
  // Signed integers take less memory than unsigned ones.
  return { keyChecksum: crc32(key) | 0, valueChecksum: crc32(value) | 0, sizeBytes: key.length + value.length };
}

/** The puts of the entries that lead up to `appliedIndex` without a gap, oldest first. */
async function appliedPuts(log: WalFolder, appliedIndex: number, signal: AbortSignal): Promise<Put[]> {
  let puts: Put[] = [];
  let lastIndex = 0;
  for await (const event of readEntries(log)) {
    signal.throwIfAborted();
    if (event.kind !== 'entry' || event.index > appliedIndex) continue;
    if (event.index !== lastIndex + 1) puts = [];
    lastIndex = event.index;
    const request = tryDecodeProtobuf(() => decodeRequest(event.data));
    for (const write of request === undefined ? [] : listPossibleWrites(request))
      if (write.kind === 'put') puts.push(toPut(Buffer.from(write.key, 'latin1'), write.value));
    if (puts.length >= 2 * mostPuts) puts = puts.slice(-mostPuts);
  }
  return lastIndex === appliedIndex ? puts : [];
}

/** The database's revisions without the deletions, newest first. */
async function* storedPuts(database: Database): AsyncGenerator<Put, void, undefined> {
  const revisions = await database.bucket('key');
  if (revisions === undefined) return;
  const record = new KeyValueParser();
  for await (const leaves of scanLeaves(database.pages, revisions, { reverse: true }))
    for (const page of leaves)
      for (let index = page.count - 1; index >= 0; index--) {
        const { bytes } = page;
        const isDeletion = page.keyEnd(index) - page.keyStart(index) !== revisionKeyBytes;
        if (!isDeletion && record.parse(bytes, page.keyEnd(index), page.valueEnd(index)))
          yield toPut(
            bytes.subarray(record.keyStart, record.keyEnd),
            bytes.subarray(record.valueStart, record.valueEnd),
          );
      }
}
