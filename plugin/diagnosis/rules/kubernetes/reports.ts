import type { KubernetesHealth } from '../../../../core/protocol/kubernetes-health.ts';
import { reachableNodes, type Cluster } from '../../../cluster/cluster.ts';

/** Whether etcd accepts writes, and no operation is restarting things. Otherwise, other rules have the cause. */
export function shouldKubernetesWork(cluster: Cluster): boolean {
  return (
    cluster.quorum === 'kept' &&
    reachableNodes(cluster).every(
      ({ details, data }) =>
        details.openOperation === undefined &&
        data?.writes !== 'dropped' &&
        details.member?.status.errors.some((error) => error.includes('alarm:')) !== true,
    )
  );
}

/** What the cluster's API servers say. Leaves out any that serves another etcd cluster. */
export function healthReports(cluster: Cluster): (KubernetesHealth & { readonly node: string })[] {
  if (!shouldKubernetesWork(cluster)) return [];
  const { main } = cluster;
  return reachableNodes(cluster).flatMap(({ name: node, details, kubernetes, unread }) => {
    const report = kubernetes ?? (unread.kubernetes && { writes: [], leaders: [], unchecked: unread.kubernetes.what });
    const isApart = details.member !== undefined && main?.nodes.includes(node) !== true;
    return report === undefined || isApart ? [] : { ...report, node };
  });
}
