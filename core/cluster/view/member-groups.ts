/** Groups members by the cluster that they claim to belong to. Pure. */
import type { MemberStatus } from '../../base/protocol/messages.ts';
import type { MemberDataCopy } from '../../base/protocol/node-data.ts';
import { quorumSize } from './majority.ts';
import { isFromNewerCluster, isLeftover, mayBeLeftover, mayShareRaftHistory } from './compare-data.ts';
import { nodeOfMember } from './node-of-member.ts';
import type { KnownMember, Membership, NodeObservation } from './observation.ts';

/** A group of members that all claim to belong to the same cluster. */
export interface MemberGroup {
  readonly clusterId: string;
  /** The nodes whose etcd responds as a member of this group. */
  readonly nodes: readonly string[];
  /** The nodes that have this group's data, whether or not their etcd responds. */
  readonly holders: readonly string[];
  /** The holders' data, newest first. Empty if the disks weren't read. */
  readonly copies: readonly NodeDataCopy[];
  /** The member list of the most up-to-date member, with each member's status as reported by any agent. */
  readonly members: readonly KnownMember[];
  /** The highest revision among the members. */
  readonly revision: number;
  /** Like `revision`, but without estimates from the logs of stopped members. */
  readonly knownRevision: number;
  /**
   * How many voters support this member list: the voters that respond as members of this group, or the quorum that
   * confirmed a read.
   */
  readonly backedBy: number;
}

export type NodeDataCopy = MemberDataCopy & { readonly node: string };

/** A member's view of its cluster, taken from its response or, if it doesn't respond, from its files. */
interface MembershipClaim extends Omit<Membership, 'clusterId'> {
  readonly node: string;
  readonly clusterId: string | undefined;
  readonly status?: MemberStatus;
  /** Set if the member runs on another machine, so that several nodes may report on it. */
  readonly isRemote?: boolean | undefined;
  readonly copy: MemberDataCopy | undefined;
}

export function memberGroupsOf(observations: readonly NodeObservation[]): MemberGroup[] {
  const liveClaims = observations.flatMap(({ node, etcd, data, isRemote }): MembershipClaim[] =>
    etcd.state === 'answering' ? [{ ...etcd, node, isRemote, copy: data?.own }] : [],
  );
  const groups = groupClaims(liveClaims);
  // Add each claim that was read from files to a single group. Files may be stale or incomplete, so such a claim must
  // never merge two groups.
  for (const claim of observations
    .flatMap((observation) => claimFromFiles(observation, observations))
    .sort(byProgress)) {
    const group = groups.find(
      (candidateGroup) =>
        candidateGroup.some((other) => listEachOther(claim, other)) &&
        candidateGroup.every((other) => isSameCluster(claim, other)),
    );
    if (group === undefined) groups.push([claim]);
    else group.push(claim);
  }
  return groups.map((group) =>
    buildMemberGroup(
      group,
      liveClaims.filter(({ clusterId }) => clusterId === group[0]?.clusterId),
    ),
  );
}

function claimFromFiles(
  { node, etcd, data }: NodeObservation,
  observations: readonly NodeObservation[],
): MembershipClaim[] {
  const copy = data?.own;
  if (copy === undefined || !('holds' in etcd)) return [];
  const members = (copy.members ?? [])
    .filter(({ id }) => !copy.removed.includes(id))
    // Fill in missing names where possible. An empty name would mean that the member has never started, but a started
    // member's name may be recorded only in the log.
    .map((member) => ({
      ...member,
      name: member.name || (nodeOfMember(member, observations) ?? (copy.log === undefined ? member.id : '')),
    }));
  const memberId = copy.memberId ?? members.find((member) => nodeOfMember(member, observations) === node)?.id;
  return memberId === undefined ? [] : [{ node, clusterId: copy.clusterId, memberId, members, copy }];
}

/**
 * Sorts members by raft progress, most advanced first. Members that respond come before those known only from their
 * files.
 */
function byProgress(a: MembershipClaim, b: MembershipClaim): number {
  const rank = ({ status, copy }: MembershipClaim) => {
    if (status === undefined) return Number(copy?.lastEntry !== undefined);
    return status.leader === '0' ? 2 : 3;
  };
  const raftIndexOf = ({ status, copy }: MembershipClaim) =>
    status?.raftAppliedIndex ?? copy?.lastEntry?.index ?? copy?.appliedIndex ?? 0;
  return rank(b) - rank(a) || raftIndexOf(b) - raftIndexOf(a);
}

function isSameCluster(a: MembershipClaim, b: MembershipClaim): boolean {
  if (a.status !== undefined && b.status !== undefined) return a.clusterId === b.clusterId;
  if (a.copy !== undefined && b.copy !== undefined) return mayShareRaftHistory(a.copy, b.copy);
  return (a.clusterId ?? b.clusterId) === (b.clusterId ?? a.clusterId);
}

export function votersOf({ members }: Pick<MemberGroup, 'members'>): readonly KnownMember[] {
  return members.filter(({ learner }) => learner !== true);
}

/** Whether the group started empty, while the other has an earlier cluster's data. False if the disks weren't read. */
export function isNewerGroup({ copies }: MemberGroup, other: MemberGroup): boolean {
  return copies.length > 0 && copies.every((copy) => other.copies.some((older) => isFromNewerCluster(copy, older)));
}

