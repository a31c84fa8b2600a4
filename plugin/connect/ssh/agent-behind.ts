import type { Duplex } from 'node:stream';
import { accessState, type AccessState } from '../../../core/access/messages.ts';
import { accessPath } from '../../../core/access/paths.ts';
import { AgentSession } from '../agent/agent-session.ts';
import type { CommandContext } from '../context.ts';
import { Logins, type LoggedIn } from './logins.ts';

export const agentProgram = '/var/lib/kubectl-etcd/program/current/kubectl-etcd-agent';
const answersWithinMs = 20_000;
const loginsOf = new WeakMap<CommandContext, Logins>();
/** Keyed by the name that the session gives in its errors: the host at first, and the node once that is known. */
const sessionsOf = new WeakMap<LoggedIn['root'], Map<string, AgentSession>>();

/**
 * Logs in, or reuses an earlier login, so that a command that connects repeatedly (such as `doctor --fix`) asks for
 * passwords only once. The connection stays open until the program ends.
 */
export function sharedLogin(destination: string, context: CommandContext): Promise<LoggedIn> {
  const logins = loginsOf.get(context) ?? new Logins(context);
  loginsOf.set(context, logins);
  return logins.to(destination);
}

/** A session that outlives each of its users, and ends with the login. */
class SharedSession extends AgentSession {
  override [Symbol.dispose](): void {}
}

export interface AgentBehind {
  readonly state: AccessState;
  /** Connects to the agent's socket. Each call starts a Node.js process on the machine. */
  readonly open: () => Promise<Duplex>;
  /** The login's session for short requests. It is reopened if it has closed. */
  readonly shared: () => Promise<AgentSession>;
}

/** Logs in to a machine and asks its agent to identify itself. */
export async function agentBehind(destination: string, context: CommandContext): Promise<AgentBehind> {
  const login = await sharedLogin(destination, context);
  const open = () => login.root.open([agentProgram, 'bridge']);
  const sharedAs = async (node: string) => {
    const sessions = sessionsOf.get(login.root) ?? new Map<string, AgentSession>();
    sessionsOf.set(login.root, sessions);
    const known = sessions.get(node);
    if (known?.isOpen === true) return known;
    const session = new SharedSession(await open(), node);
    sessions.set(node, session);
    return session;
  };
  const options = { timeoutMs: answersWithinMs, signal: context.signal };
  const state = await (await sharedAs(login.host)).get(accessPath.state, accessState, options);
  return { open, state, shared: () => sharedAs(state.node) };
}
