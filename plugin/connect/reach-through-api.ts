import { openExecStream } from './agent/exec-stream.ts';
import type { Reach } from './agent/reach.ts';
import type { Cluster, Discovered } from './kubeconfig/cluster.ts';

/** The agents of a cluster, reached by exec through its API server. */
export function reachOf(cluster: Cluster, { name, uid, nodes }: Discovered): Reach {
  return {
    cluster: { name: name ?? cluster.config.getCurrentCluster()?.name ?? 'kubernetes', uid },
    nodes,
    open: async (node, signal) => openExecStream(await cluster.bridgeTarget(node.agent?.pod ?? '', node.name), signal),
  };
}
