import { once } from 'node:events';
import { connect } from 'node:net';
import { defaultAgentPort } from '../../../core/access/names.ts';
import { refusalFailure } from '../../../core/failure.ts';
import type { ClusterConnection } from '../../connect/agent/connection.ts';
import type { CommandContext, ConnectionFlags } from '../../connect/context.ts';
import { Progress } from '../../report/progress.ts';
import { deployAgents, checkDeployedAgents } from '../bring-agents.ts';
import type { FoundMachines } from './find-machines.ts';
import type { Machine } from './machine.ts';
import { suggestedSshFlag } from './ways-in.ts';

const accessLifeSeconds = 365 * 86_400;
const answersWithinMs = 1_500;

/**
 * Installs and enrolls an agent on each machine that lacks one, and writes an access file. Doesn't touch etcd.
 * @throws {Failure} `other-agents`, or why a machine got no agent.
 */
export async function installMissingAgents(
  found: FoundMachines,
  parts: { readonly connection: ClusterConnection; readonly flags: ConnectionFlags; readonly context: CommandContext },
): Promise<void> {
  const { connection, flags, context } = parts;
  const { terminal, signal } = context;
  const lacking = found.nodes.filter(({ isEnrolled }) => !isEnrolled);
  if (lacking.length === 0) return;
  const enrolled = found.nodes.filter(({ isEnrolled }) => isEnrolled).map(({ node }) => node);
  await assertNoExistingAgents(found, signal);
  const names = lacking.map(({ node }) => node);
  using progress = new Progress(terminal, `installing the agent on ${names.join(', ')}`);
  await Promise.all(lacking.map(async ({ temporary }) => await temporary?.leaveProgram()));
  const others = { ...connection, nodes: connection.nodes.filter(({ name }) => enrolled.includes(name)) };
  const brought = await deployAgents({
    ...toAgentDeployTargets(lacking),
    flags: { ...flags, name: connection.cluster.name },
    lifeSeconds: accessLifeSeconds,
    ...(enrolled.length === 0 ? {} : { others: () => Promise.resolve(others) }),
    progress,
    context,
  });
  checkDeployedAgents(brought, names);
  await Promise.all(lacking.map((machine) => machine.useInstalledAgent(signal)));
  progress.end();
  terminal.note(
    `Installed the agent on ${names.join(', ')}. Keep ${brought.access.file.path} safe: it gives root on the control plane.`,
  );
}

/** These machines, as `deployAgents` takes them. */
export function toAgentDeployTargets(
  machines: readonly Machine[],
): Pick<Parameters<typeof deployAgents>[0], 'destinations' | 'logIn'> {
  const logins = new Map(machines.map(({ destination, login }) => [destination, login]));
  return {
    destinations: [...logins.keys()],
    logIn: (destination) => {
      const login = logins.get(destination);
      return login === undefined ? Promise.reject(new Error(`no login for ${destination}`)) : Promise.resolve(login);
    },
  };
}

/**
 * Refuses to start a second installation. Agents with different CAs can't talk to each other, so neither could keep the
 * other from running an operation.
 */
export async function assertNoExistingAgents(found: FoundMachines, signal: AbortSignal): Promise<void> {
  if (found.nodes.some(({ isEnrolled }) => isEnrolled)) return;
  const probes = found.unknown.flatMap(({ name, addresses }) =>
    addresses.map(async (address) => ((await isListening(address, signal)) ? [name] : [])),
  );
  const [other] = (await Promise.all(probes)).flat();
  if (other === undefined) return;
  throw refusalFailure({
    reason: 'other-agents',
    what: `${other} already has an agent, and new agents must be enrolled through that agent`,
    why: `its port ${defaultAgentPort} answers, but the SSH login there fails`,
    next: `nothing was touched; run the command from a machine that can log in to ${other} over SSH, with:\n${suggestedSshFlag(found)}`,
  });
}

async function isListening(host: string, signal: AbortSignal): Promise<boolean> {
  const socket = connect({ host, port: defaultAgentPort }).on('error', () => undefined);
  try {
    await once(socket, 'connect', { signal: AbortSignal.any([signal, AbortSignal.timeout(answersWithinMs)]) });
    return true;
  } catch {
    signal.throwIfAborted();
    return false;
  } finally {
    socket.destroy();
  }
}
