/** Checks whether a snapshot holds newer data than the survivor. Pure. */
import { refusalFailure, type Failure } from '../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import { quotedCommand } from '../../../core/base/text/shell.ts';
import { formatAge } from '../../report/units.ts';
import type { SurvivorCandidate } from './choose-survivor.ts';
import { lastRaftLogEntry, type RaftState } from './rank.ts';

/** A safety snapshot on a node or a backup in a store, and how to restore it. */
export interface KnownSnapshot {
  /** How messages name the snapshot, such as `/var/lib/kubectl-etcd/operations/r-7kq2m/before.db on cp2`. */
  readonly displayName: string;
  /**
   * The etcd cluster that the snapshot came from. Revisions from different clusters (before a restore, say) aren't
   * comparable.
   */
  readonly clusterId: string;
  /** The UID of the kube-system namespace, if the backup's manifest was read. */
  readonly clusterUid?: string | undefined;
  readonly revision: number;
  /** The last raft entry applied in the snapshot, if known. */
  readonly entry?: { readonly term: number; readonly index: number };
  readonly takenAt: string;
  /**
   * Set if this is a backup in a store, and is known to belong to this cluster. Only such a backup may be used without
   * asking the user.
   */
  readonly stored?: { readonly name: string; readonly store: string };
  /** The command that restores it. */
  readonly restoreCommand: string;
}

/** The safety snapshots that earlier operations left on the nodes. */
export function safetySnapshots(nodeStates: readonly NodeState[]): KnownSnapshot[] {
  return nodeStates.flatMap(({ node, snapshots = [] }) =>
    snapshots.map(({ path, ...snapshot }) => ({
      ...snapshot,
      displayName: `${path} on ${node}`,
      restoreCommand: `on ${node}: ${quotedCommand`kubectl-etcd restore ${path}`}`,
    })),
  );
}

/** @returns a refusal naming the newest snapshot that is ahead of the survivor, if any. */
export function newerSnapshotRefusals(
  { node, raft }: Pick<SurvivorCandidate, 'node' | 'raft'>,
  snapshots: readonly KnownSnapshot[],
  now: Date,
  deadNodes: readonly string[] = [],
): Failure[] {
  const [newestSnapshot] = snapshots
    .filter(({ clusterId, revision }) => clusterId === raft.clusterId && revision > raft.revision)
    .filter(({ entry }) => entry === undefined || !isInLog(entry, raft))
    .sort((a, b) => b.revision - a.revision);
  if (newestSnapshot === undefined) return [];
  const formatAgo = (time: string) => `${formatAge(now.getTime() - Date.parse(time))} ago`;
  const lastWriteNote = raft.writtenAt === undefined ? '' : `, last written ${formatAgo(raft.writtenAt)}`;
  return [
    refusalFailure({
      reason: 'snapshot-newer',
      node,
      what: `a snapshot is newer than this member's data: ${newestSnapshot.displayName}`,
      why: `the snapshot has revision ${newestSnapshot.revision}, taken ${formatAgo(newestSnapshot.takenAt)}; ${node} has revision ${raft.revision}${lastWriteNote}`,
      next: `${[newestSnapshot.restoreCommand, ...deadNodes.map((name) => quotedCommand`--dead ${name}`)].join(' ')}\nor use ${node} anyway by adding --ignore-snapshots`,
    }),
  ];
}

/**
 * Whether the survivor's log reaches the snapshot's last entry. Uses the log rather than the database, because a killed
 * member's database lags behind its log and a recovery keeps the whole log.
 */
function isInLog(entry: NonNullable<KnownSnapshot['entry']>, raft: RaftState): boolean {
  const lastEntry = lastRaftLogEntry(raft);
  return lastEntry.index >= entry.index && lastEntry.term >= entry.term;
}
