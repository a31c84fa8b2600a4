/** Tells which Kubernetes cluster a machine belongs to, without asking an API server. */
import type { ApiServerRecord } from '../../core/access/register.ts';
import { Failure } from '../../core/failure.ts';
import { hasSameCa } from '../connect/agent/access-directory.ts';
import type { CommandContext, ConnectionFlags } from '../connect/context.ts';
import { apiServerOf, parseKubeConfig, loadKubeConfig } from '../connect/kubeconfig/connection.ts';
import type { SshLogin } from '../connect/ssh/agent-behind.ts';

/**
 * Prints the kubelet's kubeconfig (kubeadm, OpenShift, RKE2 or k3s), without any embedded client key. A k0s controller
 * usually has no kubelet, so the administrator's kubeconfig is read there.
 */
const readKubeletConfig = `for file in \
  /etc/kubernetes/kubelet.conf /var/lib/kubelet/kubeconfig \
  /var/lib/rancher/rke2/agent/kubelet.kubeconfig /var/lib/rancher/k3s/agent/kubelet.kubeconfig \
  /var/lib/k0s/pki/admin.conf
do [ ! -r "$file" ] || exec sed /client-key-data/d "$file"; done`;

/** The API server in a kubelet's kubeconfig. Its CA is the cluster's, but its address may work only on that node. */
export async function readKubeletApiServer(root: SshLogin['root']): Promise<ApiServerRecord | undefined> {
  const { stdout } = await root.run(['/bin/sh', '-c', readKubeletConfig]);
  try {
    return apiServerOf(await parseKubeConfig(stdout));
  } catch {
    return undefined;
  }
}

/** Whether two API servers are known to belong to different clusters. */
export function haveDifferentCaCertificates(
  one: ApiServerRecord | undefined,
  other: ApiServerRecord | undefined,
): boolean {
  return one?.caFingerprint !== undefined && other?.caFingerprint !== undefined && !hasSameCa(one, other);
}

/**
 * The API server to record in the access file. Uses the one in the user's kubeconfig only if it has the same CA as the
 * API server that the node uses.
 */
export function chooseApiServerToRecord(
  onNode: ApiServerRecord | undefined,
  flags: ConnectionFlags,
  context: CommandContext,
) {
  try {
    const config = loadKubeConfig(flags, context);
    const server = apiServerOf(config);
    if (onNode !== undefined && hasSameCa(server, onNode))
      return { server, clusterName: config.getCurrentCluster()?.name, isOfKubeconfig: true };
  } catch (thrown) {
    if (!(thrown instanceof Failure) || flags.kubeconfig !== undefined || flags.context !== undefined) throw thrown;
  }
  if (onNode === undefined || /^https:\/\/(?:127\.|localhost|\[::1\])/.test(onNode.url)) return undefined;
  return { server: onNode, clusterName: undefined, isOfKubeconfig: false };
}
