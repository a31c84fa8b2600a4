import pRetry from 'p-retry';
import * as v from 'valibot';
import { withRenewedCa } from '../../../core/cluster/certificates/authority.ts';
import { editKubeconfig, readKubeconfig } from '../../../core/cluster/certificates/kubeconfig.ts';
import { advise, Failure } from '../../../core/base/errors/failure.ts';
import { ignoreNotFound, isConflict } from '../../../core/data/kubernetes/api-status.ts';
import { getStringAtPath } from '../../../core/data/kubernetes/fields.ts';
import type { NodeMarks } from '../../../core/data/kubernetes/node.ts';
import { applyAddressMappings } from '../../../core/cluster/operation/address-moves.ts';
import type { StepOfKind } from '../../../core/cluster/operation/plan.ts';
import { keepPolling, pollUntil } from '../../../core/base/time/poll.ts';
import type { EndpointChange } from '../../../core/base/protocol/certificates.ts';
import { clusterInfoPath } from '../../api-server/cluster-info.ts';
import type { KubernetesClient } from '../../api-server/kubernetes-client.ts';
import { createStepKubernetesClient, restartKubeProxy, restartWorkload } from './cluster-records.ts';
import { isOwnMemberOut } from './settle.ts';
import type { StepDriverWithoutUndo, StepContext, StepDriver } from './step.ts';

type UpdateRecords = StepOfKind<'update-records'>;

/** Even after a long API server outage, a kubelet retries within seconds. */
const registrationTimeoutMs = 120_000;
/** API servers renew their endpoint entry every 10 s, and an entry expires after 15 s. */
const endpointsTimeoutMs = 60_000;
const pollIntervalMs = 500;
const maxConflicts = 20;

const kubeadmConfigMapPath = 'kube-system/configmaps/kubeadm-config';
const configMapSchema = v.object({ data: v.nullish(v.record(v.string(), v.string())) });
const nodeTaintsSchema = v.object({
  metadata: v.object({ resourceVersion: v.optional(v.string()) }),
  spec: v.nullish(
    v.object({ taints: v.nullish(v.array(v.looseObject({ key: v.string(), effect: v.string() })), []) }),
    {},
  ),
});
const endpointsSchema = v.object({
  subsets: v.nullish(v.array(v.object({ addresses: v.nullish(v.array(v.object({ ip: v.string() }))) }))),
});

/**
 * Updates the Nodes, kubeadm's ConfigMaps and the endpoints of the `kubernetes` Service to name the current machines.
 */
export const updateClusterObjectsStep: StepDriverWithoutUndo<'update-records'> = {
  apply: async (step, context) => {
    const { gone, joined, labels, taints } = step;
    const api = createStepKubernetesClient(step, context);
    for (const name of gone) await removeNode(api, name, context);
    for (const { name, criSocket, marks = { labels, taints } } of step.nodes) {
      if (joined.includes(name)) await markControlPlaneNode(api, { name, ...marks }, context);
      if (criSocket !== undefined) await annotateCriSocket(api, { name, criSocket, isNew: joined.includes(name) });
    }
    for (const { name, data } of step.configMaps ?? []) {
      await editConfigMap(api, `kube-system/configmaps/${name}`, (text, key) => data[key] ?? text);
    }
    await editConfigMap(api, kubeadmConfigMapPath, (text, name) =>
      name === 'ClusterStatus' ? withApiEndpoints(text, step.nodes) : text,
    );
    if (step.endpoint !== undefined) {
      await moveEndpoint(api, step.endpoint);
      await restartKubeProxy(api, context.operation);
    }
    context.progress('waiting for the endpoints of the API servers');
    const expectedAddresses = step.nodes.map(({ address }) => address).sort();
    const areEndpointsCurrent = async () => {
      const parsed = v.safeParse(endpointsSchema, await api.get('/api/v1/namespaces/default/endpoints/kubernetes'));
      const subsets = parsed.success ? (parsed.output.subsets ?? []) : [];
      const actualAddresses = subsets.flatMap(({ addresses }) => (addresses ?? []).map(({ ip }) => ip));
      return JSON.stringify(actualAddresses.sort()) === JSON.stringify(expectedAddresses);
    };
    const hasTimedOut = await waitUntil(endpointsTimeoutMs, context, areEndpointsCurrent).then(
      () => false,
      () => true,
    );
    if (!hasTimedOut) return undefined;
    return {
      warning: 'the Service "kubernetes" does not include all API servers yet: kubectl get endpoints kubernetes',
    };
  },
};

/**
 * Sets the Node annotation from which `kubeadm upgrade` reads the container runtime's socket. Patches only if needed,
 * because an admission webhook that is down would block even a patch that changes nothing.
 */
