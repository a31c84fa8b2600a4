import { type KubernetesHealth, type NodeCheck } from '../../core/base/protocol/kubernetes-health.ts';
import { reachableNodes, type Cluster, type ReachableNode } from './cluster.ts';

/**
 * Whether Kubernetes can be expected to work: etcd accepts writes, and no operation is restarting components. If not,
 * other rules report why.
 */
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

/** The Kubernetes health report from each node's API server. Omits nodes whose etcd belongs to a different cluster. */
export function healthReports(cluster: Cluster): (KubernetesHealth & { readonly node: string })[] {
  if (!shouldKubernetesWork(cluster)) return [];
  const { main: mainGroup } = cluster;
  return reachableNodes(cluster).flatMap(({ name: node, details, kubernetes, unread }) => {
    const report = kubernetes ?? (unread.kubernetes && { writes: [], leaders: [], unchecked: unread.kubernetes.what });
    const isOutsideCluster = details.member !== undefined && mainGroup?.nodes.includes(node) !== true;
    return report === undefined || isOutsideCluster ? [] : { ...report, node };
  });
}

/** How long a component had been running when Kubernetes was checked. NaN if that is unknown. */
export function secondsSinceStart({ kubernetes, details }: ReachableNode, startedAt = ''): number {
  return (Date.parse(kubernetes?.checkedAt ?? details.answeredAt) - Date.parse(startedAt)) / 1000;
}

/** A report has no checks if its API server couldn't be asked. */
export function checksIn({ checks = [] }: KubernetesHealth): NodeCheck[] {
  return checks;
}
