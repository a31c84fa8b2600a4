/** Whether a restore would bring back more than the survivor has. Pure. */
import { refusal, type Failure } from '../../../core/failure.ts';
import type { NodeSurvey } from '../../../core/operation/messages.ts';
import { shell } from '../../../core/shell.ts';
import { formatAge } from '../../report/units.ts';
import type { Candidate } from './choose-survivor.ts';
import { newestEntry, type Raft } from './rank.ts';

/** A safety snapshot on a node or a backup in a store, and how to restore it. */
export interface KnownSnapshot {
  /** `/var/lib/kubectl-etcd/operations/r-7kq2m/before.db on cp2` */
  readonly called: string;
  /** The cluster of etcd's that it was taken of: revisions of another one, before a restore say, are of another history. */
  readonly clusterId: string;
  readonly revision: number;
  /** The last raft entry that it has applied, where that is known. */
  readonly entry?: { readonly term: number; readonly index: number };
  readonly takenAt: string;
  /** A command. */
  readonly restore: string;
}

/** What operations have saved on the nodes before they began, as far as it is still there. */
export function safetySnapshots(surveys: readonly NodeSurvey[]): KnownSnapshot[] {
  return surveys.flatMap(({ node, snapshots = [] }) =>
    snapshots.map(({ path, ...snapshot }) => ({
      ...snapshot,
      called: `${path} on ${node}`,
      restore: `on ${node}: ${shell`kubectl-etcd restore ${path}`}`,
    })),
  );
}

/** @returns why the recovery is refused, by the newest of them. */
export function newerSnapshot(
  { node, raft }: Pick<Candidate, 'node' | 'raft'>,
  known: readonly KnownSnapshot[],
  now: Date,
  dead: readonly string[] = [],
): Failure[] {
  const [newest] = known
    .filter(({ clusterId, revision }) => clusterId === raft.clusterId && revision > raft.revision)
    .filter(({ entry }) => entry === undefined || !isInLog(entry, raft))
    .sort((one, other) => other.revision - one.revision);
  if (newest === undefined) return [];
  const ago = (time: string) => `${formatAge(now.getTime() - Date.parse(time))} ago`;
  const written = raft.writtenAt === undefined ? '' : `, last written ${ago(raft.writtenAt)}`;
  return [
    refusal({
      reason: 'snapshot-newer',
      node,
      what: `a snapshot is newer than this member's data: ${newest.called}`,
      why: `the snapshot has revision ${newest.revision}, taken ${ago(newest.takenAt)}; ${node} has revision ${raft.revision}${written}`,
      next: `${[newest.restore, ...dead.map((name) => shell`--dead ${name}`)].join(' ')}\nor use ${node} anyway: --ignore-snapshots`,
    }),
  ];
}

/** The database of a member that was killed lags behind its log, and a recovery keeps the whole log. Raft's own order decides, as between members. */
function isInLog(entry: NonNullable<KnownSnapshot['entry']>, raft: Raft): boolean {
  const newest = newestEntry(raft);
  return newest.index >= entry.index && newest.term >= entry.term;
}
