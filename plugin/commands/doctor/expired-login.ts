import type { X509Certificate } from 'node:crypto';
import { parseCertificates } from '../../../core/certificates/authority.ts';
import { caIdentityOf } from '../../../core/certificates/identity.ts';
import { Failure } from '../../../core/failure.ts';
import { reachableNodes, type ExpiredKubeconfigCredential, type Cluster } from '../../cluster/cluster.ts';
import type { CommandContext, ConnectionFlags } from '../../connect/context.ts';

/** Checks the certificate in the user's kubeconfig. Undefined if it is valid, or if the kubeconfig is for another cluster. */
export async function findExpiredLogin(
  cluster: Cluster,
  flags: ConnectionFlags,
  context: Pick<CommandContext, 'environment'>,
): Promise<ExpiredKubeconfigCredential | undefined> {
  if (authoritiesIn(cluster).length === 0) return undefined;
  const { loadKubeConfig, singleClusterKubeconfigPath } = await import('../../connect/kubeconfig/connection.ts');
  try {
    const config = loadKubeConfig(flags, context);
    const [client] = decoded(config.getCurrentUser()?.certData);
    const isOurs = isThisClustersCa(config.getCurrentCluster()?.caData, cluster);
    if (!isOurs || client === undefined || client.validToDate.getTime() > cluster.nowMs) return undefined;
    return {
      subject: client.subject.replaceAll('\n', ', '),
      expiredAt: client.validToDate.toISOString(),
      soleFile: singleClusterKubeconfigPath(flags, context.environment),
    };
  } catch (thrown) {
    // The cluster was reached without a usable kubeconfig.
    if (thrown instanceof Failure) return undefined;
    throw thrown;
  }
}

/** Whether a kubeconfig's embedded CA is that of the inspected cluster. */
export function isThisClustersCa(caData: string | undefined, cluster: Cluster): boolean {
  return decoded(caData).some((each) => authoritiesIn(cluster).includes(caIdentityOf(each)));
}

function authoritiesIn(cluster: Cluster): string[] {
  return reachableNodes(cluster)
    .flatMap(({ details }) => details.controlPlane ?? [])
    .flatMap(({ role, facts }) => (role === 'kubernetes-ca' ? (facts?.identity ?? []) : []));
}

/** Empty if the data is damaged: kubectl reports that itself, and it must not keep doctor from checking the cluster. */
function decoded(base64 = ''): X509Certificate[] {
  try {
    return parseCertificates(Buffer.from(base64, 'base64').toString());
  } catch {
    return [];
  }
}