async function annotateCriSocket(
  api: KubernetesClient,
  { name, criSocket, isNew }: { readonly name: string; readonly criSocket: string; readonly isNew: boolean },
): Promise<void> {
  const [path, annotation] = [`/api/v1/nodes/${name}`, 'kubeadm.alpha.kubernetes.io/cri-socket'];
  const recordedSocket = getStringAtPath(await api.get(path), 'metadata', 'annotations', annotation);
  const normalize = (socket: string) => socket.replace(/^(?:unix:\/\/)?(?:\/var)?/, '');
  if (recordedSocket === undefined ? isNew : normalize(recordedSocket) !== normalize(criSocket)) {
    await api.patch(path, { metadata: { annotations: { [annotation]: criSocket } } });
  }
}

export async function removeNode(api: KubernetesClient, name: string, { progress }: StepContext): Promise<void> {
  progress(`removing node ${name}`);
  await api.delete(`/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases/${name}`);
  await api.delete(`/api/v1/nodes/${name}`);
}

/** Waits for a new Node, and gives it the labels and taints that a kubelet isn't allowed to set. */
export async function markControlPlaneNode(
  api: KubernetesClient,
  { name, labels, taints }: NodeMarks & { readonly name: string },
  context: StepContext,
): Promise<void> {
  context.progress(`waiting for node ${name} to register`);
  const path = `/api/v1/nodes/${name}`;
  await waitUntil(registrationTimeoutMs, context, () => api.has(path)).catch(() => {
    throw notRegisteredFailure(name);
  });
  // Patch with the resource version, and retry on conflict. A patch replaces the whole list of taints, so it could
  // otherwise drop a taint that a controller has just added. A cloud controller never initializes a Node that has lost
  // its taint.
  const patchNode = async () => {
    const parsed = v.safeParse(nodeTaintsSchema, await api.get(path));
    if (!parsed.success) throw notRegisteredFailure(name);
    const { metadata, spec } = parsed.output;
    const missingTaints = taints.filter(
      ({ key, effect }) => !spec.taints.some((taint) => taint.key === key && taint.effect === effect),
    );
    await api.patch(path, { metadata: { ...metadata, labels }, spec: { taints: [...spec.taints, ...missingTaints] } });
  };
  await pRetry(patchNode, { retries: maxConflicts - 1, minTimeout: 0, shouldRetry: ({ error }) => isConflict(error) });
}

/** Changes the API servers' address in the ConfigMaps of kubeadm and kube-proxy. */
export async function moveEndpoint(api: KubernetesClient, { from, to }: EndpointChange): Promise<void> {
  // Quote an IPv6 address, or YAML would parse its brackets as a list.
  const line = `controlPlaneEndpoint: ${to.startsWith('[') ? JSON.stringify(to) : to}`;
  await editConfigMap(api, kubeadmConfigMapPath, (text, name) => {
    const editedText = text.replace(/^controlPlaneEndpoint:.*$/m, line);
    return name !== 'ClusterConfiguration' || editedText.includes(line) ? editedText : `${text.trimEnd()}\n${line}\n`;
  });
  for (const configMapPath of ['kube-public/configmaps/cluster-info', 'kube-system/configmaps/kube-proxy']) {
    await editConfigMap(api, configMapPath, (text) => text.replaceAll(`https://${from}`, `https://${to}`));
  }
}

/** Does nothing if the ConfigMap is missing. @param configMapPath `NAMESPACE/configmaps/NAME`. */
async function editConfigMap(
  api: KubernetesClient,
  configMapPath: string,
  edit: (text: string, name: string) => string,
): Promise<void> {
  const path = `/api/v1/namespaces/${configMapPath}`;
  const parsed = v.safeParse(configMapSchema, await api.get(path));
  const oldData = (parsed.success ? parsed.output.data : undefined) ?? {};
  const data = Object.fromEntries(Object.entries(oldData).map(([name, text]) => [name, edit(text, name)]));
  if (JSON.stringify(data) !== JSON.stringify(oldData)) await ignoreNotFound(api.patch(path, { data }));
}

/** Rewrites the list of API servers in ClusterStatus, which kubeadm uses up to 1.21. */
function withApiEndpoints(text: string, nodes: UpdateRecords['nodes']): string {
  const lines = nodes.map(
    ({ name, address, port }) => `  ${name}:\n    advertiseAddress: ${address}\n    bindPort: ${port}\n`,
  );
  return `apiEndpoints:\n${lines.join('')}${text.slice(Math.max(0, text.search(/^apiVersion:/m)))}`;
}

async function waitUntil(timeoutMs: number, { signal }: StepContext, condition: () => Promise<boolean>): Promise<void> {
  await pollUntil({ timeoutMs, intervalMs: pollIntervalMs, signal }, async (hasTimedOut) => {
    // A newly started API server may still reject all requests.
    if (await condition().catch(() => false)) return undefined;
    if (hasTimedOut()) throw new Error('it timed out');
    return keepPolling;
  });
}

