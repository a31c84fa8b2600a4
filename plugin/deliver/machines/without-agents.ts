/** Decides what to do when no installed agent can be reached. */
import { existsSync } from 'node:fs';
import { hostname } from 'node:os';
import type { ApiServerRecord } from '../../../core/access/register.ts';
import { inLines } from '../../../core/advice.ts';
import { advise, Failure, isOneOf } from '../../../core/failure.ts';
import { defaultSocketPath } from '../../../core/protocol/paths.ts';
import { hasSameCa } from '../../connect/agent/access-directory.ts';
import type { ConnectionFlags, UnconnectedInput } from '../../connect/context.ts';
import { isCertificateExpiredFailure, isNoResponseFailure } from '../../connect/kubeconfig/api-failure.ts';
import { apiServerOf } from '../../connect/kubeconfig/connection.ts';
import { tryLoadKubeConfig } from '../../connect/kubeconfig/without-kubeconfig.ts';
import { agentBinaryPath } from '../../connect/ssh/agent-behind.ts';
import { guessSshDestination } from '../../connect/ssh/guess-destinations.ts';
import { readKubeletApiServer } from '../node-api-server.ts';
import { isControlPlaneNode, isRoot, createLocalShell } from './this-machine.ts';
import { connectionAdvice } from './ways-in.ts';

export { isLocalDestination, createLocalShell } from './this-machine.ts';

interface Parts extends UnconnectedInput<ConnectionFlags> {
  /** The command to advise. */
  readonly command?: string;
}

/**
 * This machine as a destination, if we are root on a node of the cluster that the flags and the kubeconfig name.
 * @param failure why the usual ways failed, if they did.
 * @returns undefined if it is not, and the failure needs no other advice.
 * @throws {Failure} that failure, with a way in, if it means that the cluster is out of reach.
 */
export async function findLocalFallbackDestination(
  failure: Failure | undefined,
  parts: Parts,
): Promise<string | undefined> {
  if (failure !== undefined && !isOutOfReach(failure)) return undefined;
  const wanted = wantedApiServer(parts);
  const isUsable = isControlPlaneNode() && isRoot() && parts.context.environment['KUBECTL_ETCD_SOCKET'] === undefined;
  // A temporary agent would know nothing of the installed one's open operations and fences.
  const isStopped = isUsable && existsSync(agentBinaryPath) && !existsSync(defaultSocketPath);
  if (isUsable && !isStopped && (wanted === undefined || (await isNodeOf(wanted))))
    return guessSshDestination(hostname());
  if (failure === undefined) return undefined;
  const advice = isStopped
    ? advise`this node's agent is installed, but not running; start it:\n$ systemctl start kubectl-etcd-agent`
    : await connectionAdvice(wanted?.url, parts.command);
  const { reason, what, why, node, exit, advice: next } = failure;
  throw new Failure({ reason, what, why, node, exit, cause: failure, next: inLines([advice, next].filter(Boolean)) });
}

function isOutOfReach(failure: Failure): boolean {
  const { reason } = failure;
  // The admin's certificate expires with all the others.
  const isLockedOut = reason === 'unauthorized' && isControlPlaneNode();
  return (
    isLockedOut ||
    isOneOf(reason, 'no-kubeconfig', 'no-way-past-api-server') ||
    isNoResponseFailure(failure) ||
    isCertificateExpiredFailure(failure)
  );
}

/** Undefined without a kubeconfig. */
function wantedApiServer({ flags, context }: Parts): ApiServerRecord | undefined {
  const config = tryLoadKubeConfig(flags, context);
  return config instanceof Failure ? undefined : apiServerOf(config);
}

/** A node of one cluster is often used to manage others. */
async function isNodeOf(wanted: ApiServerRecord): Promise<boolean> {
  const own = await readKubeletApiServer(createLocalShell().root);
  return own !== undefined && hasSameCa(own, wanted);
}
