/** Decides what becomes of a node whose member leaves for good: its control plane, and the keys that only it has. Pure. */
import { advise } from '../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { Phase, Plan } from '../../../core/cluster/operation/plan.ts';
import { isControlPlane, isEtcd } from '../../../core/cluster/operation/workload.ts';
import { createPhase, mutatingPhaseOptions } from '../../operation/plan-parts.ts';
import { findLastKeys } from '../../safety/last-of.ts';
import type { MemberOnNode } from './membership.ts';
import { usesOtherMember } from './update-etcd-servers.ts';

export interface LeavingNode {
  /** Set if the node must be stopped: its agent answers and it isn't fenced. Has only the workloads that stop. */
  readonly nodeState: NodeState | undefined;
  /** Set if the node's control plane keeps running, because its API server also lists a remaining member. */
  readonly keptControlPlane?: NodeState;
}

export function describeLeavingNode(
  nodeState: NodeState | undefined,
  remainingMembers: readonly MemberOnNode[],
): LeavingNode {
  if (nodeState?.etcdServers === undefined || !usesOtherMember(nodeState, remainingMembers)) return { nodeState };
  // A node that couldn't restart its API server must not hold up the removal. The user then edits the list.
  const { fixed = nodeState.obstacles[0]?.what } = nodeState.etcdServers;
  return {
    nodeState: { ...nodeState, workloads: nodeState.workloads.filter(isEtcd) },
    keptControlPlane: { ...nodeState, etcdServers: { ...nodeState.etcdServers, fixed } },
  };
}

/**
 * Copies the keys that only the leaving node has to one remaining node. The review refuses the plan if a key has no
 * such node.
 * @param otherStates the nodes that stay.
 * @param copiedFiles the keys that the plan copies from the leaving node anyway.
 */
export function keyHandOverPhases(
  { nodeState }: LeavingNode,
  otherStates: readonly NodeState[],
  copiedFiles: readonly string[] = [],
): Phase[] {
  if (nodeState === undefined) return [];
  const { node: from, workloads } = nodeState;
  const retired = { members: [from], apiServers: workloads.some(isControlPlane) ? [from] : [] };
  const copies = findLastKeys([nodeState, ...otherStates], retired).flatMap(({ key, heirs: [heir] }) => {
    const fingerprint = key.fingerprint;
    if (heir === undefined || fingerprint === undefined || copiedFiles.includes(key.keyFile)) return [];
    const source = { certFile: key.certFile, keyFile: key.keyFile };
    return {
      to: heir.node,
      authority: { source, certFile: heir.key.certFile, keyFile: heir.key.keyFile, fingerprint },
    };
  });
  if (copies.length === 0) return [];
  const steps = [...Map.groupBy(copies, ({ to }) => to)].map(([node, group]) => ({
    node,
    does: { kind: 'fetch-authority' as const, from, authorities: group.map(({ authority }) => authority) },
  }));
  const keyFiles = copies.map(({ authority }) => authority.source.keyFile).join(', ');
  return [
    createPhase('hand-over', `copy ${keyFiles} from ${from}, which has the only copy`, steps, mutatingPhaseOptions),
  ];
}

type FollowUp = NonNullable<Plan['aftermath']>[number];

/** What the user has to know about the node afterwards. Undefined if the plan doesn't stop anything there. */
export function leavingNodeFollowUp({ nodeState, keptControlPlane }: LeavingNode): FollowUp | undefined {
  if (nodeState === undefined) return undefined;
  const { node, workloads, etcd } = nodeState;
  if (keptControlPlane !== undefined) {
    return {
      what: `${node} has no member any more, but its control plane keeps running, and uses the other members`,
      next:
        etcd?.host === 'systemd'
          ? advise`delete ${etcd.source} there, or a restore gives the node a member again`
          : advise`to add a member again: $ ${`kubectl etcd member add ${node}`}`,
    };
  }
  if (!workloads.some(isControlPlane)) return retiredMachineAdvice(node);
  return {
    what: `the control plane on ${node} is stopped for good, because its API server lists no other member`,
    next: advise`to add a member again: $ ${`kubectl etcd member add ${node}`}; to retire the node, switch it off, and then: $ ${`kubectl delete node ${node}`}`,
  };
}

/** Advice for a machine that ran only etcd, and has lost its member. */
export function retiredMachineAdvice(node: string): FollowUp {
  return {
    what: `${node} has no member any more, but is still registered with the other agents`,
    next: advise`power the node off; then install again, which unregisters the node: $ kubectl etcd install`,
  };
}
