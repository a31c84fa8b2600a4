/** A new machine needs the agents' CA. An agent hands it out only over its socket, so an access file isn't enough. */
import { accessState } from '../../../core/access/messages.ts';
import { accessApiPaths } from '../../../core/access/paths.ts';
import { advise, catchFailure, Failure } from '../../../core/failure.ts';
import { keepPolling, pollUntil } from '../../../core/poll.ts';
import { scaledDelayMs } from '../../../core/time-scale.ts';
import { askAgent } from '../../connect/agent/ask-agents.ts';
import type { ClusterConnection, ClusterNodeInfo } from '../../connect/agent/connection.ts';
import { agentBinaryPath, identifyAgent } from '../../connect/ssh/agent-behind.ts';
import type { SshLogin } from '../../connect/ssh/logins.ts';

/** An API server hangs for up to a minute on an etcd machine that has just died, until its keepalive gives up. */
const answersWithinMs = scaledDelayMs(90_000);
const pollEveryMs = scaledDelayMs(2_000);

interface Ways {
  readonly connect: () => Promise<ClusterConnection>;
  /** Must not ask for passwords, because the user didn't name these destinations. */
  readonly logIn: (destination: string) => Promise<SshLogin>;
  /** The new machine. Its user name is tried on the other nodes. */
  readonly ssh: string;
  /** Nodes whose agents answer. */
  readonly enrolled: readonly ClusterNodeInfo[];
  readonly onWait: () => void;
  readonly signal: AbortSignal;
}

/**
 * Connects to an enrolled agent's socket: through its pod, or else over SSH. Waits for the API server only if it is down.
 * @throws {Failure} `api-unreachable`, `other-agents`.
 */
export async function connectToAgentsCa(ways: Ways): Promise<ClusterConnection> {
  const { connect, ssh, enrolled, onWait, signal } = ways;
  let hasTriedSsh = false;
  return await pollUntil({ timeoutMs: answersWithinMs, intervalMs: pollEveryMs, signal }, async (hasTimedOut) => {
    const connection = await connect();
    if (connection.access === undefined) return connection;
    const bySsh = hasTriedSsh ? undefined : await overSsh(connection, ways);
    if (bySsh !== undefined) return bySsh;
    hasTriedSsh = true;
    const isApiDown = connection.apiServer !== undefined && connection.hasNoPods !== true;
    if (isApiDown && !hasTimedOut()) {
      onWait();
      return keepPolling;
    }
    const [other = 'NODE'] = enrolled.flatMap((node) => destinationsOf(node, ssh));
    throw new Failure({
      reason: isApiDown ? 'api-unreachable' : 'other-agents',
      what: `cannot enroll ${ssh}: ${isApiDown ? 'the API server does not answer' : 'that needs a login on a node that has an agent'}`,
      why: `the agents' CA can be fetched only through an agent's pod or SSH, and no automatic login worked on ${enrolled.map(({ name }) => name).join(', ')}`,
      next: advise`add a node that already has an agent to --ssh: $ kubectl etcd install --ssh ${`${other},${ssh}`}; then run this command again`,
    });
  });
}

async function overSsh(
  connection: ClusterConnection,
  { logIn, ssh, enrolled, signal }: Ways,
): Promise<ClusterConnection | undefined> {
  const attempt = async (node: ClusterNodeInfo, destination: string) => {
    const { host, root } = await logIn(destination);
    const { state, open } = await identifyAgent({ host, open: () => root.open([agentBinaryPath, 'bridge']) }, signal);
    const { authority } = await askAgent(
      connection,
      node,
      { target: accessApiPaths.state, schema: accessState },
      signal,
    );
    // In the user's SSH configuration, the name may stand for a machine of another cluster.
    return state.node === node.name && state.authority?.fingerprint === authority?.fingerprint ? open : undefined;
  };
  for (const node of enrolled)
    for (const destination of destinationsOf(node, ssh)) {
      const open = await catchFailure(attempt(node, destination));
      signal.throwIfAborted();
      if (typeof open === 'function') return { ...connection, nodes: [node], open };
    }
  return undefined;
}

function destinationsOf({ name, addresses }: ClusterNodeInfo, like: string): string[] {
  const user = like.slice(0, like.lastIndexOf('@') + 1);
  return [...addresses.slice(0, 1), name].map((host) => user + (host.includes(':') ? `[${host}]` : host));
}
