/** Compares the addresses in this node's configuration with those that the machine has. */
import { isIP } from 'node:net';
import { Failure, catchFailure } from '../../core/failure.ts';
import { mentionsAddress, type AddressesReply } from '../../core/operation/address-moves.ts';
import type { NodeState } from '../../core/operation/messages.ts';
import type { NodeDetails } from '../../core/protocol/inspection.ts';
import { hostOf } from '../../core/url.ts';
import type { HostNode, HostFilesystem } from '../host/fs/root.ts';
import { detectNodeAddresses } from '../host/own-addresses.ts';
import { kubeletConfigurationFiles } from '../runtime/kubelet.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import { findSystemdUnitFile, readSystemdService } from '../runtime/service.ts';
import type { DetectedEtcdConfig } from '../setups/host.ts';
import { isAddressMissing, parseEtcdListeners } from './needs/listeners.ts';

/** The addresses that etcd advertises and this machine lacks. Undefined if there are none. */
export async function findStaleAdvertisedAddresses({
  etcd,
  inEffect = new Map(),
}: Pick<DetectedEtcdConfig, 'etcd' | 'inEffect'>): Promise<NodeDetails['lostAddresses']> {
  const configured = [...new Set([...etcd.peerUrls, ...etcd.advertisedClientUrls].map(hostOf))];
  const missing: string[] = [];
  for (const address of configured) if (await isAddressMissing(address)) missing.push(address);
  if (missing.length === 0) return undefined;
  const peers = (etcd.initial?.cluster ?? '').split(',').map((each) => each.slice(each.indexOf('=') + 1));
  const towards = peers.flatMap((url) => (URL.canParse(url) && isIP(hostOf(url)) > 0 ? [hostOf(url)] : []));
  // In local mode all nodes share one machine, so its address says nothing about this node.
  const own = etcd.host === 'process' ? [] : await detectNodeAddresses(towards, []);
  const unused = own.filter((address) => !configured.includes(address));
  // A container may have its own network.
  const listeners = etcd.host === 'container' ? [] : parseEtcdListeners(inEffect);
  return { missing, unused, isListenedOn: listeners.some(({ address }) => missing.includes(address)) };
}

const foreignFiles = ['/etc/haproxy/haproxy.cfg', '/etc/keepalived/keepalived.conf'];

/** Finds the files that contain any of these addresses. */
export async function findFilesWithAddresses(
  addresses: readonly string[],
  { etcd, workloads }: Pick<NodeState, 'etcd' | 'workloads'>,
  { root, node }: HostNode,
): Promise<AddressesReply> {
  const ofWorkloads = await Promise.all(
    workloads.map(async (each) => {
      if (each.by === 'process') return etcd === undefined ? [] : [etcd.source];
      const own = each.by === 'static-pod' ? [each.file] : await filesOfUnit(each.unit, { root, node });
      return [...own, ...(each.configuration === undefined ? [] : [each.configuration.file])];
    }),
  );
  const isLocalMode = etcd?.host === 'process';
  const candidates = [
    ...ofWorkloads.flat().map((path) => ({ path, kind: 'workload' }) as const),
    ...(isLocalMode ? [] : await filesOfNode({ root, node })).map((path) => ({ path, kind: 'node' }) as const),
    ...(isLocalMode ? [] : foreignFiles).map((path) => ({ path, kind: 'foreign' }) as const),
  ];
  const heldAt = new Map(
    workloads.flatMap((each) => (each.by === 'static-pod' && each.isHeld === true ? [[each.file, each.aside]] : [])),
  );
  const files: AddressesReply['files'] = [];
  const seen = new Set<string>();
  for (const { path, kind } of candidates) {
    const real = await root.canonical(path);
    if (seen.has(real)) continue;
    seen.add(real);
    const text = (await root.readTextIfThere(heldAt.get(path) ?? path)) ?? '';
    const named = addresses.filter((address) => mentionsAddress(text, address));
    if (named.length > 0) files.push({ path, kind, addresses: named });
  }
  const own: string[] = [];
  for (const address of addresses) if (!(await isAddressMissing(address))) own.push(address);
  return { own, files };
}

/** Kubeconfigs, the kubelet's settings, other static pods such as kube-vip, and host names. */
async function filesOfNode({ root, node }: HostNode): Promise<string[]> {
  return [
    ...(await kubeconfigsOf(root)),
    ...(await filesOfUnit('kubelet.service', { root, node })),
    ...(await kubeletConfigurationFiles(root)),
    ...((await readManifests(root))?.pods ?? []).map(({ file }) => file),
    '/root/.kube/config',
    '/etc/hosts',
  ];
}

async function kubeconfigsOf(root: HostFilesystem): Promise<string[]> {
  const names = (await root.namesIn('/etc/kubernetes')) ?? [];
  return names.filter((name) => /^[^.].*\.(?:conf|kubeconfig)$/.test(name)).map((name) => `/etc/kubernetes/${name}`);
}

/** The unit, its drop-ins and its environment files. */
async function filesOfUnit(name: string, { root, node }: HostNode): Promise<string[]> {
  const unit = await findSystemdUnitFile(root, name);
  const service = unit === undefined ? undefined : await catchFailure(readSystemdService(unit, { root, node, name }));
  return service === undefined || service instanceof Failure ? [] : service.files.map(({ path }) => path);
}
