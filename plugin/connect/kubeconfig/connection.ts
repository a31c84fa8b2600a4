import { existsSync } from 'node:fs';
import { devNull, homedir } from 'node:os';
import { delimiter, join } from 'node:path';
import type { Message } from '../../../core/base/errors/advice.ts';
import { Deadline } from '../../../core/base/time/deadline.ts';
import { advise, wrongUsageFailure, type Failure } from '../../../core/base/errors/failure.ts';
import { ApiStatusError } from '../../../core/data/kubernetes/api-status.ts';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import type { CommandContext, ConnectionFlags } from '../context.ts';
import { apiFailure } from './api-failure.ts';
import type { KubeConfig } from './client-node.ts';
import type { LoginContext } from './exec-plugin.ts';
import {
  omitEmptyFields,
  parseKubeconfig,
  readKubeconfig,
  type ClusterEntry,
  type Kubeconfig,
  type UserEntry,
} from './kubeconfig-file.ts';
import { KubectlConfig } from './kubectl-config.ts';
import { requestJson } from './request-json.ts';

export { apiServerOf } from './api-server.ts';
export type { KubeConfig, KubernetesObject } from './client-node.ts';

/**
 * Loads the kubeconfig as kubectl does (--kubeconfig, KUBECONFIG, ~/.kube/config, or a pod's service account), then
 * applies the flags. Makes no requests.
 * @throws {Failure} `no-kubeconfig`, `kubeconfig-unreadable`, `unknown-context`.
 */
export function loadKubeConfig(flags: ConnectionFlags, context: LoginContext): KubeConfig {
  const { clusters, users, contexts, currentContext } = readMergedKubeconfig(flags, context.environment);
  const selectedContext = findByName(contexts, flags.context ?? currentContext);
  if (selectedContext === undefined && flags.context !== undefined) {
    throw usageFailure(
      'unknown-context',
      `the kubeconfig has no context "${flags.context}"`,
      advise`$ kubectl config get-contexts`,
    );
  }
  if (selectedContext === undefined && flags.server === undefined && flags.cluster === undefined) {
    throw contexts.length === 0
      ? usageFailure('no-kubeconfig', 'the kubeconfig is empty', 'name another with --kubeconfig FILE or KUBECONFIG')
      : usageFailure(
          'unknown-context',
          'the kubeconfig has no current context',
          'kubectl config use-context NAME, or --context NAME',
        );
  }
  if (flags.server !== undefined && !/^https?:\/\/[^/]/.test(flags.server)) {
    throw usageFailure('bad-server', `--server takes a URL, not "${flags.server}"`, '--server https://HOST:6443');
  }
  return new KubectlConfig(
    clusterFor(flags, flags.cluster ?? selectedContext?.cluster, clusters),
    userFor(flags, flags.user ?? selectedContext?.user, users),
    context,
  );
}

/**
 * Returns the kubeconfig's path if kubectl reads a single file, with exactly one cluster, user and context. Such a file
 * can be replaced without losing credentials for anything else.
 */
export function singleClusterKubeconfigPath(
  flags: ConnectionFlags,
  environment: NodeJS.ProcessEnv,
): string | undefined {
  const [file, ...otherFiles] = locateKubeconfigs(flags, environment).existingFiles;
  if (file === undefined || otherFiles.length > 0) return undefined;
  const { clusters, users, contexts } = readKubeconfig(file);
  return [clusters, users, contexts].every(({ length }) => length === 1) ? file : undefined;
}

const nodeKubeconfigPattern = /^\/etc\/(?:kubernetes\/(?:super-)?admin\.conf|rancher\/(k3s|rke2)\/\1\.yaml)$/;

/**
 * Whether the flags or KUBECONFIG explicitly select a cluster. Naming only the default kubeconfig or this node's admin
 * kubeconfig doesn't count, because those files may be missing in an outage.
 */
export function isClusterExplicitlySelected(flags: ConnectionFlags, environment: NodeJS.ProcessEnv): boolean {
  const { namedFiles, fallback: defaultPath } = locateKubeconfigs(flags, environment);
  if ((flags.context ?? flags.cluster ?? flags.server) !== undefined) return true;
  return namedFiles.some((file) => file !== defaultPath && file !== devNull && !nodeKubeconfigPattern.test(file));
}

/** The files that kubectl is told to read, or else the default file if it exists. */
export function kubeconfigPaths(flags: ConnectionFlags, environment: NodeJS.ProcessEnv): string[] {
  const { namedFiles, existingFiles } = locateKubeconfigs(flags, environment);
  return namedFiles.length > 0 ? namedFiles.filter((file) => file !== devNull) : existingFiles;
}

