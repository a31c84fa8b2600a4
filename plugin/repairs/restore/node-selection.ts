/**
 * Chooses the nodes to restore. Other nodes may be left out only if they can't form a quorum of the old cluster, or if
 * the user declares them dead. Pure.
 */
import { isIP } from 'node:net';
import { hasEnrolledAgent } from '../../../core/cluster/access/register.ts';
import { hasReplacedMember } from '../../../core/cluster/view/bare-machines.ts';
import { nodeOfMember, type NodeAddresses, type NodeIdentity } from '../../../core/cluster/view/node-of-member.ts';
import type { KnownMember } from '../../../core/cluster/view/observation.ts';
import {
  wrongUsage,
  advise,
  refusalFailure,
  wrongUsageFailure,
  type Failure,
} from '../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import type { FormerMember } from '../../../core/base/protocol/former-members.ts';
import type { MemberWithStatus } from '../../../core/base/protocol/messages.ts';
import { quorumSize } from '../../../core/cluster/view/majority.ts';
import { isLoopback, hostOf } from '../../../core/base/network/url.ts';
import type { InspectedNode } from '../../cluster/cluster.ts';
import type { UnverifiedMember, UnverifiedMemberList } from '../../cluster/survivors/member-hints.ts';
import { guessSshDestinations, nodeAtUrls } from '../../connect/ssh/guess-destinations.ts';
import type { PresumedDeadNode } from '../../operation/assumptions.ts';
import { canFenceReach, cutOffFollowUp, rejoinWithoutAgentAdvice } from '../../operation/fences.ts';
import { bareMachineFollowUp } from './bare-machines.ts';

/** The `--nodes` and `--dead` flags. Without `--nodes`, all nodes that aren't dead or bare are restored. */
export interface NodeSelectionFlags {
  readonly nodes: readonly string[] | undefined;
  readonly dead: readonly string[];
}

export type ExcludedNode = NonNullable<Plan['leftOut']>[number] & {
  /** Set if the machine has no etcd. It isn't fenced, because a fence would only stop the etcd that replaces it. */
  readonly isBare?: true;
};

/** The left-out nodes that may still have the old data. Only these are fenced, and recorded in the plan. */
export function nodesToFence(leftOut: readonly ExcludedNode[]): ExcludedNode[] {
  return leftOut.filter(({ isBare }) => isBare !== true);
}

export interface NodeSelection {
  /** The nodes to restore. */
  readonly nodes: ReadonlySet<string>;
  /**
   * The installation's other nodes, and all machines declared dead. A dead machine is fenced even if it
   * has no agent, since an agent may be installed there later.
   */
  readonly leftOut: readonly ExcludedNode[];
  /** Listed members that are on none of the nodes, and aren't declared dead. */
  readonly agentlessMembers: readonly Pick<OldMember, 'id' | 'name' | 'peerUrls'>[];
  /** The left-out and agentless members, for the agents to watch. */
  readonly formerMembers: readonly FormerMember[];
  /** Left-out nodes that don't respond and must stay down, with their etcd URLs. */
  readonly presumedDead: readonly PresumedDeadNode[];
  /** Reasons why these nodes can't be left out. */
  readonly refusals: readonly Failure[];
}

/** The results of the inspection. */
export interface NodeSelectionInput extends OldMembersInput {
  /** The member list with each member's status; empty if no member answered. */
  readonly liveMembers?: readonly MemberWithStatus[];
  /** The inspected nodes, whose registries show which of the unreachable nodes have an agent. */
  readonly inspectedNodes?: readonly Pick<InspectedNode, 'access'>[];
}

/** @throws {Failure} `wrong-usage`, exit code 2. */
export function parseNodeSelection({ nodes, dead = [] }: Partial<NodeSelectionFlags>): NodeSelectionFlags {
  const conflictingNodes = dead.filter((name) => nodes?.includes(name) === true);
  if (conflictingNodes.length > 0) {
    throw wrongUsage(`${conflictingNodes.join(', ')}: in both --nodes and --dead`, 'a node is either restored or dead');
  }
  return { nodes, dead };
}

