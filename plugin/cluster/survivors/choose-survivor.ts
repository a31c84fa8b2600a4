/** Chooses the member to recover the cluster from, or explains why there is none. Pure. */
import { inLines, type Message } from '../../../core/base/errors/advice.ts';
import { mayShareRaftHistory } from '../../../core/cluster/view/compare-data.ts';
import {
  isAccidentalGroup,
  isLeftoverGroup,
  isNewerGroup,
  type MemberGroup,
} from '../../../core/cluster/view/member-groups.ts';
import { type ClusterView, clusterViewFromStates, memberGroupOfNode } from '../../../core/cluster/view/view.ts';
import { advise, refusalFailure, type Failure } from '../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import { failureFromRecord } from '../../../core/base/protocol/failure-record.ts';
import { compareLogFreshness, lastCommittedEntry, lastRaftLogEntry, rankSurvivors, type Survivor } from './rank.ts';

/** A node whose member could continue alone. */
export interface SurvivorCandidate extends Survivor {
  readonly nodeState: NodeState;
}

export interface SurvivorChoice {
  /** Best first, including the chosen one. All belong to the same cluster. */
  readonly candidates: readonly SurvivorCandidate[];
  readonly survivor: SurvivorCandidate | undefined;
  readonly refusals: readonly Failure[];
}

/**
 * @param nodeStates the nodes that may take part.
 * @param unreachableNodes why the other nodes can't take part.
 */
export function chooseSurvivor(
  nodeStates: readonly NodeState[],
  requestedNode: string | undefined,
  unreachableNodes: ReadonlyMap<string, Failure> = new Map(),
): SurvivorChoice {
  const allCandidates = nodeStates.flatMap((nodeState) => candidateOf(nodeState) ?? []);
  if (allCandidates.length === 0) {
    return { candidates: [], survivor: undefined, refusals: [noSurvivorFailure(nodeStates, unreachableNodes)] };
  }
  const requestedCandidate = allCandidates.find(({ node }) => node === requestedNode);
  if (requestedNode !== undefined && requestedCandidate === undefined) {
    return {
      candidates: rankSurvivors(allCandidates),
      survivor: undefined,
      refusals: [notASurvivorFailure(requestedNode, nodeStates)],
    };
  }
  const candidates = rankSurvivors(candidatesOfOneCluster(allCandidates, requestedCandidate, nodeStates));
  if (candidates.length === 0) {
    return {
      candidates: rankSurvivors(allCandidates),
      survivor: undefined,
      refusals: [clustersDifferFailure(nodeStates)],
    };
  }
  const [bestCandidate] = candidates;
  const survivor = requestedCandidate ?? bestCandidate;
  const isWorse =
    survivor !== undefined &&
    bestCandidate !== undefined &&
    compareLogFreshness(candidates)(survivor, bestCandidate) > 0;
  return { candidates, survivor, refusals: isWorse ? [notBestSurvivorFailure(survivor, bestCandidate)] : [] };
}

/**
 * The candidates that share the requested candidate's history, or the cluster's history if none was requested. Empty if
 * it is unclear which members form the cluster.
 */
function candidatesOfOneCluster(
  allCandidates: readonly SurvivorCandidate[],
  requestedCandidate: SurvivorCandidate | undefined,
  nodeStates: readonly NodeState[],
): SurvivorCandidate[] {
  if (allCandidates.every(({ nodeState }) => nodeState.data !== undefined)) {
    const view = clusterViewFromStates(nodeStates.filter(({ data }) => data !== undefined));
    const group =
      requestedCandidate === undefined
        ? originalGroup(view, allCandidates)
        : memberGroupOfNode(requestedCandidate.node, view);
    return allCandidates.filter(({ node }) => group?.holders.includes(node));
  }
  // A candidate's files couldn't be read, so we can't compare histories. Compare cluster IDs instead.
  const clusterId = requestedCandidate?.raft.clusterId ?? largestClusterId(allCandidates);
  return allCandidates.filter(({ raft }) => raft.clusterId === clusterId);
}

/**
 * The group with the cluster's original data. Members that started empty may have formed a majority, and so count as
 * the cluster, but a recovery must not build on them. Undefined if it is unclear which group has that data.
 */
function originalGroup(view: ClusterView, candidates: readonly SurvivorCandidate[]): MemberGroup | undefined {
  const { cluster } = view;
  if (cluster === undefined) return undefined;
  const installedUid = candidates[0]?.nodeState.installedUid;
  const olderGroups = [...view.others, ...view.stopped]
    .filter((group) => isNewerGroup(cluster, group) && !isLeftoverGroup(group, cluster, installedUid))
    .filter((group) => candidates.some(({ node }) => group.holders.includes(node)));
  if (olderGroups.length === 0) return cluster;
  const oldestGroups = olderGroups.filter((group) => !olderGroups.some((other) => isNewerGroup(group, other)));
  const [oldest, ...rivals] = oldestGroups;
  return oldest !== undefined && rivals.length === 0 && isAccidentalGroup(cluster, oldest, installedUid)
    ? oldest
    : undefined;
}

/**
 * Whether the nodes' data is known to come from separately founded clusters. Members that started empty may have the old
 * IDs, but their quorum, log and revision say nothing about the old cluster.
 */
export function haveOtherHistories({ data }: NodeState, { data: otherData }: NodeState): boolean {
  return data?.own !== undefined && otherData?.own !== undefined && !mayShareRaftHistory(data.own, otherData.own);
}

/**
 * Undefined unless the node holds a voter's data. Learners are excluded because they may be far behind without anyone
 * noticing.
 */
