import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { type SnapshotSummary, readFileSummary } from '../../core/data/database/summary.ts';
import { advise, Failure, fallbackOn } from '../../core/base/errors/failure.ts';
import { openFile } from '../../core/base/files/source.ts';
import { readWal, type WalReadResult, type WalFolder } from '../../core/data/wal/read-wal.ts';

/** The paths of a member's files, as this process sees them. */
export interface MemberDataPaths {
  /** The path of `DATA-DIR/member`. */
  readonly member: string;
  /** The write-ahead log: `member/wal`, unless configured otherwise. */
  readonly wal: string;
}

/** The state in a stopped member's files. */
export interface MemberFileState {
  readonly wal: WalReadResult;
  readonly summary: SnapshotSummary;
  /** The last index known to be committed: the log's commit index or the applied index, whichever is higher. */
  readonly commitIndex: number;
  /** The last entry that its database has applied. */
  readonly appliedIndex: number;
}

/**
 * Read only this many of the newest log segments: gigabytes of log would make an inspection time out. One isn't enough,
 * because the last segment may be nearly empty.
 */
const tailSegmentCount = 3;

/** Reads the state of a stopped member. @throws {Failure} `wal-damaged`, `wal-missing`, `log-behind-database`, `database-stale`. */
export async function readMemberFileState({ member, wal }: MemberDataPaths): Promise<MemberFileState> {
  const summary = await readFileSummary(join(member, 'snap/db'));
  const walTail = await readWalTail({ member, wal });
  const appliedIndex = summary.consistentIndex ?? 0;
  const commitIndex = Math.max(walTail.hardState?.commit ?? 0, appliedIndex);
  if (commitIndex > walTail.last.index) {
    throw new Failure({
      reason: 'log-behind-database',
      what: 'the write-ahead log lacks committed entries',
      why: `${wal} ends at entry ${walTail.last.index}, but ${commitIndex} were committed, so the end of the log is lost`,
      next: 'use another member, or a snapshot',
    });
  }
  // A database that is older than the raft snapshot is fine in two cases: etcd ignores a raft snapshot that isn't
  // committed, and it finishes installing a database that the leader has sent.
  const snapFileNames = await namesIn(join(member, 'snap'));
  const snapshotIndex = newestSnapshotIndex(snapFileNames);
  const hasLeaderDatabase = snapFileNames.includes(`${snapshotIndex.toString(16).padStart(16, '0')}.snap.db`);
  if (appliedIndex < snapshotIndex && snapshotIndex <= commitIndex && !hasLeaderDatabase) {
    throw new Failure({
      reason: 'database-stale',
      what: "etcd's database file is older than the rest of its data directory",
      why: `the database has the changes up to log entry ${appliedIndex}, but etcd had already applied entry ${snapshotIndex}`,
      next: advise`$ kubectl etcd doctor`,
    });
  }
  return { wal: walTail, summary, commitIndex, appliedIndex };
}

/** Reads only the end of the log; safe while etcd is writing. @throws {Failure} `wal-damaged`, `wal-missing`. */
export async function readWalTail({ member, wal }: MemberDataPaths): Promise<WalReadResult> {
  const snapshotIndex = newestSnapshotIndex(await namesIn(join(member, 'snap')));
  return await readWal(await readMemberWalFolder({ wal }), { since: snapshotIndex, newest: tailSegmentCount });
}

/** The log's files; none if its directory is missing. */
export async function readMemberWalFolder({ wal }: Pick<MemberDataPaths, 'wal'>): Promise<WalFolder> {
  return { name: wal, files: await namesIn(wal), open: async (file) => openFile(join(wal, file)) };
}

/**
 * Checks every segment of the log, and that none is missing, as etcd does when it starts (wal.ValidSnapshotEntries).
 * @throws {Failure} `wal-damaged`, `wal-missing`.
 * @throws the abort reason if `signal` aborts.
 */
export async function verifyAllWalSegments({ member, wal }: MemberDataPaths, signal: AbortSignal): Promise<void> {
  const openSegment = async (file: string) => {
    signal.throwIfAborted();
    return await openFile(join(wal, file));
  };
  const reachesBackTo = newestSnapshotIndex(await namesIn(join(member, 'snap')));
  await readWal({ name: wal, files: await namesIn(wal), open: openSegment }, { reachesBackTo });
}

/** The index of the newest raft snapshot: `TERM-INDEX.snap`, in hexadecimal. */
function newestSnapshotIndex(names: readonly string[]): number {
  const indexes = names.map((name) => /^[0-9a-f]{16}-([0-9a-f]{16})\.snap$/.exec(name)?.[1] ?? '0');
  return Math.max(0, ...indexes.map((index) => parseInt(index, 16)));
}

async function namesIn(folder: string): Promise<string[]> {
  return await readdir(folder).catch(fallbackOn(['ENOENT', 'ENOTDIR'], []));
}

/** Whether no cluster has run on this `member` folder. A restore writes its log in term 1, and every election raises the term. */
export async function isFreshlyRestored(memberDir: string): Promise<boolean> {
  const walTail = await readWalTail({ member: memberDir, wal: join(memberDir, 'wal') }).catch(() => undefined);
  return walTail?.last.term === 1;
}
