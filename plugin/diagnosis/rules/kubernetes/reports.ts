import type { KubernetesHealth } from '../../../../core/protocol/kubernetes-health.ts';
import { deriveClusterFacts, reachableNodes } from '../../../cluster/facts.ts';
import type { Inspection } from '../../../cluster/inspection.ts';

/** Whether etcd accepts writes, and no operation is restarting things. Otherwise, other rules have the cause. */
export function shouldKubernetesWork(inspection: Inspection): boolean {
  return (
    deriveClusterFacts(inspection).quorum === 'kept' &&
    reachableNodes(inspection).every(
      ({ details, data }) =>
        details.openOperation === undefined &&
        data?.writes !== 'dropped' &&
        details.member?.status.errors.some((error) => error.includes('alarm:')) !== true,
    )
  );
}

/** What the cluster's API servers say. Leaves out any that serves another etcd cluster. */
export function healthReports(inspection: Inspection): (KubernetesHealth & { readonly node: string })[] {
  if (!shouldKubernetesWork(inspection)) return [];
  const { main } = deriveClusterFacts(inspection);
  return reachableNodes(inspection).flatMap(({ name: node, details }) => {
    const report = inspection.kubernetes?.get(node);
    const isApart = details.member !== undefined && main?.nodes.includes(node) !== true;
    return report === undefined || isApart ? [] : { ...report, node };
  });
}
