/** Read-only checks of a working control plane, as seen from one node. */
import { createPublicKey, X509Certificate } from 'node:crypto';
import * as v from 'valibot';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { parseVersion } from '../../core/base/versions/etcd-versions.ts';
import { Failure, messageOf } from '../../core/base/errors/failure.ts';
import { parseBoundedYaml } from '../../core/base/files/bounded-yaml.ts';
import { ApiStatusError } from '../../core/data/kubernetes/api-status.ts';
import { getStringAtPath, getValueAtPath } from '../../core/data/kubernetes/fields.ts';
import { adminGrant, grants, kubeletClientGrant, type Grant } from '../../core/data/kubernetes/grants.ts';
import type { ApiServerEndpoint } from '../../core/cluster/operation/plan.ts';
import type { ComponentRole } from '../../core/base/protocol/control-plane.ts';
import {
  leaderRoles,
  loginHolders,
  type KubernetesProblem,
  type NodeCheck,
  type NodeCheckName,
} from '../../core/base/protocol/kubernetes-health.ts';
import { redactMessage } from '../../core/base/text/redact.ts';
import { type ApiResponse, sendApiServerRequest } from '../api-server/send-request.ts';
import { statusMessageOf, type KubernetesClient } from '../api-server/kubernetes-client.ts';
import { tryLogin, type LoginResult } from '../api-server/logins.ts';
import { explainDenial, findDenied, identityOf, needsKubeletClientGrant } from '../api-server/permissions.ts';
import { findStalledWork } from '../api-server/stalled-work.ts';
import { findFlags } from '../config-files/flags.ts';
import { namesOf } from '../config-files/read-certificates.ts';
import { findOutdatedCache, type ApiServerHost } from './api-server-faults.ts';
import type { ConfiguredComponent } from './components.ts';

interface Inputs extends ApiServerHost {
  readonly api: KubernetesClient;
  readonly endpoint: ApiServerEndpoint;
  /** The API server's version, if known. */
  readonly version: string | undefined;
  readonly components: readonly ConfiguredComponent[];
  readonly signal: AbortSignal;
}

type Login = LoginResult & { readonly holder: (typeof loginHolders)[number]; readonly file: string };
type Context = Inputs & { readonly logins: readonly Login[] };
/** A check's results. The check yields each problem that it finds, and throws if it can't finish. */
type Problems = AsyncIterable<KubernetesProblem>;

const checks: Readonly<Record<NodeCheckName, (context: Context) => Problems | Iterable<KubernetesProblem>>> = {
  logins: checkLogins,
  permissions: checkPermissions,
  cache: checkCache,
  node: checkNode,
  controllers: checkControllers,
  versions: checkVersions,
  service: checkService,
  discovery: checkDiscovery,
  kubeadm: checkKubeadmObjects,
};

/** Runs all applicable checks in parallel. Never fails: a check's error is reported in `unchecked`. */
export async function runKubernetesChecks(inputs: Inputs): Promise<NodeCheck[]> {
  const context = { ...inputs, logins: await tryLogins(inputs) };
  const applicableChecks = Object.entries(checks).filter(([name]) => name !== 'kubeadm' || isKubeadm(inputs));
  return await Promise.all(
    applicableChecks.map(async ([name, check]) => {
      const problems: KubernetesProblem[] = [];
      try {
        for await (const problem of check(context)) problems.push(problem);
        return { name, problems };
      } catch (error) {
        return {
          name,
          problems,
          unchecked: redactMessage(messageOf(error)),
          ...(isCutShort(error) && { isCutShort: true }),
        };
      }
    }),
  );
}

/** Ends a check that can't be made on this cluster, however healthy it is. */
class NotApplicable extends Error {}

/** Whether an error has kept a check from finishing, although the check applies and the agent may run it. */
export function isCutShort(error: unknown): boolean {
  if (!(error instanceof Failure)) return !(error instanceof NotApplicable);
  const isForbidden = error.cause instanceof ApiStatusError && [401, 403].includes(error.cause.code);
  return !isForbidden && error.reason !== 'etcd-external';
}

function componentOf(componentRole: ComponentRole, { components }: Inputs): ConfiguredComponent | undefined {
  return components.find(({ role }) => role === componentRole);
}

