/**
 * Tells whether two backups, or a backup and etcd, share the same history. Comparing revisions and cluster IDs isn't
 * enough, because a restore without a revision bump reuses both.
 */
import { createHash, hash } from 'node:crypto';
import type { Database } from '../../bbolt/database.ts';
import { scanLeaves } from '../../bbolt/scan.ts';
import { KeyValueParser } from '../../database/key-value.ts';
import { mainRevision, revisionKeyBytes, revisionKey } from '../../database/revision.ts';
import type { SnapshotSummary } from '../../database/summary.ts';
import type { SnapshotManifest } from '../manifest.ts';

/** Short hashes of the writes up to one revision. */
export type HistoryFingerprint = Pick<SnapshotManifest, 'lastRecord' | 'recentWrites'>;

/** Deletions are hashed in groups: the last revision, the one before it, the two before that, then 4, 8 and so on. */
const groupCount = 9;
const recentRevisionCount = 2 ** (groupCount - 1);
/** Hashes are truncated to this many hex digits, too few to reveal the hashed data. */
const hashDigits = 4;

/** Revisions up to this one may have been compacted away. */
export function effectiveCompactRevision({
  compactedRevision = 0,
  scheduledCompactRevision = 0,
}: SnapshotSummary): number {
  return Math.max(compactedRevision, scheduledCompactRevision);
}

/**
 * Hashes the last 256 revisions up to `revision`, so that the result stays comparable after a compaction up to that
 * revision. Puts are included only if they are still current at `revision`. Groups of deletions are omitted once
 * compaction has reached them. The result is empty if compaction has passed `revision`.
 * @param range.from revisions before this one are ignored.
 * @throws {CorruptionError}
 */
export async function computeHistoryFingerprint(
  database: Database,
  range: { readonly revision: number; readonly compacted: number; readonly from?: number },
): Promise<HistoryFingerprint> {
  const { revision, compacted, from = 0 } = range;
  if (compacted > revision) return {};
  const start = revisionKey(Math.max(from, revision - recentRevisionCount + 1));
  const putHashesByKey = new Map<string, string>();
  const deletionGroupHashes = Array.from({ length: groupCount }, () => createHash('sha256'));
  const record = new KeyValueParser();
  let lastPutHash: string | undefined;
  const bucket = await database.bucket('key');
  // With large transactions, these revisions can take a hundred megabytes. A scan reads them into reused buffers.
  search: for await (const pages of bucket === undefined ? [] : scanLeaves(database.pages, bucket, { from: start })) {
    for (const page of pages) {
      for (let index = page.lowerBound(start); index < page.count; index += 1) {
        const age = revision - mainRevision(page.bytes, page.keyStart(index), page.keyEnd(index));
        if (age < 0) break search;
        if (!record.parse(page.bytes, page.keyEnd(index), page.valueEnd(index))) {
          throw page.damageAt(index, 'its value is not a KeyValue');
        }
        const key = page.bytes.toString('latin1', record.keyStart, record.keyEnd);
        // Delete first, so that the map stays in the order of the revisions.
        putHashesByKey.delete(key);
        if (page.keyEnd(index) - page.keyStart(index) === revisionKeyBytes) {
          const putHash = hash('sha256', page.value(index));
          putHashesByKey.set(key, putHash);
          if (age === 0) lastPutHash = putHash;
        } else {
          deletionGroupHashes[32 - Math.clz32(age)]?.update(
            page.bytes.subarray(page.keyStart(index), page.valueEnd(index)),
          );
        }
      }
    }
  }
  const putsHash = createHash('sha256');
  for (const putHash of putHashesByKey.values()) putsHash.update(putHash, 'hex');
  const uncompactedGroups = deletionGroupHashes.filter(
    (_, group) => compacted === 0 || revision - 2 ** group >= compacted,
  );
  return {
    ...(lastPutHash !== undefined && { lastRecord: shortHash(lastPutHash) }),
    recentWrites: {
      puts: shortHash(putsHash.digest('hex')),
      deletions: uncompactedGroups.map((group) => shortHash(group.digest('hex'))).join(''),
    },
  };
}

function shortHash(hexDigits: string): string {
  return hexDigits.slice(0, hashDigits);
}

/**
 * Compares two fingerprints of the same revision. Returns `unknown` if either fingerprint doesn't cover the writes of
 * that revision itself. This happens with deletions, which older versions didn't record and which compaction removes.
 */
export function compareFingerprints(a: HistoryFingerprint, b: HistoryFingerprint): 'same' | 'different' | 'unknown' {
  const bothHaveLastPut = a.lastRecord !== undefined && b.lastRecord !== undefined;
  if (bothHaveLastPut && a.lastRecord !== b.lastRecord) return 'different';
  const [writesA, writesB] = [a.recentWrites, b.recentWrites];
  if (writesA === undefined || writesB === undefined) return bothHaveLastPut ? 'same' : 'unknown';
  const sharedLength = Math.min(writesA.deletions.length, writesB.deletions.length);
  if (writesA.puts !== writesB.puts || !writesA.deletions.startsWith(writesB.deletions.slice(0, sharedLength))) {
    return 'different';
  }
  return bothHaveLastPut || sharedLength > 0 ? 'same' : 'unknown';
}

type Position = Pick<SnapshotManifest, 'revision' | 'raftIndex'>;

/**
 * Whether etcd was restored from a snapshot between two positions. Each revision needs its own raft entry, so if the
 * index grew less than the revision, a restore must have started a new raft log. We allow a difference of one, because
 * older etcd versions record the index before they apply the entry.
 */
export function wasRaftLogReset(earlier: Position, later: Position): boolean {
  const revisionDelta = later.revision - earlier.revision;
  return revisionDelta > 0 && later.raftIndex - earlier.raftIndex < revisionDelta - 1;
}
