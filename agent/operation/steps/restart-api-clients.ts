/** Restarts the pods that call the API server. They read its CA only at startup, and their tokens are invalid. */
import * as v from 'valibot';
import type { KubernetesClient } from '../../api-server/kubernetes-client.ts';
import { listNames, restartWorkload } from './cluster-records.ts';
import type { StepContext } from './step.ts';

const metadata = v.object({
  name: v.string(),
  namespace: v.nullish(v.string(), ''),
  creationTimestamp: v.string(),
  ownerReferences: v.nullish(v.array(v.object({ apiVersion: v.string(), kind: v.string(), name: v.string() })), []),
});
const binding = v.object({
  metadata,
  subjects: v.nullish(v.array(v.object({ kind: v.string(), name: v.string(), namespace: v.nullish(v.string()) })), []),
});
const mounts = v.nullish(v.array(v.object({ mountPath: v.string() })), []);
const hostVariable = 'KUBERNETES_SERVICE_HOST';
const variable = v.object({
  name: v.string(),
  value: v.nullish(v.string(), ''),
  valueFrom: v.nullish(v.object({ configMapKeyRef: v.nullish(v.object({ name: v.string(), key: v.string() })) })),
});
const apiHosts = v.pipe(
  v.nullish(v.array(variable), []),
  v.transform((all) => all.filter(({ name }) => name === hostVariable)),
);
const strategy = v.nullish(v.object({ type: v.string() }));
const pod = v.object({
  metadata,
  spec: v.object({
    serviceAccountName: v.nullish(v.string()),
    containers: v.array(
      v.object({
        volumeMounts: mounts,
        env: apiHosts,
        envFrom: v.nullish(v.array(v.object({ configMapRef: v.nullish(v.object({ name: v.string() })) })), []),
      }),
    ),
  }),
});
type Pod = v.InferOutput<typeof pod>;
const workload = v.object({
  metadata,
  spec: v.object({ paused: v.nullish(v.boolean()), updateStrategy: strategy, strategy }),
});

const livePodsPath = `/api/v1/pods?fieldSelector=${encodeURIComponent('status.phase!=Succeeded,status.phase!=Failed,spec.nodeName!=')}`;
const tokenFolder = '/var/run/secrets/kubernetes.io/serviceaccount';

interface Options {
  /** When the ConfigMaps and tokens were up to date. A retry restarts no pod that is younger. */
  readonly updatedAt: string;
  /** Pods that could not start again, as `NAMESPACE/NAME`. */
  readonly except: readonly string[];
  /** Runs one change, and records its failure instead of throwing it. */
  readonly attempt: (work: Promise<unknown>) => Promise<void>;
}

/**
 * Nearly every pod has a token, but few use it. Only pods whose service account has been given a role are restarted,
 * and only if their controller replaces them.
 * @returns warnings about the pods that the user has to restart.
 */
export async function restartApiClients(
  api: KubernetesClient,
  { updatedAt, except, attempt }: Options,
  { progress }: Pick<StepContext, 'progress'>,
): Promise<string[]> {
  progress('restarting the pods that call the API server');
  const clients = (await listApiClients(api)).filter(
    ({ metadata: own }) =>
      Date.parse(own.creationTimestamp) < Date.parse(updatedAt) && !except.includes(`${own.namespace}/${own.name}`),
  );
  const left: string[] = [];
  const rollouts = new Set<string>();
  for (const { metadata: own } of clients) {
    const owner = await findRestartableOwner(api, own);
    if (owner === undefined) left.push(`${own.namespace}/${own.name}`);
    // A DaemonSet's rollout would stop at the first worker that is still cut off.
    else if (owner.kind === 'DaemonSet')
      await attempt(api.delete(`/api/v1/namespaces/${own.namespace}/pods/${own.name}`));
    else rollouts.add(owner.path);
  }
  for (const path of rollouts) await attempt(restartWorkload(api, path, updatedAt));
  return left.length === 0 ? [] : [`these pods cannot call the API server until you recreate them: ${listNames(left)}`];
}

