import { createPublicKey, verify, type KeyObject } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import * as v from 'valibot';
import { Failure, catchFailure } from '../../../core/base/errors/failure.ts';
import { ignoreNotFound } from '../../../core/data/kubernetes/api-status.ts';
import { commonMarks, nodeRecord } from '../../../core/data/kubernetes/node.ts';
import type { StepOfKind } from '../../../core/cluster/operation/plan.ts';
import { keepPolling, pollUntil } from '../../../core/base/time/poll.ts';
import type { FormerControlPlane } from '../../../core/base/protocol/certificates.ts';
import { quotedCommand } from '../../../core/base/text/shell.ts';
import { endpointOf, hostOf } from '../../../core/base/network/url.ts';
import { readClusterInfo, writeClusterInfo, type ClusterInfo } from '../../api-server/cluster-info.ts';
import type { KubernetesClient } from '../../api-server/kubernetes-client.ts';
import { createStepKubernetesClient, listNames, restartKubeProxy, restartWorkload } from './cluster-records.ts';
import type { StepContext, StepDriverWithoutUndo } from './step.ts';
import { markControlPlaneNode, moveEndpoint, removeNode } from './update-records.ts';

type PublishStep = StepOfKind<'publish-control-plane'>;

/**
 * Updates restored Kubernetes objects to match the control plane that now serves them.
 * A rejected update only causes a warning. The data is already restored, and the webhook that rejected the update may
 * depend on the workers, which reconnect only after the operation. Unfinished updates are recorded in the cluster-info
 * ConfigMap, so that `doctor` reports them.
 */
export const publishControlPlaneStep: StepDriverWithoutUndo<'publish-control-plane'> = {
  apply: async (step, context) => {
    const warnings: string[] = [];
    const failures: Failure[] = [];
    const attempt = async (work: Promise<unknown>): Promise<void> => {
      const outcome = await catchFailure(work);
      context.signal.throwIfAborted();
      if (outcome instanceof Failure) failures.push(outcome);
    };
    await attempt(
      publish(step, { ...context, api: createStepKubernetesClient(step, context), warnings, failures, attempt }),
    );
    if (failures.length > 0) warnings.push(describeFailures(failures));
    return warnings.length === 0 ? undefined : { warning: warnings.join('\n') };
  },
};

interface PublishContext extends StepContext {
  readonly api: KubernetesClient;
  readonly warnings: string[];
  readonly failures: readonly Failure[];
  /** For a change that nothing else depends on: records its failure instead of throwing it. */
  readonly attempt: (work: Promise<unknown>) => Promise<void>;
}

async function publish(step: PublishStep, context: PublishContext): Promise<void> {
  const { api, warnings } = context;
  const clusterInfo = await readClusterInfo(api, context);
  if (clusterInfo === undefined) return;
  let changeRecord = withCurrentChange(clusterInfo, step);
  const { pending, servers, newServer } = changeRecord;
  if (pending.length > 0) await writeClusterInfo(api, clusterInfo, changeRecord);
  await context.attempt(
    replaceNodes(api, { ...step, hasNewCa: pending.includes('ca') }, context).then((nodeWarnings) =>
      warnings.push(...nodeWarnings),
    ),
  );

  const oldServers = pending.includes('endpoint') ? servers : [];
  for (const oldServer of oldServers) {
    await moveEndpoint(api, { from: endpointOf(oldServer), to: endpointOf(newServer) });
  }
  const excludedPods = oldServers.length === 0 ? [] : await findPodsCalling(api, oldServers.map(hostOf));
  if (excludedPods.length > 0) {
    warnings.push(
      `these pods call the old address; set their KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT to ${endpointOf(newServer)}: ${listNames(excludedPods)}`,
    );
  }
  if (pending.includes('tokens')) {
    if (pending.includes('ca')) await publishCaToApiClients(api, clusterInfo.authority);
    warnings.push(...(await reissueStoredTokens(api, context)));
    const updatedAt = changeRecord.updatedAt ?? (await waitForNextSecond());
    changeRecord = { ...changeRecord, updatedAt };
    await writeClusterInfo(api, clusterInfo, changeRecord);
    warnings.push(...(await restartApiClients(api, { updatedAt, excludedPods, attempt: context.attempt }, context)));
  } else if (oldServers.length > 0) await restartKubeProxy(api, context.operation);
  if (context.failures.length > 0) return;

  // If the tokens turn out to be signed with another key, only warn. Reissuing them would restart pods, which the plan
  // didn't announce.
  const hasOtherKey = !pending.includes('tokens') && (await checkStoredTokens(api)).hasOtherKey;
  if (hasOtherKey) {
    warnings.push(
      'the stored service-account tokens were signed with another sa.key; to reissue them: kubectl etcd certs publish',
    );
  }
  if (hasOtherKey || pending.length > 0) {
    await writeClusterInfo(api, clusterInfo, {
      ...changeRecord,
      updatedAt: undefined,
      pending: hasOtherKey ? ['tokens'] : [],
    });
  }
}

