/**
 * Decides which members form the cluster. Everything that inspects, saves or changes etcd uses this decision. See
 * DESIGN.md. Pure.
 */
import type { Failure } from '../../base/errors/failure.ts';
import type { NodeState } from '../operation/messages.ts';
import { quorumSize } from './majority.ts';
import { isDataSubset } from './compare-data.ts';
import { memberGroupsOf, type MemberGroup, hasMajority, isAccidentalGroup, isLeftoverGroup } from './member-groups.ts';
import { findCloneSourceNode } from './node-of-member.ts';
import type { NodeObservation } from './observation.ts';
import { buildQuorumView, type QuorumView, type QuorumState } from './quorum.ts';
import { observationFromState } from './read-observation.ts';

/**
 * - `found`: `cluster` is the cluster; `others` have split off or were removed.
 * - `divided`: there are several clusters, and the user must choose the right one.
 * - `unknown`: no etcd responds, or a single member lists only itself while the real cluster may be on nodes whose
 *   state is unknown.
 */
export type ClusterView = FoundCluster | AmbiguousCluster;

export interface FoundCluster extends ClusterViewBase {
  readonly verdict: 'found';
  readonly cluster: MemberGroup;
  readonly quorum: QuorumView;
}

export interface AmbiguousCluster extends ClusterViewBase {
  readonly verdict: 'divided' | 'unknown';
  readonly cluster?: undefined;
  readonly quorum?: undefined;
}

interface ClusterViewBase {
  /** The group that is most likely the cluster. The real cluster could still be on a node that we couldn't inspect. */
  readonly likeliest: MemberGroup | undefined;
  /** The other groups that have at least one responding member. */
  readonly others: readonly MemberGroup[];
  /** The other groups that exist only on disks. */
  readonly stopped: readonly MemberGroup[];
  readonly observations: readonly NodeObservation[];
  /** The nodes whose etcd state is unknown, and why. */
  readonly unknown: readonly { readonly node: string; readonly why: string }[];
}

/** @param installedUid the kube-system UID of the cluster that the agents were installed for, if known. */
export function buildClusterView(allObservations: readonly NodeObservation[], installedUid?: string): ClusterView {
  const observations = preferDirectObservations(allObservations).map((observation): NodeObservation =>
    observation.etcd.state === 'answering' && findCloneSourceNode(observation, allObservations) !== undefined
      ? { ...observation, etcd: { state: 'stopped', holds: 'data' } }
      : observation,
  );
  const groups = memberGroupsOf(observations);
  const unknownNodes = observations.flatMap(({ node, etcd }) =>
    etcd.state === 'unknown' ? [{ node, why: etcd.why }] : [],
  );
  const choice = chooseAuthoritativeGroup(groups, installedUid);
  const likeliest = typeof choice === 'string' ? undefined : choice;
  const cluster = likeliest?.members.length === 1 && observations.some(mayHoldCluster) ? 'unknown' : choice;
  const otherGroups = groups.filter((group) => group !== cluster);
  const commonFields = {
    likeliest,
    observations,
    unknown: unknownNodes,
    others: otherGroups.filter(({ nodes }) => nodes.length > 0),
    stopped: otherGroups.filter(({ nodes }) => nodes.length === 0),
  };
  if (typeof cluster === 'string') return { ...commonFields, verdict: cluster };
  return { ...commonFields, verdict: 'found', cluster, quorum: buildQuorumView(cluster, observations) };
}

/**
 * Ignores second-hand reports (from nodes that run no member) if any member has responded to the agent on its own node.
 */
function preferDirectObservations(observations: readonly NodeObservation[]): readonly NodeObservation[] {
  if (!observations.some(({ isRemote, etcd }) => isRemote !== true && etcd.state === 'answering')) return observations;
  return observations.map((observation) =>
    observation.isRemote === true ? { ...observation, etcd: { state: 'elsewhere' } } : observation,
  );
}

/** Whether a node's etcd belongs to the cluster; undefined if unknown. */
export function isNodeInCluster({ cluster, others }: ClusterView, node: string): boolean | undefined {
  const containsNode = ({ nodes }: MemberGroup) => nodes.includes(node);
  if (cluster === undefined) return undefined;
  if (containsNode(cluster)) return true;
  return others.some(containsNode) ? false : undefined;
}

/**
 * Whether the real cluster may be on this node, which we couldn't inspect. This matters when a member lists only
 * itself, because that member may have been wiped.
 */
function mayHoldCluster({ etcd }: NodeObservation): boolean {
  return etcd.state === 'unknown' || ('holds' in etcd && etcd.holds === 'unread');
}

/**
 * Builds the cluster view from the node states that planners use.
 * @param unreachableNodes the connection failure of each node whose agent didn't respond.
 */
export function clusterViewFromStates(
  nodeStates: readonly NodeState[],
  unreachableNodes: ReadonlyMap<string, Failure> = new Map(),
): ClusterView {
  const unknownObservations = [...unreachableNodes].map(([node, { message: why }]): NodeObservation => ({
    node,
    etcd: { state: 'unknown', why },
  }));
  return buildClusterView(
    [...nodeStates.map(observationFromState), ...unknownObservations],
    nodeStates[0]?.installedUid,
  );
}

