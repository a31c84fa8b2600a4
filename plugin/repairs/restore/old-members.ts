/** Works out which members the old cluster had, and on which machines they ran. Pure. */
import { isLoopback } from '../../../core/base/network/url.ts';
import type { FormerMember } from '../../../core/base/protocol/former-members.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import { nodeOfMember, type NodeAddresses, type NodeIdentity } from '../../../core/cluster/view/node-of-member.ts';
import type { KnownMember } from '../../../core/cluster/view/observation.ts';
import type { UnverifiedMember, UnverifiedMemberList } from '../../cluster/survivors/member-hints.ts';

/**
 * A member of the old cluster. `machine` is the name of the member's node. If the node is unknown, `machine` is the
 * member's name, or else its ID.
 */
export interface OldMember extends Pick<KnownMember, 'id' | 'name' | 'peerUrls'> {
  readonly machine: string;
  readonly isOnNode: boolean;
  readonly isVoter: boolean;
}

/** One list of the old cluster's members. `source` is set if it is only a hint. */
export interface OldMemberList {
  readonly members: readonly OldMember[];
  readonly source?: string;
}

export interface OldMembersInput {
  /** The nodes of the installation. */
  readonly knownNodes: readonly NodeAddresses[];
  /** The states of the nodes whose agents answer. */
  readonly nodeStates: readonly NodeState[];
  /**
   * Unverified member lists. They are used only if no member has a complete list, or if they are newer than every
   * member's data.
   */
  readonly hints?: readonly UnverifiedMemberList[];
}

/**
 * The old cluster's member list according to each member. The lists may differ, and the left-out members must not form
 * a quorum in any of them. If there is no list, every node counts as a member, and so do the members of any hint that
 * has more voters than there are nodes. Smaller hints are ignored, because they may just list the same nodes under old
 * names.
 */
export function oldMemberLists({ knownNodes, nodeStates, hints = [] }: OldMembersInput): OldMemberList[] {
  // A member's files may lack names that another member knows.
  const namedMembers = nodeStates.flatMap(({ members = [] }) => members).filter(({ name }) => name !== '');
  const locate = (member: UnverifiedMember) => {
    const name = member.name || (namedMembers.find(({ id }) => id === member.id)?.name ?? '');
    return locateMember({ ...member, name }, { knownNodes, nodeStates });
  };
  const memberLists = nodeStates
    // A fenced node's member list is from an earlier cluster.
    .filter(({ fencedBy }) => fencedBy === undefined)
    .flatMap((nodeState): OldMemberList[] => {
      const { node, members = [] } = nodeState;
      const locatedMembers = members.map(locate).map((member) => {
        const machine = wasRestoredWithoutFlags(nodeState) ? node : nodeOfSuccessor(member, members, nodeStates);
        return machine === undefined ? member : { ...member, machine, isOnNode: true };
      });
      return members.length === 0 ? [] : [{ members: locatedMembers }];
    });
  const listsWithExtraVoters = (hintLists: readonly UnverifiedMemberList[]) =>
    hintLists
      .map(({ source, members }) => ({ source, members: members.map(locate) }))
      .filter((memberList) => votersIn(memberList).length > knownNodes.length);
  // Also use hints that are newer than all data. If kubeadm's first node loses its data, it creates a new cluster,
  // whose member list says nothing about the old cluster.
  const isNewer = ({ revision = 0 }: UnverifiedMemberList) =>
    nodeStates.every(({ raft }) => (raft?.revision ?? 0) < revision);
  if (memberLists.length > 0) return [...memberLists, ...listsWithExtraVoters(hints.filter(isNewer))];
  return [
    {
      members: knownNodes.map(({ name }) => ({
        id: name,
        name,
        machine: name,
        isOnNode: true,
        isVoter: true,
        peerUrls: [],
      })),
    },
    ...listsWithExtraVoters(hints),
  ];
}

/**
 * Finds the node of a nameless member, if that node was wiped and has started over. We recognize it by a new member
 * that isn't in the old list, but runs at the same peer URL.
 */
function nodeOfSuccessor(
  oldMember: OldMember,
  oldMembers: readonly UnverifiedMember[],
  nodeStates: readonly NodeState[],
): string | undefined {
  if (oldMember.isOnNode || oldMember.name !== '') return undefined;
  const hasUrl = (urls: readonly string[] = []) => urls.some((url) => oldMember.peerUrls.includes(url));
  const [successor, ...otherMatches] = nodeStates.filter(({ status, raft, etcd, members }) => {
    const localMember = members?.find(({ id }) => id === raft?.memberId);
    return (
      status !== undefined &&
      hasUrl(localMember?.peerUrls) &&
      hasUrl(etcd?.peerUrls) &&
      oldMembers.every(({ id }) => id !== localMember?.id)
    );
  });
  return otherMatches.length === 0 ? successor?.node : undefined;
}

