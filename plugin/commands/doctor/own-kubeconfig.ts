import { Failure } from '../../../core/failure.ts';
import { isLoopback } from '../../../core/url.ts';
import { reachableNodes, type KubeconfigProblem, type Cluster } from '../../cluster/cluster.ts';
import { hasReadyApiServer } from '../../cluster/control-plane.ts';
import type { CommandContext, ConnectionFlags } from '../../connect/context.ts';
import { isThisClustersCa } from './expired-login.ts';

/**
 * Checks that the user's kubeconfig leads to one of the API servers that work. Undefined if it does, if none works, or
 * if the kubeconfig is for another cluster.
 * @param isOnNode whether this command runs on one of the nodes.
 */
export async function findKubeconfigProblem(
  inspection: Cluster,
  {
    flags,
    context,
    isOnNode,
  }: { readonly flags: ConnectionFlags; readonly context: CommandContext; readonly isOnNode: boolean },
): Promise<KubeconfigProblem | undefined> {
  const ready = reachableNodes(inspection).filter(hasReadyApiServer);
  if (ready.length === 0 || flags.server !== undefined) return undefined;
  const { loadKubeConfig, diagnoseUnresponsiveServer } = await import('../../connect/kubeconfig/connection.ts');
  try {
    const cluster = loadKubeConfig(flags, context).getCurrentCluster();
    if (cluster === null || !isThisClustersCa(cluster.caData, inspection)) return undefined;
    const silence = await diagnoseUnresponsiveServer(flags, context);
    if (silence?.reason !== 'api-unreachable') return undefined;
    // Prefer the load balancer, which survives the loss of the next node.
    const urls = [
      ...ready.map(({ controlPlane }) => controlPlane?.endpoint?.url),
      ...ready.map(({ details }) => details.apiServer?.url),
    ];
    const others = [...new Set(urls)]
      .filter((url) => url !== undefined)
      .filter((url) => url !== cluster.server && (isOnNode || !isLoopback(url)));
    const silences = await Promise.all(
      others.map((server) => diagnoseUnresponsiveServer({ ...flags, server }, context)),
    );
    return {
      trouble: 'silent',
      server: cluster.server,
      cluster: cluster.name,
      file: flags.kubeconfig,
      why: silence.why ?? silence.what,
      answering: others.find((_, at) => silences[at] === undefined),
    };
  } catch (thrown) {
    context.signal.throwIfAborted();
    if (!(thrown instanceof Failure)) throw thrown;
    const hasAdminConf = ready.some(({ controlPlane }) => controlPlane?.endpoint !== undefined);
    return thrown.reason === 'no-kubeconfig' && isOnNode && hasAdminConf ? { trouble: 'missing' } : undefined;
  }
}
