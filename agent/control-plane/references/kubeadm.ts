/** What kubeadm would write on this node. */
import { basename, dirname } from 'node:path';
import { stringify } from 'yaml';
import { hiddenPlaceholder } from '../../../core/base/text/harmless-values.ts';
import type { NamedSettings } from '../../../core/base/protocol/configuration.ts';
import { defaultManifestFolder } from '../../runtime/manifest-directory.ts';
import type { HostWithCommandRunner } from '../component-state.ts';
import { readNamedSettings } from './named-settings.ts';
import { runKubeadmPhases } from './run-kubeadm.ts';

export interface KubeadmInput {
  readonly clusterConfiguration: string;
  /** Where this node's API server is advertised. */
  readonly endpoint: { readonly address: string; readonly port: number };
}

/**
 * Reads the API server's advertised endpoint from kubeadm's annotation, which stays correct even if someone has broken
 * the flags.
 */
export function advertisedEndpoint(manifests: readonly string[]): KubeadmInput['endpoint'] | undefined {
  const [, address, port] =
    /advertise-address\.endpoint: ["']?\[?([\da-f.:]+)\]?:(\d+)/.exec(manifests.join('\n')) ?? [];
  return address === undefined ? undefined : { address, port: Number(port) };
}

/**
 * Has the node's kubeadm write the manifests, without touching the real ones.
 * @returns the manifests by component; none if kubeadm is missing or rejects the configuration.
 */
export async function generateManifests(
  { clusterConfiguration, endpoint }: KubeadmInput,
  host: HostWithCommandRunner,
  kubeletProgram = '',
): Promise<ReadonlyMap<string, string>> {
  const initConfiguration = stringify({
    apiVersion: readNamedSettings(clusterConfiguration, 'yaml')?.get('apiVersion'),
    kind: 'InitConfiguration',
    localAPIEndpoint: { advertiseAddress: endpoint.address, bindPort: endpoint.port },
    nodeRegistration: { name: host.node, criSocket: 'unix:///unused.sock' },
  });
  const configuration = `${initConfiguration}---\n${clusterConfiguration}`;
  const phases = ['control-plane all', 'etcd local'];
  const { files } = await runKubeadmPhases({ configuration, phases, kubeletProgram, timeoutSeconds: 8 }, host);
  const manifests = [...files].filter(([path]) => dirname(path) === defaultManifestFolder);
  return new Map(manifests.map(([path, bytes]) => [basename(path, '.yaml'), bytes.toString()]));
}

/**
 * Returns the kubeconfig's settings as they should be. Corrects a wrong server or CA, missing credentials, and entry
 * names that don't match.
 */
export function expectedKubeconfig(
  current: NamedSettings,
  { clusterConfiguration, endpoint: { address, port } }: KubeadmInput,
  caPem: string | undefined,
): NamedSettings {
  // kubeadm writes exactly one cluster, user and context. A file with more entries didn't come from kubeadm, so accept
  // it as it is.
  if ([...current.keys()].some((name) => name.includes('['))) return current;
  const expected = new Map([...current, ['apiVersion', 'v1'], ['kind', 'Config']]);
  const sharedEndpoint = readNamedSettings(clusterConfiguration, 'yaml')?.get('controlPlaneEndpoint');
  const localHost = address.includes(':') ? `[${address}]` : address;
  const acceptedServers = [sharedEndpoint ?? localHost, localHost, '127.0.0.1', 'localhost'].map(
    (host) => `https://${host}${/:\d+$/.test(host) ? '' : `:${port}`}`,
  );
  const serverField = 'clusters.cluster.server';
  if (!acceptedServers.includes(current.get(serverField) ?? '')) expected.set(serverField, acceptedServers[0] ?? '');
  for (const [referenceField, nameField] of [
    ['current-context', 'contexts.name'],
    ['contexts.context.cluster', 'clusters.name'],
    ['contexts.context.user', 'users.name'],
  ] as const) {
    const name = current.get(nameField) ?? current.get(referenceField) ?? hiddenPlaceholder;
    expected.set(referenceField, name).set(nameField, name);
  }
  const caField = 'clusters.cluster.certificate-authority';
  const decodeData = (name: string) => Buffer.from(current.get(`${name}-data`) ?? '', 'base64').toString();
  if (!current.has(caField) && caPem !== undefined && !decodeData(caField).includes(caPem.trim())) {
    expected.set(`${caField}-data`, hiddenPlaceholder);
  }
  const credentialFields = ['users.user.client-certificate', 'users.user.client-key'];
  const credentialFile = credentialFields.map((name) => current.get(name)).find(Boolean);
  if (![...current.keys()].some((name) => /^users\.user\.(?:token|exec)/.test(name))) {
    for (const name of credentialFields.filter(
      (field) => !current.has(field) && !/-----BEGIN .*-----END /s.test(decodeData(field)),
    )) {
      expected.set(credentialFile === undefined ? `${name}-data` : name, credentialFile ?? hiddenPlaceholder);
    }
  }
  return expected;
}

/** The flags that kubeadm's drop-in gives the kubelet. */
export const kubeletFlags: NamedSettings = new Map([
  ['--config', '/var/lib/kubelet/config.yaml'],
  ['--kubeconfig', '/etc/kubernetes/kubelet.conf'],
]);

/** Maps each kubeconfig to the components that read it. */
export const kubeconfigs: Readonly<Record<string, readonly string[]>> = {
  '/etc/kubernetes/admin.conf': [],
  '/etc/kubernetes/kubelet.conf': ['kubelet'],
  '/etc/kubernetes/controller-manager.conf': ['kube-controller-manager'],
  '/etc/kubernetes/scheduler.conf': ['kube-scheduler'],
};