/** @throws {Failure} `unknown-node`, `wrong-usage`, exit code 2. Other refusals are returned, to be reported together. */
export function selectNodes(
  flags: NodeSelectionFlags,
  { knownNodes, nodeStates, liveMembers = [], hints = [], inspectedNodes = [] }: NodeSelectionInput,
): NodeSelection {
  const nodeNames = knownNodes.map(({ name }) => name);
  const memberLists = oldMemberLists({ knownNodes, nodeStates, hints });
  const listedMembers = memberLists.flatMap(({ members }) => members);
  const membersWithoutNode = listedMembers.flatMap(({ machine, isOnNode }) => (isOnNode ? [] : [machine]));
  assertKnownNodes(flags.nodes ?? [], nodeNames);
  assertKnownNodes(flags.dead, [...new Set([...nodeNames, ...membersWithoutNode])]);
  const deadNodes = new Set(flags.dead);
  const bareNodes = nodeStates.flatMap(({ node, bare }) => {
    const peerUrls = listedMembers.flatMap((member) => (member.machine === node ? member.peerUrls : []));
    return bare !== undefined && hasReplacedMember(bare, peerUrls) ? node : [];
  });
  const livingNodes = nodeNames.filter((name) => !deadNodes.has(name));
  const nodesWithEtcd = livingNodes.filter((name) => !bareNodes.includes(name));
  // If all are bare, select them anyway, so that the refusal is about what they lack.
  const selectedNodes = new Set(flags.nodes ?? (nodesWithEtcd.length > 0 ? nodesWithEtcd : livingNodes));
  if (selectedNodes.size === 0) throw wrongUsage('no node is left to restore to', 'remove one from --dead');

  const unselectedNodes = nodeNames.filter((name) => !selectedNodes.has(name));
  const stateByNode = new Map(nodeStates.map((nodeState) => [nodeState.node, nodeState]));
  const fencedNodes = new Set(nodeStates.flatMap(({ node, fencedBy }) => (fencedBy === undefined ? [] : [node])));
  const nonVoting = new Set([...deadNodes, ...fencedNodes, ...bareNodes]);
  // An agent that runs only in its pod may not start after a reboot. We can't ask the unreachable nodes, so we assume
  // that they are set up like the reachable ones.
  const doAgentsStartAtBoot = nodeStates.every(({ inPod }) => inPod === undefined);
  const hasAgent = (node: string) =>
    stateByNode.get(node)?.enrolled ??
    (doAgentsStartAtBoot &&
      inspectedNodes.some(({ access }) => access !== undefined && hasEnrolledAgent(access.register, node)));
  const remainingStates = inspectedNodes.flatMap(({ access }) =>
    access !== undefined && selectedNodes.has(access.node) ? access : [],
  );
  // A node that answers this machine gets its fence during the operation.
  const fenceOn = (node: string) =>
    stateByNode.has(node) || canFenceReach(node, remainingStates)
      ? ({ hasAgent: true } as const)
      : ({ isCutOff: true } as const);
  const agentlessMembers = findAgentlessMembers(memberLists, { names: nodeNames, dead: deadNodes });
  const excludedNames = new Set([...unselectedNodes, ...deadNodes, ...agentlessMembers.map(({ machine }) => machine)]);
  return {
    nodes: selectedNodes,
    // Include dead nodes that have no agent, so that an agent installed later keeps their etcd stopped.
    leftOut: [...new Set([...unselectedNodes, ...deadNodes])].map((node) => ({
      node,
      declaredDead: deadNodes.has(node),
      ...(hasAgent(node) ? fenceOn(node) : {}),
      ...(bareNodes.includes(node) ? { isBare: true } : {}),
      ...(listedMembers.some(({ id, isOnNode }) => id === node && !isOnNode) && !nodeNames.includes(node)
        ? { isMemberId: true }
        : {}),
    })),
    agentlessMembers,
    formerMembers: [...excludedNames].flatMap((node) =>
      fencedNodes.has(node) ? [] : formerMembersOn(node, memberLists, { knownNodes, nodeStates, hints }),
    ),
    presumedDead: [
      ...toPresumedDeadNodes(
        [...unselectedNodes, ...deadNodes].filter((name) => !stateByNode.has(name)),
        listedMembers,
      ),
      ...presumedDeadBehindNames(listedMembers.filter(({ machine }) => bareNodes.includes(machine))),
    ],
    refusals: [
      ...quorumRefusals(memberLists, { nodes: selectedNodes, nonVoting }),
      ...unselectedNodes.flatMap((node) => agentAnswersRefusal(stateByNode.get(node), deadNodes.has(node)) ?? []),
      ...liveMembers
        .filter(({ status, otherCluster }) => status !== undefined || otherCluster !== undefined)
        .map((member) => ({ member, ...locateMember(member, { knownNodes, nodeStates }) }))
        .filter(
          ({ machine }) => !selectedNodes.has(machine) && (!stateByNode.has(machine) || bareNodes.includes(machine)),
        )
        .map(({ member, machine }) => etcdAnswersRefusal(member, machine, deadNodes.has(machine))),
    ],
  };
}

