import type { Duplex } from 'node:stream';
import { raceAbort } from '../../../core/base/async/abort.ts';
import type { DialCredentials } from '../../../core/cluster/access/dial.ts';
import type { AccessState } from '../../../core/cluster/access/messages.ts';
import { activeNodeRecords } from '../../../core/cluster/access/register.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import { advise, Failure, systemErrorCode } from '../../../core/base/errors/failure.ts';
import { RemoteSession } from './agent-session.ts';
import type { ClusterConnection, ConnectionBy } from './connection.ts';
import { dialAddress, clusterNodeFromAddress } from './dial-address.ts';
import { PreopenedAgentConnections } from './preopened-connections.ts';
import { withConnectionReuse } from './idle-connections.ts';
import { openSocketStream } from './socket-stream.ts';

const requestTimeoutMs = 2_500;
/**
 * The timeout for getting a temporary certificate. It can be generous, because the agent has just answered and so is
 * alive. Over SSH it must also cover starting `bridge` on a possibly busy machine.
 */
const certificateTimeoutMs = 20_000;

/** The agent on the local machine. */
export interface LocalNode {
  readonly socketPath: string;
  readonly state: AccessState;
}

/**
 * Finds this machine's agent. Returns undefined if there is none.
 * @throws {Failure} `not-root`; `agent-unreachable` or `agent-silent` if nothing responds on the agent's socket.
 */
export async function findLocalNode(socketPath: string, signal: AbortSignal): Promise<LocalNode | undefined> {
  try {
    const stream = await openSocketStream(socketPath, 'this node', signal);
    using session = new RemoteSession(stream, 'this node');
    const timeoutMs = requestTimeoutMs;
    return { socketPath, state: await session.ask(accessApi.state.request(), { timeoutMs, signal }) };
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    const code = systemErrorCode(error.cause);
    if (code === 'ENOENT' || code === 'ENOTDIR') return undefined;
    if (code === 'EACCES' || code === 'EPERM') throw notRootFailure(socketPath, error);
    throw new Failure({ ...failureDetails(error), next: advise`on this node: $ systemctl status kubectl-etcd-agent` });
  }
}

/** Reaches this node's cluster through the local agent, which issues an in-memory certificate for the other agents. */
export async function connectFromNode(
  { socketPath, state }: LocalNode,
  signal: AbortSignal,
): Promise<ConnectionBy<'local-agent'>> {
  const open = (abortSignal: AbortSignal) => openSocketStream(socketPath, state.node, abortSignal);
  return {
    ...(await connectThroughAgent(state, open, signal)),
    route: 'local-agent',
    fromNode: state.node,
    isUnenrolled: state.authority === undefined,
  };
}

/**
 * Connects to the cluster through one agent, which issues a temporary certificate for reaching the other agents.
 * @param openAgentSocket opens a stream to the socket of the agent that reported `state`.
 * @param skippedNodes nodes not to dial, because the caller connects to them by itself.
 */
export async function connectThroughAgent(
  state: AccessState,
  openAgentSocket: (signal: AbortSignal) => Promise<Duplex>,
  signal: AbortSignal,
  skippedNodes: readonly string[] = [],
): Promise<Pick<ClusterConnection, 'cluster' | 'nodes' | 'open'>> {
  const entryNodeName = state.node;
  const { cluster } = state.register;
  const enrolledNodes = state.authority === undefined ? [] : activeNodeRecords(state.register);
  const otherNodes = new Map(
    enrolledNodes.filter(({ name }) => name !== entryNodeName).map((record) => [record.name, record]),
  );
  const nodesToDial = [...otherNodes.keys()].filter((name) => !skippedNodes.includes(name));
  const credentials =
    nodesToDial.length === 0
      ? undefined
      : await requestTemporaryCredentials(entryNodeName, await openAgentSocket(signal), signal);
  const dial = async (node: string, abortSignal: AbortSignal) => {
    if (credentials === undefined) throw new Error('there is no other node');
    return dialAddress(otherNodes.get(node), credentials, abortSignal);
  };
  const earlyConnections = new PreopenedAgentConnections(nodesToDial, (name) => dial(name, signal));
  const entryNodeAddress = enrolledNodes.find(({ name }) => name === entryNodeName) ?? {
    name: entryNodeName,
    addresses: [],
    port: 0,
  };
  return {
    cluster: { name: cluster?.name ?? 'kubernetes', uid: cluster?.uid },
    // The local agent is the fastest, so it comes first.
    nodes: [entryNodeAddress, ...otherNodes.values()].map(clusterNodeFromAddress),
    open: withConnectionReuse<ClusterConnection['open']>(async ({ name }, abortSignal) => {
      if (name === entryNodeName) return openAgentSocket(abortSignal);
      return (await raceAbort(earlyConnections.take(name), abortSignal)) ?? dial(name, abortSignal);
    }),
  };
}

async function requestTemporaryCredentials(
  node: string,
  stream: Duplex,
  signal: AbortSignal,
): Promise<DialCredentials> {
  const { key, publicKey } = (await import('../../../core/cluster/access/certificates.ts')).generatePemKeyPair();
  using session = new RemoteSession(stream, node);
  const request = accessApi.issueTemporaryCertificate.request({ body: { publicKey } });
  return { ...(await session.ask(request, { timeoutMs: certificateTimeoutMs, signal })), key };
}

function notRootFailure(socketPath: string, cause: Failure): Failure {
  return new Failure({
    reason: 'not-root',
    what: `only root can use this node's agent, on ${socketPath}`,
    why: cause.why,
    next: advise`run it again as root: $ sudo /var/lib/kubectl-etcd/program/current/kubectl-etcd ...`,
    cause,
  });
}

function failureDetails({ reason, what, node, why, exit, cause }: Failure) {
  return { reason, what, node, why, exit, cause };
}