/**
 * Waits for the next whole second and returns it as a timestamp that can be compared with creation times, which
 * Kubernetes records in whole seconds.
 */
async function waitForNextSecond(): Promise<string> {
  const atMs = Math.ceil(Date.now() / 1000) * 1000;
  await sleep(Math.max(0, atMs - Date.now()));
  return new Date(atMs).toISOString();
}

/** Adds this operation's changes to the CA, token key and endpoint to the record of earlier control-plane changes. */
function withCurrentChange(info: ClusterInfo, step: PublishStep): FormerControlPlane {
  const { outdatedAuthority, former, server } = info;
  const newEndpoint = step.endpoint ?? info.endpoint?.to;
  const newServer = newEndpoint === undefined ? server : `https://${newEndpoint}`;
  const changes: FormerControlPlane['pending'] = [
    ...(outdatedAuthority === undefined ? [] : (['ca', 'tokens'] as const)),
    ...(step.hasNewTokenKey === true ? (['tokens'] as const) : []),
    ...(newServer === server ? [] : (['endpoint'] as const)),
  ];
  if (changes.length === 0 && former !== undefined) return { ...former, newServer };
  return {
    // Keep the earlier CAs and servers in the record, because a worker may have missed an earlier change too.
    authorities: [...new Set([...(former?.authorities ?? []), outdatedAuthority ?? []].flat())],
    servers: [...new Set([...(former?.servers ?? []), server])].filter((url) => url !== newServer),
    newServer,
    replacedAt: new Date().toISOString(),
    pending: [...new Set([...(former?.pending ?? []), ...changes])],
  };
}

/** Gives new control-plane Nodes their role, and removes the former ones if they can never connect again. */
export async function replaceNodes(
  api: KubernetesClient,
  { nodes, keep, hasNewCa }: PublishStep & { readonly hasNewCa: boolean },
  context: StepContext,
): Promise<string[]> {
  const controlPlaneNodes = (await api.list('/api/v1/nodes', nodeRecord)).filter(
    ({ isControlPlane }) => isControlPlane,
  );
  const names = controlPlaneNodes.map(({ name }) => name);
  if (controlPlaneNodes.length === 0) return [];
  for (const name of nodes.filter((node) => !names.includes(node))) {
    await markControlPlaneNode(api, { name, ...commonMarks(controlPlaneNodes) }, context);
  }
  const lostNodes = names.filter((name) => !nodes.includes(name) && !keep.includes(name));
  if (hasNewCa) for (const name of lostNodes) await removeNode(api, name, context);
  if (hasNewCa || lostNodes.length === 0) return [];
  const command = quotedCommand`kubectl delete node ${lostNodes}`;
  return [
    `the restored data also lists ${lostNodes.join(', ')} in the control plane; if they are gone for good: ${command}`,
  ];
}

function describeFailures([first, ...others]: readonly Failure[]): string {
  const suffix = others.length === 0 ? '' : `, and ${others.length} more`;
  return `not all objects could be updated for this control plane (${first?.why ?? first?.message}${suffix}); once that is solved: kubectl etcd certs publish`;
}

const secretsPath = '/api/v1/secrets?fieldSelector=type%3Dkubernetes.io%2Fservice-account-token';
const secretSchema = v.object({
  metadata: v.object({ namespace: v.string(), name: v.string() }),
  immutable: v.nullish(v.boolean(), false),
  data: v.nullish(v.object({ token: v.nullish(v.string(), '') }), {}),
});
type Secret = v.InferOutput<typeof secretSchema>;
const jwksSchema = v.object({ keys: v.array(v.record(v.string(), v.string())) });
const reissueTimeoutMs = 90_000;

