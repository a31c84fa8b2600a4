import type { NodeAddresses } from '../../../core/cluster-view/node-of-member.ts';
import { nodeCommand } from '../../../core/shell.ts';
import { sudoCallerName } from './local-user.ts';

let workingLogin: string | undefined;
const workingDestinations = new Map<string, string>();

/** Makes later advice name a node as it was reached, because an alias may stand for a port, a key or a jump host. */
export function rememberWorkingDestination(node: string, destination: string): void {
  workingDestinations.set(node, destination);
}

/** Makes later advice use the first user that got a root shell. */
export function rememberWorkingLogin(user: string): void {
  workingLogin ??= `${user}@`;
}

/** `USER@`, or empty if the destination names no user. */
export function loginOf(destination: string): string {
  return /^.*@/.exec(destination.replace(/^ssh:\/\//, ''))?.[0] ?? '';
}

/** The logins to try from a node to its peers. Cloud images turn root away, so the user who ran sudo comes first. */
export function loginsFromThisMachine(): string[] {
  return [sudoCallerName(), 'root'].flatMap((user) => (user === undefined ? [] : [`${user}@`]));
}

/** `USER@HOST` with the likeliest user, to show in suggested commands. */
export function guessSshDestination(host: string): string {
  return `${workingLogin ?? loginsFromThisMachine()[0]}${host}`;
}

/** A guess at the value of --ssh for these nodes. */
export function guessSshDestinations(nodes: readonly NodeAddresses[]): string {
  return nodes
    .map(
      ({ name, addresses: [address = name] }) =>
        workingDestinations.get(name) ?? guessSshDestination(address.includes(':') ? `[${address}]` : address),
    )
    .join(',');
}

/** The arguments of ssh that run a shell command, or else a script from standard input, as root on a host. */
export function guessSshAsRoot(host: string, command?: string): string[] {
  const destination = guessSshDestination(host);
  if (loginOf(destination) === 'root@') return [destination, command ?? 'sh'];
  return command === undefined ? [destination, 'sudo', 'sh'] : ['-t', destination, nodeCommand`sudo sh -c ${command}`];
}
