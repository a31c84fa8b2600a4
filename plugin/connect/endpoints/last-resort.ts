import { isOneOf, type Failure } from '../../../core/failure.ts';
import { loadAccessFiles } from '../agent/access-directory.ts';
import type { ClusterAccessFlags } from '../context.ts';
import { kubeconfigPaths } from '../kubeconfig/connection.ts';

/**
 * Whether this machine has no way to any cluster. Only then may the ETCDCTL_* variables choose one: many shells on
 * nodes set them, and a script must not change its target during an outage.
 * @param failure why the usual routes failed.
 */
export async function hasNoOtherRoute(
  { reason }: Failure,
  flags: ClusterAccessFlags,
  environment: NodeJS.ProcessEnv,
): Promise<boolean> {
  const { access, context, cluster, server, etcd } = flags;
  if ([access, context, cluster, server, etcd].some(Boolean) || kubeconfigPaths(flags, environment).length > 0) {
    return false;
  }
  // Without a kubeconfig, only a pod gets as far as the API server. Its service account may have no token or no rights.
  const isUnprivilegedPod = isOneOf(
    reason,
    'forbidden',
    'no-credentials',
    'kubeconfig-unreadable',
    'no-way-past-api-server',
  );
  if (reason !== 'no-kubeconfig' && !isUnprivilegedPod) return false;
  const { files, failures } = await loadAccessFiles();
  return files.length + failures.length === 0;
}
