/** Works out which of this machine's addresses are on the cluster's network. Sends no packets. */
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { isIPv6 } from 'node:net';
import { networkInterfaces } from 'node:os';
import { isInSubnet } from '../../core/base/network/subnet.ts';

/**
 * Addresses reserved for documentation (RFC 5737, RFC 3849). No host has them, so a route lookup for them finds the
 * default route.
 */
const defaultRouteTargets = ['192.0.2.1', '2001:db8::1'];
const maxAddresses = 16;
/** Interfaces of containers and services. On another node, their addresses may lead somewhere else. */
const containerInterfacePattern =
  /^(?:docker|br-[\da-f]{12}|podman|nerdctl|virbr|veth|cni|flannel|cali|tunl|vxlan|cilium|lxc|weave|kube-|nodelocaldns)/;

/** What is known about the network that a node's cluster uses. All are IP addresses. */
export interface AddressClues {
  /** The addresses that this node's etcd advertises. */
  readonly ownMember: readonly string[];
  readonly otherMembers: readonly string[];
  /** The address of this node's API server. */
  readonly apiServer: readonly string[];
  /** The addresses that this node has announced so far. */
  readonly announced: readonly string[];
  readonly otherAgents: readonly string[];
}

/**
 * Finds the addresses at which other nodes can reach this node, best first. etcd's network comes first, because the
 * nodes are known to reach each other there. The default route's address comes last: it may be closed to the other
 * nodes, or the same on all of them, but it may also be the only one that a user's machine can reach.
 */
export async function detectNodeAddresses(clues: AddressClues): Promise<string[]> {
  const ownAddresses = new Set(
    Object.values(networkInterfaces()).flatMap((entries = []) => entries.map(({ address }) => address)),
  );
  const isOwn = (address: string) => ownAddresses.has(address);
  const addresses = [
    ...clues.ownMember.filter(isOwn).filter(isRoutable),
    ...(await sourceAddressesFor(clues.otherMembers)),
    ...clues.apiServer.filter(isOwn).filter(isRoutable),
    ...clues.announced.filter(isOwn),
    ...(await sourceAddressesFor([...clues.otherAgents, ...defaultRouteTargets])),
  ];
  return [...new Set(addresses)].slice(0, maxAddresses);
}

/**
 * The addresses that etcd could use after this machine has lost its old one. If the machine is still in the subnet of
 * another member, only its address there counts. Otherwise any of its networks may be etcd's.
 */
export async function findAddressesForEtcd(memberAddresses: readonly string[]): Promise<string[]> {
  const interfaces = listMachineAddresses();
  const sourceAddresses = await sourceAddressesFor(memberAddresses);
  const neighborAddresses = sourceAddresses.filter((source) => sharesSubnet(source, memberAddresses));
  if (neighborAddresses.length > 0) return neighborAddresses;
  const routedAddresses = await sourceAddressesFor([...memberAddresses, ...defaultRouteTargets]);
  const routedInterfaces = interfaces.flatMap(({ name, address }) => (routedAddresses.includes(address) ? name : []));
  // An address without a subnet is a virtual IP or the end of a tunnel.
  const otherNetworks = interfaces.filter(
    ({ name, cidr }) => !routedInterfaces.includes(name) && !/\/(?:32|128)$/.test(cidr),
  );
  return [...routedAddresses, ...otherNetworks.map(({ address }) => address)].slice(0, maxAddresses);
}

/** Whether this address of the machine is in the same subnet as one of the others. */
export function sharesSubnet(ownAddress: string, others: readonly string[]): boolean {
  return listMachineAddresses().some(
    ({ address, cidr }) => address === ownAddress && others.some((other) => isInSubnet(cidr, other)),
  );
}

/** The machine's addresses, without the hundreds that a node may have for bridges, Services and tunnels. */
export function listMachineAddresses(): { readonly name: string; readonly address: string; readonly cidr: string }[] {
  return Object.entries(networkInterfaces())
    .filter(([name]) => !containerInterfacePattern.test(name))
    .flatMap(([name, entries = []]) =>
      entries.flatMap(({ internal, address, cidr }) =>
        internal || cidr === null || !isRoutable(address) ? [] : { name, address, cidr },
      ),
    );
}

/** Whether the address can mean another machine: it is neither a wildcard, nor loopback, nor link-local. */
export function isRoutable(address: string): boolean {
  return !/^(?:::1?$|0\.0\.0\.0$|127\.|169\.254\.|fe[89ab][\da-f]:)/i.test(address);
}

async function sourceAddressesFor(destinations: readonly string[]): Promise<string[]> {
  const sourceAddresses = await Promise.all(destinations.map(sourceAddressFor));
  return [...new Set(sourceAddresses.filter((address) => address !== undefined).filter(isRoutable))];
}

/**
 * The source address that the kernel would use. Connecting a UDP socket consults the routing table and sends nothing.
 */
async function sourceAddressFor(address: string): Promise<string | undefined> {
  const socket = createSocket(isIPv6(address) ? 'udp6' : 'udp4');
  try {
    socket.connect(9, address);
    await once(socket, 'connect');
    return socket.address().address;
  } catch {
    // No route: this node doesn't have that address family.
    return undefined;
  } finally {
    socket.close();
  }
}
