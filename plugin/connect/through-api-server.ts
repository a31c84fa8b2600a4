import { Failure } from '../../core/errors/failure.ts';
import type { ConnectionBy } from './agent/connection.ts';
import type { KubernetesClusterClient, DiscoveredCluster } from './kubeconfig/cluster.ts';

/** The agents of a cluster, reached by exec through its API server. */
export function connectThroughApi(
  cluster: KubernetesClusterClient,
  { name, uid, nodes, containerEngine, unsupported }: DiscoveredCluster,
): ConnectionBy<'api-server'> {
  return {
    route: 'api-server',
    cluster: { name: name ?? cluster.config.getCurrentCluster()?.name ?? 'kubernetes', uid },
    nodes,
    containerEngine,
    unsupported: unsupported && withFailedExitCode(unsupported),
    open: async (node, signal) =>
      (await import('./agent/exec-stream.ts')).openExecStream(
        await cluster.bridgeTarget(node.agent?.pod ?? '', node.name),
        signal,
      ),
  };
}

/**
 * Changes a failure's exit code from "refused" to "failed". Only `install` refuses an unsupported cluster. Other
 * commands fail, as they always do when they find no agent.
 */
function withFailedExitCode({ reason, what, why, advice: next }: Failure): Failure {
  return new Failure({ reason, what, why, next });
}
