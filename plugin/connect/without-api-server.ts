import { advise, Failure, refusalFailure } from '../../core/failure.ts';
import { reachByAccessFile } from './agent/access-file.ts';
import { connectFromNode } from './agent/from-node.ts';
import { connectDirectly } from './agent/direct.ts';
import type { ClusterConnection } from './agent/connection.ts';
import type { ClusterAccessFlags, CommandContext } from './context.ts';
import { resolveAccessFile } from './find-access.ts';
import { apiServerOf } from './kubeconfig/api-server.ts';
import { loadKubeConfig } from './kubeconfig/connection.ts';
import { isApiServerOfLocalCluster, inspectLocalNode } from './own-node.ts';
import { withSshFallback } from './connect.ts';

/**
 * Connects to the agents without the API server, for commands that stop it. Uses --access, else this node's own agent,
 * else the access file that matches the kubeconfig.
 * @throws {Failure} `no-way-past-api-server`.
 */
export async function connectWithoutApiServer(
  flags: ClusterAccessFlags,
  context: CommandContext,
): Promise<ClusterConnection> {
  return await withSshFallback(await connectOnPorts(flags, context), context);
}

async function connectOnPorts(flags: ClusterAccessFlags, context: CommandContext): Promise<ClusterConnection> {
  const { environment, signal } = context;
  if (flags.access !== undefined && flags.access !== '') return reachByAccessFile(flags.access, signal);
  const { own } = await inspectLocalNode(environment, signal);
  if (own !== undefined && (await isOwn(flags, context, own.state.register))) return connectFromNode(own, signal);
  try {
    return await connectDirectly({ ...(await resolveAccessFile(undefined, flags, environment)), signal });
  } catch (thrown) {
    if (!(thrown instanceof Failure) || thrown.reason !== 'no-access-file') throw thrown;
    throw refusalFailure({
      reason: 'no-way-past-api-server',
      what: 'this command interrupts the API server, and the nodes cannot be reached without it',
      why: thrown.what,
      next: advise`if the API server answers and agents are installed, get an access file:\n$ kubectl etcd access save`,
      cause: thrown,
    });
  }
}

async function isOwn(
  flags: ClusterAccessFlags,
  { environment }: CommandContext,
  register: Parameters<typeof isApiServerOfLocalCluster>[1],
): Promise<boolean> {
  try {
    return await isApiServerOfLocalCluster(apiServerOf(loadKubeConfig(flags, { environment })), register);
  } catch (thrown) {
    // On a node without a kubeconfig, assume the node's own cluster.
    if (thrown instanceof Failure && thrown.reason === 'no-kubeconfig') return true;
    throw thrown;
  }
}
