import { setTimeout as sleep } from 'node:timers/promises';
import { Failure } from '../../core/base/errors/failure.ts';
import type { ConnectionBy } from './agent/connection.ts';
import type { KubernetesClusterClient, DiscoveredCluster } from './kubeconfig/cluster.ts';

/** How long to wait for the API server when a fallback exists. Without a fallback, the normal timeout applies. */
const apiTimeoutMs = 2_000;
/** After this long, start the fallback in parallel, since detecting dead nodes takes time too. */
const fallbackDelayMs = 800;

/**
 * Discovers the cluster through the API server.
 * @param startFallback called once the API server has been silent for a while; must be idempotent.
 */
export async function discoverWithTimeout(
  clusterClient: KubernetesClusterClient,
  startFallback?: () => Promise<unknown>,
): Promise<DiscoveredCluster> {
  const timerController = new AbortController();
  const { signal } = timerController;
  const timeout = (async () => {
    await clusterClient.firstRequest;
    await sleep(fallbackDelayMs, undefined, { signal });
    startFallback?.().catch(() => undefined);
    await sleep(apiTimeoutMs - fallbackDelayMs, undefined, { signal });
    throw new Failure({
      reason: 'api-unreachable',
      what: `API server ${clusterClient.server} does not answer`,
      why: `no answer within ${apiTimeoutMs / 1000} s`,
    });
  })();
  // Avoid an unhandled rejection once the race is over.
  timeout.catch(() => undefined);
  try {
    return await Promise.race([clusterClient.discover(), timeout]);
  } finally {
    timerController.abort();
  }
}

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
        { ...(await cluster.bridgeTarget(node.agent?.pod ?? '', node.name)), podState: node.agent?.reason },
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
