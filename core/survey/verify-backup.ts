/** Verifies a backup, and learns in the same scan what the choice needs to know about it. */
import { Database } from '../bbolt/database.ts';
import { caIdentitiesInEtcdValue } from '../certificates/cluster-authorities.ts';
import { mainRevision, revisionKeyBytes } from '../database/revision.ts';
import { summarizeDatabase } from '../database/summary.ts';
import { omitUndefined } from '../defined.ts';
import { createLeafRevisionScanner } from '../keyspace/newest-first.ts';
import type { BackupIdentity, BackupVerdict } from '../protocol/found-backups.ts';
import { verifySnapshot, type SnapshotVerificationResult, type VerifyOptions } from '../snapshot/verify.ts';
import { isTransientKey } from './contents.ts';
import { hashOfWrite } from './identify.ts';

export interface OpenedBackup extends VerifyOptions {
  readonly onVerified?: (result: SnapshotVerificationResult) => void;
}

/** @param others the other backups, whose last writes are looked up in this one. @throws {Failure} the errors of reading. */
export async function verifyBackup(
  { revision, clusterUid }: BackupIdentity,
  others: readonly BackupIdentity[],
  options: OpenedBackup,
): Promise<BackupVerdict> {
  const database = await Database.open(options.source);
  const { compactedRevision = 0 } = await summarizeDatabase(database);
  const authorities: string[] = [];
  let [objects, deletions, sumOfDeletionRevisions] = [0, 0, 0];
  const visit = createLeafRevisionScanner(compactedRevision, ({ page, index, record, isLive }) => {
    if (!isLive && page.keyEnd(index) - page.keyStart(index) === revisionKeyBytes) return;
    const key = page.bytes.toString('latin1', record.keyStart, record.keyEnd);
    if (isTransientKey(key)) return;
    if (isLive) {
      objects += 1;
      authorities.push(...caIdentitiesInEtcdValue(key, page.bytes.subarray(record.valueStart, record.valueEnd)));
    } else {
      deletions += 1;
      sumOfDeletionRevisions += mainRevision(page.bytes, page.keyStart(index), page.keyEnd(index));
    }
  });
  const result = await verifySnapshot({
    ...options,
    onRevisions: (leaves) => {
      leaves.forEach(visit);
      return Promise.resolve();
    },
  });
  options.onVerified?.(result);
  const [problem] = result.problems;
  if (problem !== undefined)
    return { state: 'damaged', why: problem.text.slice(0, 300), ...omitUndefined({ clusterUid }) };

  const [continues, contradicts] = [new Set<string>(), new Set<string>()];
  for (const other of others) {
    if (other.lastWrite === undefined || other.clusterUid !== clusterUid) continue;
    const own = await hashOfWrite(database, other.revision);
    if (own !== undefined) (own === other.lastWrite ? continues : contradicts).add(other.lastWrite);
  }
  const emptiedAtRevision = deletions > objects ? Math.round(sumOfDeletionRevisions / deletions) : undefined;
  return {
    state: 'intact',
    revision,
    objects,
    authorities,
    continues: [...continues],
    contradicts: [...contradicts],
    ...omitUndefined({ clusterUid, emptiedAtRevision }),
  };
}
