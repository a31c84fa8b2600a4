/**
 * Chooses the nodes to restore. Other nodes may be left out only if they can't form a quorum of the old cluster, or if
 * the user declares them dead. Pure.
 */
import { hasEnrolledAgent } from '../../../core/access/register.ts';
import { nodeOfMember, type NodeAddresses, type NodeIdentity } from '../../../core/cluster-view/node-of-member.ts';
import type { KnownMember } from '../../../core/cluster-view/observation.ts';
import { wrongUsage, advise, refusalFailure, wrongUsageFailure, type Failure } from '../../../core/failure.ts';
import type { NodeState } from '../../../core/operation/messages.ts';
import type { Plan } from '../../../core/operation/plan.ts';
import type { FormerMember } from '../../../core/protocol/former-members.ts';
import type { MemberWithStatus } from '../../../core/protocol/messages.ts';
import { quorumSize } from '../../../core/quorum.ts';
import { isLoopback } from '../../../core/url.ts';
import type { InspectedNode } from '../../cluster/cluster.ts';
import type { UnverifiedMember, UnverifiedMemberList } from '../../cluster/survivors/member-hints.ts';
import type { PresumedDeadNode } from '../../operation/assumptions.ts';
import { wayBackWithoutAgent } from '../../operation/fences.ts';

/** The `--nodes` and `--dead` flags. Without `--nodes`, all nodes that aren't dead are restored. */
export interface NodeSelectionFlags {
  readonly nodes: readonly string[] | undefined;
  readonly dead: readonly string[];
}

export type ExcludedNode = NonNullable<Plan['leftOut']>[number];

export interface NodeSelection {
  /** The nodes to restore. */
  readonly nodes: ReadonlySet<string>;
  /**
   * Nodes to fence: the installation's other nodes, and any declared dead, since an agent may be installed there later.
   */
  readonly leftOut: readonly ExcludedNode[];
  /** Listed members that are on none of the nodes, and aren't declared dead. */
  readonly elsewhere: readonly Pick<OldMember, 'id' | 'name' | 'peerUrls'>[];
  /** The members of `leftOut` and `elsewhere`, for the agents to watch. */
  readonly formerMembers: readonly FormerMember[];
  /** Left-out nodes that are silent and must stay so, with their etcd URLs. */
  readonly silent: readonly PresumedDeadNode[];
  /** Reasons why these nodes can't be left out. */
  readonly refusals: readonly Failure[];
}

/** The results of the inspection. */
export interface NodeSelectionInput extends OldMembersInput {
  /** The member list with each member's status; empty if no member answered. */
  readonly live?: readonly MemberWithStatus[];
  /** Their registers tell which of the silent nodes have an agent. */
  readonly inspected?: readonly Pick<InspectedNode, 'access'>[];
}

/** @throws {Failure} `wrong-usage`, exit code 2. */
export function parseNodeSelection({ nodes, dead = [] }: Partial<NodeSelectionFlags>): NodeSelectionFlags {
  const both = dead.filter((name) => nodes?.includes(name) === true);
  if (both.length > 0)
    throw wrongUsage(`${both.join(', ')}: in both --nodes and --dead`, 'a node is either restored or dead');
  return { nodes, dead };
}

