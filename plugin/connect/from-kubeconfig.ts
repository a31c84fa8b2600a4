import { raceAbort } from '../../core/base/async/abort.ts';
import { activeNodeRecords, type ApiServerRecord } from '../../core/cluster/access/register.ts';
import { inLines, type Message } from '../../core/base/errors/advice.ts';
import { advise, Failure, catchFailure } from '../../core/base/errors/failure.ts';
import { once } from '../../core/base/async/once.ts';
import { quotedCommand } from '../../core/base/text/shell.ts';
import { formatCount } from '../report/format-count.ts';
import type { Terminal } from '../report/terminal.ts';
import { accessDirectory, loadAccessFiles, findAccessFile, type LoadedAccessFile } from './agent/access-directory.ts';
import { isExecTransportFailure, type ClusterConnection, type ConnectionBy } from './agent/connection.ts';
import { connectDirectly } from './agent/direct.ts';
import { connectFromNode, type LocalNode } from './agent/from-node.ts';
import { withConnectionReuse } from './agent/idle-connections.ts';
import { expiredFailure, hasExpired, isValidAdmin, localAccessOf } from './agent/local-access.ts';
import { openExecWithFallback } from './agent/with-fallback.ts';
import type { ConnectionFlags, CommandContext } from './context.ts';
import { withEnrolledName } from './enrolled-name.ts';
import { isCertificateExpiredFailure, isNoResponseFailure } from './kubeconfig/api-failure.ts';
import { apiServerOf } from './kubeconfig/api-server.ts';
import type { KubeConfig } from './kubeconfig/client-node.ts';
import { KubernetesClusterClient } from './kubeconfig/cluster.ts';
import { failureAsHint, tryLoadKubeConfig, requireSingleAccessFile } from './kubeconfig/without-kubeconfig.ts';
import { hasMovedSince, isApiServerOfLocalCluster, inspectLocalNode, type LocalNodeLookup } from './own-node.ts';
import { recognizeServer, unconfirmedFileHint } from './recognize-server.ts';
import { preconnectToAgents } from './skip-exec.ts';
import { connectThroughApi, discoverWithTimeout } from './through-api-server.ts';

/**
 * Connects to the agents of the kubeconfig's cluster through the API server. If the server doesn't answer, has lost
 * its etcd or has an expired certificate, falls back to the matching access file or, on a node of that cluster, to the local agent. The same
 * fallbacks apply without a kubeconfig. Never falls back if the API server denies access or has the wrong certificate.
 * @param skipsExec see `preconnectToAgents`.
 */
