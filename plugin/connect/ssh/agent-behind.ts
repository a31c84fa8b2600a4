import type { Duplex } from 'node:stream';
import { accessState, type AccessState } from '../../../core/access/messages.ts';
import { accessApiPaths } from '../../../core/access/paths.ts';
import { SerialQueue } from '../../../core/serial-queue.ts';
import { AgentConnection } from '../agent/agent-connection.ts';
import { AgentSession } from '../agent/agent-session.ts';
import type { CommandContext } from '../context.ts';
import { SshLoginPool, type SshLogin } from './logins.ts';

export { SshLoginPool, type SshLogin } from './logins.ts';

export const agentBinaryPath = '/var/lib/kubectl-etcd/program/current/kubectl-etcd-agent';
const answersWithinMs = 20_000;
const loginsOf = new WeakMap<CommandContext, SshLoginPool>();
const sharedOf = new WeakMap<SshLogin['root'], AgentConnectionOverSsh['shared']>();

/**
 * Logs in, or reuses an earlier login, so that a command that connects repeatedly (such as `doctor --fix`) asks for
 * passwords only once. The connection stays open until the program ends.
 */
export function getOrOpenSshLogin(destination: string, context: CommandContext): Promise<SshLogin> {
  const logins = loginsOf.get(context) ?? new SshLoginPool(context);
  loginsOf.set(context, logins);
  return logins.to(destination);
}

/** A session that outlives each of its users, and ends with the login. */
class SharedSession extends AgentSession {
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
  const agent = await identifyAgent({ host, open, shared: sharedOf.get(root) }, context.signal);
  sharedOf.set(root, agent.shared);
  return agent;
}

/** Asks an agent for its current state. @param way.shared the session from an earlier call, if any. */
export async function identifyAgent(
  way: Pick<AgentConnectionOverSsh, 'open'> & {
    readonly host: string;
    readonly shared?: AgentConnectionOverSsh['shared'] | undefined;
  },
  signal: AbortSignal,
): Promise<AgentConnectionOverSsh> {
  const { host, open, shared } = way;
  const stateOf = (session: AgentSession) =>
    session.get(accessApiPaths.state, accessState, { timeoutMs: answersWithinMs, signal });
  if (shared !== undefined) return { state: await stateOf(await shared()), open, shared };
  const connection = new AgentConnection(await open(), host);
  try {
    const state = await stateOf(new SharedSession(connection, host));
    connection.node = state.node;
    return { state, open, shared: keptOpen(open, connection) };
  } catch (thrown) {
    connection.destroy();
    throw thrown;
  }
}

function keptOpen(open: AgentConnectionOverSsh['open'], first: AgentConnection): AgentConnectionOverSsh['shared'] {
  const { node } = first;
  const queue = new SerialQueue();
  let session = new SharedSession(first, node);
  return () =>
    queue.run(async () => {
      if (!session.isOpen) session = new SharedSession(await open(), node);
      return session;
    });
}
