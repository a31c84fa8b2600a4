/** Combines the inspections of individual nodes into facts about the cluster. Pure. */
import type { MemberGroup } from '../../core/cluster-view/member-groups.ts';
import { nodeOfMember } from '../../core/cluster-view/node-of-member.ts';
import type { NodeObservation } from '../../core/cluster-view/observation.ts';
import type { QuorumState, VoterState } from '../../core/cluster-view/quorum.ts';
import { observationFromDetails, nodeDataFromState, withDiskData } from '../../core/cluster-view/read-observation.ts';
import { buildClusterView, type ClusterView, quorumOf } from '../../core/cluster-view/view.ts';
import { compareNames } from '../../core/compare-names.ts';
import { Failure } from '../../core/failure.ts';
import type { NodeDetails } from '../../core/protocol/inspection.ts';
import type { ListedMember, MemberStatus } from '../../core/protocol/messages.ts';
import type { Inspection, InspectedNode } from './inspection.ts';
import { markFencedNodes } from './left-out.ts';

/** A node whose agent answered. */
export type ReachableNode = InspectedNode & { readonly details: NodeDetails };

export interface MemberObservation extends ListedMember {
  /** Undefined if the member isn't on any known node. */
  readonly node: string | undefined;
  readonly started: boolean;
  /** Undefined if no agent got an answer from the member. */
  readonly status: MemberStatus | undefined;
  /** Whether the member is voting, as far as we know; undefined for a learner. */
  readonly standing: VoterState | undefined;
}

export interface ClusterFacts {
  readonly view: ClusterView;
  /** Undefined if it is unclear which members form the cluster. */
  readonly main: MemberGroup | undefined;
  readonly members: readonly MemberObservation[];
  /** Nodes whose etcd answers and belongs to the cluster. */
  readonly answering: readonly ReachableNode[];
  readonly voters: number;
  readonly needed: number;
  /** Voters that answer, if only to their peers. */
  readonly alive: number;
  /** Voters that answer and know a leader. */
  readonly voting: number;
  readonly quorum: QuorumState;
}

export function reachableNodes({ nodes }: Pick<Inspection, 'nodes'>): ReachableNode[] {
  return nodes.filter((node): node is ReachableNode => !(node.details instanceof Failure));
}

const computed = new WeakMap<Inspection, ClusterFacts>();

export function deriveClusterFacts(inspection: Inspection): ClusterFacts {
  const facts = computed.get(inspection) ?? computeFacts(inspection);
  computed.set(inspection, facts);
  return facts;
}

function computeFacts(inspection: Inspection): ClusterFacts {
  const { nodes, dead = [] } = inspection;
  const states = nodes.map(({ access }) => access);
  const observations = markFencedNodes(
    nodes.map((node) => observationOf(node, dead)),
    states,
  );
  const view = buildClusterView(observations);
  const { cluster: main, quorum } = view;
  if (main === undefined) {
    const { state, ...counted } = quorumOf(view);
    const common = { view, main, members: [], answering: [], alive: 0, voting: 0 };
    // The repairs for a lost quorum must wait until the user has chosen one of the clusters.
    return { ...common, ...counted, quorum: view.verdict === 'divided' ? 'unknown' : state };
  }
  const members = main.members
    .map(({ learner = false, clientUrls = [], ...member }): MemberObservation => {
      const listed = { ...member, learner, clientUrls: [...clientUrls], peerUrls: [...member.peerUrls] };
      const { status } = member;
      const standing = quorum.voters.find(({ id }) => id === member.id)?.standing;
      const own = reachableNodes(inspection).find(
        ({ name, details }) => main.nodes.includes(name) && details.member?.memberId === member.id,
      );
      const node = own?.name ?? nodeOfMember(listed, observations);
      return { ...listed, node, started: member.name !== '' || status !== undefined, status, standing };
    })
    .sort(byName);
  const voters = members.filter(({ learner }) => !learner);
  return {
    view,
    main,
    members,
    voters: voters.length,
    needed: quorum.needed,
    quorum: quorum.state,
    answering: reachableNodes(inspection).filter(({ name }) => main.nodes.includes(name)),
    alive: voters.filter(({ standing }) => standing === 'voting' || standing === 'leaderless').length,
    voting: voters.filter(({ standing }) => standing === 'voting').length,
  };
}

/**
 * Summarizes a node. Includes what the other members told this node's agent, because a member may be healthy even
 * though the agent on its node doesn't answer.
 */
function observationOf(
  { name, addresses, details, seen, data, state }: InspectedNode,
  dead: readonly string[],
): NodeObservation {
  if (details instanceof Failure && dead.includes(name))
    return { node: name, addresses, etcd: { state: 'stopped', holds: 'nothing' } };
  const observation = withDiskData(
    { ...observationFromDetails(name, details), addresses },
    data ?? (state && nodeDataFromState(state)),
  );
  const { etcd } = observation;
  const isOwn = seen !== undefined && !(seen instanceof Failure) && etcd.state === 'answering';
  return isOwn && seen.memberId === etcd.memberId
    ? { ...observation, etcd: { ...etcd, members: seen.members } }
    : observation;
}

/** At this share of its quota, a database is about to raise the NOSPACE alarm. */
const fullShare = 0.9;

export function isDatabaseNearQuota({ details: { etcd, member } }: ReachableNode): boolean {
  return etcd !== undefined && member !== undefined && member.status.dbSizeBytes >= fullShare * etcd.quotaBytes;
}

/** etcd sorts members by ID, which means nothing to users. */
function byName(one: MemberObservation, other: MemberObservation): number {
  return compareNames(memberDisplayName(one), memberDisplayName(other));
}

/** A member's display name: its node, else its name, else its ID. */
export function memberDisplayName({ node, name, id }: Pick<MemberObservation, 'node' | 'name' | 'id'>): string {
  return node ?? (name === '' ? id : name);
}

/** Nodes that a snapshot can be taken from now, highest applied index first. */
export function snapshotSourceNodes({ answering }: ClusterFacts): string[] {
  const applied = ({ details }: ReachableNode) => details.member?.status.raftAppliedIndex ?? 0;
  return answering
    .filter(({ details }) => details.member?.status.learner !== true)
    .toSorted((one, other) => applied(other) - applied(one))
    .map(({ name }) => name);
}

/** Describes how many more members the cluster can lose without losing quorum. */
export function faultToleranceText({ voting: seen, voters, needed }: ClusterFacts): string {
  // A confirmed read proves a quorum, even if some of its voters didn't answer us.
  const voting = Math.max(seen, needed);
  const margin = voting === needed ? 'losing another member loses quorum' : `${voting - needed} more may be lost`;
  return `quorum is intact (${voting} of ${voters}): don't recover or restore; ${margin}`;
}

/**
 * The machines that don't answer, and that the user hasn't declared dead. A machine that was off when the agents were
 * installed is known only by its member's name.
 */
export function unreachableNodesNotMarkedDead(inspection: Inspection): string[] {
  const { nodes, dead = [] } = inspection;
  const withoutNode = deriveClusterFacts(inspection).members.filter(
    ({ node, name, status, learner }) => node === undefined && name !== '' && status === undefined && !learner,
  );
  return [...nodes.filter(({ details }) => details instanceof Failure), ...withoutNode]
    .map(({ name }) => name)
    .filter((name) => !dead.includes(name));
}
