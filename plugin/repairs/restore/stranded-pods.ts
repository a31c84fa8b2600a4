import { advise } from '../../../core/base/errors/failure.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import { isApiServer } from '../../../core/cluster/operation/workload.ts';
import type { ExcludedNode } from './left-out.ts';
import type { RestorableNode } from './restorable-node.ts';

/**
 * Warns that cluster DNS may be down. kubeadm starts both CoreDNS pods on the first control-plane node, and Kubernetes
 * waits five minutes before it moves pods off a dead node. Machines that run only etcd have no such pods.
 */
export function strandedPodAdvice(
  leftOut: readonly ExcludedNode[],
  remainingNodes: readonly RestorableNode[],
): NonNullable<Plan['aftermath']> {
  if (leftOut.length === 0 || !remainingNodes.some(({ nodeState }) => nodeState.workloads.some(isApiServer))) return [];
  const names = leftOut
    .map(({ node, isMemberId }) => (isMemberId === true ? `the node of member ${node}` : node))
    .join(', ');
  return [
    {
      what: `pods on ${names} move to other nodes only after five minutes, and cluster DNS may be among them`,
      next: advise`to move cluster DNS now: $ kubectl -n kube-system rollout restart deployment coredns`,
    },
  ];
}