export async function connectToKubeconfigCluster(
  flags: ConnectionFlags,
  context: CommandContext,
  skipsExec = false,
): Promise<ClusterConnection> {
  const { environment, signal, terminal } = context;
  const config = tryLoadKubeConfig(flags, context);
  if (config instanceof Failure) return await connectWithoutKubeconfig(config, context);
  const apiServer = apiServerOf(config);
  const accessFiles = await loadAccessFiles();
  const localNodeLookup = await inspectLocalNode(environment, signal);
  const nodeOfCluster = once(() => localNodeOfCluster(localNodeLookup, apiServer));
  const savedFile =
    findAccessFile(apiServer, accessFiles.files) ??
    ((await nodeOfCluster()) === undefined ? await recognizeServer(config, accessFiles.files, signal) : undefined);
  const expiryFailure = savedFile !== undefined && hasExpired(savedFile.access) ? expiredFailure(savedFile) : undefined;
  const localAccess = savedFile && localAccessOf(savedFile);
  const hasMoved =
    savedFile !== undefined &&
    localNodeLookup.localNode !== undefined &&
    hasMovedSince(localNodeLookup.localNode, savedFile.access);
  const accessFile = expiryFailure === undefined && !hasMoved ? savedFile : undefined;
  const localNodeFallback = accessFile === undefined ? await nodeOfCluster() : undefined;
  const localNode = hasMoved ? localNodeLookup.localNode : localNodeFallback;
  const apiController = new AbortController();
  const fallbackController = new AbortController();
  const clusterClient = new KubernetesClusterClient(config, AbortSignal.any([signal, apiController.signal]));
  const connectFallback =
    accessFile &&
    once(() => connectDirectly({ ...accessFile, signal: AbortSignal.any([signal, fallbackController.signal]) }));
  // Only an admin access file may replace the exec. With any other role, the agents would refuse requests that the API
  // server allows.
  const isAdmin = accessFile !== undefined && isValidAdmin(accessFile.access);
  const withExecBypass = skipsExec && isAdmin ? preconnectToAgents(config, accessFile.access, signal) : undefined;
  try {
    const discovery = await (accessFile === undefined && localNode === undefined
      ? clusterClient.discover()
      : discoverWithTimeout(clusterClient, connectFallback));
    fallbackController.abort(new Error('the API server has answered'));
    const apiConnection = { ...connectThroughApi(clusterClient, discovery), localAccess };
    const connectDirect = accessFile && once(() => connectDirectly({ ...accessFile, signal }));
    const podlessConnection = await connectToAgentsWithoutPods(
      apiConnection,
      { localNode, access: accessFile, connectDirect },
      signal,
    );
    if (podlessConnection !== undefined) return { ...podlessConnection, apiServer, localAccess };
    // Say that the access file has expired. Agents without pods can only be found through that file, so they would
    // seem not to be installed.
    if (expiryFailure !== undefined && apiConnection.nodes.every(({ agent }) => agent === undefined)) {
      terminal.noteOnce(failureAsHint(expiryFailure));
    }
    const known = localNode?.state.register.cluster ?? accessFile?.access.cluster;
    const named = (open: ClusterConnection['open']) =>
      withEnrolledName({ ...apiConnection, apiServer, open }, { ofPods: discovery.name, known }, signal);
    if (localNode !== undefined) {
      const connectLocal = once(() => connectFromNode(localNode, signal));
      const openLocal: ClusterConnection['open'] = async (node, signal) =>
        (await raceAbort(connectLocal(), signal)).open(node, signal);
      const open = openOrBypassKubelet(apiConnection, activeNodeRecords(localNode.state.register), openLocal, terminal);
      return await named(withConnectionReuse(open));
    }
    if (accessFile === undefined || connectDirect === undefined) {
      return await named(withConnectionReuse(apiConnection.open));
    }
    const openDirect: ClusterConnection['open'] = async (node, signal) =>
      (await raceAbort(connectDirect(), signal)).open(node, signal);
    const open = openOrBypassKubelet(apiConnection, accessFile.access.nodes, openDirect, terminal);
    // Compare the UIDs, because a rebuilt cluster may have the same API server address as the cluster in the access
    // file.
    const isSameCluster = accessFile.access.cluster.uid === discovery.uid;
    const bypassesExec = withExecBypass !== undefined && isSameCluster;
    return {
      ...(await named(open)),
      ...(isAdmin ? { openDirect } : {}),
      skipsExec: bypassesExec,
      open: withConnectionReuse(bypassesExec ? withExecBypass(open) : open),
    };
  } catch (error) {
    signal.throwIfAborted();
    if (!isNoResponseFailure(error) && !isCertificateExpiredFailure(error)) throw error;
    apiController.abort(error);
    const problemText = `API server ${apiServer.url} ${describeApiProblem(error)}`;
    if (accessFile !== undefined && connectFallback !== undefined) {
      terminal.noteOnce(`${problemText}; reaching the agents directly (${describeAccessFile(accessFile)})`);
      const connection = await connectFallback().catch((error: unknown) =>
        fallBackToLocalAgent(error, accessFile, apiServer, context),
      );
      return { ...connection, apiServer };
    }
    if (localNode !== undefined) {
      return { ...(await connectThroughLocalNode(localNode, problemText, context)), apiServer, localAccess };
    }
    const fileHints =
      expiryFailure === undefined
        ? [unconfirmedFileHint(apiServer, accessFiles.files) ?? [], accessFiles.failures.map(failureAsHint)].flat()
        : [failureAsHint(expiryFailure)];
    throw withFallbackHints(error, fileHints, localNodeLookup);
  }
}