function isKubeadm(inputs: Inputs): boolean {
  const { manifest } = componentOf('kube-apiserver', inputs) ?? {};
  const annotation = 'kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint';
  return getStringAtPath(manifest?.pod, 'metadata', 'annotations', annotation) !== undefined;
}

async function tryLogins(inputs: Inputs): Promise<Login[]> {
  const { root, signal } = inputs;
  const attempts = loginHolders.map(async (holder) => {
    const isAdmin = holder === 'admin';
    const { flags, manifest } = (isAdmin ? undefined : componentOf(holder, inputs)) ?? {};
    const file = isAdmin && isKubeadm(inputs) ? '/etc/kubernetes/admin.conf' : flags?.get('kubeconfig');
    // Skip the login if `--master` or the scheduler's `--config` overrides the kubeconfig.
    const isOverridden =
      flags?.has('master') === true || (holder === 'kube-scheduler' && flags?.has('config') === true);
    if (file?.startsWith('/') !== true || isOverridden) return [];
    return [
      { holder, file, ...(await tryLogin(file, { root, signal, isAdmin, hostPath: manifest?.container.hostPath })) },
    ];
  });
  return (await Promise.all(attempts)).flat();
}

function* checkLogins({ logins }: Context): Iterable<KubernetesProblem> {
  for (const { holder, file, failure } of logins) if (failure) yield { kind: 'login', holder, file, ...failure };
  if (logins.length === 0) throw new NotApplicable('no kubeconfig was found');
  const untested = logins.filter(({ unchecked }) => unchecked !== undefined);
  const unanswered = untested.find(({ isUntestable }) => isUntestable !== true);
  if (unanswered !== undefined) throw new Error(unanswered.unchecked);
  if (untested[0] !== undefined) throw new NotApplicable(untested[0].unchecked);
}

async function* checkPermissions(context: Context): Problems {
  const { api, logins } = context;
  const modes = componentOf('kube-apiserver', context)?.flags.get('authorization-mode');
  const missingModeProblem = (mode: string): KubernetesProblem | undefined =>
    modes?.split(',').includes(mode) === false
      ? {
          kind: 'flag',
          component: 'kube-apiserver',
          flag: 'authorization-mode',
          needs: `must include ${mode}`,
          why: `the flag is set to ${modes}, so the control plane's own requests are refused`,
        }
      : undefined;
  for (const grant of grants.filter((grant) => !isForNodes(grant))) {
    const problem = await checkGrant(grant, context);
    if (problem !== undefined) yield missingModeProblem('RBAC') ?? problem;
  }
  const { identity, file } = logins.find(({ holder }) => holder === 'kubelet') ?? {};
  if (identity === undefined) return;
  const deniedRequests = await findDenied(api, identity, {
    allows: ['watch services', `patch nodes/status ${nodeName(context)}`],
  });
  if (deniedRequests.length > 0) {
    yield (
      missingModeProblem('Node') ?? {
        kind: 'login',
        holder: 'kubelet',
        file: file ?? '',
        trouble: 'rejected',
        why: `${identity.user} may not ${deniedRequests.join(' or ')}`,
      }
    );
  }
}

function isForNodes({ holder }: Grant): boolean {
  return holder === 'joining-node' || holder === 'renewing-node';
}

async function checkGrant(grant: Grant, context: Context): Promise<KubernetesProblem | undefined> {
  const { api, logins } = context;
  const { binding, holder, subject } = grant;
  const isKubeletClient = grant === kubeletClientGrant;
  if (isKubeletClient && !(await needsKubeletClientGrant(context.endpoint, context.root))) return undefined;
  const login = logins.find((candidate) => candidate.holder === holder);
  const flag = 'use-service-account-credentials';
  const isController = subject.kind === 'ServiceAccount';
  const usesServiceAccounts = !/^(?:false|f|0)$/i.test(
    componentOf('kube-controller-manager', context)?.flags.get(flag) ?? 'false',
  );
  const knownIdentity = isKubeletClient || (isController && usesServiceAccounts) ? identityOf(grant) : login?.identity;
  const identity = knownIdentity ?? identityOf(grant);
  // A locked-out administrator can't send an access review, so use the results of the requests that `tryLogin` made
  // instead.
  const deniedRequests = grant === adminGrant ? [...(login?.denied ?? [])] : await findDenied(api, identity, grant);
  if (deniedRequests.length === 0) return undefined;
  if (isController && !usesServiceAccounts && knownIdentity !== undefined) {
    const why = `without this flag, the controllers act as ${knownIdentity.user}, who lacks their permissions`;
    return { kind: 'flag', component: 'kube-controller-manager', flag, needs: 'must be true', why };
  }
  const cause = await explainDenial(api, identity, grant).catch(() => 'unknown' as const);
  // If we only guessed the identity, report nothing but a missing binding. A cluster without RBAC has no roles, and its
  // components may use any user name.
  if (knownIdentity === undefined && subject.kind !== 'Group' && cause !== 'binding-missing') return undefined;
  const file = isController ? undefined : login?.file;
  return {
    kind: 'permission',
    binding,
    user: identity.user || subject.name,
    denied: deniedRequests,
    cause,
    ...omitUndefined({ file }),
  };
}

