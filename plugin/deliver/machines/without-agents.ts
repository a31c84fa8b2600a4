/** Decides what to do when no installed agent can be reached. */
import { existsSync, statSync } from 'node:fs';
import { hostname } from 'node:os';
import type { ApiServerRecord } from '../../../core/cluster/access/register.ts';
import { inLines } from '../../../core/base/errors/advice.ts';
import { advise, Failure, isOneOf } from '../../../core/base/errors/failure.ts';
import { defaultSocketPath } from '../../../core/base/protocol/paths.ts';
import { hasSameCa } from '../../connect/agent/access-directory.ts';
import type { CommandContext, ConnectionFlags, UnconnectedInput } from '../../connect/context.ts';
import { isCertificateExpiredFailure, isNoResponseFailure } from '../../connect/kubeconfig/api-failure.ts';
import {
  apiServerOf,
  isClusterExplicitlySelected,
  isKubeconfigOfNode,
  kubeconfigPaths,
  loadKubeConfig,
  singleClusterKubeconfigPath,
} from '../../connect/kubeconfig/connection.ts';
import { guessSshDestination } from '../../connect/ssh/guess-destinations.ts';
import { haveDifferentCaCertificates, readKubeletApiServer } from '../node-api-server.ts';
import { hasAgent } from './machine.ts';
import { isControlPlaneNode, isLocalDestination, isRoot, createLocalShell } from './this-machine.ts';
import { connectionAdvice } from './connection-advice.ts';

export { isLocalDestination, createLocalShell } from './this-machine.ts';

interface FallbackOptions extends UnconnectedInput<ConnectionFlags> {
  /** The command to advise. */
  readonly command?: string;
  /** Set if the command only diagnoses. It may then use this node even if nothing shows which cluster the user means. */
  readonly isDiagnosis?: boolean;
}

/**
 * Returns this machine as a destination, if we are root on a node of the cluster that the flags and the kubeconfig
 * name.
 * @param failure why the normal routes failed, if they did.
 * @returns undefined if this machine can't be used, and there is no advice to add to `failure`.
 * @throws {Failure} `failure` with added advice on how to connect, if it means that the cluster is unreachable.
 */
export async function findLocalFallbackDestination(
  failure: Failure | undefined,
  options: FallbackOptions,
): Promise<string | undefined> {
  const { flags, context } = options;
  const canUseThisNode = isControlPlaneNode() && isRoot() && context.environment['KUBECTL_ETCD_SOCKET'] === undefined;
  const canBypassKubeconfig =
    canUseThisNode && options.command !== 'install' && failure !== undefined && isKubeconfigFailure(failure, options);
  if (failure !== undefined && !isClusterUnreachable(failure) && !canBypassKubeconfig) return undefined;
  const targetServer = targetApiServer(options);
  if (targetServer === undefined && !canUseThisNode && isClusterExplicitlySelected(flags, context.environment)) {
    return undefined;
  }
  // Don't fall back if the agent is installed but stopped. A temporary agent wouldn't know about the installed agent's
  // open operations and fences.
  const isAgentStopped = canUseThisNode && !existsSync(defaultSocketPath) && (await hasAgent(createLocalShell()));
  const localDestination = guessSshDestination(hostname());
  if (canUseThisNode && !isAgentStopped) {
    const clusterMatch = whichCluster(targetServer, await readKubeletApiServer(createLocalShell().root), options);
    if (
      clusterMatch === 'this' ||
      (clusterMatch === 'unknown' && failure !== undefined && options.isDiagnosis === true)
    ) {
      if (failure !== undefined) {
        const choice = `The kubeconfig does not work (${failure.what}); using this node instead`;
        if (clusterMatch !== 'this') {
          context.terminal.doubt(`${choice}, ${hostname()}, which may not be in the cluster that you mean`);
        } else if (!isClusterUnreachable(failure)) context.terminal.noteOnce(choice);
      }
      // Add --ssh to the commands that we suggest, because they wouldn't guess by themselves that the user means this
      // node's cluster.
      const { runningCommand } = context.terminal;
      if (clusterMatch === 'unknown' && runningCommand !== undefined) {
        context.terminal.runningCommand = {
          args: [...runningCommand.args, '--ssh', localDestination],
          connection: [...runningCommand.connection, ['--ssh', localDestination]],
        };
      }
      return localDestination;
    }
  }
  if (failure === undefined) return undefined;
  const adviceOnNode = isAgentStopped
    ? advise`this node's agent is installed, but not running; start it:\n$ systemctl start kubectl-etcd-agent`
    : advise`if you mean the cluster of this node, ${hostname()}, add --ssh ${localDestination}; for another cluster, name one of its nodes there`;
  const advice = canUseThisNode
    ? adviceOnNode
    : await connectionAdvice(targetServer && { url: targetServer.url, failure }, options.command);
  const { reason, what, why, node, exit, advice: originalAdvice } = failure;
  throw new Failure({
    reason,
    what,
    why,
    node,
    exit,
    cause: failure,
    next: inLines([advice, originalAdvice].filter(Boolean)),
  });
}