/** For the plan, as in `left out and fenced: cp3 (declared dead)`. */
export function describeLeftOut(leftOut: readonly ExcludedNode[]): string {
  const names = leftOut.map(({ node, declaredDead, isBare }) => {
    if (isBare === true) return `${node} (has no etcd)`;
    return declaredDead ? `${node} (declared dead)` : node;
  });
  return `left out${leftOut.every(({ hasAgent, isBare }) => hasAgent && !isBare) ? ' and fenced' : ''}: ${names.join(', ')}`;
}

/**
 * Tells the user what to do about a node that was left out.
 * @param clusterNode a node of the new cluster.
 */
export function leftOutFollowUp(
  { node, isMemberId, hasAgent, isBare, isCutOff }: ExcludedNode,
  clusterNode: NodeAddresses,
  {
    formerMembers = [],
    leftOutMachines = [],
  }: { readonly formerMembers?: readonly FormerMember[]; readonly leftOutMachines?: readonly NodeAddresses[] },
): NonNullable<Plan['aftermath']>[number] {
  // The member's address comes first, because an older agent may have announced one that every node has.
  const { addresses } = nodeAtUrls(node, formerMembers.find((member) => member.node === node)?.peerUrls);
  const otherAddresses = leftOutMachines.find(({ name }) => name === node)?.addresses ?? [];
  const machine = { name: node, addresses: [...addresses, ...otherAddresses] };
  if (isBare === true) return bareMachineFollowUp(machine, clusterNode);
  if (isMemberId === true) {
    return {
      what: `member ${node} was left out. Its node is unknown, so nothing stops it from starting with the old data`,
      next: advise`keep that machine off; to use it again, move its data directory aside, and add it as a new node`,
    };
  }
  if (isCutOff === true) return cutOffFollowUp(machine, clusterNode);
  if (hasAgent !== true) {
    return {
      what: `${node} was left out and has no known agent, so nothing stops it from starting with the old data`,
      next: rejoinWithoutAgentAdvice(machine, clusterNode),
    };
  }
  return {
    what: `${node} was left out, and is fenced. When it returns and reaches another agent, its agent stops etcd and the API server, and leaves the old data untouched`,
    next: advise`switch it on only while it can reach ${clusterNode.name}, or it starts with the old data; once it is back: $ kubectl etcd member rejoin ${node}; if it is reinstalled instead: $ kubectl etcd doctor --fix --ssh ${guessSshDestinations([clusterNode, machine])}`,
  };
}

/**
 * The old members that ran on this node. Falls back to the hints, but takes only the name and URLs from them, because a
 * hint's member ID may be outdated or missing.
 */
