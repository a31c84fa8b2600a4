import type { ClusterConnection } from './agent/connection.ts';
import type { ClusterAccessFlags, CommandContext } from './context.ts';

type Shortcut = 'quickly' | 'inspecting';

/** Applies --etcd, which selects an etcd other than the API server's. */
export function withSelectedEtcd(found: ClusterConnection, { etcd }: ClusterAccessFlags): ClusterConnection {
  if (etcd === undefined) return found;
  // Give that etcd its own cluster name, so that a restore refuses its snapshots as another cluster's.
  const called = etcd.replace(/^.*\/|\.\w+$/g, '').replace(/[^\w.-]+/g, '-');
  return { ...found, etcd, cluster: { name: `${found.cluster.name}-${called}`, uid: undefined } };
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
export async function withSshFallback(found: ClusterConnection, context: CommandContext): Promise<ClusterConnection> {
  const usesPorts = found.route === 'access-file' || found.nodes.some(({ isOutside }) => isOutside === true);
  if (!usesPorts || found.ahead !== undefined) return found;
  return await (await import('./ssh-fallback.ts')).tunnelClosedPorts(found, context);
}

async function connectWithoutSsh(
  flags: ClusterAccessFlags,
  context: CommandContext,
  shortcut: Shortcut | undefined,
): Promise<ClusterConnection> {
  // An empty variable counts as unset, as with KUBECONFIG.
  if (flags.access !== undefined && flags.access !== '')
    return (await import('./agent/access-file.ts')).reachByAccessFile(flags.access, context.signal);
  if (shortcut === 'quickly') return (await import('./quick-read.ts')).connectForQuickRead(flags, context);
  const found = await (
    await import('./from-kubeconfig.ts')
  ).connectToKubeconfigCluster(flags, context, shortcut === 'inspecting');
  return (await import('./etcd-machines.ts')).withExternalEtcdNodes(found, context.signal);
}