/** Like `connectToKubeconfigCluster`, without any fallback. */
export async function connectThroughApiNoFallback(
  config: KubeConfig,
  signal: AbortSignal,
): Promise<ConnectionBy<'api-server'>> {
  const clusterClient = new KubernetesClusterClient(config, signal);
  return { ...connectThroughApi(clusterClient, await clusterClient.discover()), apiServer: apiServerOf(config) };
}

function describeApiProblem({ reason }: Failure): string {
  if (reason === 'api-certificate') return 'has an expired certificate or CA';
  if (reason === 'etcd-behind-api-empty') return 'answers, but its etcd is empty';
  if (reason === 'api-starting') return 'is still starting';
  return reason === 'etcd-behind-api-silent' ? 'answers, but its etcd does not' : 'does not answer';
}

/** Falls back to the local agent when the agents reject the access file. The local agent can also issue a new file. */
async function fallBackToLocalAgent(
  error: unknown,
  { path }: LoadedAccessFile,
  apiServer: ApiServerRecord,
  context: CommandContext,
): Promise<ClusterConnection> {
  const { environment, signal } = context;
  signal.throwIfAborted();
  const localNode = await localNodeOfCluster(await inspectLocalNode(environment, signal), apiServer);
  if (localNode === undefined || !(error instanceof Failure)) throw error;
  return await connectThroughLocalNode(localNode, `cannot use ${path}: ${error.what}`, context);
}

async function localNodeOfCluster(
  { localNode }: LocalNodeLookup,
  apiServer: ApiServerRecord,
): Promise<LocalNode | undefined> {
  return localNode !== undefined && (await isApiServerOfLocalCluster(apiServer, localNode.state.register))
    ? localNode
    : undefined;
}

/** On a node, uses that node's cluster. Elsewhere, uses the only cluster that has an access file. */
async function connectWithoutKubeconfig(
  noKubeconfigFailure: Failure,
  context: CommandContext,
): Promise<ClusterConnection> {
  const { environment, signal, terminal } = context;
  const { localNode, problem } = await inspectLocalNode(environment, signal);
  if (localNode !== undefined) return connectThroughLocalNode(localNode, noKubeconfigText, context);
  const accessFile = await requireSingleAccessFile(noKubeconfigFailure, problem);
  terminal.noteOnce(`${noKubeconfigText}; reaching the agents directly (${describeAccessFile(accessFile)})`);
  return await connectDirectly({ ...accessFile, signal });
}

const noKubeconfigText = 'No kubeconfig here';

function describeAccessFile({ access }: LoadedAccessFile): string {
  return `access file ${access.cluster.name}, ${formatCount(access.nodes.length, 'node')}`;
}

async function connectThroughLocalNode(
  localNode: LocalNode,
  explanation: string,
  { terminal, signal }: CommandContext,
): Promise<ClusterConnection> {
  const connection = await connectFromNode(localNode, signal);
  const nodeCountText =
    localNode.state.authority === undefined
      ? 'only this node: it is not enrolled'
      : formatCount(connection.nodes.length, 'node');
  terminal.noteOnce(`${explanation}; reaching the agents from this node, ${localNode.state.node} (${nodeCountText})`);
  return connection;
}