/**
 * Replaces the service-account tokens that were signed with a lost key. Removes each invalid token from its Secret, and
 * waits until the controller-manager has written a new one.
 * @returns warnings.
 */
async function reissueStoredTokens(api: KubernetesClient, context: StepContext): Promise<string[]> {
  const { progress, signal, node } = context;
  progress('reissuing the stored service-account tokens');
  const { invalid: invalidSecrets } = await checkStoredTokens(api);
  const immutableSecrets = invalidSecrets.filter(({ immutable }) => immutable);
  const warnings =
    immutableSecrets.length === 0
      ? []
      : [`these Secrets are immutable, so recreate them to get valid tokens: ${formatSecretNames(immutableSecrets)}`];
  const mutableSecrets = invalidSecrets.filter((secret) => !immutableSecrets.includes(secret));
  if (mutableSecrets.length === 0) return warnings;
  for (const { metadata } of mutableSecrets) {
    // A Secret that was deleted in the meantime needs no token.
    await ignoreNotFound(
      api.patch(`/api/v1/namespaces/${metadata.namespace}/secrets/${metadata.name}`, { data: { token: null } }),
    );
  }
  await pollUntil({ timeoutMs: reissueTimeoutMs, intervalMs: 1_000, signal }, async (hasTimedOut) => {
    if ((await api.list(secretsPath, secretSchema)).every(({ data, immutable }) => immutable || data.token !== '')) {
      return undefined;
    }
    if (!hasTimedOut()) return keepPolling;
    throw new Failure({ reason: 'records-not-updated', what: 'the controller-manager issues no tokens', node });
  });
  return [
    ...warnings,
    `these Secrets have new tokens, so replace any copies outside the cluster: ${formatSecretNames(mutableSecrets)}`,
  ];
}

/** `hasOtherKey` is set if there are tokens, and the API server's keys have signed none of them. */
async function checkStoredTokens(
  api: KubernetesClient,
): Promise<{ readonly invalid: Secret[]; readonly hasOtherKey: boolean }> {
  const parsed = v.safeParse(jwksSchema, await api.get('/openid/v1/jwks'));
  const keys = parsed.success ? parsed.output.keys.map((key) => createPublicKey({ key, format: 'jwk' })) : [];
  const secrets = await api.list(secretsPath, secretSchema);
  const invalidSecrets = secrets.filter(({ data }) => !isSignedBy(atob(data.token), keys));
  return {
    invalid: invalidSecrets,
    hasOtherKey: keys.length > 0 && secrets.length > 0 && invalidSecrets.length === secrets.length,
  };
}

function formatSecretNames(secrets: readonly Secret[]): string {
  return listNames(secrets.map(({ metadata }) => `${metadata.namespace}/${metadata.name}`));
}

const hashOfCurve: Readonly<Record<string, string>> = { secp384r1: 'sha384', secp521r1: 'sha512' };

function isSignedBy(token: string, keys: readonly KeyObject[]): boolean {
  const dotIndex = token.lastIndexOf('.');
  const [payload, signature] = [
    Buffer.from(token.slice(0, dotIndex)),
    Buffer.from(token.slice(dotIndex + 1), 'base64url'),
  ];
  return keys.some((key) => {
    const hash = hashOfCurve[key.asymmetricKeyDetails?.namedCurve ?? ''] ?? 'sha256';
    try {
      return verify(hash, payload, { key, dsaEncoding: 'ieee-p1363' }, signature);
    } catch {
      // The signature was made with another type of key.
      return false;
    }
  });
}