function isClusterUnreachable(failure: Failure): boolean {
  const { reason } = failure;
  // On a control-plane node, treat rejected credentials as an outage, because the admin's certificate expires together
  // with the cluster's other certificates.
  const isLockedOut = reason === 'unauthorized' && isControlPlaneNode();
  return (
    isLockedOut ||
    isOneOf(reason, 'no-kubeconfig', 'no-way-past-api-server', 'access-file-expired') ||
    isNoResponseFailure(failure) ||
    isCertificateExpiredFailure(failure)
  );
}

/**
 * Whether the failure lies with the kubeconfig or its API server, so that we may bypass them. Always false if the user
 * chose an identity with a flag, because they then want to see the result for that identity.
 */
function isKubeconfigFailure({ reason }: Failure, { flags, context, isDiagnosis }: FallbackOptions): boolean {
  if ((flags.as ?? flags.user ?? flags.token ?? flags.clientCertificate) !== undefined) return false;
  if (reason === 'forbidden') return isDiagnosis === true || !isClusterExplicitlySelected(flags, context.environment);
  return (
    isOneOf(reason, 'kubeconfig-unreadable', 'unknown-context', 'unknown-cluster', 'no-credentials') ||
    isOneOf(reason, 'api-certificate', 'api-error')
  );
}

/** The API server in the user's kubeconfig. Undefined if there is no usable kubeconfig. */
function targetApiServer({ flags, context }: FallbackOptions): ApiServerRecord | undefined {
  try {
    return apiServerOf(loadKubeConfig(flags, context));
  } catch (error) {
    if (error instanceof Failure) return undefined;
    throw error;
  }
}

/**
 * Whether the user means this node's cluster. A node of one cluster is often used to manage others.
 * @param targetServer the API server in the user's kubeconfig.
 * @param localServer the API server in the kubelet's kubeconfig.
 */
export function whichCluster(
  targetServer: ApiServerRecord | undefined,
  localServer: ApiServerRecord | undefined,
  {
    flags,
    context: { environment },
  }: { readonly flags: ConnectionFlags; readonly context: Pick<CommandContext, 'environment'> },
): 'this' | 'other' | 'unknown' {
  const isNamed = isClusterExplicitlySelected(flags, environment);
  if (targetServer === undefined) {
    if (isNamed) return 'other';
    const damagedFiles = kubeconfigPaths(flags, environment).filter(
      (file) => existsSync(file) && statSync(file).size > 0,
    );
    return damagedFiles.every(isKubeconfigOfNode) ? 'this' : 'unknown';
  }
  if (localServer !== undefined && hasSameCa(localServer, targetServer)) return 'this';
  // Different CAs make the result uncertain. This cluster's CA may be broken, or this machine may hold another
  // cluster's virtual IP.
  const resultIfMatched = haveDifferentCaCertificates(localServer, targetServer) ? 'unknown' : 'this';
  // Accept only the standard port, because another port on this machine may belong to a hosted cluster.
  const url = URL.parse(targetServer.url);
  if (url?.port === '6443' && isLocalDestination(url.hostname)) return resultIfMatched;
  const isSameUrl = targetServer.url === localServer?.url;
  if (!isSameUrl && (isNamed || haveDifferentCaCertificates(localServer, targetServer))) return 'other';
  // Even a matching URL isn't proof, because a cluster that was rebuilt elsewhere may have taken over the URL. So also
  // require the node's own kubeconfig.
  return isKubeconfigOfNode(singleClusterKubeconfigPath(flags, environment)) ? resultIfMatched : 'unknown';
}
