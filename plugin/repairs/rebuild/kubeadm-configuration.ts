/**
 * kubeadm's configuration after a rebuild. The cluster-wide part goes back into the ConfigMaps. `kubeadm upgrade` and
 * `join` configure every node from those, so they must contain nothing specific to one machine. The machine-specific
 * part goes to `kubeadm init`. Pure.
 */
import { isMap, isScalar, isSeq, parseDocument, type Document } from 'yaml';
import { findStaticPodManifest } from '../../../core/backups/bundle/missing-items.ts';
import { isNewerMinor } from '../../../core/base/versions/etcd-versions.ts';
import { editSettings, findFlags } from '../../../core/base/files/settings.ts';
import { belongsToCluster, moveHosts } from '../../../core/cluster/operation/address-moves.ts';
import { nodeRegistration, parseKubeletFlags } from '../../../core/cluster/operation/node-registration.ts';
import { hostOf, isLoopback } from '../../../core/base/network/url.ts';
import {
  etcdServersFor,
  hostsIn,
  systemdResolvConf,
  type MachineSettings,
  type SettingChange,
} from './machine-settings.ts';
import { counterpartOf, hostMovesOf, listLostNodes } from './successors.ts';
import type { RebuildTarget } from './target.ts';

export const kubeletFlagsPath = '/var/lib/kubelet/kubeadm-flags.env';
const kubeletConfigurationPath = '/var/lib/kubelet/config.yaml';

/** Where the ClusterConfiguration has each component's settings. */
export const kubeadmSections: Readonly<Record<string, readonly string[]>> = {
  etcd: ['etcd', 'local'],
  'kube-apiserver': ['apiServer'],
  'kube-controller-manager': ['controllerManager'],
  'kube-scheduler': ['scheduler'],
};
const etcdSanListPaths = ['serverCertSANs', 'peerCertSANs'].map((list) => ['etcd', 'local', list]);
/**
 * Flags for which each node needs its own value. If such a flag is omitted, kubeadm or the component chooses the value.
 */
const perNodeFlagPattern = /^(?:name|initial-cluster|external-hostname)$|(?:^|-)(?:urls|address|ip)$/;

export interface StoredConfiguration {
  readonly text: string;
  readonly changes: readonly SettingChange[];
}

/** The ClusterConfiguration, with the API servers' address and without the lost machines. */
export function storedClusterConfiguration(target: Omit<RebuildTarget, 'files'>): StoredConfiguration {
  const { cluster, oldNode, endpoint, machines } = target;
  const changes: SettingChange[] = [];
  if (cluster.kubeadm === undefined) return { text: '', changes };
  const recordChange = (change: Omit<SettingChange, 'where'>) => changes.push({ ...change, where: 'kubeadm-config' });
  const lostNodes = listLostNodes(target);
  const lostHosts = lostNodes.flatMap((node) => node.hosts);
  const moves = hostMovesOf(
    lostNodes.map((node) => ({ ...node, successor: node.successor ?? machines[0] })),
    target,
  );

  const adaptFlagValue = (name: string, value: string): string | null => {
    const setting = { name, key: name.toLowerCase().replace(/[-_]/g, ''), form: 'flag', value } as const;
    if (name === 'etcd-servers') return etcdServersFor(value, target);
    if (
      name === 'name' ||
      (perNodeFlagPattern.test(
        name
          .toLowerCase()
          .replace(/^etcd_/, '')
          .replaceAll('_', '-'),
      ) &&
        hostsIn(setting, lostHosts).length > 0)
    ) {
      recordChange({ action: 'dropped', what: name });
      return null;
    }
    if (belongsToCluster(setting)) return value;
    return moveHosts(
      setting,
      moves,
      ({ from, to }) => from === to || recordChange({ action: 'moved', what: from, to }),
    );
  };
  const replaceCertificateName = (name: string): string[] => {
    const node = lostNodes.find((node) => node.hosts.includes(name));
    if (node === undefined || [hostOf(`https://${endpoint}`), ...oldNode.virtualAddresses].includes(name)) {
      return [name];
    }
    const names = machines.map((machine) => counterpartOf(name, machine, target, node));
    // If a new machine has taken over the lost node's address, keep the name: the node's public address and DNS names
    // probably lead to that machine too.
    if (machines.some(({ address }) => node.hosts.includes(address))) names.unshift(name);
    if (!names.includes(name)) for (const to of names) recordChange({ action: 'moved', what: name, to });
    return names;
  };

  const text = editDocument(cluster.kubeadm.text, (document) => {
    for (const section of Object.values(kubeadmSections)) {
      for (const list of ['extraArgs', 'extraEnvs']) editArguments(document.getIn([...section, list]), adaptFlagValue);
    }
    for (const path of [['apiServer', 'certSANs'], ...etcdSanListPaths]) {
      editNames(document, path, (names) => names.flatMap(replaceCertificateName));
    }
    // Update the external endpoints too: kubeadm considers etcd external even if it runs as a systemd unit on the same
    // machines.
    editNames(document, ['etcd', 'external', 'endpoints'], (urls) => {
      const newEndpoints = etcdServersFor(urls.join(), target);
      if (newEndpoints === urls.join()) return urls;
      recordChange({ action: 'moved', what: urls.join(), to: newEndpoints });
      return newEndpoints.split(',');
    });
    // Set controlPlaneEndpoint if it is missing, because kubeadm can't add control-plane nodes without it.
    const isEndpointMissing = cluster.kubeadm?.controlPlaneEndpoint === undefined && !isLoopback(`https://${endpoint}`);
    if (endpoint === oldNode.endpoint && !isEndpointMissing) return;
    document.set('controlPlaneEndpoint', endpoint);
    recordChange({ action: 'set', what: 'controlPlaneEndpoint', to: endpoint });
  });
  return { text, changes };
}

