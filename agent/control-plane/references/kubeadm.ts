/** What kubeadm would write on this node. */
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { stringify } from 'yaml';
import { hostSearchPath } from '../../../core/base/files/host-path.ts';
import { hiddenPlaceholder } from '../../../core/base/text/harmless-values.ts';
import type { NamedSettings } from '../../../core/base/protocol/configuration.ts';
import { defaultManifestFolder } from '../../runtime/manifest-directory.ts';
import type { HostWithCommandRunner } from '../component-state.ts';
import { fileTypeOf } from '../configuration-files.ts';
import { readNamedSettings } from './named-settings.ts';

export interface KubeadmInput {
  readonly clusterConfiguration: string;
  /** Where this node's API server is advertised. */
  readonly endpoint: { readonly address: string; readonly port: number };
}

/** kubeadm mounts each of these if the node has it. */
const trustFolders = [
  '/etc/pki',
  '/etc/pki/ca-trust',
  '/etc/pki/tls/certs',
  '/etc/ca-certificates',
  '/usr/share/ca-certificates',
  '/usr/local/share/ca-certificates',
];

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
 * Runs the node's kubeadm without a network, and with an empty temporary folder as its root directory.
 * @param kubeletProgram minikube keeps kubeadm beside the kubelet, in a folder that is on no PATH.
 * @returns the manifests by component; none if kubeadm is missing or rejects the configuration.
 */
export async function generateManifests(
  { clusterConfiguration, endpoint }: KubeadmInput,
  { root, node, run }: HostWithCommandRunner,
  kubeletProgram = '',
): Promise<ReadonlyMap<string, string>> {
  const initConfiguration = stringify({
    apiVersion: readNamedSettings(clusterConfiguration, 'yaml')?.get('apiVersion'),
    kind: 'InitConfiguration',
    localAPIEndpoint: { advertiseAddress: endpoint.address, bindPort: endpoint.port },
    nodeRegistration: { name: node, criSocket: 'unix:///unused.sock' },
  });
  const tempFolder = await mkdtemp(join(await root.localPath('/run'), 'kubectl-etcd-kubeadm-'));
  try {
    const tempFolderOnHost = `/run/${basename(tempFolder)}`;
    // Only the temporary root has a file of this random name. A kubeadm that ignored --rootfs would find no
    // configuration, and exit before it could overwrite the real manifests.
    const configPath = `/${basename(tempFolder)}.yaml`;
    await writeFile(join(tempFolder, configPath), `${initConfiguration}---\n${clusterConfiguration}`);
    for (const folder of trustFolders) {
      if ((await fileTypeOf(root, folder)) === 'folder') await mkdir(join(tempFolder, folder), { recursive: true });
    }
    const searchPath = [hostSearchPath, ...(kubeletProgram.startsWith('/') ? [dirname(kubeletProgram)] : [])];
    // Clear the environment, because kubeadm would copy our proxy variables into the manifests.
    const sandboxCommand = ['timeout', '8', 'unshare', '--net', 'env', '-i', `PATH=${searchPath.join(':')}`];
    const runPhase = (...args: string[]) =>
      run([
        ...sandboxCommand,
        'kubeadm',
        'init',
        'phase',
        ...args,
        '--rootfs',
        tempFolderOnHost,
        '--config',
        configPath,
      ]);
    await Promise.allSettled([runPhase('control-plane', 'all'), runPhase('etcd', 'local')]);
    const manifests = new Map<string, string>();
    for (const name of (await root.namesIn(tempFolderOnHost + defaultManifestFolder)) ?? []) {
      manifests.set(
        basename(name, '.yaml'),
        await root.readText(`${tempFolderOnHost}${defaultManifestFolder}/${name}`),
      );
    }
    return manifests;
  } finally {
    await rm(tempFolder, { recursive: true, force: true });
  }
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
