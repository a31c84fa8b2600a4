import type { Duplex } from 'node:stream';
import type { AccessState } from '../../../core/cluster/access/messages.ts';
import { isUnreachable } from '../../../core/api/coordination/agents.ts';
import { accessApi } from '../../../core/api/routes/access.ts';
import { SerialQueue } from '../../../core/base/async/serial-queue.ts';
import { catchFailure, Failure } from '../../../core/base/errors/failure.ts';
import { keepPolling, pollUntil } from '../../../core/base/time/poll.ts';
import { scaledDelayMs } from '../../../core/base/time/time-scale.ts';
import { AgentConnection } from '../agent/agent-connection.ts';
import { RemoteSession, type AgentSession } from '../agent/agent-session.ts';
import type { CommandContext } from '../context.ts';
import { SshLoginPool, type SshLogin } from './logins.ts';

export { SshLoginPool, type SshLogin } from './logins.ts';

export const agentBinaryPath = '/var/lib/kubectl-etcd/program/current/kubectl-etcd-agent';
const requestTimeoutMs = 20_000;
const restartTimeoutMs = scaledDelayMs(20_000);
const poolsByContext = new WeakMap<CommandContext, SshLoginPool>();
const sessionsByShell = new WeakMap<SshLogin['root'], AgentConnectionOverSsh['shared']>();

/**
 * Logs in, or reuses an earlier login, so that a command that connects repeatedly (such as `doctor --fix`) asks for
 * passwords only once. The connection stays open until the program ends.
 */
export function getOrOpenSshLogin(destination: string, context: CommandContext): Promise<SshLogin> {
  const loginPool = poolsByContext.get(context) ?? new SshLoginPool(context);
  poolsByContext.set(context, loginPool);
  return loginPool.logIn(destination);
}

/** A session that several callers share. Disposing of it does nothing; it closes when the SSH login ends. */
class SharedSession extends RemoteSession {
  override [Symbol.dispose](): void {}
}

export interface AgentConnectionOverSsh {
  readonly state: AccessState;
  /** Connects to the agent's socket. Each call starts a Node.js process on the machine. */
  readonly open: () => Promise<Duplex>;
  /** The login's session for short requests. It is reopened if it has closed. */
  readonly shared: () => Promise<AgentSession>;
}

/** Logs in to a machine and asks its agent to identify itself. */
export async function connectToAgentOverSsh(
  destination: string,
  context: CommandContext,
): Promise<AgentConnectionOverSsh> {
  const { host, root } = await getOrOpenSshLogin(destination, context);
  const open = () => root.open([agentBinaryPath, 'bridge']);
  const agent = await identifyAgent({ host, open, shared: sessionsByShell.get(root) }, context.signal);
  sessionsByShell.set(root, agent.shared);
  return agent;
}

/**
 * Asks an agent for its current state.
 * @param route.shared the session from an earlier call, if any.
 */
export async function identifyAgent(
  route: Pick<AgentConnectionOverSsh, 'open'> & {
    readonly host: string;
    readonly shared?: AgentConnectionOverSsh['shared'] | undefined;
  },
  signal: AbortSignal,
): Promise<AgentConnectionOverSsh> {
  const { host, open, shared: getSharedSession } = route;
  const fetchState = (session: AgentSession) =>
    session.ask(accessApi.state.request(), { timeoutMs: requestTimeoutMs, signal });
  if (getSharedSession !== undefined) {
    return { state: await fetchState(await getSharedSession()), open, shared: getSharedSession };
  }
  const connection = new AgentConnection(await open(), host);
  try {
    const state = await fetchState(new SharedSession(connection, host));
    connection.node = state.node;
    return { state, open, shared: createSessionProvider(open, connection) };
  } catch (error) {
    connection.destroy();
    throw error;
  }
}

/**
 * Repeats a read-only request to an agent that has answered before, and so may only be restarting. That happens soon
 * after a join, when the agent's pod starts on the new Node.
 */
export async function despiteRestart<Reply>(ask: () => Promise<Reply>, signal: AbortSignal): Promise<Reply> {
  return await pollUntil({ timeoutMs: restartTimeoutMs, intervalMs: 500, signal }, async (hasTimedOut) => {
    const reply = await catchFailure(ask());
    if (!(reply instanceof Failure)) return reply;
    if (hasTimedOut() || !(reply.reason === 'ssh-command-failed' || isUnreachable(reply))) throw reply;
    return keepPolling;
  });
}

function createSessionProvider(
  open: AgentConnectionOverSsh['open'],
  connection: AgentConnection,
): AgentConnectionOverSsh['shared'] {
  const { node } = connection;
  const queue = new SerialQueue();
  let session = new SharedSession(connection, node);
  return () =>
    queue.run(async () => {
      if (!session.isOpen) session = new SharedSession(await open(), node);
      return session;
    });
}