/**
 * The KubeletConfiguration that all nodes share, without machine-specific settings. If `resolvConf` is dropped, kubeadm
 * looks for systemd-resolved on each node.
 */
export function storedKubeletConfiguration(target: Omit<RebuildTarget, 'files'>): StoredConfiguration {
  const changes: SettingChange[] = [];
  const lostHosts = listLostNodes(target).flatMap((node) => node.hosts);
  const lacksSystemdResolved = target.machines.some(({ resolvConf }) => resolvConf !== systemdResolvConf);
  const text = editSettings(target.cluster.kubelet ?? '', ({ name, key, value }) => {
    const isMachineSpecific =
      key === 'providerid' ||
      (key.endsWith('address') && lostHosts.includes(value)) ||
      (value === systemdResolvConf && lacksSystemdResolved);
    if (isMachineSpecific) changes.push({ action: 'dropped', what: `${name} ${value}`, where: 'kubelet-config' });
    // Keep tlsCertFile, which the workers need, but tell the user that the new machines don't get the certificate file.
    if (key === 'tlscertfile' && /^\/var\/lib\/kubelet\/pki\/(?!kubelet\.crt$)/.test(value)) {
      const what = `${name} ${value}: put this certificate and its key on the new machines before kubeadm upgrade`;
      changes.push({ action: 'kept', what, where: 'kubelet-config' });
    }
    return isMachineSpecific ? null : value;
  });
  return { text, changes };
}

/** The input of `kubeadm init`'s phases on one machine. */
export function kubeadmConfiguration(settings: MachineSettings): string {
  const { machine, target } = settings;
  const { name, address } = machine;
  const { text } = storedClusterConfiguration(target);
  const apiVersion = /^apiVersion: (\S+)$/m.exec(text)?.[1] ?? '';
  const registration = { name, socket: machine.runtimes?.[0], flags: kubeletFlags(settings) };
  const initConfigurationLines = [
    `apiVersion: ${apiVersion}`,
    'kind: InitConfiguration',
    `localAPIEndpoint: {advertiseAddress: ${JSON.stringify(address)}, bindPort: ${target.oldNode.port}}`,
    `nodeRegistration: ${JSON.stringify(nodeRegistration(registration, apiVersion))}`,
  ];
  // Add etcd's hosts to its certificates. kubeadm knows only the API server's address, but etcd may use a separate
  // network.
  const etcdHosts = target.oldNode.member.hosts
    .map((host) => counterpartOf(host, machine, target))
    .filter((host) => host !== address && host !== name);
  const clusterConfiguration = editDocument(text, (document) => {
    for (const path of etcdSanListPaths) editNames(document, path, (names) => [...names, ...etcdHosts]);
  });
  const documents = [initConfigurationLines.join('\n'), clusterConfiguration, kubeletConfiguration(settings)].filter(
    Boolean,
  );
  return documents.map((document) => `${document.trimEnd()}\n`).join('---\n');
}

