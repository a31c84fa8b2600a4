/** What a surviving kubeadm node gives to a machine that joins the control plane. */
import { stat } from 'node:fs/promises';
import { isIP } from 'node:net';
import { posix } from 'node:path';
import * as v from 'valibot';
import { parseBundledPod } from '../../core/backups/bundle/bundled-pod.ts';
import { kubeadmIssuedFiles } from '../../core/backups/bundle/missing-items.ts';
import type { Message } from '../../core/base/errors/advice.ts';
import { advise, nothingTouched, refusalFailure } from '../../core/base/errors/failure.ts';
import { parseBoundedYaml } from '../../core/base/files/bounded-yaml.ts';
import { getStringAtPath } from '../../core/data/kubernetes/fields.ts';
import { nodeRecord } from '../../core/data/kubernetes/node.ts';
import { hostOf, isLoopback } from '../../core/base/network/url.ts';
import {
  adminConf,
  controlPlaneManifests,
  type JoinFilesReply,
  type JoinTemplate,
} from '../../core/cluster/operation/kubeadm-join.ts';
import { parseKubeletFlags } from '../../core/cluster/operation/node-registration.ts';
import { decode } from '../../core/base/protocol/decode.ts';
import { findApiServer } from '../api-server/api-server.ts';
import { createKubernetesClient, type KubernetesClient } from '../api-server/kubernetes-client.ts';
import { containersOf, findContainerByProgram } from '../config-files/static-manifest.ts';
import { fileTypeOf, listContainerConfigFiles } from '../control-plane/configuration-files.ts';
import type { HostNode } from '../host/fs/root.ts';
import { readKubeletFlagFiles } from '../runtime/kubelet.ts';
import { readManifests, type StaticPodManifests } from '../runtime/manifest-directory.ts';
import { readConfiguredSocket } from '../runtime/socket.ts';
import type { DetectedEtcdConfig } from '../setups/driver.ts';

interface Survivor extends HostNode {
  readonly find: () => Promise<Pick<DetectedEtcdConfig, 'etcd' | 'activeOptions'>>;
}

const clusterConfiguration = v.object({
  controlPlaneEndpoint: v.nullish(v.string(), ''),
  certificatesDir: v.nullish(v.string(), '/etc/kubernetes/pki'),
  kubernetesVersion: v.string(),
  featureGates: v.nullish(v.record(v.string(), v.boolean()), {}),
  etcd: v.object({
    local: v.optional(
      v.object({
        dataDir: v.string(),
        imageTag: v.nullish(v.string(), ''),
        extraArgs: v.nullish(v.union([v.array(v.object({ name: v.string() })), v.record(v.string(), v.unknown())]), []),
      }),
    ),
  }),
});

/** The flags that kubeadm sets itself, and those that must not reach another member. */
const ownEtcdFlagPattern =
  /-urls$|^initial-cluster|^(?:peer-)?(?:cert-file|key-file|trusted-ca-file|client-cert-auth)$|^(?:experimental-)?(?:initial-corrupt-check|watch-progress-notify-interval)$|^(?:name|data-dir|force-new-cluster)$/;
/** The flags that kubeadm sets too, but that count as the user's own if they have another value. */
const kubeadmEtcdDefaults: Readonly<Record<string, RegExp>> = {
  'snapshot-count': /^10000$/,
  'feature-gates': /^InitialCorruptCheck=true$/,
  // Metrics that aren't served where kubeadm's probes look for them would keep the new member from starting.
  'listen-metrics-urls':
    /^[^,]*\/(?:127\.0\.0\.1|\[::1\]):2381$|^(?!.*http:\/\/(?:127\.0\.0\.1|0\.0\.0\.0|\[::1?\]):2381)/,
};