function candidateOf(nodeState: NodeState): SurvivorCandidate | undefined {
  const { node, raft, members = [] } = nodeState;
  if (raft === undefined) return undefined;
  const localMember = members.find(({ id }) => id === raft.memberId);
  return localMember === undefined || localMember.learner === true ? undefined : { node, raft, nodeState };
}

/**
 * The ID of the cluster with the most known members. There may be several, since a wiped node can start a cluster of
 * its own. Undefined on a tie.
 */
function largestClusterId(candidates: readonly SurvivorCandidate[]): string | undefined {
  const sizesByClusterId = new Map<string, number>();
  for (const { raft, nodeState } of candidates) {
    sizesByClusterId.set(
      raft.clusterId,
      Math.max(sizesByClusterId.get(raft.clusterId) ?? 0, nodeState.members?.length ?? 0),
    );
  }
  const [first, second] = [...sizesByClusterId].sort(([, a], [, b]) => b - a);
  return first !== undefined && first[1] !== second?.[1] ? first[0] : undefined;
}

function noSurvivorFailure(nodeStates: readonly NodeState[], unreachableNodes: ReadonlyMap<string, Failure>): Failure {
  const unreachableReasons = [...unreachableNodes].map(([node, { what, why }]) => `${node}: ${why ?? what}`);
  return refusalFailure({
    reason: 'no-survivor',
    what:
      unreachableReasons.length === 0 ? 'no member has usable data' : 'no member that could be reached has usable data',
    why: [...nodeStates.map(whyNotCandidate), ...unreachableReasons].join('\n') || 'no agent answers',
    next: inLines(adviceWithoutSurvivor(nodeStates)),
  });
}

/**
 * Advice for when no member has usable data. Doesn't suggest a restore if some data merely couldn't be read, because
 * that data may be intact.
 */
function adviceWithoutSurvivor(nodeStates: readonly NodeState[]): Message[] {
  const unreadableStates = nodeStates.filter(({ noEtcd }) => noEtcd !== undefined && noEtcd.reason !== 'etcd-external');
  if (unreadableStates.length > 0) {
    return [
      advise`the data on ${unreadableStates.map(({ node }) => node).join(', ')} may be sound, so find out why etcd is down: $ kubectl etcd doctor`,
    ];
  }
  return [
    ...(nodeStates.some(({ noRaft, places }) => noRaft !== undefined && places?.hasMember === true)
      ? [advise`see what the damaged files still hold: $ kubectl etcd salvage --restore --dry-run`]
      : []),
    ...intactDatabaseAdvice(nodeStates),
    advise`bring back the agent on a node that has data; or restore the newest snapshot: $ kubectl etcd restore SNAPSHOT`,
  ];
}

/** Advice for members that can't start although their database is intact, newest first. */
export function intactDatabaseAdvice(nodeStates: readonly NodeState[]): Message[] {
  return nodeStates
    .flatMap(({ node, remains, fencedBy }) =>
      remains?.database === undefined || fencedBy !== undefined ? [] : [{ node, ...remains.database }],
    )
    .toSorted((a, b) => b.revision - a.revision)
    .map(
      ({ node, file, revision }) =>
        advise`the database on ${node} is sound up to revision ${revision}; to use it and lose later writes, on ${node}: $ kubectl-etcd restore ${file}`,
    );
}

function whyNotCandidate(nodeState: NodeState): string {
  const { node, raft, noRaft, noEtcd } = nodeState;
  const failureRecord = noRaft ?? noEtcd;
  if (failureRecord !== undefined) return failureFromRecord(failureRecord, node).message;
  if (raft === undefined) return `${node}: its data is unknown`;
  return `${node}: it has no vote in its cluster`;
}

function notASurvivorFailure(requestedNode: string, nodeStates: readonly NodeState[]): Failure {
  const nodeState = nodeStates.find(({ node }) => node === requestedNode);
  return refusalFailure({
    reason: 'not-a-survivor',
    node: requestedNode,
    what: 'the cluster cannot be rebuilt from this node',
    why: nodeState === undefined ? 'its agent does not answer, or it is fenced' : whyNotCandidate(nodeState),
    next: 'omit --node: the most up-to-date node is chosen',
  });
}

function notBestSurvivorFailure({ node, raft }: SurvivorCandidate, bestCandidate: SurvivorCandidate): Failure {
  const missingEntryCount = lastCommittedEntry(bestCandidate.raft) - lastRaftLogEntry(raft).index;
  const lossDescription =
    missingEntryCount > 0 ? `${missingEntryCount} committed entries` : 'entries that may have been acknowledged';
  const describeLogEnd = ({ lastEntry }: SurvivorCandidate['raft']) =>
    lastEntry === undefined ? 'cannot be read' : `ends at entry ${lastEntry.index} of term ${lastEntry.term}`;
  return refusalFailure({
    reason: 'not-the-best-survivor',
    node,
    what: `this node lacks data that ${bestCandidate.node} has: ${lossDescription} would be lost`,
    why: `the log of ${node} ${describeLogEnd(raft)}, the log of ${bestCandidate.node} ${describeLogEnd(bestCandidate.raft)}`,
    next: `use --node ${bestCandidate.node}, or omit --node`,
  });
}

function clustersDifferFailure(nodeStates: readonly NodeState[]): Failure {
  return refusalFailure({
    reason: 'clusters-differ',
    what: 'the nodes have data of different clusters, and it is unclear which to use',
    why: nodeStates
      .map((state) =>
        state.raft === undefined
          ? whyNotCandidate(state)
          : `${state.node}: cluster ${state.raft.clusterId}, revision ${state.raft.revision}`,
      )
      .join('\n'),
    next: advise`to see which cluster each node belongs to: $ kubectl etcd doctor; then run this command again with --node NODE`,
  });
}