const metadataSchema = v.object({
  name: v.string(),
  namespace: v.nullish(v.string(), ''),
  creationTimestamp: v.string(),
  ownerReferences: v.nullish(v.array(v.object({ apiVersion: v.string(), kind: v.string(), name: v.string() })), []),
});
const roleBindingSchema = v.object({
  metadata: metadataSchema,
  subjects: v.nullish(v.array(v.object({ kind: v.string(), name: v.string(), namespace: v.nullish(v.string()) })), []),
});
const volumeMountsSchema = v.nullish(v.array(v.object({ mountPath: v.string() })), []);
const hostVariable = 'KUBERNETES_SERVICE_HOST';
const envVarSchema = v.object({
  name: v.string(),
  value: v.nullish(v.string(), ''),
  valueFrom: v.nullish(v.object({ configMapKeyRef: v.nullish(v.object({ name: v.string(), key: v.string() })) })),
});
const apiHostEnvSchema = v.pipe(
  v.nullish(v.array(envVarSchema), []),
  v.transform((variables) => variables.filter(({ name }) => name === hostVariable)),
);
const strategySchema = v.nullish(v.object({ type: v.string() }));
const podSchema = v.object({
  metadata: metadataSchema,
  spec: v.object({
    serviceAccountName: v.nullish(v.string()),
    containers: v.array(
      v.object({
        volumeMounts: volumeMountsSchema,
        env: apiHostEnvSchema,
        envFrom: v.nullish(v.array(v.object({ configMapRef: v.nullish(v.object({ name: v.string() })) })), []),
      }),
    ),
  }),
});
type Pod = v.InferOutput<typeof podSchema>;
const workloadSchema = v.object({
  metadata: metadataSchema,
  spec: v.object({ paused: v.nullish(v.boolean()), updateStrategy: strategySchema, strategy: strategySchema }),
});

const livePodsPath = `/api/v1/pods?fieldSelector=${encodeURIComponent('status.phase!=Succeeded,status.phase!=Failed,spec.nodeName!=')}`;
const tokenFolder = '/var/run/secrets/kubernetes.io/serviceaccount';

interface RestartOptions {
  /**
   * The time when the ConfigMaps and tokens had been updated. Pods created since then aren't restarted, even on a
   * retry.
   */
  readonly updatedAt: string;
  /** Pods to leave running because they would fail to start again, as `NAMESPACE/NAME`. */
  readonly excludedPods: readonly string[];
  /** Runs one change, and records its failure instead of throwing it. */
  readonly attempt: (work: Promise<unknown>) => Promise<void>;
}

/**
 * Restarts the pods that call the API server, because they read its CA only at startup, and their tokens are invalid.
 * Nearly every pod has a token, but few use it. So a pod is restarted only if its service account has been given a
 * role, and its controller will replace it.
 * @returns warnings about the pods that the user has to restart.
 */
async function restartApiClients(
  api: KubernetesClient,
  { updatedAt, excludedPods, attempt }: RestartOptions,
  { progress }: Pick<StepContext, 'progress'>,
): Promise<string[]> {
  progress('restarting the pods that call the API server');
  const clientPods = (await listApiClients(api)).filter(
    ({ metadata: podMetadata }) =>
      Date.parse(podMetadata.creationTimestamp) < Date.parse(updatedAt) &&
      !excludedPods.includes(`${podMetadata.namespace}/${podMetadata.name}`),
  );
  const podsToRecreate: string[] = [];
  const workloadPathsToRestart = new Set<string>();
  for (const { metadata: podMetadata } of clientPods) {
    const owner = await findRestartableOwner(api, podMetadata);
    if (owner === undefined) podsToRecreate.push(`${podMetadata.namespace}/${podMetadata.name}`);
    // Delete a DaemonSet's pods directly, because a rollout would stall at the first worker that is still disconnected.
    else if (owner.kind === 'DaemonSet') {
      await attempt(api.delete(`/api/v1/namespaces/${podMetadata.namespace}/pods/${podMetadata.name}`));
    } else workloadPathsToRestart.add(owner.path);
  }
  for (const path of workloadPathsToRestart) await attempt(restartWorkload(api, path, updatedAt));
  return podsToRecreate.length === 0
    ? []
    : [`these pods cannot call the API server until you recreate them: ${listNames(podsToRecreate)}`];
}

/**
 * Writes the CA to the kube-root-ca.crt ConfigMap of each namespace that has API clients. The controller-manager does
 * this too, but possibly only after the pods have restarted.
 */
async function publishCaToApiClients(api: KubernetesClient, authority: string): Promise<void> {
  for (const namespace of new Set((await listApiClients(api)).map((client) => client.metadata.namespace))) {
    // If the ConfigMap is missing, the controller-manager creates it with the new CA.
    await ignoreNotFound(
      api.patch(`/api/v1/namespaces/${namespace}/configmaps/kube-root-ca.crt`, { data: { 'ca.crt': authority } }),
    );
  }
}