/** @throws {Failure} `unknown-node`, `wrong-usage`, exit code 2. Other refusals are returned, to be reported together. */
export function selectNodes(
  asked: NodeSelectionFlags,
  { known, nodeStates, live = [], hints = [], inspected = [] }: NodeSelectionInput,
): NodeSelection {
  const names = known.map(({ name }) => name);
  const views = oldMemberLists({ known, nodeStates, hints });
  const listed = views.flatMap(({ members }) => members);
  const withoutNode = listed.flatMap(({ on, isOnNode }) => (isOnNode ? [] : [on]));
  assertKnown(asked.nodes ?? [], names);
  assertKnown(asked.dead, [...new Set([...names, ...withoutNode])]);
  const dead = new Set(asked.dead);
  const nodes = new Set(asked.nodes ?? names.filter((name) => !dead.has(name)));
  if (nodes.size === 0) throw wrongUsage('no node is left to restore to', 'remove one from --dead');

  const left = names.filter((name) => !nodes.has(name));
  const answering = new Map(nodeStates.map((nodeState) => [nodeState.node, nodeState]));
  const fenced = new Set(nodeStates.flatMap(({ node, fencedBy }) => (fencedBy === undefined ? [] : [node])));
  const silenced = new Set([...dead, ...fenced]);
  // An agent that runs only in its pod may not start after a reboot. The silent nodes are likely set up like the others.
  const doAgentsStartAtBoot = nodeStates.every(({ inPod }) => inPod === undefined);
  const hasAgent = (node: string) =>
    answering.get(node)?.enrolled ??
    (doAgentsStartAtBoot &&
      inspected.some(({ access }) => access !== undefined && hasEnrolledAgent(access.register, node)));
  const elsewhere = membersElsewhere(views, { names, dead });
  const gone = new Set([...left, ...dead, ...elsewhere.map(({ on }) => on)]);
  return {
    nodes,
    // Include dead nodes without an agent, so that one installed later keeps their etcd stopped.
    leftOut: [...new Set([...left, ...dead])].map((node) => ({
      node,
      declaredDead: dead.has(node),
      ...(hasAgent(node) ? { hasAgent: true } : {}),
      ...(listed.some(({ id, isOnNode }) => id === node && !isOnNode) && !names.includes(node)
        ? { isMemberId: true }
        : {}),
    })),
    elsewhere,
    formerMembers: [...gone].flatMap((node) =>
      fenced.has(node) ? [] : formerMembersOn(node, views, { known, nodeStates, hints }),
    ),
    silent: silentNodes(
      [...left, ...dead].filter((name) => !answering.has(name)),
      listed,
    ),
    refusals: [
      ...quorumRefusals(views, { nodes, silenced }),
      ...left.flatMap((node) => answeringRefusal(answering.get(node), dead.has(node)) ?? []),
      ...live
        .filter(({ status, otherCluster }) => status !== undefined || otherCluster !== undefined)
        .map((member) => ({ member, ...placeMember(member, { known, nodeStates }) }))
        .filter(({ on }) => !nodes.has(on) && !answering.has(on))
        .map(({ member, on }) => etcdAnswersRefusal(member, on, dead.has(on))),
    ],
  };
}

/** For the plan, as in `left out and fenced: cp3 (declared dead)`. */
export function describeLeftOut(leftOut: readonly ExcludedNode[]): string {
  const names = leftOut.map(({ node, declaredDead }) => (declaredDead ? `${node} (declared dead)` : node));
  return `left out${leftOut.every(({ hasAgent }) => hasAgent) ? ' and fenced' : ''}: ${names.join(', ')}`;
}

/** @param member a node of the new cluster. */
export function leftOutFollowUp(
  { node, isMemberId, hasAgent }: ExcludedNode,
  member: string,
): NonNullable<Plan['aftermath']>[number] {
  if (isMemberId === true) {
    return {
      what: `member ${node} was left out. Its node is unknown, so nothing stops it from starting with the old data`,
      next: advise`keep that machine off; to use it again, wipe it and add it as a new node`,
    };
  }
  if (hasAgent !== true)
    return {
      what: `${node} was left out and has no known agent, so nothing stops it from starting with the old data`,
      next: wayBackWithoutAgent(node, member),
    };
  return {
    what: `${node} was left out, and is fenced. When it returns and reaches another agent, its agent stops etcd and the API server, and leaves the old data untouched`,
    next: advise`once it is back: $ kubectl etcd member rejoin ${node}`,
  };
}

/** A hint may have an outdated ID or none, so only its name and URLs are used. */
function formerMembersOn(node: string, views: readonly OldMemberList[], input: OldMembersInput): FormerMember[] {
  const isThere = ({ on, peerUrls }: OldMember) => on === node && peerUrls.length > 0;
  const listed = views.flatMap(({ source, members }) => (source === undefined ? members : [])).filter(isThere);
  const byId = new Map(listed.map(({ id, name, peerUrls }) => [id, { node, id, name, peerUrls: [...peerUrls] }]));
  if (byId.size > 0) return [...byId.values()];
  const hinted = (input.hints ?? [])
    .flatMap(({ members }) => members.map((each) => placeMember(each, input)))
    .filter(isThere);
  const name = hinted.find((each) => each.name !== '')?.name;
  return name === undefined ? [] : [{ node, name, peerUrls: [...new Set(hinted.flatMap((each) => each.peerUrls))] }];
}

function silentNodes(names: readonly string[], members: readonly OldMember[]): PresumedDeadNode[] {
  return [...new Set(names)]
    .sort()
    .map((node) => ({
      node,
      urls: [...new Set(members.filter(({ on }) => on === node).flatMap(({ peerUrls }) => peerUrls))],
    }));
}

