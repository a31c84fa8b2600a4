/**
 * Asks this node's API server which kubelets are renewing their leases, and which were cut off when the control plane
 * was replaced.
 */
import { isIP } from 'node:net';
import * as v from 'valibot';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { advise, Failure, catchFailure } from '../../core/base/errors/failure.ts';
import { nodeRecord } from '../../core/data/kubernetes/node.ts';
import type { FormerControlPlane, KubeletLease, PublicationReport } from '../../core/base/protocol/certificates.ts';
import type { SilentKubelet } from '../../core/base/protocol/kubernetes-health.ts';
import { nodeWithCondition, type NodeReadiness } from '../../core/base/protocol/new-machine.ts';
import { hostOf } from '../../core/base/network/url.ts';
import type { HostNode } from '../host/fs/root.ts';
import { readManifests } from '../runtime/manifest-directory.ts';
import { findApiServer } from './api-server.ts';
import { readClusterInfo } from './cluster-info.ts';
import { createKubernetesClient, type KubernetesClient } from './kubernetes-client.ts';
import { listLeases, secondsSinceRenewal } from './leases.ts';

/** A kubelet counts as silent after this long without renewing its lease. It normally renews every ten seconds. */
const silentAfterMs = 60_000;

/** @throws {Failure} `api-server-not-ready`. */
export async function listKubelets(host: HostNode, signal: AbortSignal): Promise<KubeletLease[]> {
  const api = await connect(host, signal);
  const kubelets = [...(await readRenewalTimesMs(api))].map(([node, atMs]) => ({
    node,
    silentSeconds: Math.max(0, Math.round((Date.now() - atMs) / 1000)),
  }));
  const silentNodes = kubelets.flatMap(({ node, silentSeconds }) => (silentSeconds * 1000 < silentAfterMs ? [] : node));
  // The Nodes only improve the advice.
  const nodes = await catchFailure(readNodes(api, silentNodes, kubelets.length));
  if (nodes instanceof Failure) return kubelets;
  return kubelets.map((kubelet) => {
    const { address, isControlPlane } = nodes.get(kubelet.node) ?? {};
    return { ...kubelet, ...omitUndefined({ address, isControlPlane }) };
  });
}

const servingRequestsPath =
  '/apis/certificates.k8s.io/v1/certificatesigningrequests?fieldSelector=spec.signerName=kubernetes.io/kubelet-serving';
const signingRequestSchema = v.object({
  metadata: v.object({ name: v.string(), creationTimestamp: v.string() }),
  spec: v.object({ username: v.nullish(v.string()) }),
  status: v.object({ conditions: v.nullish(v.array(v.unknown()), []) }),
});

/** @throws {Failure} `api-server-not-ready`. */
export async function listNodeReadiness(
  host: HostNode,
  nodesToListPodsOf: readonly string[],
  signal: AbortSignal,
): Promise<NodeReadiness[]> {
  const api = await connect(host, signal);
  const [nodes, leases, requests] = await Promise.all([
    api.list('/api/v1/nodes', nodeWithCondition),
    listLeases(api, 'kube-node-lease'),
    api.list(servingRequestsPath, signingRequestSchema),
  ]);
  requests.sort((a, b) => a.metadata.creationTimestamp.localeCompare(b.metadata.creationTimestamp));
  const newestRequests = new Map(requests.map((request) => [request.spec.username, request]));
  const renewTimes = new Map(leases.map(({ metadata, spec }) => [metadata.name, spec.renewTime]));
  const unreadyPodsPerNode = await Promise.all(nodesToListPodsOf.map((node) => listUnreadyPods(api, node)));
  return nodes.map((node) => {
    const request = newestRequests.get(`system:node:${node.name}`);
    const pendingRequest = request?.status.conditions.length === 0 ? request.metadata.name : undefined;
    return {
      ...node,
      renewTime: renewTimes.get(node.name),
      pendingRequest,
      unreadyPods: unreadyPodsPerNode[nodesToListPodsOf.indexOf(node.name)],
    };
  });
}

const ownedPodSchema = v.object({
  metadata: v.object({
    namespace: v.string(),
    name: v.string(),
    ownerReferences: v.nullish(v.array(v.object({ kind: v.string(), name: v.string() })), []),
  }),
  status: v.object({ conditions: v.nullish(v.array(v.object({ type: v.string(), status: v.string() })), []) }),
});

async function listUnreadyPods(api: KubernetesClient, node: string): Promise<NodeReadiness['unreadyPods']> {
  const pods = await api.list(`/api/v1/pods?fieldSelector=spec.nodeName=${encodeURIComponent(node)}`, ownedPodSchema);
  return pods
    .filter((pod) => !pod.status.conditions.some(({ type, status }) => type === 'Ready' && status === 'True'))
    .flatMap(({ metadata: { ownerReferences, ...pod } }) =>
      ownerReferences.map(({ kind, name }) => ({ ...pod, owner: `${kind.toLowerCase()}/${name}` })),
    );
}

const nodeStateSchema = v.intersect([
  nodeRecord,
  v.object({ spec: v.nullish(v.object({ unschedulable: v.nullish(v.boolean()) })) }),
]);
const nodeBatchSize = 10;

type NodeState = Pick<SilentKubelet, 'isControlPlane' | 'isCordoned'> & Pick<KubeletLease, 'address'>;

