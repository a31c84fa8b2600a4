/** Works out which members the old cluster has, and which nodes they are on. Pure. */
import { nodeOfMember, type NodeAddresses, type NodeIdentity } from '../../../core/cluster-view/node-of-member.ts';
import type { NodeState } from '../../../core/operation/messages.ts';
import { isLoopback } from '../../../core/url.ts';
import type { UnverifiedMember, UnverifiedMemberList } from '../../cluster/survivors/member-hints.ts';

/** A member of the old cluster. `on` is the name of its node; if it has none, its own name or else its ID. */
export interface OldMember {
  readonly id: string;
  readonly name: string;
  readonly on: string;
  readonly isOnNode: boolean;
  readonly votes: boolean;
  readonly peerUrls: readonly string[];
}

/** One list of the old cluster's members. `source` is set if it is only a hint. */
export interface OldMemberList {
  readonly members: readonly OldMember[];
  readonly source?: string;
}

export interface OldMembersInput {
  /** The nodes of the installation. */
  readonly known: readonly NodeAddresses[];
  /** The states of the nodes whose agents answer. */
  readonly nodeStates: readonly NodeState[];
  /** Used only if no member has a complete list, or if they are newer than every member's data. */
  readonly hints?: readonly UnverifiedMemberList[];
}

/**
 * The old cluster's member list according to each member. The lists may differ, and the left-out members must not form
 * a quorum in any of them. If there is no list, every node counts as a member, and so do the members in any hint that
 * has more voters than there are nodes. A smaller hint may just have the old names of the same nodes.
 */
export function oldMemberLists({ known, nodeStates, hints = [] }: OldMembersInput): OldMemberList[] {
  // A member's files may lack names that another member knows.
  const named = nodeStates.flatMap(({ members = [] }) => members).filter(({ name }) => name !== '');
  const placed = (member: UnverifiedMember) => {
    const name = member.name || (named.find(({ id }) => id === member.id)?.name ?? '');
    return placeMember({ ...member, name }, { known, nodeStates });
  };
  const views = nodeStates
    // A fenced node's member list is from an earlier cluster.
    .filter(({ fencedBy }) => fencedBy === undefined)
    .flatMap((nodeState): OldMemberList[] => {
      const { node, members = [] } = nodeState;
      const onNodes = members.map(placed).map((member) => {
        const on = wasRestoredWithoutFlags(nodeState) ? node : nodeOfSuccessor(member, members, nodeStates);
        return on === undefined ? member : { ...member, on, isOnNode: true };
      });
      return members.length === 0 ? [] : [{ members: onNodes }];
    });
  const larger = (among: readonly UnverifiedMemberList[]) =>
    among
      .map(({ source, members }) => ({ source, members: members.map(placed) }))
      .filter((view) => votersIn(view).length > known.length);
  // kubeadm's first node founds a new cluster when its data is lost. Its list then says nothing about the old one.
  const isNewer = ({ revision = 0 }: UnverifiedMemberList) =>
    nodeStates.every(({ raft }) => (raft?.revision ?? 0) < revision);
  if (views.length > 0) return [...views, ...larger(hints.filter(isNewer))];
  return [
    { members: known.map(({ name }) => ({ id: name, name, on: name, isOnNode: true, votes: true, peerUrls: [] })) },
    ...larger(hints),
  ];
}

/**
 * Places a nameless member whose node was wiped and has started over: a member that the old list doesn't know now runs
 * at the same peer URL.
 */
function nodeOfSuccessor(
  old: OldMember,
  list: readonly UnverifiedMember[],
  nodeStates: readonly NodeState[],
): string | undefined {
  if (old.isOnNode || old.name !== '') return undefined;
  const hasUrl = (urls: readonly string[] = []) => urls.some((url) => old.peerUrls.includes(url));
  const [only, ...others] = nodeStates.filter(({ status, raft, etcd, members }) => {
    const own = members?.find(({ id }) => id === raft?.memberId);
    return (
      status !== undefined && hasUrl(own?.peerUrls) && hasUrl(etcd?.peerUrls) && list.every(({ id }) => id !== own?.id)
    );
  });
  return others.length === 0 ? only?.node : undefined;
}

/** `etcdutl snapshot restore` without flags makes up a lone member on loopback, which can't be on another machine. */
function wasRestoredWithoutFlags({ members: [only, ...others] = [], raft, data }: NodeState): boolean {
  // If the database is damaged, only the log has the member's ID, and it may lack the name.
  const isOwn = only !== undefined && only.id === (raft ?? data?.own)?.memberId;
  return isOwn && others.length === 0 && ['default', ''].includes(only.name) && only.peerUrls.every(isLoopback);
}

export function votersIn({ members }: OldMemberList): string[] {
  return members.filter(({ votes }) => votes).map(({ on }) => on);
}

/**
 * Hints may be outdated, so they count only towards a quorum. A member without a name or a matching address may be on a
 * node that was wiped and moved, so those count only if they outnumber the nodes without a member.
 */
export function membersElsewhere(
  views: readonly OldMemberList[],
  { names, dead }: { readonly names: readonly string[]; readonly dead: ReadonlySet<string> },
): OldMember[] {
  const lists = views.filter(({ source }) => source === undefined).map(({ members }) => members);
  const accounted = new Set(lists.flat().flatMap(({ id, on, isOnNode }) => (isOnNode || dead.has(on) ? [id] : [])));
  const found = lists.flatMap((members) => {
    const unplaced = members.filter(({ id }) => !accounted.has(id));
    const nameless = unplaced.filter(({ name, votes }) => name === '' && votes);
    const vacant = names.filter((node) => members.every(({ on }) => on !== node));
    return [...(nameless.length > vacant.length ? nameless : []), ...unplaced.filter(({ name }) => name !== '')];
  });
  // If only some lists have a member's name, keep an entry that has it.
  const namedLast = found.toSorted((one, other) => Number(one.name !== '') - Number(other.name !== ''));
  return [...new Map(namedLast.map((member) => [member.id, member])).values()];
}

/** Never guesses: a member without a node counts as left out, which is the safe mistake. */
export function placeMember({ id, name, peerUrls, learner }: UnverifiedMember, input: OldMembersInput): OldMember {
  const node = nodeOfMember({ id, name, peerUrls }, nodeIdentities(input), { mayGuess: false });
  return { id, name, on: node ?? (name || id), isOnNode: node !== undefined, votes: learner !== true, peerUrls };
}

/** Unlike the observations of the cluster view, these include the addresses, and the configuration of fenced nodes. */
function nodeIdentities({ known, nodeStates }: OldMembersInput): NodeIdentity[] {
  return known.map(({ name: node, addresses }) => {
    const { etcd, raft, members, fencedBy } = nodeStates.find((each) => each.node === node) ?? {};
    return {
      node,
      addresses,
      name: etcd?.name,
      peerUrls: etcd?.peerUrls,
      etcd: fencedBy === undefined ? undefined : { state: 'left-out' },
      data: { own: { memberId: raft?.memberId, members } },
    };
  });
}