/** Finds the member group that this node's data belongs to. */
export function memberGroupOfNode(node: string, { cluster, others, stopped }: ClusterView): MemberGroup | undefined {
  return [cluster, ...others, ...stopped].find((group) => group?.holders.includes(node));
}

/** Whether there are members, but it is unclear which of them form the cluster. */
export function isClusterAmbiguous({ verdict, others }: ClusterView): boolean {
  return verdict === 'divided' || (verdict === 'unknown' && others.length > 0);
}

/** The verdict on the quorum. Without a member list, every node counts as a voter unless it is known to have no member. */
export function quorumOf({ quorum, observations, others }: ClusterView): {
  readonly state: QuorumState;
  readonly quorumSize: number;
  readonly voters: number;
} {
  if (quorum !== undefined) return { ...quorum, voters: quorum.voters.length };
  const voters = observations.filter(({ etcd: { state } }) => state !== 'left-out' && state !== 'elsewhere');
  const requiredVotes = quorumSize(voters.length);
  const possibleVoterCount = voters.filter(({ etcd }) => etcd.state !== 'stopped' && etcd.state !== 'bare').length;
  const isLost = voters.length > 0 && possibleVoterCount < requiredVotes && others.length === 0;
  return { state: isLost ? 'lost' : 'unknown', quorumSize: requiredVotes, voters: voters.length };
}

/**
 * Whether the cluster has quorum. If it is unclear which members form the cluster, returns true if any member has a
 * leader, because that member may belong to the real cluster.
 */
export function hasQuorumNow({ quorum }: ClusterView, nodeStates: readonly NodeState[]): boolean {
  return quorum === undefined
    ? nodeStates.some(({ status }) => status !== undefined && status.leader !== '0')
    : quorum.state === 'kept';
}

// Chooses the group that is the cluster. Returns `divided` or `unknown` if there is no clear choice.

function chooseAuthoritativeGroup(
  groups: readonly MemberGroup[],
  installedUid: string | undefined,
): MemberGroup | 'divided' | 'unknown' {
  const leftovers = groups.filter((group) => groups.some((other) => isLeftoverGroup(group, other, installedUid)));
  const choice = chooseAmong(
    groups.filter((group) => group.members.length > 0 && !leftovers.includes(group)),
    installedUid,
  );
  // Somebody may have brought back an earlier cluster on purpose, if it serves and the agents' cluster doesn't.
  return typeof choice !== 'string' && !hasMajority(choice) && leftovers.some(hasMajority) ? 'divided' : choice;
}

function chooseAmong(
  candidates: readonly MemberGroup[],
  installedUid: string | undefined,
): MemberGroup | 'divided' | 'unknown' {
  const [strongestGroup, runnerUp] = candidates
    .filter((group) => hasSeveralMembers(group) && hasMajority(group))
    .toSorted((a, b) => b.backedBy - a.backedBy);
  if (strongestGroup !== undefined) return strongestGroup.backedBy === runnerUp?.backedBy ? 'divided' : strongestGroup;
  if (candidates.length === 0) return 'unknown';
  const hasDiskData = candidates.every(({ copies }) =>
    copies.some(({ writtenAt, log }) => (writtenAt ?? log) !== undefined),
  );
  const [winner, ...rivals] = hasDiskData ? candidatesByData(candidates, installedUid) : candidatesBySize(candidates);
  return winner === undefined || rivals.length > 0 ? 'divided' : winner;
}

function hasSeveralMembers({ members }: MemberGroup): boolean {
  return members.length > 1;
}

/** The groups whose data no other group supersedes. */
function candidatesByData(groups: readonly MemberGroup[], installedUid: string | undefined): MemberGroup[] {
  const rankedGroups = groups.toSorted(
    (a, b) =>
      Number(hasMajority(b)) - Number(hasMajority(a)) ||
      b.holders.length - a.holders.length ||
      b.members.length - a.members.length,
  );
  const containsDataOf = (group: MemberGroup, subset: MemberGroup) =>
    subset.copies.every((copy) => group.copies.some((keptCopy) => isDataSubset(copy, keptCopy)));
  const yieldsTo = (group: MemberGroup, other: MemberGroup) => {
    if (isAccidentalGroup(group, other, installedUid)) return true;
    if (!containsDataOf(other, group)) return false;
    if (containsDataOf(group, other)) return rankedGroups.indexOf(other) < rankedGroups.indexOf(group);
    // A group that has a majority doesn't yield to newer data in a group without one. Someone has restored or forced
    // that group, and may have chosen the older data on purpose.
    return !hasMajority(group) || hasMajority(other);
  };
  return rankedGroups.filter((group) => !rankedGroups.some((other) => other !== group && yieldsTo(group, other)));
}

/**
 * The fallback if the disks weren't read. Returns the group with the most members, plus any group at a higher revision.
 * This excludes a cluster started by a wiped node, whose revision is lower.
 */
function candidatesBySize(groups: readonly MemberGroup[]): readonly MemberGroup[] {
  const [largestGroup] = groups
    .filter(hasSeveralMembers)
    .toSorted((a, b) => b.members.length - a.members.length || b.revision - a.revision);
  return largestGroup === undefined
    ? groups
    : groups.filter((group) => group === largestGroup || group.revision > largestGroup.revision);
}
