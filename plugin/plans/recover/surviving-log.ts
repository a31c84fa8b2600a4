/** Finds the member whose files are most worth salvaging. Pure. */
import type { NodeState } from '../../../core/operation/messages.ts';
import { quorumOf } from '../../../core/operation/quorum.ts';
import type { SnapshotManifest } from '../../../core/snapshot/manifest.ts';
import { chooseSurvivor } from './choose-survivor.ts';
import { newerSnapshot, type KnownSnapshot } from './newer-snapshot.ts';
import { newestEntry } from './rank.ts';
import { unreadYet } from './unread.ts';

function lastEntryOf({ raft, remains }: NodeState) {
  return raft === undefined ? (remains?.log?.last ?? { term: 0, index: 0 }) : newestEntry(raft);
}

/** The node with the newest log, in raft's order. If no log can be read, the one with the newest or largest database. */
export function bestToSalvage(nodeStates: readonly NodeState[]): NodeState | undefined {
  return nodeStates
    .filter(({ places, fencedBy }) => places?.hasMember === true && fencedBy === undefined)
    .toSorted(
      (one, other) =>
        lastEntryOf(other).term - lastEntryOf(one).term ||
        lastEntryOf(other).index - lastEntryOf(one).index ||
        (other.remains?.database?.revision ?? 0) - (one.remains?.database?.revision ?? 0) ||
        (other.places?.usedBytes ?? 0) - (one.places?.usedBytes ?? 0),
    )[0];
}

/** Whether the node's log is known to be at least as new as every other one. */
export function hasNewestLog(node: string, nodeStates: readonly NodeState[]): boolean {
  const [own, best] = [nodeStates.find((state) => state.node === node), bestToSalvage(nodeStates)];
  if (own === undefined || best === undefined || nodeStates.some(({ status }) => status !== undefined)) return false;
  const [ours, newest] = [lastEntryOf(own), lastEntryOf(best)];
  return ours.term > 0 && ours.term === newest.term && ours.index === newest.index;
}

/**
 * Whether a salvaged snapshot has every acknowledged write. Being exact is not enough: the cluster may have gone on since
 * the files were copied. So no member may be running, and a quorum of logs must end no later than the salvaged one.
 */
export function hasEveryWrite(
  salvaged: SnapshotManifest['salvaged'],
  cluster: {
    readonly nodeStates: readonly NodeState[];
    readonly memberCount: number;
    /** The node whose files were salvaged a moment ago. Its log counts even if its agent can't read past the damage. */
    readonly salvagedNode?: string | undefined;
  },
): boolean {
  const { nodeStates, memberCount, salvagedNode } = cluster;
  const end = salvaged?.isExact === true ? salvaged.log : undefined;
  if (end === undefined || nodeStates.some(({ status }) => status !== undefined)) return false;
  const logs = nodeStates.flatMap(({ node, raft, noRaft, remains, members, fencedBy }) => {
    const own = raft === undefined ? remains?.log : { clusterId: raft.clusterId, last: newestEntry(raft) };
    const log = own ?? (node === salvagedNode ? end : undefined);
    if (fencedBy !== undefined || log === undefined) return [];
    // A wiped member that started alone, or a log that lost its end, has forgotten writes that it acknowledged.
    const isAlone = members?.length === 1 && memberCount > 1;
    return [{ ...log, hasForgotten: isAlone || log.last.term < 2 || noRaft?.reason === 'log-behind-database' }];
  });
  const isCovered = ({ clusterId, last }: typeof end) =>
    clusterId === end.clusterId && (last.term - end.last.term || last.index - end.last.index) <= 0;
  return logs.filter(({ hasForgotten }) => !hasForgotten).length >= quorumOf(memberCount) && logs.every(isCovered);
}

/**
 * Finds a member that can't start but whose log has entries newer than the newest backup. If there is no such member,
 * `recover` refuses and suggests that backup.
 */
export function logAfterBackup(
  nodeStates: readonly NodeState[],
  backups: readonly KnownSnapshot[],
): { readonly node: string; readonly backup: KnownSnapshot } | undefined {
  const best = bestToSalvage(nodeStates);
  const log = best?.remains?.log;
  if (best === undefined || log === undefined || nodeStates.flatMap(unreadYet).length > 0) return undefined;
  const { survivor, candidates } = chooseSurvivor(nodeStates, undefined);
  if (candidates.length > 0 && (survivor === undefined || newerSnapshot(survivor, backups, new Date()).length === 0))
    return undefined;
  const [backup] = backups
    .filter(({ clusterId }) => clusterId === log.clusterId)
    .toSorted((one, other) => other.revision - one.revision);
  return backup?.entry !== undefined && backup.entry.index < log.last.index ? { node: best.node, backup } : undefined;
}

/**
 * Warns if the unreachable nodes could form a quorum. A write is acknowledged once a quorum has it, so they may have
 * writes that no other node has.
 */
export function doubtFromUnreached(unreached: readonly string[], nodeCount: number): string | undefined {
  if (unreached.length < quorumOf(nodeCount)) return undefined;
  return `${unreached.join(', ')} cannot be reached, and may have acknowledged later writes`;
}
