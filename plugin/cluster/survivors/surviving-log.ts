/** Finds the member whose files are most worth salvaging. Pure. */
import { haveDiverged, isDataSubset, mayShareRaftHistory } from '../../../core/cluster/view/compare-data.ts';
import { clusterViewFromStates } from '../../../core/cluster/view/view.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { MemberDataCopy } from '../../../core/base/protocol/node-data.ts';
import { quorumSize } from '../../../core/cluster/view/majority.ts';
import type { SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { chooseSurvivor } from './choose-survivor.ts';
import { collectUnverifiedMemberLists } from './member-hints.ts';
import { newerSnapshotRefusals, type KnownSnapshot } from './newer-snapshot.ts';
import { lastRaftLogEntry } from './rank.ts';
import { dataBeingWrittenRefusals } from './unreadable-data.ts';

function lastEntryOf({ raft, remains }: NodeState) {
  return raft === undefined ? (remains?.log?.last ?? { term: 0, index: 0 }) : lastRaftLogEntry(raft);
}

/**
 * Picks the node with the newest log, by term and then index. A node ranks last if its log is behind the database of a
 * member whose log is unreadable. Ties go to the newest database, then the largest.
 */
export function bestNodeToSalvage(nodeStates: readonly NodeState[]): NodeState | undefined {
  // Leave out nodes from other histories, because their terms and indexes aren't comparable with the cluster's.
  const { cluster, others, stopped } = clusterViewFromStates(nodeStates);
  const outsideNodes = cluster === undefined ? [] : [...others, ...stopped].flatMap(({ holders }) => holders);
  const candidates = nodeStates
    .filter(({ places, fencedBy }) => places?.hasMember === true && fencedBy === undefined)
    .filter(({ node }) => !outsideNodes.includes(node));
  const copiesWithoutLog = candidates.flatMap((state) =>
    lastEntryOf(state).index === 0 ? (state.data?.own ?? []) : [],
  );
  const isBehind = (state: NodeState) => {
    const localCopy = state.data?.own;
    const lastIndex = Math.max(lastEntryOf(state).index, localCopy?.appliedIndex ?? 0);
    return copiesWithoutLog.some(
      (copy) => (copy.appliedIndex ?? 0) > lastIndex && mayShareRaftHistory(copy, localCopy ?? copy),
    );
  };
  return candidates.toSorted(
    (a, b) =>
      Number(isBehind(a)) - Number(isBehind(b)) ||
      lastEntryOf(b).term - lastEntryOf(a).term ||
      lastEntryOf(b).index - lastEntryOf(a).index ||
      (b.remains?.database?.revision ?? 0) - (a.remains?.database?.revision ?? 0) ||
      (b.places?.usedBytes ?? 0) - (a.places?.usedBytes ?? 0),
  )[0];
}

/** Whether the node's log is known to be at least as new as every other one. */
export function hasNewestLog(node: string, nodeStates: readonly NodeState[]): boolean {
  const [nodeState, bestNodeState] = [nodeStates.find((state) => state.node === node), bestNodeToSalvage(nodeStates)];
  if (nodeState === undefined || bestNodeState === undefined || nodeStates.some(({ status }) => status !== undefined)) {
    return false;
  }
  const [lastEntry, newestEntry] = [lastEntryOf(nodeState), lastEntryOf(bestNodeState)];
  return lastEntry.term > 0 && lastEntry.term === newestEntry.term && lastEntry.index === newestEntry.index;
}

/**
 * Whether a salvaged snapshot has every acknowledged write. An exact salvage isn't enough, because the cluster may have
 * accepted writes after the files were copied. We also require that no member is running, that a quorum of logs is
 * complete, and that no log ends later than the salvaged one.
 */
export function hasAllAcknowledgedWrites(
  salvageInfo: SnapshotManifest['salvaged'],
  cluster: {
    readonly nodeStates: readonly NodeState[];
    /** The number of members on known nodes. The cluster's member lists may contain more. */
    readonly memberCount: number;
    /** The node whose files were salvaged a moment ago. Its log counts even if its agent can't read past the damage. */
    readonly salvagedNode?: string | undefined;
  },
): boolean {
  const { nodeStates, salvagedNode } = cluster;
  const memberCount = Math.max(cluster.memberCount, ...possibleVoterCounts(nodeStates, []));
  const salvagedLog = salvageInfo?.isExact === true ? salvageInfo.log : undefined;
  if (salvagedLog === undefined || nodeStates.some(({ status }) => status !== undefined)) return false;
  const logs = nodeStates.flatMap(
    (state) => logOf(state, memberCount, state.node === salvagedNode ? salvagedLog : undefined) ?? [],
  );
  const isCovered = ({ clusterId, last }: typeof salvagedLog) =>
    clusterId === salvagedLog.clusterId && !isLater(last, salvagedLog.last);
  return logs.filter(({ hasLostWrites }) => !hasLostWrites).length >= quorumSize(memberCount) && logs.every(isCovered);
}

type LogSummary = NonNullable<NonNullable<NodeState['remains']>['log']>;

/**
 * The node's log; undefined if it is unreadable, or the node is fenced.
 * @param fallback the log's end, if known from elsewhere.
 */
function logOf({ raft, noRaft, remains, members, fencedBy }: NodeState, memberCount: number, fallback?: LogSummary) {
  const log =
    (raft === undefined ? remains?.log : { clusterId: raft.clusterId, last: lastRaftLogEntry(raft) }) ?? fallback;
  if (fencedBy !== undefined || log === undefined) return undefined;
  // A wiped member that started alone, or a log that lost its end, has forgotten writes that it acknowledged.
  const isAlone = members?.length === 1 && memberCount > 1;
  return { ...log, hasLostWrites: isAlone || log.last.term < 2 || noRaft?.reason === 'log-behind-database' };
}

function isLater(a: LogSummary['last'], b: LogSummary['last']): boolean {
  return (a.term - b.term || a.index - b.index) > 0;
}

/**
 * Finds a member that can't start, but whose log goes past the newest backup. Without such a member, `recover` refuses
 * and suggests restoring the backup.
 */
export function findLogNewerThanBackup(
  nodeStates: readonly NodeState[],
  backups: readonly KnownSnapshot[],
): { readonly node: string; readonly backup: KnownSnapshot } | undefined {
  const bestNodeState = bestNodeToSalvage(nodeStates);
  const log = bestNodeState?.remains?.log;
  if (bestNodeState === undefined || log === undefined || nodeStates.flatMap(dataBeingWrittenRefusals).length > 0) {
    return undefined;
  }
  const { survivor, candidates } = chooseSurvivor(nodeStates, undefined);
  if (
    candidates.length > 0 &&
    (survivor === undefined || newerSnapshotRefusals(survivor, backups, new Date()).length === 0)
  ) {
    return undefined;
  }
  const [backup] = backups
    .filter(({ clusterId }) => clusterId === log.clusterId)
    .toSorted((a, b) => b.revision - a.revision);
  return backup?.entry !== undefined && backup.entry.index < log.last.index
    ? { node: bestNodeState.node, backup }
    : undefined;
}

/**
 * Explains why the cluster may have acknowledged writes that are missing from this node's files, or returns undefined.
 * A write is acknowledged once a quorum has it. So we can rule out missing writes only if the members with unreachable,
 * lost or incomplete logs are too few for a quorum.
 * @param unreachableNodes the nodes whose agents don't answer.
 */
export function whyLogMayBeIncomplete(
  node: string,
  {
    nodeStates,
    unreachableNodes,
  }: { readonly nodeStates: readonly NodeState[]; readonly unreachableNodes: readonly string[] },
): string | undefined {
  const state = nodeStates.find((other) => other.node === node);
  if (state?.fencedBy !== undefined) return `${node} is fenced: the cluster has gone on without it`;
  const activeStates = nodeStates.filter(
    ({ fencedBy, noEtcd }) => fencedBy === undefined && noEtcd?.reason !== 'etcd-external',
  );
  const voterCounts = possibleVoterCounts(activeStates, unreachableNodes);
  const memberCount = Math.max(...voterCounts);
  const localLog = state && logOf(state, memberCount);
  const otherMembers = activeStates
    .filter((other) => other !== state)
    .map((other) => ({ state: other, log: logOf(other, memberCount) }));
  const localCopy = state?.data?.own;
  // A member started with --force-new-cluster doesn't count as diverged unless it has accepted writes of its own.
  const isForcedWithoutNewWrites = (copy?: MemberDataCopy) =>
    localCopy && copy?.log?.forcedAt !== undefined && isDataSubset(copy, localCopy);
  const divergedStates = activeStates.filter(
    ({ data }) => haveDiverged(localCopy, data?.own) && isForcedWithoutNewWrites(data?.own) !== true,
  );
  if (divergedStates.length > 0) {
    return `${divergedStates.map((other) => other.node).join(', ')} and ${node} have different histories, as after disks were reset`;
  }
  const peers = otherMembers.filter(({ log }) => log !== undefined && log.clusterId === (localLog ?? log).clusterId);
  const newerPeers = peers.filter(
    ({ log }) => log?.hasLostWrites === false && (localLog === undefined || isLater(log.last, localLog.last)),
  );
  if (newerPeers.length > 0) {
    const names = newerPeers.map((other) => other.state.node).join(', ');
    return `there ${localLog === undefined ? 'may be' : 'is'} newer data on ${names} than on ${node}`;
  }
  const votersWithCompleteLog = peers.filter((other) => other.log?.hasLostWrites === false && isVoter(other.state));
  // Count this node's own log only if it is complete and belongs to a voter. In a single-member cluster it always
  // counts, because the salvage checks that log itself.
  const hasCompleteVoterLog = state !== undefined && localLog?.hasLostWrites !== true && isVoter(state);
  const completeLogCount = votersWithCompleteLog.length + (hasCompleteVoterLog || memberCount === 1 ? 1 : 0);
  if (voterCounts.every((size) => size - completeLogCount < quorumSize(size))) return undefined;
  const uncountedNodes = otherMembers
    .filter((other) => !votersWithCompleteLog.includes(other))
    .map((other) => other.state.node);
  const nodesWithoutLog = [...(hasCompleteVoterLog ? [] : [node]), ...uncountedNodes];
  const causes = [
    ...(unreachableNodes.length === 0 ? [] : [`${unreachableNodes.join(', ')} cannot be reached`]),
    ...(nodesWithoutLog.length === 0 ? [] : [`there is no complete log on ${nodesWithoutLog.join(', ')}`]),
    ...(memberCount > activeStates.length + unreachableNodes.length ? ['some members are on no known node'] : []),
  ];
  return `${causes.join(' and ')}: those members may have acknowledged later writes`;
}

/**
 * The possible numbers of voters in the cluster. There can be several, because a lagging member may have an outdated
 * member list.
 */
function possibleVoterCounts(nodeStates: readonly NodeState[], unreachableNodes: readonly string[]): number[] {
  const completeLists = nodeStates.flatMap(({ members }) => (members === undefined ? [] : [members]));
  const memberLists =
    completeLists.length > 0
      ? completeLists
      : collectUnverifiedMemberLists(nodeStates, []).map(({ members }) => members);
  const machineCount =
    nodeStates.filter(({ noEtcd }) => noEtcd?.reason !== 'etcd-not-found').length + unreachableNodes.length;
  return [
    Math.max(1, machineCount),
    ...memberLists.map((members) => members.filter(({ learner }) => learner !== true).length),
  ];
}

/** Only a voter's log shows which writes were acknowledged, because etcd doesn't wait for learners. */
function isVoter({ members, partialMembers, etcd }: NodeState): boolean {
  return (members ?? partialMembers ?? []).find(({ name }) => name === etcd?.name)?.learner !== true;
}
