import type { Duplex } from 'node:stream';
import { accessState, type AccessState } from '../../../core/access/messages.ts';
import { accessPath } from '../../../core/access/paths.ts';
import { AgentSession } from '../agent/agent-session.ts';
import type { CommandContext } from '../context.ts';
import { Logins, type LoggedIn } from './logins.ts';

export const agentProgram = '/var/lib/kubectl-etcd/program/current/kubectl-etcd-agent';
const answersWithinMs = 20_000;
const loginsOf = new WeakMap<CommandContext, Logins>();

/**
 * Logs in, or reuses an earlier login, so that a command that connects repeatedly (such as `doctor --fix`) asks for
 * passwords only once. The connection stays open until the program ends.
 */
export function sharedLogin(destination: string, context: CommandContext): Promise<LoggedIn> {
  const logins = loginsOf.get(context) ?? new Logins(context);
  loginsOf.set(context, logins);
  return logins.to(destination);
}

/** Logs in to a machine and asks its agent to identify itself. The returned `open` connects to the agent's socket. */
export async function agentBehind(
  destination: string,
  context: CommandContext,
): Promise<{ readonly state: AccessState; readonly open: () => Promise<Duplex> }> {
  const { host, root } = await sharedLogin(destination, context);
  const open = () => root.open([agentProgram, 'bridge']);
  using session = new AgentSession(await open(), host);
  const options = { timeoutMs: answersWithinMs, signal: context.signal };
  return { open, state: await session.get(accessPath.state, accessState, options) };
}
