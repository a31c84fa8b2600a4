/**
 * Decides which members form the cluster. Everything that inspects, saves or changes etcd uses this decision. See
 * DESIGN.md. Pure.
 */
import type { Failure } from '../failure.ts';
import type { NodeState } from '../operation/messages.ts';
import { quorumSize } from '../quorum.ts';
import { isDataSubset, isFromNewerCluster } from './compare-data.ts';
import { memberGroupsOf, type MemberGroup, hasMajority } from './member-groups.ts';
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

export interface FoundCluster extends Common {
  readonly verdict: 'found';
  readonly cluster: MemberGroup;
  readonly quorum: QuorumView;
}

export interface AmbiguousCluster extends Common {
  readonly verdict: 'divided' | 'unknown';
  readonly cluster?: undefined;
  readonly quorum?: undefined;
}

interface Common {
  /** The group that is the cluster, unless the real one is on a node that we couldn't inspect. */
  readonly likeliest: MemberGroup | undefined;
  /** The other groups on which a member responds. */
  readonly others: readonly MemberGroup[];
  /** The other groups that exist only on disks. */
  readonly stopped: readonly MemberGroup[];
  readonly observations: readonly NodeObservation[];
  /** The nodes whose etcd state is unknown, and why. */
  readonly unknown: readonly { readonly node: string; readonly why: string }[];
}

export function buildClusterView(all: readonly NodeObservation[]): ClusterView {
  const observations = firstHand(all).map((observation): NodeObservation =>
    observation.etcd.state === 'answering' && findCloneSourceNode(observation, all) !== undefined
      ? { ...observation, etcd: { state: 'stopped', holds: 'data' } }
      : observation,
  );
  const groups = memberGroupsOf(observations);
  const unknown = observations.flatMap(({ node, etcd }) => (etcd.state === 'unknown' ? [{ node, why: etcd.why }] : []));
  const chosen = chooseAuthoritativeGroup(groups);
  const likeliest = typeof chosen === 'string' ? undefined : chosen;
  const cluster = likeliest?.members.length === 1 && observations.some(mayHoldTheCluster) ? 'unknown' : chosen;
  const rest = groups.filter((group) => group !== cluster);
  const common = {
    likeliest,
    observations,
    unknown,
    others: rest.filter(({ nodes }) => nodes.length > 0),
    stopped: rest.filter(({ nodes }) => nodes.length === 0),
  };
  if (typeof cluster === 'string') return { ...common, verdict: cluster };
  return { ...common, verdict: 'found', cluster, quorum: buildQuorumView(cluster, observations) };
}

/**
 * Ignores second-hand reports (from nodes that run no member) if any member has responded to the agent on its own node.
 */
function firstHand(observations: readonly NodeObservation[]): readonly NodeObservation[] {
  if (!observations.some(({ isRemote, etcd }) => isRemote !== true && etcd.state === 'answering')) return observations;
  return observations.map((each) => (each.isRemote === true ? { ...each, etcd: { state: 'elsewhere' } } : each));
}

/** Whether a node's etcd belongs to the cluster; undefined if unknown. */
export function isNodeInCluster({ cluster, others }: ClusterView, node: string): boolean | undefined {
  const isIn = ({ nodes }: MemberGroup) => nodes.includes(node);
  if (cluster === undefined) return undefined;
  return isIn(cluster) ? true : others.some(isIn) ? false : undefined;
}

/**
 * Whether the real cluster may be on this node, which we couldn't inspect. This matters when a member lists only
 * itself, because that member may have been wiped.
 */
function mayHoldTheCluster({ etcd }: NodeObservation): boolean {
  return etcd.state === 'unknown' || ('holds' in etcd && etcd.holds === 'unread');
}

/** The view for a planner. @param unreached why the agents of the other nodes don't answer. */
export function clusterViewFromStates(
  nodeStates: readonly NodeState[],
  unreached: ReadonlyMap<string, Failure> = new Map(),
): ClusterView {
  const unknown = [...unreached].map(([node, { message: why }]): NodeObservation => ({
    node,
    etcd: { state: 'unknown', why },
  }));
  return buildClusterView([...nodeStates.map(observationFromState), ...unknown]);
}

/** The group whose data a node has. */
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
  readonly needed: number;
  readonly voters: number;
} {
  if (quorum !== undefined) return { ...quorum, voters: quorum.voters.length };
  const counted = observations.filter(({ etcd: { state } }) => state !== 'left-out' && state !== 'elsewhere');
  const needed = quorumSize(counted.length);
  const mayGoOn = counted.filter(({ etcd }) => etcd.state !== 'stopped').length;
  const isLost = counted.length > 0 && mayGoOn < needed && others.length === 0;
  return { state: isLost ? 'lost' : 'unknown', needed, voters: counted.length };
}

/** If it is unclear which members form the cluster, any member with a leader counts, because it may belong to it. */
export function hasQuorumNow({ quorum }: ClusterView, nodeStates: readonly NodeState[]): boolean {
  return quorum === undefined
    ? nodeStates.some(({ status }) => status !== undefined && status.leader !== '0')
    : quorum.state === 'kept';
}

// Chooses the group that is the cluster, or says why only a person can. Pure.

function chooseAuthoritativeGroup(groups: readonly MemberGroup[]): MemberGroup | 'divided' | 'unknown' {
  const listed = groups.filter(({ members }) => members.length > 0);
  const [most, next] = listed
    .filter((group) => isLarge(group) && hasMajority(group))
    .toSorted((one, other) => other.backedBy - one.backedBy);
  if (most !== undefined) return most.backedBy === next?.backedBy ? 'divided' : most;
  if (listed.length === 0) return 'unknown';
  const isOutlined = listed.every(({ copies }) =>
    copies.some(({ writtenAt, log }) => (writtenAt ?? log) !== undefined),
  );
  const [only, ...more] = isOutlined ? byData(listed) : bySize(listed);
  return only === undefined || more.length > 0 ? 'divided' : only;
}

function isLarge({ members }: MemberGroup): boolean {
  return members.length > 1;
}

/** The groups that no other makes unnecessary. */
function byData(groups: readonly MemberGroup[]): MemberGroup[] {
  const ranked = groups.toSorted(
    (one, other) =>
      Number(hasMajority(other)) - Number(hasMajority(one)) ||
      other.holders.length - one.holders.length ||
      other.members.length - one.members.length,
  );
  const holds = (group: MemberGroup, part: MemberGroup) =>
    part.copies.every((copy) => group.copies.some((kept) => isDataSubset(copy, kept)));
  const yieldsTo = (group: MemberGroup, other: MemberGroup) => {
    if (group.copies.every((copy) => other.copies.some((older) => isFromNewerCluster(copy, older)))) return true;
    if (!holds(other, group)) return false;
    if (holds(group, other)) return ranked.indexOf(other) < ranked.indexOf(group);
    // Somebody has restored or forced a group that serves older data, and may want exactly that.
    return !hasMajority(group) || hasMajority(other);
  };
  return ranked.filter((group) => !ranked.some((other) => other !== group && yieldsTo(group, other)));
}

/** Without the disks: the group with the most members, and any that has more data. A wiped node's cluster has less. */
function bySize(groups: readonly MemberGroup[]): readonly MemberGroup[] {
  const [largest] = groups
    .filter(isLarge)
    .toSorted((one, other) => other.members.length - one.members.length || other.revision - one.revision);
  return largest === undefined
    ? groups
    : groups.filter((group) => group === largest || group.revision > largest.revision);
}