/** Reads at least these Nodes. @param totalCount how many the cluster has. */
async function readNodes(
  api: KubernetesClient,
  names: readonly string[],
  totalCount: number,
): Promise<Map<string, NodeState>> {
  // Nodes are large, so list them all only if many are needed.
  const shouldListAll = names.length > Math.max(nodeBatchSize, totalCount / 10);
  const selectors = shouldListAll ? [''] : names.map((name) => `?fieldSelector=metadata.name=${name}`);
  const states = new Map<string, NodeState>();
  while (selectors.length > 0) {
    const lists = selectors
      .splice(0, nodeBatchSize)
      .map((selector) => api.list(`/api/v1/nodes${selector}`, nodeStateSchema));
    for (const { name, isControlPlane, spec, internalAddresses } of (await Promise.all(lists)).flat()) {
      const address = internalAddresses?.find((candidate) => isIP(candidate) > 0);
      states.set(name, { isControlPlane, isCordoned: spec?.unschedulable === true, address });
    }
  }
  return states;
}

/** The kubelets whose leases have run out. A Node that is merely NotReady still renews its lease. */
export async function findSilentKubelets(
  api: KubernetesClient,
): Promise<{ readonly silentKubelets: SilentKubelet[]; readonly reportingKubelets: number }> {
  const leases = await listLeases(api, 'kube-node-lease');
  const expiredLeases = leases.flatMap((lease) => {
    const silentSeconds = secondsSinceRenewal(lease, Date.now());
    return silentSeconds > lease.spec.leaseDurationSeconds ? { node: lease.metadata.name, silentSeconds } : [];
  });
  const states = await readNodes(
    api,
    expiredLeases.map(({ node }) => node),
    leases.length,
  );
  // Skip leases whose Node has been deleted.
  const silentKubelets = expiredLeases.flatMap((lease) => {
    const state = states.get(lease.node);
    return state === undefined ? [] : { ...lease, isControlPlane: state.isControlPlane, isCordoned: state.isCordoned };
  });
  return { silentKubelets, reportingKubelets: leases.length - expiredLeases.length };
}

/**
 * Reads the former control plane from cluster-info. Returns undefined instead of failing if the API server is down, so
 * that expired certificates can still be renewed.
 */
export async function findFormerControlPlane(
  host: HostNode,
  signal: AbortSignal,
): Promise<FormerControlPlane | undefined> {
  const info = await catchFailure(connect(host, signal).then((api) => readClusterInfo(api, host)));
  return info instanceof Failure ? undefined : info?.former;
}

/** @throws {Failure} `api-server-not-ready`. */
export async function reportPublication(host: HostNode, signal: AbortSignal): Promise<PublicationReport> {
  const api = await connect(host, signal);
  const { outdatedAuthority, endpoint, former, server } = (await readClusterInfo(api, host)) ?? {};
  const outdatedNow: PublicationReport['outdated'] = [
    ...(outdatedAuthority === undefined ? [] : (['ca', 'tokens'] as const)),
    ...(endpoint === undefined ? [] : (['endpoint'] as const)),
  ];
  const outdated = [...new Set([...outdatedNow, ...(former?.pending ?? [])])];
  const wasReplaced = former !== undefined && former.authorities.length + former.servers.length > 0;
  const report = { outdated, wasReplaced, ...omitUndefined({ endpoint, server }) };
  if (outdated.length === 0 && !wasReplaced) return { ...report, controlPlane: [], cutOff: [] };
  const sinceMs =
    outdatedNow.length > 0 || former === undefined ? Date.now() - silentAfterMs : Date.parse(former.replacedAt);
  const renewalTimesMs = await readRenewalTimesMs(api);
  const nodes = await api.list('/api/v1/nodes', nodeRecord);
  const controlPlaneNodes = nodes.filter(({ isControlPlane }) => isControlPlane).map(({ name }) => name);
  const cutOffNodes = nodes
    .filter(({ name }) => (renewalTimesMs.get(name) ?? 0) < sinceMs)
    .map(({ name, addresses: [address], isControlPlane }) => ({ name, isControlPlane, ...omitUndefined({ address }) }));
  const reportingNodes = nodes.filter(({ name }) => !cutOffNodes.some((candidate) => candidate.name === name));
  const isPending = former !== undefined && former.pending.length > 0;
  // Without a controlPlaneEndpoint, the published address may be that of another API server.
  const isPeerAddress =
    endpoint !== undefined &&
    reportingNodes.some(({ addresses }) => addresses.includes(hostOf(`https://${endpoint.from}`)));
  if (isPeerAddress && !isPending && outdatedAuthority === undefined) {
    return { outdated: [], wasReplaced, server, controlPlane: controlPlaneNodes, cutOff: cutOffNodes };
  }
  const mayBeIntended =
    !isPending &&
    (cutOffNodes.length === 0 || reportingNodes.some((node) => !node.isControlPlane && node.name !== host.node));
  return { ...report, controlPlane: controlPlaneNodes, cutOff: cutOffNodes, mayBeIntended };
}

async function readRenewalTimesMs(api: KubernetesClient): Promise<Map<string, number>> {
  const leases = await listLeases(api, 'kube-node-lease');
  return new Map(leases.map(({ metadata, spec }) => [metadata.name, new Date(spec.renewTime ?? 0).getTime()]));
}

async function connect(host: HostNode, signal: AbortSignal): Promise<KubernetesClient> {
  const { root, node } = host;
  const createFailure = (why: string) =>
    new Failure({
      reason: 'api-server-not-ready',
      what: 'cannot list the nodes',
      node,
      why,
      next: advise`$ kubectl etcd doctor`,
    });
  const server = await findApiServer(await readManifests(root), host);
  if (server === undefined) throw createFailure('there is no API server here');
  return createKubernetesClient(server.endpoint, { root, signal }, createFailure);
}