async function* checkCache(context: Context): Problems {
  const flags = componentOf('kube-apiserver', context)?.flags ?? new Map<string, string>();
  if ((await findOutdatedCache(flags, context)) !== undefined) yield { kind: 'cache' };
}

/**
 * The name of this machine's Node object, read from the kubelet's certificate. It may differ from the machine's name.
 */
function nodeName({ logins, node }: Context): string {
  const user = logins.find(({ holder }) => holder === 'kubelet')?.identity?.user;
  return /^system:node:([a-z\d.-]+)$/.exec(user ?? '')?.[1] ?? node;
}

const conditionsSchema = v.nullish(
  v.array(
    v.object({
      type: v.string(),
      status: v.string(),
      reason: v.nullish(v.string(), ''),
      message: v.nullish(v.string(), ''),
    }),
  ),
  [],
);

async function* checkNode(context: Context): Problems {
  const { api, endpoint, logins } = context;
  const name = nodeName(context);
  const nodeObject = await api.get(`/api/v1/nodes/${name}`);
  if (nodeObject === null) {
    // A missing Node is a problem only with kubeadm. Other installers may run the control plane on machines that aren't
    // Nodes.
    if (!isKubeadm(context) || logins.every(({ holder }) => holder !== 'kubelet')) {
      throw new NotApplicable(`${name} is not a Node`);
    }
    yield { kind: 'node', trouble: 'unregistered', why: `there is no Node ${name}` };
    return;
  }
  for (const { type, status, message } of v.parse(
    conditionsSchema,
    getValueAtPath(nodeObject, ['status', 'conditions']),
  )) {
    // Ignore NotReady if the pod network is the cause, because that isn't part of the control plane.
    const isUnready =
      type === 'Ready' && status === 'False' && !/^(?:container )?runtime network not ready/.test(message);
    if (isUnready || (/^(?:Disk|Memory|PID)Pressure$/.test(type) && status === 'True')) {
      yield { kind: 'node', trouble: 'unready', why: `${type} is ${status}: ${message}` };
    }
  }
  const request = { path: `/api/v1/nodes/${name}/proxy/healthz`, timeoutMs: 3_000 };
  const probeKubelet = () => sendApiServerRequest(endpoint, request, context);
  const response = await probeKubelet().catch(probeKubelet).catch(messageOf);
  if (typeof response === 'string') {
    // Blame the kubelet only if the API server itself answers promptly.
    await sendApiServerRequest(endpoint, { path: `/api/v1/nodes/${name}`, timeoutMs: 1_000 }, context);
    yield {
      kind: 'node',
      trouble: 'unreachable',
      why: `two requests through the API server to the kubelet's /healthz failed: ${response}`,
    };
    return;
  }
  yield* checkKubeletResponse(response);
}

/**
 * Checks the response to a request that the API server proxied to the kubelet.
 * @throws if the API server didn't forward the request. Admission control can block proxy requests, just as it can
 * block exec.
 */
export function* checkKubeletResponse({ status, body }: ApiResponse): Iterable<KubernetesProblem> {
  if (/failed calling webhook|denied (?:the )?request/.test(body)) {
    throw new NotApplicable('an admission webhook or policy blocks requests to the kubelet');
  }
  const why = `a request through the API server to the kubelet's /healthz returned ${status} ${redactMessage(statusMessageOf(body)).slice(0, 300)}`;
  if (why.includes('cannot get resource')) throw new NotApplicable(why);
  if (status === 429) throw new Error(why);
  if (status !== 200) yield { kind: 'node', trouble: 'unreachable', why };
}

