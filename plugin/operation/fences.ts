/**
 * Messages about nodes that an operation leaves out, for plans and reports. Such a node counts as fenced only if it has
 * an agent to enforce the fence, and another agent has reached that one over the network.
 */
import type { AccessState } from '../../core/cluster/access/messages.ts';
import {
  activeFences,
  activeNodeRecords,
  type FenceRecord,
  hasEnrolledAgent,
} from '../../core/cluster/access/register.ts';
import type { Message } from '../../core/base/errors/advice.ts';
import { formerMemberOn } from '../../core/cluster/view/bare-machines.ts';
import type { NodeAddresses } from '../../core/cluster/view/node-of-member.ts';
import { advise } from '../../core/base/errors/failure.ts';
import type { Plan } from '../../core/cluster/operation/plan.ts';
import type { Stranger } from '../cluster/strangers.ts';
import { guessSshDestinations, nodeAtUrls } from '../connect/ssh/guess-destinations.ts';

/** Warns about left-out nodes that no fence is known to stop. Shown before the confirmation prompt. */
export function unfencedWarnings({ leftOut: leftOutNodes = [] }: Pick<Plan, 'leftOut'>): string[] {
  const unfencedNodes = leftOutNodes.filter(({ hasAgent }) => hasAgent !== true);
  return [...Map.groupBy(unfencedNodes, ({ isCutOff }) => isCutOff === true)].map(([isCutOff, nodes]) => {
    const names = nodes
      .map(({ node }) => node)
      .sort()
      .join(', ');
    return `${isCutOff ? cutOffNodesText(names) : unfencedNodesText(names)}. Keep ${names} off, or there may be two clusters`;
  });
}

export function unfencedNodesText(names: string): string {
  return `no agent is known on ${names}, so nothing will stop etcd from starting there with the old data`;
}

function cutOffNodesText(names: string): string {
  return `the agents are not known to reach ${names} over the network, so etcd may start there with the old data`;
}

/** Whether a fence has a way to the node: an agent that isn't fenced itself has reached it over the network. */
export function canFenceReach(node: string, states: readonly AccessState[]): boolean {
  return states.some(
    ({ node: source, reached = [], register }) =>
      reached.includes(node) && activeFences(register).every((fence) => fence.node !== source),
  );
}

/** What to do about a left-out node that its fence may not reach. @param member a node of the new cluster. */
export function cutOffFollowUp(
  node: NodeAddresses,
  member: NodeAddresses,
): { readonly what: string; readonly next: Message } {
  return {
    what: `${node.name} was left out, but ${cutOffNodesText(node.name)}`,
    next: rejoinWithoutAgentAdvice(node, member),
  };
}

/**
 * Advises how to safely rejoin a left-out node that no fence stops. Only one such node may be switched on at a time: a
 * single old member has no quorum, so it accepts no writes.
 * @param member a node of the cluster, through which the new agent is enrolled.
 */
export function rejoinWithoutAgentAdvice(node: NodeAddresses, member: NodeAddresses): Message {
  return advise`keep it off, or ${switchOnAloneAdvice(node, member)}`;
}

function switchOnAloneAdvice(node: NodeAddresses, member: NodeAddresses): Message {
  const sshDestinations = guessSshDestinations([member, node]);
  return advise`switch ${node.name} on while any other left-out node stays off; then: $ kubectl etcd doctor --fix --ssh ${sshDestinations}`;
}

export function describeStranger({ name, inPlaceOf }: Stranger): string {
  return `${name} has the address of the former member ${inPlaceOf}, but belongs to another cluster`;
}

export function strangerAdvice({ name }: Stranger): Message {
  return advise`leave ${name} out of --ssh; if it still runs this cluster's agent, stop that there: $ systemctl disable --now kubectl-etcd-agent`;
}

export interface DescribedFence {
  readonly fence: FenceRecord;
  /** How to bring the node back if it is off. */
  readonly rejoin: Message;
  /** Set if no agent is known to enforce the fence. */
  readonly unenforced?: { readonly what: string; readonly next: Message };
}

/**
 * The fences that have not been lifted.
 * @param states the states of all agents that answered, including the one with this registry.
 */
export function describeFences({ register: registry }: AccessState, states: readonly AccessState[]): DescribedFence[] {
  const fences = activeFences(registry);
  const unfencedNode = activeNodeRecords(registry).find(({ name }) => fences.every(({ node }) => node !== name));
  return fences.map((fence) => {
    const { node } = fence;
    const knowsFence = states.some(
      (state) => state.node === node && activeFences(state.register).some((ownFence) => ownFence.node === node),
    );
    const isEnrolled = hasEnrolledAgent(registry, node);
    if (isEnrolled && (knowsFence || canFenceReach(node, states))) {
      return { fence, rejoin: advise`switch ${node} on or reconnect it; then: $ kubectl etcd doctor --fix` };
    }
    const what = isEnrolled ? cutOffNodesText(node) : unfencedNodesText(node);
    const oldMachine = nodeAtUrls(node, formerMemberOn(node, registry)?.peerUrls);
    const member = unfencedNode ?? nodeAtUrls('NODE');
    const next = rejoinWithoutAgentAdvice(oldMachine, member);
    return { fence, rejoin: switchOnAloneAdvice(oldMachine, member), unenforced: { what, next } };
  });
}

/** The fences of nodes that the cluster still expects to rejoin. */
export function fencesOfMissingNodes(
  state: AccessState,
  states: readonly AccessState[],
  memberNodes: readonly (string | null)[],
): DescribedFence[] {
  // Skip retired machines. They stay fenced in case they return, but the user has nothing to do about them.
  const retiredNodes = new Set(state.register.nodes.filter(({ removed }) => removed === true).map(({ name }) => name));
  const fences = describeFences(state, states)
    .filter(({ fence }) => !retiredNodes.has(fence.node))
    // Skip a fence if a new machine has joined under the same name. The fence is lifted when that machine gets an
    // agent.
    .filter(({ fence, unenforced }) => unenforced === undefined || !memberNodes.includes(fence.node));
  // Report one fence per node.
  return [...new Map(fences.map((fence) => [fence.fence.node, fence])).values()];
}
