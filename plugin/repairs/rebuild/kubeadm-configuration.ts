/** Reconstructs the input of `kubeadm init` from kubeadm's records in the cluster. Pure. */
import { rewriteNodeNameAndAddresses } from './moved-text.ts';
import type { MachineAddress, RebuildTarget } from './target.ts';

export function kubeadmConfiguration({ name, address }: MachineAddress, target: RebuildTarget): string {
  const { cluster, old, endpoint } = target;
  const text = cluster.kubeadm?.text ?? '';
  const apiVersion = /^apiVersion: (\S+)$/m.exec(text)?.[1] ?? '';
  const init = [
    `apiVersion: ${apiVersion}`,
    'kind: InitConfiguration',
    `localAPIEndpoint: {advertiseAddress: ${JSON.stringify(address)}, bindPort: ${old.port}}`,
    `nodeRegistration: {name: ${JSON.stringify(name)}, kubeletExtraArgs: ${kubeletExtraArgs({ name, address }, target, apiVersion)}}`,
  ];
  const changed = endpoint === old.endpoint ? text : withEndpoint(text, endpoint);
  return [`${init.join('\n')}\n`, changed, cluster.kubelet ?? ''].filter(Boolean).join('---\n');
}

/** Sets controlPlaneEndpoint in kubeadm's ClusterConfiguration. */
function withEndpoint(text: string, endpoint: string): string {
  // YAML would read an IPv6 address in brackets as a list.
  const line = `controlPlaneEndpoint: ${endpoint.startsWith('[') ? JSON.stringify(endpoint) : endpoint}`;
  const changed = text.replace(/^controlPlaneEndpoint:.*$/m, line);
  return changed.includes(line) ? changed : `${text.trimEnd()}\n${line}\n`;
}

/** A file of the old kubelet, with the new node's name and address. */
export function rewriteKubeletFile(text: string, machine: MachineAddress, target: RebuildTarget): string {
  return rewriteNodeNameAndAddresses(text, machine, target).replace(
    /(--hostname-override=)[^\s"$]+/,
    `$1${machine.name}`,
  );
}

/** Kubelet flags that kubeadm generates for each machine and version. */
const generatedFlags = /^(?:container-runtime(?:-endpoint)?|pod-infra-container-image|hostname-override)$/;

/**
 * The old kubelet's flags from kubeadm-flags.env, except the generated ones, in the format of this kubeadm API version.
 * They must be passed to kubeadm because it rewrites that file.
 */
function kubeletExtraArgs(machine: MachineAddress, target: RebuildTarget, apiVersion: string): string {
  const text = rewriteKubeletFile(
    target.files.get('/var/lib/kubelet/kubeadm-flags.env')?.toString('utf8') ?? '',
    machine,
    target,
  );
  const flags = [...text.matchAll(/--([\w-]+)=([^\s"]*)/g)]
    .map(([, name = '', value = '']) => ({ name, value }))
    .filter(({ name }) => !generatedFlags.test(name));
  const isMap = /v1beta[123]$/.test(apiVersion);
  return JSON.stringify(isMap ? Object.fromEntries(flags.map(({ name, value }) => [name, value])) : flags);
}
