/**
 * In a cloud, a firewall usually blocks the user's machine from reaching the agents' port. `install` checks for this in
 * advance.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Message } from '../../core/advice.ts';
import { isUnreachable } from '../../core/coordination/agents.ts';
import { advise, Failure } from '../../core/failure.ts';
import { fetchAgentReports } from '../cluster/ask-agent.ts';
import { isAgentReport } from '../cluster/inspect-cluster.ts';
import type { LoadedAccessFile } from '../connect/agent/access-directory.ts';
import type { NetworkAccessFile } from '../connect/agent/access-file-format.ts';
import { isExecTransportFailure, nodesWithAgent, type ClusterConnection } from '../connect/agent/connection.ts';
import { dialAddress } from '../connect/agent/dial-place.ts';
import { isAgentMissing } from '../connect/agent/link-failure.ts';
import { runOnNodeAdvice } from '../connect/container-nodes.ts';
import { guessSshDestinations } from '../connect/ssh/guess-destinations.ts';
import { writeAccessFile } from './enroll/issue-access.ts';

/** The nodes whose port doesn't answer from this machine. */
export async function probeClosedAgentPorts(access: NetworkAccessFile, signal: AbortSignal): Promise<string[]> {
  const closed = await Promise.all(
    access.nodes.map(async (place) => {
      try {
        (await dialAddress(place, access, signal)).destroy();
        return [];
      } catch (thrown) {
        if (signal.aborted || !(thrown instanceof Failure)) throw thrown;
        return [place.name];
      }
    }),
  );
  return closed.flat();
}

/**
 * Records SSH logins in the access file for machines whose port is closed, and removes the logins of machines whose
 * port is open.
 * @param logins the SSH destination of each node that was just reached.
 */
export async function saveSshLogins(
  { path, access }: LoadedAccessFile,
  { closed, logins }: { readonly closed: readonly string[]; readonly logins: ReadonlyMap<string, string> },
): Promise<LoadedAccessFile> {
  const { ssh: before = {}, ...rest } = access;
  const ssh = Object.fromEntries([
    ...Object.entries(before).filter(([node]) => !logins.has(node)),
    ...[...logins].filter(([node]) => closed.includes(node)),
  ]);
  if (isDeepStrictEqual(ssh, before)) return { path, access };
  const updated = Object.keys(ssh).length === 0 ? rest : { ...rest, ssh };
  await writeAccessFile(path, updated, 'always');
  return { path, access: updated };
}

/** Notes on what the access file can do while the API server is down, and how to work around closed ports. */
export function formatAccessFileNotes(
  { path, access }: LoadedAccessFile,
  written: boolean,
  closed: readonly string[],
): Message[] {
  const open = access.nodes.filter(({ name }) => !closed.includes(name));
  const bySsh = access.nodes.filter(({ name }) => closed.includes(name) && access.ssh?.[name] !== undefined);
  const lost = access.nodes.filter((place) => !open.includes(place) && !bySsh.includes(place));
  const names = (places: typeof open) => places.map(({ name }) => name).join(', ');
  const ways = [
    ...(open.length === 0 ? [] : [`to ${names(open)}`]),
    ...(bySsh.length === 0 ? [] : [`through SSH to ${names(bySsh)} (port ${bySsh[0]?.port} is closed)`]),
  ];
  const connects = ways.length === 0 ? '' : `connects ${ways.join(' and ')} when the API server is down, `;
  return [
    ...(lost.length === 0 ? [] : [closedPortNote(access, lost)]),
    `${written ? 'Wrote' : 'Kept'} ${path}: ${connects}valid until ${access.expiresAt.slice(0, 10)}.`,
  ];
}

function closedPortNote(access: NetworkAccessFile, lost: NetworkAccessFile['nodes']): Message {
  // That is normal on kind, and the user can't change it.
  if (access.containerEngine !== undefined)
    return advise`This machine reaches kind's nodes through the API server. If that is ever down, run commands ${runOnNodeAdvice(access, ['doctor'])}`;
  const names = lost.map(({ name }) => name).join(', ');
  return advise`warning: port ${String(lost[0]?.port)} of ${names} does not answer from this machine, so you could not repair an outage of the API server from here\n  next  if the node is up, open the port, or use SSH instead: $ kubectl etcd install --ssh ${guessSshDestinations(lost)}`;
}

/** Undefined if this machine has a way to every one of kind's nodes that is running. */
export async function adviceForUnreachedContainers(
  connection: ClusterConnection,
  signal: AbortSignal,
): Promise<Message | undefined> {
  const nodes = nodesWithAgent(connection);
  const reports = await fetchAgentReports(connection, nodes, signal);
  const reached = nodes.filter(({ name }) => isAgentReport(reports.get(name)));
  const unreached = [...reports].flatMap(([name, report]) => {
    const isCutOff = report instanceof Failure && (isExecTransportFailure(report) || isUnreachable(report));
    return isCutOff && !isAgentMissing(report) ? name : [];
  });
  // If one node's port answers, the way to the others is open too.
  if (unreached.length === 0 || (connection.route === 'access-file' && reached.length > 0)) return undefined;
  const there = runOnNodeAdvice({ ...connection, nodes: [...reached, ...nodes] }, ['doctor']);
  return advise`This machine cannot reach ${unreached.join(', ')}, and kind's nodes have no SSH. Run commands ${there}`;
}