/** @throws {Failure} `host-not-supported` if kubeadm can't join a node through this one; `authority-unusable`. */
export async function buildJoinTemplate(survivor: Survivor, signal: AbortSignal): Promise<JoinTemplate> {
  const { root, node } = survivor;
  const manifests = await readManifests(root);
  const [apiServer, { etcd, activeOptions = [] }] = await Promise.all([
    findApiServer(manifests, survivor),
    survivor.find(),
  ]);
  const refuse = (why: string, next?: Message) =>
    refusalFailure({
      reason: 'host-not-supported',
      what: 'kubeadm cannot join a node through this one',
      node,
      why,
      next,
    });
  const missingManifest = controlPlaneManifests.find((path) => !manifests?.pods.some(({ file }) => file === path));
  if (manifests === undefined || apiServer === undefined || missingManifest !== undefined) {
    throw refuse(`it has no ${missingManifest ?? 'API server'}`);
  }
  const server = apiServer.endpoint.url;
  if (isLoopback(server) || isIP(hostOf(server)) === 0) throw refuse(`its API server is known only as ${server}`);

  const api = createKubernetesClient(apiServer.endpoint, { root, signal }, (why) =>
    refuse(`its API server does not answer: ${why}`, advise`${nothingTouched}; $ kubectl etcd doctor`),
  );
  const configMap = await api.get('/api/v1/namespaces/kube-system/configmaps/kubeadm-config');
  const text = getStringAtPath(configMap, 'data', 'ClusterConfiguration');
  if (text === undefined) throw refuse('the cluster has no ConfigMap kubeadm-config');
  const configuration = decode(clusterConfiguration, parseBoundedYaml(text), { what: 'kubeadm-config', node });
  const { controlPlaneEndpoint: endpoint, certificatesDir: pki, kubernetesVersion } = configuration;
  if (configuration.etcd.local === undefined) throw refuse("kubeadm does not manage this cluster's etcd");
  if (endpoint === '') {
    throw refuse(
      'kubeadm-config has no controlPlaneEndpoint',
      advise`${nothingTouched}; set it to an address that the API servers' certificates cover: $ kubectl -n kube-system edit configmap kubeadm-config`,
    );
  }

  const minor = Number(/1\.(\d+)/.exec(kubernetesVersion)?.[1]);
  const { dataDir, extraArgs, imageTag } = configuration.etcd.local;
  const configuredFlags = Array.isArray(extraArgs) ? extraArgs.map(({ name }) => name) : Object.keys(extraArgs);
  const addedFlags = etcdFlagsOfUser([...activeOptions]);
  const { files: etcdFiles, unmounted } = pathsInEtcdFlags(addedFlags, { pki, dataDir });
  if (unmounted.length > 0) {
    throw refuse(
      `its etcd uses ${unmounted.join(', ')}, which kubeadm would not mount on the new node`,
      advise`${nothingTouched}; remove the old member, and join the machine as when the cluster was set up`,
    );
  }
  const manifestTexts = await Promise.all(controlPlaneManifests.map((file) => root.readYaml(file)));
  const etcdPod = manifests.pods.find(({ file }) => file === etcd.source)?.pod;
  const etcdImage = etcdPod && findContainerByProgram(etcdPod, 'etcd', node)?.image;
  // From 1.34 on, kubeadm writes flags that etcd 3.5 rejects, unless its configuration names that version.
  const rejectsFlags = minor >= 34 && imageTag === '' && /:v?3\.[45]\./.test(etcdImage ?? '');
  return {
    server,
    endpoint: `https://${/:\d+$/.test(endpoint) ? endpoint : `${endpoint}:${new URL(server).port || 443}`}`,
    minor,
    pki,
    dataDir,
    files: [
      ...new Set([
        ...(await listSharedKeys(pki, survivor)),
        ...(await listConfiguration(manifests, pki, survivor)),
        ...etcdFiles,
      ]),
    ],
    folders: manifestTexts
      .flatMap((manifest) => parseBundledPod(manifest)?.mounts ?? [])
      .flatMap(({ path, type }) => (type === 'Directory' ? path : [])),
    etcdFlags: addedFlags
      .filter(([name]) => !configuredFlags.includes(name))
      .map(([name, value]) => `--${name}=${value}`),
    etcdImage: rejectsFlags ? undefined : etcdImage,
    addsVoter: !(configuration.featureGates['EtcdLearnerMode'] ?? minor >= 29),
    ...(await describeKubelet(api, survivor)),
    otherManifests: manifests.pods
      .map(({ file }) => file)
      .filter((file) => ![...controlPlaneManifests, etcd.source].includes(file) && !file.includes('/kubectl-etcd')),
  };
}