/**
 * Whether the path is that of a node's admin kubeconfig, which kubeadm, k3s or RKE2 writes for the node's own cluster.
 */
export function isKubeconfigOfNode(file: string | undefined): boolean {
  return nodeKubeconfigPattern.test(file ?? '');
}

function locateKubeconfigs({ kubeconfig }: ConnectionFlags, environment: NodeJS.ProcessEnv) {
  const environmentFiles = environment['KUBECONFIG']?.split(delimiter).filter((file) => file !== '') ?? [];
  const namedFiles = kubeconfig === undefined ? environmentFiles : [kubeconfig];
  const defaultPath = join(homedir(), '.kube', 'config');
  return {
    namedFiles,
    fallback: defaultPath,
    existingFiles: (namedFiles.length > 0 ? namedFiles : [defaultPath]).filter((file) => existsSync(file)),
  };
}

function readMergedKubeconfig(flags: ConnectionFlags, environment: NodeJS.ProcessEnv): Kubeconfig {
  const { server } = flags;
  const { namedFiles, fallback: defaultPath, existingFiles } = locateKubeconfigs(flags, environment);
  if (existingFiles.length > 0) {
    const configs = existingFiles.map(readKubeconfig);
    // The first file to define a name wins, because lookups take the first match.
    return {
      clusters: configs.flatMap(({ clusters }) => clusters),
      users: configs.flatMap(({ users }) => users),
      contexts: configs.flatMap(({ contexts }) => contexts),
      currentContext: configs.map(({ currentContext }) => currentContext).find((name) => name !== '') ?? '',
    };
  }
  if (namedFiles.length === 0 && environment['KUBERNETES_SERVICE_HOST'] !== undefined) {
    return podKubeconfig(environment);
  }
  if (server !== undefined) return { clusters: [], users: [], contexts: [], currentContext: '' };
  throw usageFailure(
    'no-kubeconfig',
    namedFiles.length === 0
      ? `there is no kubeconfig (${defaultPath} does not exist)`
      : `there is no kubeconfig at ${namedFiles.join(delimiter)}`,
    'name a kubeconfig with --kubeconfig FILE or KUBECONFIG (on a kubeadm node it is /etc/kubernetes/admin.conf)',
  );
}

/** Builds a kubeconfig for running inside a pod, using the pod's service account. */
export function podKubeconfig({
  KUBERNETES_SERVICE_HOST: host = '',
  KUBERNETES_SERVICE_PORT: port = '443',
}: NodeJS.ProcessEnv): Kubeconfig {
  const serviceAccountDir = '/var/run/secrets/kubernetes.io/serviceaccount';
  const scheme = ['80', '8080', '8001'].includes(port) ? 'http' : 'https';
  const server = `${scheme}://${host.includes(':') ? `[${host}]` : host}:${port}`;
  return {
    clusters: [{ name: 'inCluster', server, caFile: `${serviceAccountDir}/ca.crt`, skipTLSVerify: false }],
    users: [{ name: 'inClusterUser', tokenFile: `${serviceAccountDir}/token` }],
    contexts: [{ name: 'inClusterContext', cluster: 'inCluster', user: 'inClusterUser' }],
    currentContext: 'inClusterContext',
  };
}

/** The current cluster of another machine's kubeconfig, with its paths as written. Undefined if the text is invalid. */
export function currentClusterIn(yaml: string): ClusterEntry | undefined {
  try {
    const { clusters, contexts, currentContext } = parseKubeconfig(yaml, (path) => path);
    return findByName(clusters, findByName(contexts, currentContext)?.cluster);
  } catch {
    return undefined;
  }
}

function clusterFor(flags: ConnectionFlags, name: string | undefined, clusters: readonly ClusterEntry[]): ClusterEntry {
  const entry = findByName(clusters, name);
  if (entry === undefined && (flags.server === undefined || flags.cluster !== undefined)) {
    throw usageFailure(
      'unknown-cluster',
      `the kubeconfig has no cluster "${name ?? ''}"`,
      advise`$ kubectl config get-clusters`,
    );
  }
  const cluster = entry ?? { name: 'flags', server: '', skipTLSVerify: false };
  if (cluster.server === '' && flags.server === undefined) {
    throw usageFailure(
      'unknown-cluster',
      `cluster "${cluster.name}" in the kubeconfig has no server`,
      '--server https://HOST:6443',
    );
  }
  const { caData, caFile, tlsServerName, skipTLSVerify, ...rest } = cluster;
  const { insecureSkipTlsVerify, certificateAuthority } = flags;
  // Remove fields that a flag overrides. Otherwise inline data in the kubeconfig would win over a file named by a flag.
  return {
    ...rest,
    ...omitEmptyFields({ server: flags.server }),
    // With --server, drop the kubeconfig's TLS server name, which belongs to the other server.
    ...omitEmptyFields({
      tlsServerName: flags.tlsServerName ?? (flags.server === undefined ? tlsServerName : undefined),
    }),
    ...(insecureSkipTlsVerify === true || certificateAuthority !== undefined
      ? { ...omitEmptyFields({ caFile: certificateAuthority }), skipTLSVerify: insecureSkipTlsVerify === true }
      : { ...omitEmptyFields({ caData, caFile }), skipTLSVerify }),
  };
}

