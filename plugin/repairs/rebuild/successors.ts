/** Matches each lost node to a new machine, and each of the node's addresses to an address of that machine. Pure. */
import { isIP } from 'node:net';
import type { HostMove } from '../../../core/cluster/operation/address-moves.ts';
import { kubeadmSocketOf } from '../../../core/cluster/operation/node-registration.ts';
import { containerBridge, isOnNetwork, type InterfaceAddress } from '../../cluster/machine-networks.ts';
import type { BackedUpNode } from './old-node.ts';
import type { MachineAddress, RebuildTarget } from './target.ts';

type Target = Pick<RebuildTarget, 'cluster' | 'oldNode' | 'machines'>;

export interface LostNode extends Pick<BackedUpNode, 'name' | 'address' | 'hosts'> {
  /** The machine that replaces this node. Undefined if there are too few new machines. */
  readonly successor: MachineAddress | undefined;
}

/** Pairs the old nodes with the new machines: by name, then by address, then in order. The backed-up node comes first. */
export function listLostNodes({ cluster, oldNode, machines }: Target): LostNode[] {
  const otherNodes = cluster.nodes
    .filter(({ isControlPlane, name }) => isControlPlane && name !== oldNode.name)
    .map(({ name, addresses }) => {
      const hosts = [...new Set([...addresses, ...(oldNode.peerHosts.get(name) ?? []), name])].filter(
        (host) => !oldNode.virtualAddresses.includes(host),
      );
      return { name, address: oldNode.peerHosts.get(name)?.[0] ?? hosts[0] ?? '', hosts };
    });
  const nodes = [oldNode, ...otherNodes];
  const byName = (first: { name: string }, second: { name: string }) => (first.name < second.name ? -1 : 1);
  const successorByNode = new Map<string, MachineAddress>();
  // Sort by name, so that a resumed rebuild finds the same pairs, whatever the order in --ssh.
  const unpairedMachines = new Set(machines.toSorted(byName));
  for (const matchField of ['name', 'address', undefined] as const) {
    for (const node of nodes.toSorted(byName).filter(({ name }) => !successorByNode.has(name))) {
      const machine = [...unpairedMachines].find(
        (candidate) => matchField === undefined || node.hosts.includes(candidate[matchField]),
      );
      if (machine !== undefined && unpairedMachines.delete(machine)) successorByNode.set(node.name, machine);
    }
  }
  return nodes.map(({ name, address, hosts }) => ({ name, address, hosts, successor: successorByNode.get(name) }));
}

/**
 * Like `listLostNodes`, but swaps successors so that `machine` replaces the backed-up node. Used to adapt that node's
 * files to `machine`.
 */
export function lostNodesSeenFrom(machine: MachineAddress, target: Target): LostNode[] {
  const nodes = listLostNodes(target);
  return nodes.map((node, index) => {
    if (index === 0) return { ...node, successor: machine };
    return node.successor?.name === machine.name ? { ...node, successor: nodes[0]?.successor } : node;
  });
}

/** The replacement for each host of the nodes that have a successor. */
export function hostMovesOf(nodes: readonly LostNode[], target: Target): HostMove[] {
  return nodes.flatMap(({ successor, ...node }) =>
    successor === undefined
      ? []
      : node.hosts.map((oldHost) => ({ from: oldHost, to: counterpartOf(oldHost, successor, target, node) })),
  );
}

/** Maps a lost node's name or address (`host`) to the equivalent name or address of the new machine. */
export function counterpartOf(
  host: string,
  machine: MachineAddress,
  { oldNode, machines }: Target,
  node: Pick<LostNode, 'name' | 'address'> = oldNode,
): string {
  if (host === node.address) return machine.address;
  if (host === node.name) return machine.name;
  // For any other DNS name: keep the name if the new machine has the lost node's name and address, and otherwise use
  // the machine's address.
  if (isIP(host) === 0) return machine.name === node.name && machine.address === node.address ? host : machine.address;
  const usableInterfacesOn = (candidate: MachineAddress) => usableInterfaces(candidate, machines, isIP(host));
  const interfacesInSubnet = (candidate: MachineAddress) =>
    usableInterfacesOn(candidate).filter((network) => isOnNetwork(host, network));
  const privateInterfaces = (candidate: MachineAddress) =>
    usableInterfacesOn(candidate).filter(({ address }) => isPrivate(host) && isPrivate(address));
  // The members can use a second network only if all of them are in it.
  const selectSharedInterfaces = [interfacesInSubnet, privateInterfaces].find((selectInterfaces) =>
    machines.every((machine) => selectInterfaces(machine).length > 0),
  );
  const candidates = (selectSharedInterfaces ?? usableInterfacesOn)(machine);
  const chosenInterface =
    candidates.find(({ address }) => address === host && machine.address === node.address) ??
    candidates.find(({ address }) => address === machine.address) ??
    candidates.find((candidate) => candidate.interface === mainInterfaceOf(machine)) ??
    candidates[0];
  return chosenInterface?.address ?? machine.address;
}

function isPrivate(address: string): boolean {
  return /^(?:10\.|192\.168\.|172\.(?:1[6-9]|2\d|3[01])\.|f[cd]\w\w:)/.test(address);
}

/**
 * Chooses the interface for a virtual address. Prefers an interface in the address's subnet, then the old interface if
 * the machine has it, and then the main interface.
 */
export function interfaceFor(
  oldInterface: string,
  machine: MachineAddress,
  virtualAddresses: readonly string[],
): string {
  const networks = machine.networks ?? [];
  const interfaceNames = machine.links ?? networks.map((network) => network.interface);
  const matchingInterfaces = networks
    .filter((network) => virtualAddresses.some((address) => isOnNetwork(address, network)))
    .map((network) => network.interface);
  if ((matchingInterfaces.length > 0 ? matchingInterfaces : interfaceNames).includes(oldInterface)) return oldInterface;
  return matchingInterfaces[0] ?? mainInterfaceOf(machine) ?? oldInterface;
}

export function criSocketOf({ runtimes: [socket] = [] }: MachineAddress): string | undefined {
  return socket && kubeadmSocketOf(socket);
}

function mainInterfaceOf({ networks = [], address }: MachineAddress): string | undefined {
  return networks.find((network) => network.address === address)?.interface;
}

/**
 * The machine's addresses in this IP family, except those that other machines can't reach. For example, Vagrant gives
 * every machine the same address.
 */
function usableInterfaces(
  machine: MachineAddress,
  machines: readonly MachineAddress[],
  family: number,
): InterfaceAddress[] {
  const otherMachinesInterfaces = machines
    .filter(({ name }) => name !== machine.name)
    .flatMap(({ networks = [] }) => networks);
  return (machine.networks ?? []).filter(
    ({ interface: name, address }) =>
      isIP(address) === family &&
      !containerBridge.test(name) &&
      !otherMachinesInterfaces.some((other) => other.address === address),
  );
}