/** Falls back to a direct connection when exec fails: a node's kubelet may be down while its agent is healthy. */
function openOrBypassKubelet(
  apiConnection: ClusterConnection,
  enrolledNodes: readonly { readonly name: string }[],
  openDirect: ClusterConnection['open'],
  terminal: Terminal,
): ClusterConnection['open'] {
  // Remember which nodes have a hung kubelet, because detecting that takes seconds.
  const bypassedNodes = new Set<string>();
  return async (node, signal) => {
    if (!enrolledNodes.some(({ name }) => name === node.name)) return await apiConnection.open(node, signal);
    const directStream = bypassedNodes.has(node.name)
      ? await openDirect(node, signal).catch(() => undefined)
      : undefined;
    if (directStream !== undefined) return directStream;
    const openFallback = async (error: unknown, attemptSignal: AbortSignal) => {
      if (attemptSignal.aborted || !(error instanceof Failure) || !isExecTransportFailure(error)) throw error;
      try {
        const stream = await openDirect(node, attemptSignal);
        bypassedNodes.add(node.name);
        terminal.noteOnce(`${node.name}: not reachable through the API server; reaching the agent directly`);
        return stream;
      } catch {
        // Report the exec's failure, not the fallback's.
        throw error;
      }
    };
    return await openExecWithFallback((attemptSignal) => apiConnection.open(node, attemptSignal), openFallback, signal);
  };
}

function withFallbackHints(
  failure: Failure,
  fileHints: readonly Message[],
  { localNode, problem }: LocalNodeLookup,
): Failure {
  const { reason, what, why, node, advice: originalAdvice, exit } = failure;
  const hint =
    fileHints.length > 0
      ? inLines(fileHints)
      : advise`no access file in ${accessDirectory()} is for this API server\nif you have one elsewhere, add --access FILE\nto create one while the API server answers:\n$ kubectl etcd access save`;
  const localNodeHint =
    localNode === undefined
      ? problem && failureAsHint(problem)
      : `this node, ${localNode.state.node}, belongs to the cluster ${localNode.state.register.cluster?.name ?? 'of its own'}, which may not have this API server; to use it anyway: ${quotedCommand`--access ${localNode.socketPath}`}`;
  return new Failure({
    reason,
    what,
    why,
    node,
    exit,
    cause: failure,
    next: inLines([originalAdvice, hint, localNodeHint].filter(Boolean)),
  });
}

interface DirectRoutes {
  readonly localNode: LocalNode | undefined;
  readonly access: LoadedAccessFile | undefined;
  /** Connects to the agents with `access`. */
  readonly connectDirect: (() => Promise<ConnectionBy<'access-file'>>) | undefined;
}

/**
 * Finds agents that were installed while the API server was down. They have no DaemonSet, so Kubernetes doesn't know
 * them.
 * @returns undefined if there are agent pods, or if no agent answers.
 */
async function connectToAgentsWithoutPods(
  apiConnection: ClusterConnection,
  routes: DirectRoutes,
  signal: AbortSignal,
): Promise<ClusterConnection | undefined> {
  if (apiConnection.nodes.some(({ agent }) => agent !== undefined)) return undefined;
  const connection = await catchFailure(connectIfAnyAgentResponds(routes, signal));
  signal.throwIfAborted();
  if (connection === undefined || connection instanceof Failure) return undefined;
  const otherNodes = apiConnection.nodes.filter(({ name }) => !connection.nodes.some((node) => node.name === name));
  return {
    ...connection,
    hasNoPods: true,
    cluster: { ...connection.cluster, uid: apiConnection.cluster.uid },
    nodes: [...connection.nodes, ...otherNodes],
  };
}

async function connectIfAnyAgentResponds(
  { localNode, access: accessFile, connectDirect }: DirectRoutes,
  signal: AbortSignal,
): Promise<ConnectionBy<'access-file' | 'local-agent'> | undefined> {
  if (localNode !== undefined) return await connectFromNode(localNode, signal);
  if (accessFile === undefined || connectDirect === undefined) return undefined;
  const connection = await connectDirect();
  // Skip the probe if the file has SSH destinations. The agents' ports may be closed, and they are then reached over
  // SSH later.
  if (accessFile.access.ssh !== undefined) return connection;
  // Check that at least one agent answers, because the access file may be left over from agents that were uninstalled.
  const probes = connection.nodes.map(async (node) => (await connection.open(node, signal)).destroy());
  return await Promise.any(probes).then(
    () => connection,
    () => undefined,
  );
}