/**
 * Detects data from `etcdutl snapshot restore` without flags. That command creates a single member with a loopback URL,
 * so the member can't be on another machine.
 */
function wasRestoredWithoutFlags({ members: [soleMember, ...others] = [], raft, data }: NodeState): boolean {
  // Match by ID: if the database is damaged, we have only the log, which may lack the member's name.
  const isLocalMember = soleMember !== undefined && soleMember.id === (raft ?? data?.own)?.memberId;
  return (
    isLocalMember &&
    others.length === 0 &&
    ['default', ''].includes(soleMember.name) &&
    soleMember.peerUrls.every(isLoopback)
  );
}

export function votersIn({ members }: OldMemberList): string[] {
  return members.filter(({ isVoter }) => isVoter).map(({ machine }) => machine);
}

/**
 * Finds the members that are on none of our nodes, and aren't declared dead. Hints may be outdated, so they are ignored
 * here, and used only in the quorum check. A member with no name and no matching address may belong to a node that was
 * wiped and moved, so such members count only if they outnumber the nodes that have no member.
 */
export function findAgentlessMembers(
  memberLists: readonly OldMemberList[],
  { names, dead }: { readonly names: readonly string[]; readonly dead: ReadonlySet<string> },
): OldMember[] {
  const lists = memberLists.filter(({ source }) => source === undefined).map(({ members }) => members);
  const accountedIds = new Set(
    lists.flat().flatMap(({ id, machine, isOnNode }) => (isOnNode || dead.has(machine) ? [id] : [])),
  );
  const unmatchedMembers = lists.flatMap((members) => {
    const unaccountedMembers = members.filter(({ id }) => !accountedIds.has(id));
    const namelessVoters = unaccountedMembers.filter(({ name, isVoter }) => name === '' && isVoter);
    const nodesWithoutMember = names.filter((node) => members.every(({ machine }) => machine !== node));
    return [
      ...(namelessVoters.length > nodesWithoutMember.length ? namelessVoters : []),
      ...unaccountedMembers.filter(({ name }) => name !== ''),
    ];
  });
  // If only some lists have a member's name, keep an entry that has it.
  const sortedMembers = unmatchedMembers.toSorted((a, b) => Number(a.name !== '') - Number(b.name !== ''));
  return [...new Map(sortedMembers.map((member) => [member.id, member])).values()];
}

/**
 * Finds a member's node without guessing. If no node matches, the member counts as left out, which errs on the safe
 * side.
 */
export function locateMember({ id, name, peerUrls, learner }: UnverifiedMember, input: OldMembersInput): OldMember {
  const node = nodeOfMember({ id, name, peerUrls }, nodeIdentities(input), { mayGuess: false });
  return { id, name, machine: node ?? (name || id), isOnNode: node !== undefined, isVoter: learner !== true, peerUrls };
}

/**
 * The facts for matching members to nodes. Unlike the cluster view's observations, they include the nodes' addresses,
 * and the configuration of fenced nodes.
 */
function nodeIdentities({ knownNodes, nodeStates }: OldMembersInput): NodeIdentity[] {
  return knownNodes.map(({ name: node, addresses }) => {
    const { etcd, raft, members, fencedBy, bare } = nodeStates.find((state) => state.node === node) ?? {};
    return {
      node,
      addresses,
      name: etcd?.name,
      peerUrls: etcd?.peerUrls,
      etcd: fencedBy === undefined ? bare && { state: 'bare', ...bare } : { state: 'left-out', ...bare },
      data: { own: { memberId: raft?.memberId, members } },
    };
  });
}

/**
 * The old members that ran on this node. Falls back to the hints, but takes only the name and URLs from them, because a
 * hint's member ID may be outdated or missing.
 */
export function formerMembersOn(
  node: string,
  memberLists: readonly OldMemberList[],
  input: OldMembersInput,
): FormerMember[] {
  const isOnThisNode = ({ machine, peerUrls }: OldMember) => machine === node && peerUrls.length > 0;
  const listedMembers = memberLists
    .flatMap(({ source, members }) => (source === undefined ? members : []))
    .filter(isOnThisNode);
  const membersById = new Map(
    listedMembers.map(({ id, name, peerUrls }) => [id, { node, id, name, peerUrls: [...peerUrls] }]),
  );
  if (membersById.size > 0) return [...membersById.values()];
  const hintedMembers = (input.hints ?? [])
    .flatMap(({ members }) => members.map((member) => locateMember(member, input)))
    .filter(isOnThisNode);
  const name = hintedMembers.find((member) => member.name !== '')?.name;
  return name === undefined
    ? []
    : [{ node, name, peerUrls: [...new Set(hintedMembers.flatMap((member) => member.peerUrls))] }];
}
