import type { ClusterConnection } from './agent/connection.ts';
import type { ClusterAccessFlags, CommandContext } from './context.ts';

interface ConnectOptions {
  /** Connects directly once the API server has authorized the user. See `preconnectToAgents`. */
  readonly skipsExec?: boolean;
}

/** Applies --etcd, which selects an etcd other than the API server's. */
export function withSelectedEtcd(connection: ClusterConnection, { etcd }: ClusterAccessFlags): ClusterConnection {
  if (etcd === undefined) return connection;
  // Give the selected etcd its own cluster name, so that `restore` treats its snapshots as another cluster's and
  // refuses them.
  const etcdName = etcd.replace(/^.*\/|\.\w+$/g, '').replace(/[^\w.-]+/g, '-');
  return { ...connection, etcd, cluster: { name: `${connection.cluster.name}-${etcdName}`, uid: undefined } };
}

/** Connects to the cluster that the flags name. */
export async function connectToCluster(
  flags: ClusterAccessFlags,
  context: CommandContext,
  options: ConnectOptions = {},
): Promise<ClusterConnection> {
  return await withSshFallback(await connectWithoutSsh(flags, context, options), context);
}

/** Falls back to SSH for agents whose port this machine can't reach. */
export async function withSshFallback(
  connection: ClusterConnection,
  context: CommandContext,
): Promise<ClusterConnection> {
  const usesPorts =
    connection.route === 'access-file' || connection.nodes.some(({ isExternal }) => isExternal === true);
  if (!usesPorts) return connection;
  return await (await import('./ssh-fallback.ts')).tunnelClosedPorts(connection, context);
}

async function connectWithoutSsh(
  flags: ClusterAccessFlags,
  context: CommandContext,
  { skipsExec }: ConnectOptions,
): Promise<ClusterConnection> {
  // Treat an empty KUBECTL_ETCD_ACCESS as unset, as kubectl does with KUBECONFIG.
  if (flags.access !== undefined && flags.access !== '') {
    return (await import('./agent/access-file.ts')).connectByAccessFile(flags.access, context.signal);
  }
  const { connectToKubeconfigCluster } = await import('./from-kubeconfig.ts');
  const connection = await connectToKubeconfigCluster(flags, context, skipsExec);
  return (await import('./etcd-machines.ts')).withExternalEtcdNodes(connection, context.signal);
}
