/** Describes the data in a `member` folder, however damaged it is. */
import { stat } from 'node:fs/promises';
import { join } from 'node:path';
import { type SnapshotSummary, readSummary } from '../../core/database/summary.ts';
import { omitUndefined } from '../../core/defined.ts';
import { openFile } from '../../core/files/source.ts';
import type { MemberDataCopy } from '../../core/protocol/node-data.ts';
import { summarizeWal } from '../../core/wal/outline.ts';
import { type MemberDataPaths, readMemberWalFolder } from '../data-dir/member-files.ts';
import { membersFromSummary } from '../data-dir/stored-members.ts';
import { readClusterUidFromFiles } from './cluster-marks.ts';

const uidWithinMs = 2_000;

/**
 * @param folder the host's path of `files.member`.
 * @param isLive whether etcd answers. The UID is then left out, because asking etcd is faster than searching.
 */
export async function inspectDataCopy(
  folder: string,
  files: MemberDataPaths,
  isLive: boolean,
): Promise<MemberDataCopy> {
  const database = join(files.member, 'snap/db');
  const summary = await readDatabaseSummary(database).catch(() => undefined);
  const revision = summary && Math.max(1, summary.revision, summary.compactedRevision ?? 0);
  const appliedIndex = summary?.consistentIndex;
  const [log, uid, written] = await Promise.all([
    readMemberWalFolder(files)
      .then((wal) => summarizeWal(wal, { appliedIndex: appliedIndex ?? 0, isLive }))
      .catch(() => undefined),
    isLive ? undefined : readClusterUidFromFiles(files, uidWithinMs),
    stat(database).catch(() => undefined),
  ]);
  // Nearly every entry is a write, so count those that are in neither the database nor the part of the log that was read.
  const unreadCount = Math.max(0, (log?.outline.from ?? 0) - 1 - (appliedIndex ?? 0));
  return {
    folder,
    ...log?.ids,
    removed: [...new Set([...(summary?.removedMembers ?? []), ...(log?.forcedOut ?? [])])],
    ...(summary !== undefined && hasGhostMembers(summary, log?.forcedOut ?? []) ? { hasGhostMembers: true } : {}),
    newestRevision: (revision ?? 1) + unreadCount + (log?.unappliedCount ?? 0),
    ...omitUndefined({
      members: membersFromSummary(summary),
      uid,
      revision,
      appliedIndex,
      appliedTerm: summary?.term,
      lastEntry: log?.lastEntry,
      log: log?.outline,
    }),
    ...omitUndefined({ writtenAt: written?.mtime.toISOString() }),
  };
}

function hasGhostMembers({ members, confState }: SnapshotSummary, forcedOut: readonly string[]): boolean {
  // A restore leaves the old cluster's voters in the database until the membership changes. Forcing a lone member
  // doesn't change it.
  const hasOldVoters = members.length === 1 && confState?.voters.some((id) => id !== members[0]?.id) === true;
  return hasOldVoters || members.some(({ id }) => forcedOut.includes(id));
}

/** Safe while etcd is writing: it takes milliseconds, and bbolt never overwrites the pages of its last commit. */
export async function readDatabaseSummary(file: string): Promise<SnapshotSummary> {
  await using source = await openFile(file);
  return await readSummary(source);
}
