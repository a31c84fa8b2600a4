import type { KubernetesHealth } from '../../../../core/protocol/kubernetes-health.ts';
import { reachableNodes, type Cluster } from '../../../cluster/cluster.ts';

/** Whether etcd accepts writes, and no operation is restarting things. Otherwise, other rules have the cause. */
export function shouldKubernetesWork(inspection: Cluster): boolean {
  return (
    inspection.quorum === 'kept' &&
    reachableNodes(inspection).every(
      ({ details, data }) =>
        details.openOperation === undefined &&
        data?.writes !== 'dropped' &&
        details.member?.status.errors.some((error) => error.includes('alarm:')) !== true,
    )
  );
}

/** What the cluster's API servers say. Leaves out any that serves another etcd cluster. */
export function healthReports(inspection: Cluster): (KubernetesHealth & { readonly node: string })[] {
  if (!shouldKubernetesWork(inspection)) return [];
  const { main } = inspection;
  return reachableNodes(inspection).flatMap(({ name: node, details, kubernetes, unread }) => {
    const report = kubernetes ?? (unread.kubernetes && { writes: [], leaders: [], unchecked: unread.kubernetes.what });
    const isApart = details.member !== undefined && main?.nodes.includes(node) !== true;
    return report === undefined || isApart ? [] : { ...report, node };
  });
}
