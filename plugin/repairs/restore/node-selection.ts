/**
 * Chooses the nodes to restore. Other nodes may be left out only if they can't form a quorum of the old cluster, or if
 * the user declares them dead. Pure.
 */
import { isIP } from 'node:net';
import { hasEnrolledAgent } from '../../../core/cluster/access/register.ts';
import { hasReplacedMember } from '../../../core/cluster/view/bare-machines.ts';
import { wrongUsage, wrongUsageFailure, type Failure } from '../../../core/base/errors/failure.ts';
import type { FormerMember } from '../../../core/base/protocol/former-members.ts';
import type { MemberWithStatus } from '../../../core/base/protocol/messages.ts';
import { hostOf } from '../../../core/base/network/url.ts';
import type { InspectedNode } from '../../cluster/cluster.ts';
import type { PresumedDeadNode } from '../../operation/assumptions.ts';
import { canFenceReach } from '../../operation/fences.ts';
import { agentAnswersRefusal, etcdAnswersRefusal, quorumRefusals } from './left-out-refusals.ts';
import type { ExcludedNode } from './left-out.ts';
import {
  findAgentlessMembers,
  formerMembersOn,
  locateMember,
  oldMemberLists,
  type OldMember,
  type OldMembersInput,
} from './old-members.ts';

/** The `--nodes` and `--dead` flags. Without `--nodes`, all nodes that aren't dead, bare or fenced are restored. */
export interface NodeSelectionFlags {
  readonly nodes: readonly string[] | undefined;
  readonly dead: readonly string[];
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
  const fencedNodes = new Set(nodeStates.flatMap(({ node, fencedBy }) => (fencedBy === undefined ? [] : [node])));
  // A fenced node is no longer a member. It keeps its old data until it rejoins, unless no other node is left.
  const unfencedNodes = nodesWithEtcd.filter((name) => !fencedNodes.has(name));
  // If all are bare, select them anyway, so that the refusal is about what they lack.
  const defaultNodes = [unfencedNodes, nodesWithEtcd].find((names) => names.length > 0) ?? livingNodes;
  const selectedNodes = new Set(flags.nodes ?? defaultNodes);
  if (selectedNodes.size === 0) throw wrongUsage('no node is left to restore to', 'remove one from --dead');

  const unselectedNodes = nodeNames.filter((name) => !selectedNodes.has(name));
  const stateByNode = new Map(nodeStates.map((nodeState) => [nodeState.node, nodeState]));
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

function assertKnownNodes(names: readonly string[], knownNames: readonly string[]): void {
  const unknownNames = names.filter((name) => !knownNames.includes(name));
  if (unknownNames.length === 0) return;
  throw wrongUsageFailure({
    reason: 'unknown-node',
    what: `there is no control-plane node "${unknownNames.join('", "')}"`,
    next: `use one of: ${knownNames.join(', ')}`,
  });
}
