/** Describes the nodes that a restore or a recovery leaves out, and says how to bring them back. Pure. */
import { advise } from '../../../core/base/errors/failure.ts';
import type { FormerMember } from '../../../core/base/protocol/former-members.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import type { NodeAddresses } from '../../../core/cluster/view/node-of-member.ts';
import { guessSshDestinations, nodeAtUrls } from '../../connect/ssh/guess-destinations.ts';
import { cutOffFollowUp, rejoinWithoutAgentAdvice } from '../../operation/fences.ts';
import { bareMachineFollowUp } from './bare-machines.ts';

export type ExcludedNode = NonNullable<Plan['leftOut']>[number] & {
  /** Set if the machine has no etcd. It isn't fenced, because a fence would only stop the etcd that replaces it. */
  readonly isBare?: true;
};

/** The left-out nodes that may still have the old data. Only these are fenced, and recorded in the plan. */
export function nodesToFence(leftOut: readonly ExcludedNode[]): ExcludedNode[] {
  return leftOut.filter(({ isBare }) => isBare !== true);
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
  // The member's address comes first, because a stored node record may have one that every node has.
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