/** Whether the group started empty by accident, so that the other group's earlier data is wanted back. */
export function isAccidentalGroup(group: MemberGroup, other: MemberGroup, installedUid: string | undefined): boolean {
  const isWantedBack = (older: MemberDataCopy) =>
    group.copies.every((copy) => !mayBeLeftover(older, copy, installedUid));
  return isNewerGroup(group, other) && other.copies.some(isWantedBack);
}

/** Whether the group is left over from before the other one, which the agents were installed for. */
export function isLeftoverGroup(
  { copies }: MemberGroup,
  other: MemberGroup,
  installedUid: string | undefined,
): boolean {
  return (
    copies.length > 0 && copies.every((copy) => other.copies.some((current) => isLeftover(copy, current, installedUid)))
  );
}

export function hasMajority(group: MemberGroup): boolean {
  return group.backedBy >= quorumSize(votersOf(group).length);
}

/**
 * Groups members that list each other. Cluster IDs aren't enough: kubeadm's first node gets the same ID again after a
 * wipe, and --force-new-cluster keeps the ID.
 */
function groupClaims(claims: readonly MembershipClaim[]): MembershipClaim[][] {
  let groups: MembershipClaim[][] = [];
  for (const claim of claims) {
    const matchingGroups = groups.filter((group) =>
      group.some((other) => isSameCluster(claim, other) && listEachOther(claim, other)),
    );
    groups = [...groups.filter((group) => !matchingGroups.includes(group)), [...matchingGroups.flat(), claim]];
  }
  return groups;
}

function listEachOther(a: MembershipClaim, b: MembershipClaim): boolean {
  // A member that lists only itself is a separate cluster, even if another node has the same member ID. Duplicate IDs
  // occur when data is copied, or when a snapshot is restored with etcdutl's default flags on several nodes.
  const isAlone = a.members.length === 1 || b.members.length === 1;
  const isSameProcess = a.isRemote === true && b.isRemote === true && a.members.length === b.members.length;
  if (a.memberId === b.memberId && isAlone && !isSameProcess) return false;
  // A learner returns no member list, so it only has to appear in the other member's list.
  const listsMember = ({ members }: MembershipClaim, { memberId }: MembershipClaim) =>
    members.length === 0 || members.some(({ id }) => id === memberId);
  return a.members.length + b.members.length > 0 && listsMember(a, b) && listsMember(b, a);
}

function buildMemberGroup(
  claims: readonly MembershipClaim[],
  sameClusterIdClaims: readonly MembershipClaim[],
): MemberGroup {
  // A member's own response overrides what others report about it.
  const hasResponded = (id: string) => sameClusterIdClaims.some(({ memberId }) => memberId === id);
  const reportedMembers = claims.flatMap(({ members }) => members).filter(({ id }) => !hasResponded(id));
  const statusOf = (id: string) =>
    claims.find(({ memberId }) => memberId === id)?.status ??
    reportedMembers.find((member) => member.id === id && member.status !== undefined)?.status;
  const members = (authoritativeClaim(claims)?.members ?? []).map((member) => ({
    ...member,
    status: statusOf(member.id),
  }));
  const voters = votersOf({ members });
  const statuses = voters.flatMap(({ status }) => status ?? []);
  // A confirmed read proves that a quorum exists, but voters that claim to belong to another cluster can't be part of
  // it.
  const possibleVoterCount = voters.filter(({ id, status }) => status !== undefined || !hasResponded(id)).length;
  const confirmedVoterCount = statuses.some(({ readMs }) => readMs !== undefined)
    ? Math.min(possibleVoterCount, quorumSize(voters.length))
    : 0;
  const copies = claims.flatMap(({ node, copy }) => (copy === undefined ? [] : { ...copy, node }));
  return {
    clusterId: claims[0]?.clusterId ?? '',
    nodes: claims.flatMap(({ node, status }) => (status === undefined ? [] : node)),
    holders: claims.map(({ node }) => node).sort(),
    copies: copies.sort((a, b) => b.newestRevision - a.newestRevision),
    members,
    revision: Math.max(0, ...claims.map(({ status, copy }) => status?.revision ?? copy?.newestRevision ?? 0)),
    knownRevision: Math.max(0, ...claims.map(({ status, copy }) => status?.revision ?? copy?.revision ?? 0)),
    backedBy: Math.max(statuses.length, confirmedVoterCount),
  };
}

/**
 * Picks the claim with the authoritative member list. Prefers a leader whose quorum has confirmed a read, even over a
 * follower that has applied more entries, which can happen if the other members' disks were reset. Without such a
 * leader, picks the member that has applied the most entries.
 */
function authoritativeClaim(claims: readonly MembershipClaim[]): MembershipClaim | undefined {
  const claimsWithMembers = claims.filter(({ members }) => members.length > 0).sort(byProgress);
  const isConfirmedLeader = ({ status, memberId }: MembershipClaim) =>
    status?.leader === memberId && status.readMs !== undefined;
  return claimsWithMembers.find(isConfirmedLeader) ?? claimsWithMembers[0];
}