function notRegisteredFailure(node: string): Failure {
  return new Failure({
    reason: 'node-not-registered',
    what: "the node's kubelet has not registered with the API server",
    node,
    next: advise`on the node: $ journalctl -u kubelet; then $ kubectl etcd operation resume`,
  });
}

/** Records the cluster's new UID, so that later snapshots are recognized as this cluster's own. */
export const recordClusterUidStep: StepDriver<'record-cluster'> = {
  apply: async ({ uid }, { recordCluster, signal }) => recordCluster(uid, signal),

  undo: async ({ before: previousUid }, { recordCluster, signal }) => {
    if (previousUid !== undefined) await recordCluster(previousUid, signal);
  },
};

const clusterInfoSchema = v.object({ data: v.object({ kubeconfig: v.string() }) });
const rootCaPath = '/api/v1/namespaces/kube-system/configmaps/kube-root-ca.crt';
const rootCaSchema = v.object({ data: v.object({ 'ca.crt': v.string() }) });

/**
 * Publishes the renewed CA certificate for joining nodes, and for kube-proxy and CoreDNS, which every Service depends
 * on. Restarts those pods, because they read the CA only at startup.
 */
export const publishRenewedCaStep: StepDriverWithoutUndo<'publish-authority'> = {
  apply: async (step, context) => {
    if (step.unlessMemberIsOut === true && (await isOwnMemberOut(context))) return;
    const api = createStepKubernetesClient(step, context);
    await updateClusterInfo(api, step.certificate);
    // Update kube-root-ca.crt ourselves. The controller-manager updates it in every namespace, but possibly only after
    // the pods have restarted.
    const parsed = v.safeParse(rootCaSchema, await api.get(rootCaPath));
    if (parsed.success) {
      await ignoreNotFound(
        api.patch(rootCaPath, { data: { 'ca.crt': withRenewedCa(parsed.output.data['ca.crt'], step.certificate) } }),
      );
    }
    await restartKubeProxy(api, context.operation);
    await restartWorkload(api, '/apis/apps/v1/namespaces/kube-system/deployments/coredns', context.operation);
  },
};

/**
 * Updates the CA in the cluster-info ConfigMap, which only kubeadm creates. The controller-manager then signs it again.
 */
async function updateClusterInfo(
  api: ReturnType<typeof createStepKubernetesClient>,
  certificate: string,
): Promise<void> {
  const parsed = v.safeParse(clusterInfoSchema, await api.get(clusterInfoPath));
  if (!parsed.success) return;
  const oldKubeconfig = parsed.output.data.kubeconfig;
  const { authority } = readKubeconfig(oldKubeconfig, 'cluster-info');
  if (authority === undefined) return;
  const kubeconfig = editKubeconfig(oldKubeconfig, 'cluster-info', {
    authority: withRenewedCa(authority, certificate),
  });
  await ignoreNotFound(api.patch(clusterInfoPath, { data: { kubeconfig } }));
}

const addressConfigMapPaths = [
  'kube-system/configmaps/kubeadm-config',
  'kube-public/configmaps/cluster-info',
  'kube-system/configmaps/kube-proxy',
];
/**
 * Marks a ConfigMap with the operation that edited it, so that a retry skips the ConfigMap. If two nodes swap
 * addresses, applying the edit twice would swap them back.
 */
const editedByAnnotation = 'kubectl-etcd/readdressed-by';

const optionalStringMap = v.nullish(v.record(v.string(), v.string()));
const annotatedConfigMapSchema = v.object({
  metadata: v.object({ annotations: optionalStringMap }),
  data: optionalStringMap,
});

/** Replaces addresses in kubeadm's ConfigMaps. The API servers update the `kubernetes` endpoints themselves. */
export const updateConfigMapAddressesStep: StepDriverWithoutUndo<'move-records'> = {
  apply: async (step, context) => {
    const api = createStepKubernetesClient(step, context);
    for (const configMapPath of addressConfigMapPaths) {
      const path = `/api/v1/namespaces/${configMapPath}`;
      const parsed = v.safeParse(annotatedConfigMapSchema, await api.get(path));
      if (!parsed.success) continue;
      const oldData = parsed.output.data ?? {};
      if (parsed.output.metadata.annotations?.[editedByAnnotation] !== context.operation) {
        const data = Object.fromEntries(
          Object.entries(oldData).map(([name, text]) => [name, applyAddressMappings(text, step.moves)]),
        );
        if (JSON.stringify(data) === JSON.stringify(oldData)) continue;
        await ignoreNotFound(
          api.patch(path, { metadata: { annotations: { [editedByAnnotation]: context.operation } }, data }),
        );
      }
    }
    // Restart kube-proxy even if its ConfigMap names a host, because each pod has a copy of its node's old /etc/hosts.
    await restartKubeProxy(api, context.operation);
  },
};