function formerMembersOn(node: string, memberLists: readonly OldMemberList[], input: OldMembersInput): FormerMember[] {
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

function toPresumedDeadNodes(names: readonly string[], members: readonly OldMember[]): PresumedDeadNode[] {
  return [...new Set(names)]
    .sort()
    .map((node) => ({
      node,
      urls: [...new Set(members.filter(({ machine }) => machine === node).flatMap(({ peerUrls }) => peerUrls))],
    }));
}

/**
 * The bare machines' old members that have a DNS name, which may still lead to the old machine. They aren't named after
 * their nodes, whose new agents do answer.
 */
function presumedDeadBehindNames(members: readonly OldMember[]): PresumedDeadNode[] {
  const namedMembers = members
    .filter(({ peerUrls }) => peerUrls.some((url) => URL.canParse(url) && isIP(hostOf(url)) === 0))
    .map((member) => ({ ...member, machine: `the old ${member.machine}` }));
  return toPresumedDeadNodes(
    namedMembers.map(({ machine }) => machine),
    namedMembers,
  );
}

/** Whether the members that aren't restored, dead, fenced or bare could form a quorum. */
function mayFormQuorum(
  members: readonly string[],
  { nodes, nonVoting }: { readonly nodes: ReadonlySet<string>; readonly nonVoting: ReadonlySet<string> },
): boolean {
  const leftOutMembers = members.filter((member) => !nodes.has(member) && !nonVoting.has(member));
  return leftOutMembers.length >= quorumSize(members.length);
}

function quorumRefusals(
  memberLists: readonly OldMemberList[],
  selection: { readonly nodes: ReadonlySet<string>; readonly nonVoting: ReadonlySet<string> },
): Failure[] {
  const memberList = memberLists.find((list) => mayFormQuorum(votersIn(list), selection));
  if (memberList === undefined) return [];
  const members = votersIn(memberList);
  const sourcePrefix = memberList.source === undefined ? '' : `according to ${memberList.source}, `;
  const leftOutMembers = members
    .filter((member) => !selection.nodes.has(member) && !selection.nonVoting.has(member))
    .sort();
  return [
    refusalFailure({
      reason: 'left-out-quorum',
      what: `${leftOutMembers.join(', ')} would be left out, and could continue as the old cluster`,
      why: `${sourcePrefix}${leftOutMembers.length} of the old cluster's ${members.length} members are enough for a quorum, so it could keep running beside the restored cluster`,
      next: advise`power them off, and declare each of them dead: --dead ${leftOutMembers.join(',')}; or switch ${leftOutMembers.join(', ')} on, or reconnect them, to include them`,
    }),
  ];
}

/** Refuses to leave out a node whose agent answers, unless the node is unable to run etcd. */
function agentAnswersRefusal(nodeState: NodeState | undefined, isDeclaredDead: boolean): Failure | undefined {
  if (nodeState === undefined) return undefined;
  const { node, fencedBy, noEtcd } = nodeState;
  if (isDeclaredDead) {
    return refusalFailure({
      reason: 'dead-node-answers',
      node,
      what: 'this node is listed in --dead, but its agent answers',
      next:
        fencedBy === undefined
          ? 'power it off, or remove it from --dead'
          : `remove it from --dead: it is fenced by ${fencedBy}`,
    });
  }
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

function assertKnownNodes(names: readonly string[], knownNames: readonly string[]): void {
  const unknownNames = names.filter((name) => !knownNames.includes(name));
  if (unknownNames.length === 0) return;
  throw wrongUsageFailure({
    reason: 'unknown-node',
    what: `there is no control-plane node "${unknownNames.join('", "')}"`,
    next: `use one of: ${knownNames.join(', ')}`,
  });
}

/**
 * A member of the old cluster. `machine` is the name of the member's node. If the node is unknown, `machine` is the
 * member's name, or else its ID.
 */
interface OldMember extends Pick<KnownMember, 'id' | 'name' | 'peerUrls'> {
  readonly machine: string;
  readonly isOnNode: boolean;
  readonly isVoter: boolean;
}

/** One list of the old cluster's members. `source` is set if it is only a hint. */
interface OldMemberList {
  readonly members: readonly OldMember[];
  readonly source?: string;
}

interface OldMembersInput {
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
function oldMemberLists({ knownNodes, nodeStates, hints = [] }: OldMembersInput): OldMemberList[] {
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

function votersIn({ members }: OldMemberList): string[] {
  return members.filter(({ isVoter }) => isVoter).map(({ machine }) => machine);
}

/**
 * Finds the members that are on none of our nodes, and aren't declared dead. Hints may be outdated, so they are ignored
 * here, and used only in the quorum check. A member with no name and no matching address may belong to a node that was
 * wiped and moved, so such members count only if they outnumber the nodes that have no member.
 */
function findAgentlessMembers(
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
function locateMember({ id, name, peerUrls, learner }: UnverifiedMember, input: OldMembersInput): OldMember {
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
