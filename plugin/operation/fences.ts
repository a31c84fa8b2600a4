/** What plans and reports say about nodes that are left out. A node counts as fenced only if it has an agent. */
import {
  activeFences,
  activeNodeRecords,
  type AgentRegistry,
  type FenceRecord,
  hasEnrolledAgent,
} from '../../core/access/register.ts';
import type { Message } from '../../core/advice.ts';
import { omitUndefined } from '../../core/defined.ts';
import { advise } from '../../core/failure.ts';
import { agentCan, type NodeState } from '../../core/operation/messages.ts';
import type { Plan } from '../../core/operation/plan.ts';
import { guessSshDestinations } from '../connect/ssh/guess-destinations.ts';

/** Shown before the confirmation. */
export function unfencedWarnings({ leftOut = [] }: Pick<Plan, 'leftOut'>): string[] {
  const names = leftOut
    .flatMap(({ node, hasAgent }) => (hasAgent === true ? [] : node))
    .sort()
    .join(', ');
  return names === '' ? [] : [`${nothingStops(names)}. Keep ${names} off, or there may be two clusters`];
}

export function nothingStops(names: string): string {
  return `no agent is known on ${names}, so nothing will stop etcd from starting there with the old data`;
}

/**
 * The safe way back for a node without an agent. One old member alone has no quorum, so it accepts no writes.
 * @param member a node of the cluster, through which the new agent is enrolled.
 */
export function wayBackWithoutAgent(node: string, member: string): Message {
  const ssh = guessSshDestinations([member, node].map((name) => ({ name, addresses: [] })));
  return advise`keep it off, or switch ${node} on while any other left-out node stays off; then: $ kubectl etcd doctor --fix --ssh ${ssh}`;
}

export interface DescribedFence {
  readonly fence: FenceRecord;
  /** Set if no agent enforces the fence. */
  readonly unenforced?: { readonly what: string; readonly next: Message };
}

/** The fences that have not been lifted. */
export function describeFences(register: AgentRegistry): DescribedFence[] {
  const fences = activeFences(register);
  const member = activeNodeRecords(register).find(({ name }) => fences.every(({ node }) => node !== name));
  return fences.map((fence) => {
    const { node } = fence;
    if (hasEnrolledAgent(register, node)) return { fence };
    return { fence, unenforced: { what: nothingStops(node), next: wayBackWithoutAgent(node, member?.name ?? 'NODE') } };
  });
}

/** Older agents refuse a plan with fields that they don't know. A repair must not fail over that, so it goes unwatched. */
export function withFencesForAgents(plan: Plan, nodeStates: readonly NodeState[]): Plan {
  if (nodeStates.every((each) => !plan.nodes.includes(each.node) || agentCan(each, 'watchesFormerMembers')))
    return plan;
  const leftOut = plan.leftOut?.map(({ node, declaredDead, isMemberId }) => ({
    node,
    declaredDead,
    ...omitUndefined({ isMemberId }),
  }));
  const phases = plan.phases.map((phase) => ({
    ...phase,
    steps: phase.steps.map(({ does, ...step }) => ({
      ...step,
      does: does.kind === 'fence' ? { kind: does.kind, nodes: does.nodes, by: does.by } : does,
    })),
  }));
  return { ...plan, ...omitUndefined({ leftOut }), phases };
}
