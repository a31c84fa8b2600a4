import type { ClusterConnection } from './agent/connection.ts';
import type { ClusterAccessFlags, CommandContext } from './context.ts';

type Shortcut = 'quickly' | 'inspecting';

/** Applies --etcd, which selects an etcd other than the API server's. */
export function withSelectedEtcd(connection: ClusterConnection, { etcd }: ClusterAccessFlags): ClusterConnection {
  if (etcd === undefined) return connection;
  // Give the selected etcd its own cluster name, so that `restore` treats its snapshots as another cluster's and
  // refuses them.
  const etcdName = etcd.replace(/^.*\/|\.\w+$/g, '').replace(/[^\w.-]+/g, '-');
  return { ...connection, etcd, cluster: { name: `${connection.cluster.name}-${etcdName}`, uid: undefined } };
}

/**
 * Connects to the cluster that the flags name.
 * @param shortcut see `connectForQuickRead` and `preconnectToAgents`.
 */
export async function connectToCluster(
  flags: ClusterAccessFlags,
  context: CommandContext,
  shortcut?: Shortcut,
): Promise<ClusterConnection> {
  return await withSshFallback(await connectWithoutSsh(flags, context, shortcut), context);
}

/** Falls back to SSH for agents whose port this machine can't reach. */
export async function withSshFallback(
  connection: ClusterConnection,
  context: CommandContext,
): Promise<ClusterConnection> {
  const usesPorts =
    connection.route === 'access-file' || connection.nodes.some(({ isExternal }) => isExternal === true);
  if (!usesPorts || connection.speculative !== undefined) return connection;
  return await (await import('./ssh-fallback.ts')).tunnelClosedPorts(connection, context);
}

async function connectWithoutSsh(
  flags: ClusterAccessFlags,
  context: CommandContext,
  shortcut: Shortcut | undefined,
): Promise<ClusterConnection> {
  // Treat an empty KUBECTL_ETCD_ACCESS as unset, as kubectl does with KUBECONFIG.
  if (flags.access !== undefined && flags.access !== '') {
    return (await import('./agent/access-file.ts')).connectByAccessFile(flags.access, context.signal);
  }
  if (shortcut === 'quickly') return (await import('./quick-read.ts')).connectForQuickRead(flags, context);
  const connection = await (
    await import('./from-kubeconfig.ts')
  ).connectToKubeconfigCluster(flags, context, shortcut === 'inspecting');
  return (await import('./etcd-machines.ts')).withExternalEtcdNodes(connection, context.signal);
}
