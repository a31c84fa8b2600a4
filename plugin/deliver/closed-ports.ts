/**
 * In a cloud, a firewall usually blocks the user's machine from reaching the agents' port. `install` checks for this in
 * advance.
 */
import { isDeepStrictEqual } from 'node:util';
import type { Message } from '../../core/advice.ts';
import { advise, Failure } from '../../core/failure.ts';
import type { LoadedAccessFile } from '../connect/agent/access-directory.ts';
import type { NetworkAccessFile } from '../connect/agent/access-file-format.ts';
import { dialAddress } from '../connect/agent/dial-place.ts';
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
    ...(lost.length === 0
      ? []
      : [
          advise`warning: port ${String(lost[0]?.port)} of ${names(lost)} does not answer from this machine, so restore, recover and other commands that work without the API server would fail here\n  next  if the node is up, open the port, or use SSH instead: $ kubectl etcd install --ssh ${guessSshDestinations(lost)}`,
        ]),
    `${written ? 'Wrote' : 'Kept'} ${path}: ${connects}valid until ${access.expiresAt.slice(0, 10)}.`,
  ];
}