/** The pods that are set to call the API server at one of these hosts, as Cilium and Calico are without kube-proxy. */
export async function findPodsCalling(api: KubernetesClient, hosts: readonly string[]): Promise<string[]> {
  // Cache the result for each ConfigMap entry, because all pods of a DaemonSet refer to the same entry.
  const hasOldHostByEntry = new Map<string, boolean>();
  const pods: string[] = [];
  for (const { metadata: podMetadata, spec } of await listApiClients(api)) {
    let usesOldHost = spec.containers.some(({ env }) => env.some(({ value }) => hosts.includes(value)));
    // A variable in `env` overrides one that is imported through `envFrom`.
    const references = spec.containers.flatMap(({ env, envFrom }) =>
      env.length > 0
        ? env.flatMap(({ valueFrom }) => valueFrom?.configMapKeyRef ?? [])
        : envFrom.flatMap(({ configMapRef }) => (configMapRef ? { ...configMapRef, key: hostVariable } : [])),
    );
    for (const { name, key } of references) {
      const path = `/api/v1/namespaces/${podMetadata.namespace}/configmaps/${name}`;
      const oldHostSchema = v.object({ data: v.object({ [key]: v.picklist(hosts) }) });
      const entryHasOldHost = hasOldHostByEntry.get(`${path} ${key}`) ?? v.is(oldHostSchema, await api.get(path));
      hasOldHostByEntry.set(`${path} ${key}`, entryHasOldHost);
      usesOldHost ||= entryHasOldHost;
    }
    if (usesOldHost) pods.push(`${podMetadata.namespace}/${podMetadata.name}`);
  }
  return pods;
}

async function listApiClients(api: KubernetesClient): Promise<Pod[]> {
  const boundSubjects = new Set<string>();
  for (const resource of ['clusterrolebindings', 'rolebindings']) {
    for (const roleBinding of await api.list(`/apis/rbac.authorization.k8s.io/v1/${resource}`, roleBindingSchema)) {
      for (const { kind, name, namespace } of roleBinding.subjects) {
        boundSubjects.add(
          kind === 'ServiceAccount'
            ? `system:serviceaccount:${namespace ?? roleBinding.metadata.namespace}:${name}`
            : name,
        );
      }
    }
  }
  return (await api.list(livePodsPath, podSchema)).filter(
    ({ metadata: { namespace }, spec }) =>
      spec.containers.some(({ volumeMounts }) => volumeMounts.some(({ mountPath }) => mountPath === tokenFolder)) &&
      (boundSubjects.has(`system:serviceaccount:${namespace}:${spec.serviceAccountName}`) ||
        boundSubjects.has(`system:serviceaccounts:${namespace}`)),
  );
}

/**
 * Finds the Deployment, StatefulSet or DaemonSet that controls an object. Undefined if automatic rollouts are turned
 * off or unsafe for that workload.
 */
async function findRestartableOwner(
  api: KubernetesClient,
  { namespace, ownerReferences }: Pod['metadata'],
): Promise<{ readonly kind: string; readonly path: string } | undefined> {
  const owner = ownerReferences.find(({ apiVersion }) => apiVersion === 'apps/v1');
  if (owner === undefined) return undefined;
  const path = `/apis/apps/v1/namespaces/${namespace}/${owner.kind.toLowerCase()}s/${owner.name}`;
  const parsed = v.safeParse(workloadSchema, await api.get(path));
  if (!parsed.success) return undefined;
  if (owner.kind === 'ReplicaSet') return await findRestartableOwner(api, parsed.output.metadata);
  const { paused, updateStrategy } = parsed.output.spec;
  // Outside kube-system, skip workloads with the Recreate strategy, whose pods stop before their replacements start.
  // Rook has one such Deployment per disk, and they must not all stop at once.
  const stopsFirst = parsed.output.spec.strategy?.type === 'Recreate' && namespace !== 'kube-system';
  return stopsFirst || paused === true || updateStrategy?.type === 'OnDelete' ? undefined : { kind: owner.kind, path };
}
