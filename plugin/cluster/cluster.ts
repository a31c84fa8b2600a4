/** The cluster as the planners and the guards see it. Pure. */
import { type ClusterView, clusterViewFromStates } from '../../core/cluster-view/view.ts';
import { omitUndefined } from '../../core/defined.ts';
import { Failure } from '../../core/failure.ts';
import type { NodeState } from '../../core/operation/messages.ts';
import { deriveClusterFacts, reachableNodes } from './facts.ts';
import type { Inspection } from './inspection.ts';

export interface Cluster {
  /** The nodes whose agents answer. */
  readonly nodeStates: readonly NodeState[];
  /** Why the agents of the other nodes don't. */
  readonly unreached: ReadonlyMap<string, Failure>;
  /** Which members form the cluster, and whether it has a quorum. */
  readonly view: ClusterView;
}

/** Adds the view. Call it again after replacing a node's state. */
export function clusterOf<Nodes extends Omit<Cluster, 'view'>>(nodes: Nodes): Nodes & Cluster {
  return { ...nodes, view: clusterViewFromStates(nodes.nodeStates, nodes.unreached) };
}

/** The same value from the inspection of `doctor`, which lacks the nodes' states unless an administrator asks. */
export function clusterOfInspection(inspection: Inspection): Cluster {
  const nodeStates = reachableNodes(inspection).map(({ name: node, details, state, data, noData, backups }) => {
    const { etcd, process, fencedBy, kubeadm, member } = details;
    const seen = { etcd, process, fencedBy, kubeadm, damage: backups?.damage, data, noData };
    return { node, workloads: [], obstacles: [], ...state, ...omitUndefined(seen), status: member?.status };
  });
  const unreached = inspection.nodes.flatMap(({ name, details }) =>
    details instanceof Failure ? [[name, details] as const] : [],
  );
  return { nodeStates, unreached: new Map(unreached), view: deriveClusterFacts(inspection).view };
}
