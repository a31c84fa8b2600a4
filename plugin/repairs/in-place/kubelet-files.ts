/** The kubelet's new files. A kubelet that works keeps its settings, and gets only new credentials. Pure. */
import { parseDocument } from 'yaml';
import { editSettings } from '../../../core/base/files/settings.ts';
import type { NewConfiguration } from '../../../core/base/protocol/in-place.ts';
import { readKubeconfig } from '../../../core/cluster/certificates/kubeconfig.ts';
import { type AddressMappings, applyAddressMappings } from '../../../core/cluster/operation/address-moves.ts';
import { manifestFolder, type Remains } from './remains.ts';

/** The new content of each file. Undefined sets a file aside. */
export type FileChanges = Map<string, NewConfiguration[string] | undefined>;

export const kubeletKubeconfigPath = '/etc/kubernetes/kubelet.conf';
export const configPath = '/var/lib/kubelet/config.yaml';
const flagsPath = '/var/lib/kubelet/kubeadm-flags.env';
const dropInFolder = '/etc/systemd/system/kubelet.service.d';
const currentCertificatePath = '/var/lib/kubelet/pki/kubelet-client-current.pem';
const flagFilePattern =
  /^\/etc\/(?:default|sysconfig)\/kubelet$|\/kubelet\.service\.d\/.*\.conf$|\/kubeadm-flags\.env$/;
/** The kubelet writes these files anew, and doesn't start if they are damaged or don't fit its settings. */
const statePaths = ['cpu_manager_state', 'memory_manager_state', 'pki/kubelet.crt', 'pki/kubelet.key'].map(
  (name) => `/var/lib/kubelet/${name}`,
);
/** Each Kubernetes version adds more such files. */
const checkpointPattern = /^\/var\/lib\/kubelet\/[^/]+_state$/;

export function fileOf(content: string | Buffer, mode = 0o600): NewConfiguration[string] {
  return { base64: Buffer.from(content).toString('base64'), mode };
}

/** Moves the certificate out of kubeadm's kubeconfig, into the file that the kubelet renews. */
export function kubeletCredentials(kubeconfig: string, { kubelet }: Pick<Remains, 'kubelet'>, now: Date): FileChanges {
  const { certificate = '', key = '' } = readKubeconfig(kubeconfig, kubeletKubeconfigPath).client ?? {};
  const datedPath = currentCertificatePath.replace('current', now.toISOString().slice(0, 19).replace(/[T:]/g, '-'));
  const text = kubeconfig.replace(/(client-(?:certificate|key))-data: .*/g, `$1: ${currentCertificatePath}`);
  return new Map([
    [datedPath, fileOf(certificate + key)],
    [currentCertificatePath, { linksTo: datedPath }],
    [(kubelet.works && kubelet.flags['kubeconfig']) || kubeletKubeconfigPath, fileOf(text)],
  ]);
}

/** @param cluster.storedConfig the KubeletConfiguration in the cluster's ConfigMap. */
export function kubeletSettings(
  remains: Remains,
  cluster: { readonly storedConfig: string | undefined; readonly moves: AddressMappings; readonly pki: string },
): FileChanges {
  const { kubelet, files, lastWorking } = remains;
  const changes: FileChanges = new Map();
  const write = (path: string, text: string) =>
    changes.set(path, fileOf(applyAddressMappings(text, cluster.moves), 0o644));
  if (kubelet.works) {
    for (const [path, bytes] of files) {
      if (flagFilePattern.test(path) || path === configPath) write(path, String(bytes));
    }
    return changes;
  }
  const checkpoints = [...files.keys()].filter((path) => checkpointPattern.test(path));
  for (const path of [...statePaths, ...checkpoints]) changes.set(path, undefined);
  const config = lastWorking.get(configPath) ?? (kubelet.acceptsConfig ? files.get(configPath) : undefined);
  write(configPath, kubeletConfig(String(config ?? cluster.storedConfig ?? ''), remains, cluster.pki));

  const hasEarlierFlags = lastWorking.has(flagsPath);
  const flagFiles = new Map([...files, ...lastWorking].filter(([path]) => flagFilePattern.test(path)));
  if (!flagFiles.has(flagsPath)) {
    flagFiles.set(flagsPath, Buffer.from(`KUBELET_KUBEADM_ARGS="${nodeFlags(remains)}"\n`));
  }
  const isUnitBroken = kubelet.flags['config'] !== configPath || kubelet.flags['kubeconfig'] !== kubeletKubeconfigPath;
  for (const [path, bytes] of flagFiles) {
    const text = editSettings(String(bytes), ({ form, name, value }) =>
      form === 'flag' && (kubelet.rejectedFlags.includes(name) || runtimeFlags.includes(name)) && !hasEarlierFlags
        ? null
        : value,
    );
    if (isUnitBroken && path.startsWith(dropInFolder) && text.includes('ExecStart=')) changes.set(path, undefined);
    else write(path, text);
  }
  if (isUnitBroken) write(`${dropInFolder}/10-kubeadm.conf`, kubeadmDropIn(kubelet.program));
  return changes;
}

/** These flags would override what `kubeletConfig` has found out about the node. */
const runtimeFlags = ['cgroup-driver', 'fail-swap-on', 'pod-manifest-path'];

/** The flags that kubeadm gives each node. */
function nodeFlags({ node, hostName, address, runtimeSocket }: Remains): string {
  const nameFlags = node === hostName ? [] : [`--hostname-override=${node}`];
  return [`--container-runtime-endpoint=unix://${runtimeSocket}`, `--node-ip=${address}`, ...nameFlags].join(' ');
}

/** Fits a KubeletConfiguration to the machine as it is now. */
function kubeletConfig(text: string, { runtime, runtimeSocket, hasSwap }: Remains, pki: string): string {
  const document = parseDocument(text || 'apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n');
  document.set('staticPodPath', manifestFolder);
  document.setIn(['authentication', 'x509', 'clientCAFile'], `${pki}/ca.crt`);
  if (runtime.cgroupDriver !== undefined) document.set('cgroupDriver', runtime.cgroupDriver);
  if (document.has('containerRuntimeEndpoint')) document.set('containerRuntimeEndpoint', `unix://${runtimeSocket}`);
  if (hasSwap) document.set('failSwapOn', false);
  return document.toString({ indentSeq: false, lineWidth: 0 });
}

function kubeadmDropIn(program: string): string {
  return `[Service]
EnvironmentFile=-${flagsPath}
EnvironmentFile=-/etc/default/kubelet
EnvironmentFile=-/etc/sysconfig/kubelet
ExecStart=
ExecStart=${program} --kubeconfig=${kubeletKubeconfigPath} --config=${configPath} $KUBELET_KUBEADM_ARGS $KUBELET_EXTRA_ARGS
`;
}