/** The controller-manager updates this ConfigMap too, but possibly only after the pods have restarted. */
export async function publishCaToApiClients(api: KubernetesClient, authority: string): Promise<void> {
  for (const namespace of new Set((await listApiClients(api)).map((each) => each.metadata.namespace)))
    await api.patch(`/api/v1/namespaces/${namespace}/configmaps/kube-root-ca.crt`, { data: { 'ca.crt': authority } });
}

/** The pods that are set to call the API server at one of these hosts, as Cilium and Calico are without kube-proxy. */
export async function findPodsCalling(api: KubernetesClient, hosts: readonly string[]): Promise<string[]> {
  // The pods of a DaemonSet all refer to the same entry.
  const entries = new Map<string, boolean>();
  const found: string[] = [];
  for (const { metadata: own, spec } of await listApiClients(api)) {
    let isCalling = spec.containers.some(({ env }) => env.some(({ value }) => hosts.includes(value)));
    // A variable that is set by name overrides those from whole ConfigMaps.
    const references = spec.containers.flatMap(({ env, envFrom }) =>
      env.length > 0
        ? env.flatMap(({ valueFrom }) => valueFrom?.configMapKeyRef ?? [])
        : envFrom.flatMap(({ configMapRef }) => (configMapRef ? { ...configMapRef, key: hostVariable } : [])),
    );
    for (const { name, key } of references) {
      const path = `/api/v1/namespaces/${own.namespace}/configmaps/${name}`;
      const hasOldHost = v.object({ data: v.object({ [key]: v.picklist(hosts) }) });
      const isOld = entries.get(`${path} ${key}`) ?? v.is(hasOldHost, await api.get(path));
      entries.set(`${path} ${key}`, isOld);
      isCalling ||= isOld;
    }
    if (isCalling) found.push(`${own.namespace}/${own.name}`);
  }
  return found;
}

async function listApiClients(api: KubernetesClient): Promise<Pod[]> {
  const granted = new Set<string>();
  for (const resource of ['clusterrolebindings', 'rolebindings'])
    for (const each of await api.list(`/apis/rbac.authorization.k8s.io/v1/${resource}`, binding))
      for (const { kind, name, namespace } of each.subjects)
        granted.add(
          kind === 'ServiceAccount' ? `system:serviceaccount:${namespace ?? each.metadata.namespace}:${name}` : name,
        );
  return (await api.list(livePodsPath, pod)).filter(
    ({ metadata: { namespace }, spec }) =>
      spec.containers.some(({ volumeMounts }) => volumeMounts.some(({ mountPath }) => mountPath === tokenFolder)) &&
      (granted.has(`system:serviceaccount:${namespace}:${spec.serviceAccountName}`) ||
        granted.has(`system:serviceaccounts:${namespace}`)),
  );
}

/** The Deployment, StatefulSet or DaemonSet above an object, unless its owner has turned off automatic rollouts. */
async function findRestartableOwner(
  api: KubernetesClient,
  { namespace, ownerReferences }: Pod['metadata'],
): Promise<{ readonly kind: string; readonly path: string } | undefined> {
  const owner = ownerReferences.find(({ apiVersion }) => apiVersion === 'apps/v1');
  if (owner === undefined) return undefined;
  const path = `/apis/apps/v1/namespaces/${namespace}/${owner.kind.toLowerCase()}s/${owner.name}`;
  const found = v.safeParse(workload, await api.get(path));
  if (!found.success) return undefined;
  if (owner.kind === 'ReplicaSet') return await findRestartableOwner(api, found.output.metadata);
  const { paused, updateStrategy } = found.output.spec;
  // These stop before their replacements start. Rook has one for each disk, and must not lose them all at once.
  const stopsFirst = found.output.spec.strategy?.type === 'Recreate' && namespace !== 'kube-system';
  return stopsFirst || paused === true || updateStrategy?.type === 'OnDelete' ? undefined : { kind: owner.kind, path };
}