/** Whether the members that aren't restored, dead or fenced could form a quorum. */
function mayFormQuorum(
  members: readonly string[],
  { nodes, silenced }: { readonly nodes: ReadonlySet<string>; readonly silenced: ReadonlySet<string> },
): boolean {
  const left = members.filter((member) => !nodes.has(member) && !silenced.has(member));
  return left.length >= quorumSize(members.length);
}

function quorumRefusals(
  views: readonly OldMemberList[],
  part: { readonly nodes: ReadonlySet<string>; readonly silenced: ReadonlySet<string> },
): Failure[] {
  const view = views.find((each) => mayFormQuorum(votersIn(each), part));
  if (view === undefined) return [];
  const members = votersIn(view);
  const according = view.source === undefined ? '' : `according to ${view.source}, `;
  const left = members.filter((member) => !part.nodes.has(member) && !part.silenced.has(member)).sort();
  return [
    refusalFailure({
      reason: 'left-out-quorum',
      what: `${left.join(', ')} would be left out, and could continue as the old cluster`,
      why: `${according}${left.length} of the old cluster's ${members.length} members are enough for a quorum, so it could keep running beside the restored cluster`,
      next: advise`power them off, and declare each of them dead: --dead ${left.join(',')}; or switch ${left.join(', ')} on, or reconnect them, to include them`,
    }),
  ];
}

/** A node whose agent answers must either be restored or be unable to run etcd. */
function answeringRefusal(nodeState: NodeState | undefined, isDeclaredDead: boolean): Failure | undefined {
  if (nodeState === undefined) return undefined;
  const { node, fencedBy, noEtcd } = nodeState;
  if (isDeclaredDead)
    return refusalFailure({
      reason: 'dead-node-answers',
      node,
      what: 'this node is listed in --dead, but its agent answers',
      next:
        fencedBy === undefined
          ? 'power it off, or remove it from --dead'
          : `remove it from --dead: it is fenced by ${fencedBy}`,
    });
  // The node is fenced, or has no etcd configured.
  if (fencedBy !== undefined || noEtcd?.reason === 'etcd-not-found') return undefined;
  return refusalFailure({
    reason: 'left-out-node-answers',
    node,
    what:
      nodeState.status === undefined
        ? 'this node would be left out, but its agent answers: its etcd may start again at any time'
        : 'this node would be left out, but its etcd is running',
    why: 'its etcd would keep running with the old data',
    next: advise`add the node to --nodes, if its agent answers; or power it off, and name it in --dead`,
  });
}

/**
 * The refusal for a node whose agent is silent but whose etcd answers. This applies even if the user has declared the
 * node dead.
 */
function etcdAnswersRefusal({ endpoint }: MemberWithStatus, node: string, isDeclaredDead: boolean): Failure {
  return refusalFailure({
    reason: isDeclaredDead ? 'dead-node-answers' : 'left-out-node-answers',
    node,
    what: `this node ${isDeclaredDead ? 'is listed in --dead' : 'would be left out'}, but its etcd answers${endpoint === undefined ? '' : ` at ${endpoint}`}`,
    why: 'its etcd would keep running with the old data',
    next: advise`power it off; or bring its agent back to include it`,
  });
}

function assertKnown(names: readonly string[], known: readonly string[]): void {
  const unknown = names.filter((name) => !known.includes(name));
  if (unknown.length === 0) return;
  throw wrongUsageFailure({
    reason: 'unknown-node',
    what: `there is no control-plane node "${unknown.join('", "')}"`,
    next: `use one of: ${known.join(', ')}`,
  });
}

/** A member of the old cluster. `on` is the name of its node; if it has none, its own name or else its ID. */
interface OldMember extends Pick<KnownMember, 'id' | 'name' | 'peerUrls'> {
  readonly on: string;
  readonly isOnNode: boolean;
  readonly votes: boolean;
}

/** One list of the old cluster's members. `source` is set if it is only a hint. */
interface OldMemberList {
  readonly members: readonly OldMember[];
  readonly source?: string;
}

interface OldMembersInput {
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
function oldMemberLists({ known, nodeStates, hints = [] }: OldMembersInput): OldMemberList[] {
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

function votersIn({ members }: OldMemberList): string[] {
  return members.filter(({ votes }) => votes).map(({ on }) => on);
}

/**
 * Hints may be outdated, so they count only towards a quorum. A member without a name or a matching address may be on a
 * node that was wiped and moved, so those count only if they outnumber the nodes without a member.
 */
function membersElsewhere(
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
function placeMember({ id, name, peerUrls, learner }: UnverifiedMember, input: OldMembersInput): OldMember {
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
