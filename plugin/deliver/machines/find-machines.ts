import { activeNodeRecords } from '../../../core/cluster/access/register.ts';
import type { NodeAddresses } from '../../../core/cluster/view/node-of-member.ts';
import { Failure, refusalFailure, formatFailureSummary } from '../../../core/base/errors/failure.ts';
import type { PeersReply } from '../../../core/base/protocol/messages.ts';
import type { WorkerSshLogin } from '../../connect/agent/connection.ts';
import type { CommandContext } from '../../connect/context.ts';
import { haveDifferentCaCertificates } from '../node-api-server.ts';
import { fetchPeers, findPeers, hostsOf, type UnknownNode } from './find-peers.ts';
import { isWorker, type Machine } from './machine.ts';
import { MachineConnections } from './machines.ts';
import { isUnreachable, OverdueLogins } from './overdue-logins.ts';

export interface FoundMachines {
  /** The control-plane nodes: first those that the user named, then those that we found. */
  readonly nodes: readonly Machine[];
  readonly workers: readonly WorkerSshLogin[];
  readonly unknownNodes: readonly UnknownNode[];
  /** The destinations that don't answer, and may be workers. */
  readonly unidentified: readonly string[];
}

/**
 * Logs in to the machines, and connects to an agent on each that isn't a worker. If agents are missing, also looks for
 * the cluster's other nodes. A machine that is off doesn't stop the command, as long as a control-plane node answers.
 * @throws {Failure} `two-clusters`, or why a login failed.
 */
export async function findMachines(destinations: readonly string[], context: CommandContext): Promise<FoundMachines> {
  const connections = MachineConnections.forCommand(context);
  const loginFailures = new Map<string, Failure>();
  const results = await Promise.all(
    destinations.map(async (destination) => {
      const login = await connections.logIn(destination);
      if (login instanceof Failure && login.reason !== 'ssh-unreachable') throw login;
      if (login instanceof Failure) return void loginFailures.set(destination, login);
      if ((await connections.opened(login)) === undefined && (await isWorker(login))) {
        return { worker: { ...login, machine: destination } };
      }
      return { node: await connections.open(destination, login) };
    }),
  );
  const namedMachines = uniqueMachines(results.flatMap((result) => result?.node ?? []));
  const workers = results.flatMap((result) => result?.worker ?? []);
  const enrolledNodes = namedMachines.flatMap(({ agent }) => activeNodeRecords(agent.state.register));
  const unidentified: string[] = [];
  for (const [destination, failure] of loginFailures) {
    if (namedMachines.length === 0) throw failure;
    const host = destination.replace(/^.*@|:\d+$|[[\]]/g, '');
    const isEnrolledNode = enrolledNodes.some(({ name, addresses }) => [name, ...addresses].includes(host));
    // In a rescue, the agents' node list may be incomplete.
    if (!isEnrolledNode && !connections.isRescue) unidentified.push(destination);
    void warnIfUnreachable(
      OverdueLogins.forCommand(context).skippedLogin(destination) ?? Promise.resolve(failure),
      context,
    );
  }
  assertSameCluster(namedMachines);
  if (!connections.isRescue) return { nodes: namedMachines, workers, unknownNodes: [], unidentified };
  const peersByMachine = new Map(
    await Promise.all(namedMachines.map(async (machine) => [machine, await fetchPeers(machine, context)] as const)),
  );
  const knownNodes = enrolledNodes.length > 0 ? enrolledNodes : [...peersByMachine].flatMap(nodesNamedByMembers);
  for (const [machine, { bare }] of peersByMachine) {
    if (machine.temporary === undefined || bare === undefined) continue;
    const reachedNodes = namedMachines.map(({ node }) => node);
    const formerName = formerNodeName({ name: machine.node, ...bare }, knownNodes, reachedNodes);
    if (formerName !== undefined) await connections.rename(machine, formerName);
  }
  const { allMachines, unknownNodes } = await findPeers(peersByMachine, {
    machines: connections,
    enrolledNodes,
    loginFailures,
    signal: context.signal,
  });
  assertSameCluster(allMachines);
  return { nodes: uniqueMachines(allMachines), workers, unknownNodes, unidentified };
}

/** The other nodes according to a machine's member list, if members are named after their Nodes, as with kubeadm. */
function nodesNamedByMembers([{ node, apiServer }, { own, others }]: readonly [Machine, PeersReply]): NodeAddresses[] {
  if (apiServer === undefined || own?.name !== node) return [];
  return others.flatMap((peer) => (peer.name === '' ? [] : { name: peer.name, addresses: hostsOf(peer) }));
}

/**
 * The known node that a bare machine was before its reinstall, if that node wasn't named after its host. Ignores an
 * address that several nodes have, as all Vagrant machines do. Pure.
 * @param reachedNodes the nodes whose machines we have logged in to.
 */
export function formerNodeName(
  machine: NodeAddresses,
  enrolledNodes: readonly NodeAddresses[],
  reachedNodes: readonly string[],
): string | undefined {
  if (enrolledNodes.some(({ name }) => name === machine.name)) return undefined;
  const names = machine.addresses.flatMap((address) => {
    const holders = new Set(enrolledNodes.flatMap(({ name, addresses }) => (addresses.includes(address) ? name : [])));
    return holders.size === 1 ? [...holders] : [];
  });
  const [name, ...otherNames] = new Set(names);
  return name === undefined || otherNames.length > 0 || reachedNodes.includes(name) ? undefined : name;
}

async function warnIfUnreachable(login: Promise<unknown>, { terminal }: CommandContext): Promise<void> {
  const outcome = await login.catch(() => undefined);
  if (isUnreachable(outcome)) terminal.noteOnce(formatFailureSummary(outcome));
}

/** Removes duplicates, because the user may have given both the name and the address of one machine. */
function uniqueMachines(machines: readonly Machine[]): Machine[] {
  return machines.filter(({ node }, index) => machines.findIndex((other) => other.node === node) === index);
}

function assertSameCluster(machines: readonly Machine[]): void {
  const caFingerprintOf = ({ agent }: Machine) => agent.state.authority?.fingerprint;
  for (const machine of machines) {
    for (const other of machines) {
      // For two enrolled agents, compare the agents' CAs. The kubelets' CAs are less reliable, because they may differ
      // during a renewal.
      const areEnrolled = machine.isEnrolled && other.isEnrolled;
      if (
        areEnrolled
          ? caFingerprintOf(machine) !== caFingerprintOf(other)
          : haveDifferentCaCertificates(machine.apiServer, other.apiServer)
      ) {
        throw refusalFailure({
          reason: 'two-clusters',
          what: `${machine.destination} and ${other.destination} belong to different ${areEnrolled ? 'installations' : 'clusters'}`,
          why: areEnrolled ? undefined : 'their kubelets trust different CAs',
          next: 'name the machines of one cluster in --ssh',
        });
      }
    }
  }
}