/** Without these, no Deployment gets its pods. */
const vitalControllers = ['serviceaccount', 'deployment', 'replicaset'];

async function* checkControllers(context: Context): Problems {
  const component = 'kube-controller-manager';
  const controllers = flagValuesOf('controllers', componentOf(component, context))
    .flatMap((value) => value.split(','))
    .map((name) => name.replace(/-controller$/, ''));
  const disabledControllers = vitalControllers.filter(
    (name) => !controllers.includes(name) && (controllers.includes(`-${name}`) || !controllers.includes('*')),
  );
  if (controllers.length > 0 && disabledControllers.length > 0) {
    yield {
      kind: 'flag',
      component,
      flag: 'controllers',
      needs: `must include ${disabledControllers.join(', ')}`,
      why: `the flag is set to ${controllers.join()}`,
    };
  }
  try {
    yield* checkTokenKeys(context);
  } finally {
    // Look for stalled work even if `checkTokenKeys` failed to read a key.
    yield* findStalledWork(context.api, nodeName(context));
  }
}

/**
 * Checks that the API server can verify the service account tokens that it signs. Each controller logs in with such a
 * token.
 */
async function* checkTokenKeys(context: Context): Problems {
  const server = componentOf('kube-apiserver', context);
  const flag = 'service-account-key-file';
  const [signingKeyFile, verificationKeyFiles] = [
    server?.flags.get('service-account-signing-key-file'),
    flagValuesOf(flag, server),
  ];
  if (signingKeyFile === undefined || verificationKeyFiles.length === 0) return;
  const read = (file: string) => context.root.readText(server?.manifest?.container.hostPath(file) ?? file);
  const key = createPublicKey(await read(signingKeyFile));
  const pemBlocks = (await Promise.all(verificationKeyFiles.map(read)))
    .join('\n')
    .match(/-----BEGIN [^-]*(?:KEY|CERTIFICATE)-----[^-]+-----END [^-]+-----/g);
  if (pemBlocks?.some((pem) => createPublicKey(pem).equals(key)) === true) return;
  const why = `${verificationKeyFiles.join(', ')} cannot verify the tokens that are signed with --service-account-signing-key-file`;
  yield {
    kind: 'flag',
    component: 'kube-apiserver',
    flag,
    needs: `must include the public key of ${signingKeyFile}`,
    why,
  };
}

/** All values of a static pod's flag that may be repeated. */
function flagValuesOf(flag: string, component: ConfiguredComponent | undefined): string[] {
  const argv = component?.manifest?.container.argv ?? [];
  const flagArguments = argv.slice(
    Math.max(
      0,
      argv.findIndex((argument) => argument.startsWith('--')),
    ),
  );
  return findFlags(flagArguments).flatMap(({ name, value }) => (name === flag ? value : []));
}

/** https://kubernetes.io/releases/version-skew-policy/ */
async function* checkVersions(context: Context): Problems {
  const { api } = context;
  const apiServerVersion = context.version ?? getStringAtPath(await api.get('/version'), 'gitVersion') ?? '';
  const node = await api.get(`/api/v1/nodes/${nodeName(context)}`);
  for (const component of [...leaderRoles, 'kubelet'] as const) {
    const version =
      component === 'kubelet'
        ? getStringAtPath(node, 'status', 'nodeInfo', 'kubeletVersion')
        : /:(v1\.\d+\.\d+)/.exec(componentOf(component, context)?.manifest?.container.image ?? '')?.[1];
    const minorsBehind = minorOf(apiServerVersion) - minorOf(version);
    if (version !== undefined && (minorsBehind < 0 || minorsBehind > (component === 'kubelet' ? 3 : 1))) {
      yield { kind: 'skew', component, version, apiServer: apiServerVersion };
    }
  }
}

/** The minor version number. NaN if unknown, so that every comparison with it is false. */
function minorOf(version = ''): number {
  return parseVersion(/\d+\.\d+\.\d+/.exec(version)?.[0] ?? '')?.minor ?? NaN;
}

