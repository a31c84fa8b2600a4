/** Decides whether a cluster is a case for `rebuild --in-place`, so that advice needs no procedure by hand. Pure. */
import { type Cluster, reachableNodes, unreachableNodesNotMarkedDead } from '../../cluster/cluster.ts';
import { hasReadyApiServer } from '../../cluster/control-plane.ts';
import { justifiedBy } from '../justification.ts';
import type { JustifiedRepair } from '../repair.ts';

/** The rebuild, if no API server of a kubeadm cluster serves, and every machine answers or is declared dead. */
export function rebuildInPlaceFor(cluster: Cluster): (JustifiedRepair & { readonly kind: 'rebuild' }) | undefined {
  const nodes = reachableNodes(cluster).filter(({ details }) => details.fencedBy === undefined);
  const hasOtherSetup = nodes.some(
    ({ details: { etcd, noEtcd } }) =>
      (etcd?.host ?? 'static-pod') !== 'static-pod' ||
      etcd?.managedBy !== undefined ||
      noEtcd?.reason === 'etcd-external',
  );
  if (
    nodes.length === 0 ||
    hasOtherSetup ||
    cluster.etcd !== undefined ||
    cluster.nodes.every(({ controlPlane }) => controlPlane?.wasReset === true) ||
    nodes.some((node) => hasReadyApiServer(node) || node.details.openOperation !== undefined) ||
    unreachableNodesNotMarkedDead(cluster).length > 0
  ) {
    return undefined;
  }
  return { kind: 'rebuild', dead: cluster.deadNodes, because: justifiedBy('not-serving') };
}
