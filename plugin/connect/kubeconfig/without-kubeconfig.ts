import { exitCode, Failure } from '../../../core/failure.ts';
import { shell } from '../../../core/shell.ts';
import { accessDirectory, accessFiles, type FoundAccess } from '../agent/access-directory.ts';
import type { ConnectionFlags } from '../context.ts';
import type { KubeConfig } from './client-node.ts';
import { loadKubeConfig } from './connection.ts';
import type { LoginContext } from './exec-plugin.ts';

/** The Failure where there is no kubeconfig and nobody has named one: there may be other ways. @throws what loadKubeConfig throws else. */
export function kubeConfigOrNone(flags: ConnectionFlags, context: LoginContext): KubeConfig | Failure {
  try {
    return loadKubeConfig(flags, context);
  } catch (thrown) {
    const { kubeconfig, context, cluster, user, server } = flags;
    const named = [kubeconfig, context, cluster, user, server].some((flag) => flag !== undefined);
    if (!named && thrown instanceof Failure && thrown.reason === 'no-kubeconfig') return thrown;
    throw thrown;
  }
}

/**
 * The only usual access file, when nothing says which cluster is meant; of several for one cluster, the one that is valid longest. @param none there
 * is no kubeconfig. @param other why another way fails. @throws {Failure} `no-kubeconfig`.
 */
export async function onlyAccess(none: Failure, other?: Failure): Promise<FoundAccess> {
  const { found, refused } = await accessFiles();
  const clusters = new Set(found.map(({ access: { cluster } }) => cluster.uid ?? cluster.name));
  const [longest] = found.toSorted((one, other) => other.access.expiresAt.localeCompare(one.access.expiresAt));
  if (longest !== undefined && clusters.size === 1) return longest;
  const instead =
    longest === undefined
      ? `or an access file in ${accessDirectory()}: kubectl etcd access save writes one where there is a kubeconfig`
      : `or choose a cluster: ${found.map(({ path }) => shell`--access ${path}`).join(', ')}`;
  throw new Failure({
    reason: none.reason,
    what: none.what,
    why: none.why,
    exit: exitCode.usage,
    cause: none,
    next: [none.next, ...(other ? [hintOf(other)] : []), instead, ...refused.map(hintOf)].join('\n'),
  });
}

/** What is wrong and what to do, in one line, below something else that is wrong. */
export function hintOf({ what, why, next }: Failure): string {
  return [[what, why].filter(Boolean).join(': '), next].filter(Boolean).join('; ');
}