const endpointsSchema = v.object({
  subsets: v.array(v.object({ addresses: v.pipe(v.array(v.unknown()), v.nonEmpty()) })),
});

/** Checks the `kubernetes` Service, through which pods reach the API server. */
async function* checkService(context: Context): Problems {
  const { api, root } = context;
  const service = await api.get('/api/v1/namespaces/default/services/kubernetes');
  if (service === null) yield { kind: 'service', why: 'is missing' };
  else if (!v.is(endpointsSchema, await api.get('/api/v1/namespaces/default/endpoints/kubernetes'))) {
    yield { kind: 'service', why: 'has no endpoints' };
  }
  const { flags, manifest } = componentOf('kube-apiserver', context) ?? {};
  const [host, file] = [getStringAtPath(service, 'spec', 'clusterIP'), flags?.get('tls-cert-file')];
  // Check the certificate only for kubeadm without SNI certificates. In other setups, pods may get another address or
  // certificate.
  if (host === undefined || file === undefined || !isKubeadm(context) || flags?.has('tls-sni-cert-key') === true) {
    return;
  }
  const certificate = new X509Certificate(await root.readText(manifest?.container.hostPath(file) ?? file));
  if (certificate.checkIP(host) === undefined) {
    yield {
      kind: 'service',
      why: `has an address that ${file} lacks`,
      uncovered: { host, names: namesOf(certificate) },
    };
  }
}

const apiServiceSchema = v.object({
  metadata: v.object({ name: v.string() }),
  spec: v.object({ service: v.nullish(v.object({ namespace: v.string(), name: v.string() })) }),
  status: v.nullish(v.object({ conditions: conditionsSchema }), {}),
});

async function* checkDiscovery({ api }: Context): Problems {
  // Leaves out the built-in and custom resources, which the API server serves itself.
  const path = '/apis/apiregistration.k8s.io/v1/apiservices?labelSelector=!kube-aggregator.kubernetes.io/automanaged';
  for (const { metadata, spec, status } of await api.list(path, apiServiceSchema)) {
    const failedCondition = status.conditions.find(
      (condition) => condition.type === 'Available' && condition.status !== 'True',
    );
    if (failedCondition === undefined || !spec.service) continue;
    const why = redactMessage(`${failedCondition.reason}: ${failedCondition.message}`).slice(0, 300);
    yield { kind: 'api-service', name: metadata.name, backend: `${spec.service.namespace}/${spec.service.name}`, why };
  }
}

async function* checkKubeadmObjects(context: Context): Problems {
  const { api, version } = context;
  for (const grant of grants.filter(isForNodes)) {
    const problem = await checkGrant(grant, context);
    if (problem !== undefined) yield problem;
  }
  const minor = minorOf(version);
  const expectedConfigMaps = [
    ['kube-system', 'kubeadm-config', 'ClusterConfiguration', 'kubernetesVersion'],
    ['kube-system', 'kubelet-config', 'kubelet', 'kind'],
    ['kube-public', 'cluster-info', 'kubeconfig', 'clusters'],
  ] as const;
  for (const [namespace, name, key, field] of expectedConfigMaps) {
    // Before Kubernetes 1.24, this ConfigMap's name had a version suffix, so skip it.
    if (name === 'kubelet-config' && !(minor >= 24)) continue;
    const configMap = await api.get(`/api/v1/namespaces/${namespace}/configmaps/${name}`);
    const value = readYamlField(getStringAtPath(configMap, 'data', key), field);
    if (configMap === null) yield { kind: 'kubeadm', name, why: 'is missing' };
    else if (!value) yield { kind: 'kubeadm', name, why: `has no valid ${key}` };
    // Allow a difference of one minor version, because an upgrade doesn't change the ConfigMap and the nodes at the
    // same time.
    else if (typeof value === 'string' && Math.abs(minorOf(value) - minor) > 1) {
      yield { kind: 'kubeadm', name, why: `has ${field} ${value}, but the API server is ${version ?? ''}` };
    }
  }
}

function readYamlField(yaml: string | undefined, field: string): unknown {
  try {
    return getValueAtPath(parseBoundedYaml(yaml ?? ''), [field]);
  } catch {
    return undefined;
  }
}
