/** Adapts the old node's configuration to a new machine. Pure. */
import { isIP } from 'node:net';
import { applyAddressMappings, type AddressMappings } from '../../../core/operation/address-moves.ts';
import { bracketIfIpv6 } from './old-node.ts';
import type { MachineAddress, RebuildTarget } from './target.ts';

/**
 * Replaces the addresses of the old control plane with those of the new one. The old node's own address becomes this
 * machine's, except in haproxy's `server` lines, which are the same on all machines.
 */
export function rewriteNodeNameAndAddresses(text: string, machine: MachineAddress, target: RebuildTarget): string {
  const { old, endpoint } = target;
  const shared = movesOf(target);
  const heir = shared.find(({ from }) => from === old.address)?.to ?? old.address;
  const own = shared.map(({ from, to }) => ({
    from,
    to: from === old.address ? machine.address : to === machine.address ? heir : to,
  }));
  return text
    .split(`https://${old.endpoint}`)
    .map((part) =>
      part.replace(/^.+$/gm, (line) => applyAddressMappings(line, /^\s*server\s/.test(line) ? shared : own)),
    )
    .join(`https://${endpoint}`);
}

/**
 * Pairs the old nodes with the new machines: by address, then by name, then in order. An old node without a match keeps
 * its address.
 */
function movesOf({ cluster, old, machines }: RebuildTarget): AddressMappings {
  const others = cluster.nodes
    .filter(({ isControlPlane, addresses }) => isControlPlane && !addresses.includes(old.address))
    .flatMap(({ name, addresses: [address = ''] }) => (isIP(address) === 0 ? [] : [{ name, address }]));
  const before = [old, ...others].toSorted((one, other) => (one.name < other.name ? -1 : 1));
  const pairs = new Map<string, string>();
  const free = new Set(machines);
  for (const key of ['address', 'name', undefined] as const)
    for (const node of before.filter(({ address }) => !pairs.has(address))) {
      const machine = [...free].find((each) => key === undefined || each[key] === node[key]);
      if (machine !== undefined && free.delete(machine)) pairs.set(node.address, machine.address);
    }
  return before.map(({ address }) => ({ from: address, to: pairs.get(address) ?? address }));
}

/** The API server's `--etcd-servers`: all new members, unless the old value named only the local member. */
export function rewriteEtcdServersFlag(before: string, machines: readonly MachineAddress[]): string {
  if (before.split(',').every((url) => /^https?:\/\/(?:127\.|localhost|\[::1\])/.test(url))) return before;
  const [, scheme = 'https', port = '2379'] = /^(\w+):\/\/[^,]*:(\d+)/.exec(before) ?? [];
  return machines.map(({ address }) => `${scheme}://${bracketIfIpv6(address)}:${port}`).join();
}