function userFor(flags: ConnectionFlags, name: string | undefined, users: readonly UserEntry[]): UserEntry {
  const entry = findByName(users, name);
  if (entry === undefined && flags.user !== undefined) {
    throw usageFailure(
      'unknown-user',
      // This may be etcdctl's NAME:PASSWORD.
      `the kubeconfig has no user "${flags.user.replace(/:.*/s, ':...')}"`,
      advise`$ kubectl config get-users${flags.user.includes(':') ? '\nfor a user of etcd, add --endpoints' : ''}`,
    );
  }
  const { certData, certFile, keyData, keyFile, token, tokenFile, actAs, ...rest } = entry ?? { name: 'none' };
  const { clientCertificate, clientKey } = flags;
  return {
    ...rest,
    ...(flags.token === undefined ? omitEmptyFields({ token, tokenFile }) : { token: flags.token }),
    ...(clientCertificate === undefined ? omitEmptyFields({ certData, certFile }) : { certFile: clientCertificate }),
    ...(clientKey === undefined ? omitEmptyFields({ keyData, keyFile }) : { keyFile: clientKey }),
    actAs: {
      user: flags.as ?? actAs?.user ?? '',
      uid: flags.asUid ?? actAs?.uid ?? '',
      groups: flags.asGroup ?? actAs?.groups ?? [],
      extra: actAs?.extra ?? {},
    },
  };
}

function findByName<Named extends { readonly name: string }>(
  entries: readonly Named[],
  name: string | undefined,
): Named | undefined {
  return entries.find((entry) => entry.name === name);
}

function usageFailure(reason: Reason, what: string, next: Message): Failure {
  return wrongUsageFailure({ reason, what, next });
}

const probeTimeoutMs = 3_000;

/**
 * Probes the kubeconfig's API server without credentials, and returns a failure if it doesn't respond. Any HTTP
 * response, even an error status, gives undefined.
 */
export async function diagnoseUnresponsiveServer(
  flags: ConnectionFlags,
  context: CommandContext,
): Promise<Failure | undefined> {
  const cluster = loadKubeConfig(flags, context).getCurrentCluster();
  if (cluster === null) return undefined;
  using deadline = new Deadline(probeTimeoutMs, context.signal);
  try {
    const config = new KubectlConfig(cluster, { name: 'anonymous' }, context);
    await requestJson(config, '/version', { signal: deadline.signal });
    return undefined;
  } catch (error) {
    context.signal.throwIfAborted();
    if (error instanceof ApiStatusError) return undefined;
    const cause = deadline.hasPassed ? new Error(`no answer within ${probeTimeoutMs / 1000} s`) : error;
    return apiFailure(cause, 'report its version', cluster.server);
  }
}

/** Whether the user may read and write. The write is a dry run with an invalid body, so it reaches no webhook. */
export async function tryReadAndWrite(
  config: KubeConfig,
  signal: AbortSignal,
): Promise<'allowed' | 'read-only' | Failure> {
  const requestBody = { method: 'POST', type: 'application/json', body: Buffer.from('[]') } as const;
  let hasRead = false;
  try {
    await requestJson(config, '/api/v1/namespaces/kube-system', { signal });
    hasRead = true;
    await requestJson(config, '/api/v1/namespaces/default/configmaps?dryRun=All', { signal, send: requestBody });
    return 'allowed';
  } catch (error) {
    signal.throwIfAborted();
    if (hasRead && error instanceof ApiStatusError && error.code === 400) return 'allowed';
    const failure = apiFailure(
      error,
      hasRead ? 'create a ConfigMap' : 'get the namespace kube-system',
      config.getCurrentCluster()?.server ?? '',
    );
    return hasRead && failure.reason === 'forbidden' ? 'read-only' : failure;
  }
}
