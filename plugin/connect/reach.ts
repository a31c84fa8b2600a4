import type { Reach } from './agent/reach.ts';
import type { ReachFlags, CommandContext } from './context.ts';

/** The agents of `found` for whoever means another etcd than the API server's. */
export function withEtcd(found: Reach, { etcd }: ReachFlags): Reach {
  if (etcd === undefined) return found;
  // By a name of its own: its snapshots are none of the cluster's, and a restore refuses them.
  const called = etcd.replace(/^.*\/|\.\w+$/g, '').replace(/[^\w.-]+/g, '-');
  return { ...found, etcd, cluster: { name: `${found.cluster.name}-${called}`, uid: undefined } };
}

/** Reaches the cluster that the flags name. @param isQuick for what is read in a moment: see `reachQuickly`. Loads client-node only when it is needed: it takes a tenth of a second to. */
export async function reach(flags: ReachFlags, context: CommandContext, isQuick = false): Promise<Reach> {
  // An empty variable is one that is not set, as with KUBECONFIG.
  if (flags.access !== undefined && flags.access !== '')
    return (await import('./agent/access-file.ts')).reachByAccessFile(flags.access, context.signal);
  if (isQuick) return (await import('./reach-quickly.ts')).reachQuickly(flags, context);
  return (await import('./reach-cluster.ts')).reachCluster(flags, context);
}
