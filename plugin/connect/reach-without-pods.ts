import { Failure, catchFailure } from '../../core/failure.ts';
import type { LoadedAccessFile } from './agent/access-directory.ts';
import { connectFromNode, type LocalNode } from './agent/from-node.ts';
import type { ClusterConnection } from './agent/connection.ts';

interface Ways {
  readonly own: LocalNode | undefined;
  readonly access: LoadedAccessFile | undefined;
  /** Connects with that access file. */
  readonly direct: (() => Promise<ClusterConnection>) | undefined;
}

/**
 * Finds agents that were installed while the API server was down. They have no DaemonSet, so Kubernetes doesn't know them.
 * @param listed the cluster according to its API server.
 * @returns undefined if there are agent pods, or if no agent answers.
 */
export async function connectToAgentsWithoutPods(
  listed: ClusterConnection,
  ways: Ways,
  signal: AbortSignal,
): Promise<ClusterConnection | undefined> {
  if (listed.nodes.some(({ agent }) => agent !== undefined)) return undefined;
  const found = await catchFailure(answering(ways, signal));
  signal.throwIfAborted();
  if (found === undefined || found instanceof Failure) return undefined;
  const others = listed.nodes.filter(({ name }) => !found.nodes.some((node) => node.name === name));
  return {
    ...found,
    hasNoPods: true,
    cluster: { ...found.cluster, uid: listed.cluster.uid },
    nodes: [...found.nodes, ...others],
  };
}

async function answering({ own, access, direct }: Ways, signal: AbortSignal): Promise<ClusterConnection | undefined> {
  if (own !== undefined) return await connectFromNode(own, signal);
  if (access === undefined || direct === undefined) return undefined;
  const connection = await direct();
  // Agents behind a closed port are reached over SSH later.
  if (access.access.ssh !== undefined) return connection;
  // The access file may be left over from agents that were uninstalled.
  const probes = connection.nodes.map(async (node) => (await connection.open(node, signal)).destroy());
  return await Promise.any(probes).then(
    () => connection,
    () => undefined,
  );
}