/**
 * The kubelet's configuration for a new machine. Prefers the backed-up node's file, which includes the owner's edits
 * and patches. Only a bundle has that file, so the fallback is the cluster's shared configuration.
 */
export function kubeletConfiguration(settings: MachineSettings): string {
  const { files, cluster } = settings.target;
  const text = files.get(kubeletConfigurationPath)?.toString('utf8') ?? cluster.kubelet ?? '';
  return settings.adapt(kubeletConfigurationPath, text);
}

/**
 * The old kubelet's flags, adapted to a new machine. Snapshots don't contain the flags, so the important ones are
 * derived from the Node object.
 */
export function kubeletFlags(settings: MachineSettings): Map<string, string> {
  const { files, cluster, oldNode } = settings.target;
  const savedFlags = files.get(kubeletFlagsPath)?.toString('utf8');
  const flags = parseKubeletFlags(settings.adapt(kubeletFlagsPath, savedFlags ?? ''));
  const addFlagIfMissing = (name: string, value: string) => {
    if (flags.has(name)) return;
    flags.set(name, value);
    settings.changes.push({ action: 'set', what: `--${name}`, to: value, where: kubeletFlagsPath });
  };
  if (savedFlags === undefined) for (const [name, value] of cloudFlags(settings.target)) addFlagIfMissing(name, value);

  // Without --node-ip, the kubelet uses the address of the default route, and only one IP family.
  const { internalAddresses = [] } = cluster.nodes.find(({ name }) => name === oldNode.name) ?? {};
  const addresses = settings.nodeAddresses(internalAddresses.length > 0 ? internalAddresses : [oldNode.address]);
  const hasCloudProvider = flags.has('cloud-provider') || cloudFlags(settings.target).length > 0;
  const supportsDualStack = isNewerMinor(
    cluster.kubeadm?.kubernetesVersion.slice(1) ?? '',
    hasCloudProvider ? '1.28.0' : '1.19.0',
  );
  // Omit --node-ip for an older dual-stack kubelet: it rejects two addresses in the flag, and gets both from its cloud
  // provider.
  if (addresses.length === 1 || supportsDualStack) addFlagIfMissing('node-ip', addresses.join());
  return flags;
}

/**
 * Providers that set a provider ID but run no cloud controller. With --cloud-provider=external, their nodes would get a
 * taint that nothing removes.
 */
const providersWithoutController = /^(?:kind|docker|metal3|byoh|tinkerbell):/;

function cloudFlags({ cluster, oldNode, files }: RebuildTarget): [string, string][] {
  const { providerId } = cluster.nodes.find(({ name }) => name === oldNode.name) ?? {};
  if (providerId === undefined) return [];
  const controllerManagerFlags = findFlags(findStaticPodManifest('kube-controller-manager', files) ?? '');
  const provider = controllerManagerFlags.get('cloud-provider');
  if (provider !== undefined && provider !== 'external') {
    return [...controllerManagerFlags].filter(([name]) => /^cloud-(?:provider|config)$/.test(name));
  }
  return providersWithoutController.test(providerId) ? [] : [['cloud-provider', 'external']];
}

/** Keeps the text as it is unless `edit` changes a value. */
function editDocument(text: string, edit: (document: Document) => void): string {
  const document = parseDocument(text, { compat: 'yaml-1.1', uniqueKeys: false });
  const originalJson = JSON.stringify(document);
  edit(document);
  return JSON.stringify(document) === originalJson ? text : document.toString({ indentSeq: false, lineWidth: 0 });
}

function editNames(document: Document, path: readonly string[], edit: (names: string[]) => string[]): void {
  const list = document.getIn(path);
  const names = edit(isSeq(list) ? list.items.map(String) : []);
  if (names.length > 0) document.setIn(path, document.createNode([...new Set(names)]));
}

/**
 * Edits the values in extraArgs, which is a map up to v1beta3, and a list of names and values in later versions.
 * @param edit returns the new value, or null to remove the argument.
 */
function editArguments(list: unknown, edit: (name: string, value: string) => string | null): void {
  const editAndKeep = (name: unknown, node: unknown): boolean => {
    if (!isScalar(node)) return true;
    node.value = edit(String(name), String(node.value));
    return node.value !== null;
  };
  if (isMap(list)) list.items = list.items.filter(({ key, value }) => editAndKeep(key, value));
  if (isSeq(list)) {
    list.items = list.items.filter((item) => !isMap(item) || editAndKeep(item.get('name'), item.get('value', true)));
  }
}