/** The kubelet's settings, and the control plane's Nodes, which a new one should be like. */
async function describeKubelet(
  api: KubernetesClient,
  { root, node }: HostNode,
): Promise<Pick<JoinTemplate, 'addresses' | 'kubeletFlags' | 'socket' | 'marks'>> {
  const nodes = await api.list('/api/v1/nodes?labelSelector=node-role.kubernetes.io/control-plane', nodeRecord);
  return {
    addresses: nodes.find(({ name }) => name === node)?.addresses.filter((address) => isIP(address) > 0),
    kubeletFlags: Object.fromEntries(parseKubeletFlags(await readKubeletFlagFiles(root))),
    socket: await readConfiguredSocket(root),
    marks: Object.fromEntries(nodes.map(({ name, labels, taints }) => [name, { labels, taints: [...taints] }])),
  };
}

/** The flags that the user has added or changed, and that suit another member too. Pure. */
export function etcdFlagsOfUser<Flag extends readonly [name: string, value: string]>(flags: readonly Flag[]): Flag[] {
  return flags.filter(([name, value]) => !(kubeadmEtcdDefaults[name]?.test(value) ?? ownEtcdFlagPattern.test(name)));
}

/** Sorts the paths in etcd's flags. kubeadm's pod sees only the data directory and etcd's folder of certificates. Pure. */
export function pathsInEtcdFlags(
  flags: readonly (readonly [name: string, value: string])[],
  { pki, dataDir }: Pick<JoinTemplate, 'pki' | 'dataDir'>,
): { readonly files: string[]; readonly unmounted: string[] } {
  const paths = flags.flatMap(([, value]) => [...value.matchAll(/(?:^|[=,])(\/[^,]+)/g)].map(([, path = '']) => path));
  const isIn = (folder: string, path: string) => path.startsWith(posix.join(folder, '/'));
  return {
    files: paths.filter((path) => isIn(`${pki}/etcd`, path) && !kubeadmIssuedFiles(pki).includes(path)),
    unmounted: paths.filter((path) => ![`${pki}/etcd`, dataDir, '/dev'].some((folder) => isIn(folder, path))),
  };
}

/** The files that `kubeadm init phase upload-certs` would share. */
async function listSharedKeys(pki: string, { root, node }: HostNode): Promise<string[]> {
  const names = ['ca', 'front-proxy-ca', 'etcd/ca'].flatMap((name) => [`${name}.crt`, `${name}.key`]);
  const files = [...[...names, 'sa.key', 'sa.pub'].map((name) => posix.join(pki, name)), adminConf];
  for (const file of files) {
    if ((await fileTypeOf(root, file)) === 'file') continue;
    throw refusalFailure({
      reason: 'authority-unusable',
      what: `kubeadm needs ${file} to join a control-plane node, but this node lacks it`,
      node,
      next: advise`${nothingTouched}; if the file was lost, put it back; if a CA's key is kept elsewhere on purpose, issue the new node's certificates there, and join it as when the cluster was set up`,
    });
  }
  return files;
}

/** The manifests and the files that they name, without this node's own certificates, kubeconfigs and logs. */
async function listConfiguration(
  { pods }: StaticPodManifests,
  pki: string,
  { root, node }: HostNode,
): Promise<string[]> {
  const files = [...controlPlaneManifests];
  const containers = pods.flatMap(({ file, pod }) => (files.includes(file) ? containersOf(pod, node) : []));
  for (const container of containers) {
    const namedFiles = await listContainerConfigFiles(container, root, { withFolders: false });
    const mountedFiles = await listContainerConfigFiles(container, root, { withFolders: true });
    files.push(...namedFiles, ...mountedFiles.filter((path) => !path.startsWith(`${pki}/`) && !/\.log\b/.test(path)));
  }
  const ownFiles = [
    ...kubeadmIssuedFiles(pki),
    '/etc/kubernetes/controller-manager.conf',
    '/etc/kubernetes/scheduler.conf',
  ];
  return files.filter((path) => !ownFiles.includes(path) && !path.includes('kubectl-etcd'));
}

/** Reads the files that are both in the plan and in this node's template, so that a plan can't ask for any other file. */
export async function readJoinFiles(
  plannedFiles: readonly string[],
  survivor: Survivor,
  signal: AbortSignal,
): Promise<JoinFilesReply> {
  const { root } = survivor;
  const { files } = await buildJoinTemplate(survivor, signal);
  const read = async (path: string) => ({
    path,
    mode: (await stat(await root.localPath(path))).mode & 0o755,
    base64: (await root.readFile(path)).toString('base64'),
  });
  return { files: await Promise.all(files.filter((path) => plannedFiles.includes(path)).map(read)) };
}
