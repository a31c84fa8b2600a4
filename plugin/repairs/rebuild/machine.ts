/** A machine in --ssh, as reported by inspect.sh. */
import { BlockList, isIP } from 'node:net';
import * as v from 'valibot';
import { Failure } from '../../../core/failure.ts';
import { findUnmountedFstabEntry, parseMountPoints } from '../../../core/files/mount-table.ts';
import type { RuntimeReport } from '../../../core/protocol/new-machine.ts';
import script from './inspect.sh';
import type { BackedUpNode } from './old-node.ts';
import type { ClusterInSnapshot } from './recorded-cluster.ts';

export const containerBridge = /^(?:docker|br-[\da-f]{12}|virbr|cni|flannel|cilium|tunl|vxlan|kube-|nodelocal)/;

export interface InterfaceAddress {
  readonly address: string;
  readonly prefixLength: number;
  /** Such as `eth0`. */
  readonly interface: string;
}

export interface Machine {
  /** As typed: `root@new1`. */
  readonly destination: string;
  /** The node name that its kubelet will use. */
  readonly name: string;
  /** The address that the other nodes will use. */
  readonly address: string;
  readonly addresses: readonly string[];
  /** The same addresses, with their subnets and interfaces. */
  readonly networks: readonly InterfaceAddress[];
  /** All its interfaces, including those without an address. */
  readonly links: readonly string[];
  /** The machine's end of our SSH connection. */
  readonly sshAddress: string | undefined;
  /** The file that kubeadm would give its kubelet: systemd-resolved's if that runs, and otherwise /etc/resolv.conf. */
  readonly resolvConf: string;
  /** Such as `v1.30.1`; undefined if not installed. */
  readonly kubelet: string | undefined;
  readonly kubeadm: string | undefined;
  /** The sockets of its container runtimes. The kubelet is to use the first. */
  readonly runtimes: readonly string[];
  /** What that runtime says, or why it couldn't be asked. Undefined if it wasn't asked. */
  readonly runtime?: RuntimeReport | Failure | undefined;
  /** Whether an agent on it has tried the other machines' ports. */
  readonly hasTriedPorts?: boolean;
  readonly hasDocker: boolean;
  /** Whether its kubelet has registry credentials, which the runtime alone doesn't use. */
  readonly hasRegistryLogin: boolean;
  /** The sysctl that keeps it from forwarding packets, if any. */
  readonly forwardingOff: string | undefined;
  /** The kubelet's kernel settings that it lacks, as NAME=VALUE. */
  readonly unsetSysctls: readonly string[];
  /** Whether iptables sees bridged packets. */
  readonly hasBridgeFilter: boolean;
  /** Ports in use. */
  readonly ports: ReadonlySet<number>;
  readonly swap: readonly string[];
  /** Free space in /var/lib. */
  readonly freeBytes: number;
  readonly freeInodes?: number | undefined;
  /** Free space in /var/lib/etcd if that exists: it may be a separate disk. */
  readonly dataFreeBytes?: number | undefined;
  /** Where /etc/fstab has a disk for etcd's data that isn't mounted. */
  readonly missingMount?: string | undefined;
  /** Read-only folders that the rebuild needs to write to. */
  readonly readOnly?: readonly string[];
  /** Mounts of static pods that are missing, on a read-only file system. */
  readonly uncreatable: readonly string[];
  /** Programs that the old units run, but this machine lacks. */
  readonly absent?: readonly string[];
  /** Files that the backup lacks, and this machine too. */
  readonly absentFiles?: readonly string[];
  readonly hasKubeletConf?: boolean;
  /** Whether an agent has been enrolled on it. */
  readonly hasAgentKeys?: boolean;
  /** Whether `rebuild --rehearse` has set it up. */
  readonly isRehearsal?: boolean;
  /** Set if its kubelet belonged to a cluster before the rebuild. */
  readonly joined?: {
    readonly node: string;
    /** Whether it trusts another CA than the snapshot's. */
    readonly isForeign: boolean;
    /** Whether its API server still answers. */
    readonly isServed: boolean;
  };
  /** Leftover files of another control plane. */
  readonly left: readonly string[];
  /** Set if an earlier run began setting up the machine: `half` if it didn't finish, otherwise the setup's digest. */
  readonly begun: string | undefined;
  /** The id of a rebuild that was interrupted in its restore phase. */
  readonly operation: string | undefined;
  /** Whether it runs a control plane that an earlier rebuild has started. */
  readonly isRebuilt?: boolean;
  /** What the API servers' host name resolves to on the machine. */
  readonly endpoint: readonly string[];
  /** How far its clock is ahead of ours. */
  readonly aheadMs: number;
}

/** The command that inspects a machine. @param endpoint the API servers' host name or address */
export function machineInspectionCommand(
  endpoint: string,
  { dataDir, units }: BackedUpNode,
  { files, mounts }: { readonly files: readonly string[]; readonly mounts: readonly string[] },
): string[] {
  const programs = units.map(({ program }) => program);
  return [
    '/bin/sh',
    '-c',
    script.replace(/^ *#.*\n/gm, ''),
    'kubectl-etcd',
    endpoint,
    dataDir,
    files.join('\n'),
    mounts.join('\n'),
    ...programs,
  ];
}

/** Parses the output of inspect.sh, and chooses the machine's address. */
export function parseMachineInspection(
  text: string,
  {
    destination,
    host,
    nodes,
    oldAddress,
    nowMs,
  }: {
    readonly destination: string;
    readonly host: string;
    readonly nodes: ClusterInSnapshot['nodes'];
    /** The old API server's address. */
    readonly oldAddress?: string;
    readonly nowMs: number;
  },
): Machine {
  const facts = new Map<string, string[]>();
  for (const line of text.split('\n')) {
    const [, fact = '', value = ''] = /^(\w+) (.*)$/.exec(line) ?? [];
    facts.set(fact, [...(facts.get(fact) ?? []), value]);
  }
  const all = (fact: string) => facts.get(fact) ?? [];
  const [name = ''] = all('name');
  const rebuilds = rebuildsIn(all('operations')[0]);
  const old = new Set(nodes.flatMap((node) => node.addresses));
  const networks = all('address').map(parseInterfaceAddress);
  const [sshAddress] = all('login');
  // The old network comes first: the workers are there, and the login may have come in on a public interface.
  const preferences: ((each: InterfaceAddress) => boolean)[] = [
    (each) => each.address === host || each.address === sshAddress || !containerBridge.test(each.interface),
    (each) => isInSubnet(oldAddress ?? '', each),
    (each) => isIP(each.address) === isIP(oldAddress ?? ''),
    (each) => each.address === host,
    (each) => old.has(each.address),
    (each) => each.address === sshAddress,
    (each) => all('gateway').includes(each.interface),
  ];
  const [chosen] = preferences.reduce((left, fits) => (left.some(fits) ? left.filter(fits) : left), networks);
  const address = chosen?.address ?? host;
  const forwarding = isIP(address) === 6 ? 'net.ipv6.conf.all.forwarding' : 'net.ipv4.ip_forward';
  return {
    destination,
    name,
    addresses: networks.map((each) => each.address),
    networks,
    sshAddress,
    links: all('link'),
    resolvConf: all('resolvconf')[0] ?? '/etc/resolv.conf',
    address,
    kubelet: all('kubelet')[0],
    kubeadm: all('kubeadm')[0],
    runtimes: all('runtime'),
    hasDocker: facts.has('docker'),
    hasRegistryLogin: facts.has('registrylogin'),
    forwardingOff: all(`forwarding${isIP(address)}`)[0] === '0' ? forwarding : undefined,
    unsetSysctls: all('sysctl'),
    hasBridgeFilter: all('bridgefilter')[0] === '1',
    ports: new Set(all('port').map((port) => Number.parseInt(port, 16))),
    swap: all('swap'),
    freeBytes: Number(all('free')[0] ?? 0) * 1024,
    freeInodes: all('inodes').map(Number)[0],
    dataFreeBytes: all('datafree').map((kib) => Number(kib) * 1024)[0],
    missingMount: findUnmountedFstabEntry(
      all('datadir').join(),
      all('fstab').join('\n'),
      parseMountPoints(all('mount').join('\n')),
    ),
    readOnly: all('readonly'),
    uncreatable: all('uncreatable'),
    absent: all('absent'),
    absentFiles: all('nofile'),
    hasKubeletConf: facts.has('joined'),
    hasAgentKeys: facts.has('agentkeys'),
    isRehearsal: facts.has('rehearsal'),
    left: all('left'),
    begun: all('begun')[0],
    operation: rebuilds.find(({ open }) => open)?.id,
    isRebuilt:
      rebuilds.length > 0 && !facts.has('begun') && all('left').some((path) => path.includes('kube-apiserver')),
    // Some distributions resolve a machine's own name to a loopback address.
    endpoint: all('endpoint').map((each) => (/^(127\.|::1$)/.test(each) ? address : each)),
    aheadMs: Number(all('time')[0] ?? 0) * 1000 - nowMs,
  };
}

/** @param text such as `10.0.0.1/24 eth0`. A point-to-point address has no prefix length. */
function parseInterfaceAddress(text: string): InterfaceAddress {
  const [subnet = '', name = ''] = text.split(' ');
  const [address = '', length = isIP(address) === 6 ? 128 : 32] = subnet.split('/');
  return { address, prefixLength: Number(length), interface: name };
}

export function isInSubnet(other: string, { address, prefixLength }: InterfaceAddress): boolean {
  if (isIP(other) === 0 || isIP(other) !== isIP(address)) return false;
  const family = isIP(address) === 6 ? 'ipv6' : 'ipv4';
  const subnet = new BlockList();
  subnet.addSubnet(address, prefixLength, family);
  return subnet.check(other, family);
}

export function missingImagesOf({ runtime }: Machine): readonly string[] {
  return runtime instanceof Failure ? [] : (runtime?.missingImages ?? []);
}

/** A machine that was a worker stays one, also if it joined after the snapshot, or has been reinstalled. */
export function roleOfMachine(
  { name, joined, begun, operation, left }: Machine,
  { nodes }: ClusterInSnapshot,
  old: Pick<BackedUpNode, 'units'>,
): 'worker' | 'control-plane' {
  if ((begun ?? operation) !== undefined || left.some((path) => /kube-apiserver|\/member$/.test(path)))
    return 'control-plane';
  const known = nodes.find((node) => node.name === (joined?.node ?? name));
  // Without kubeadm, control-plane nodes often have no role label, so the name alone says nothing.
  const wasNode = joined !== undefined || (known !== undefined && old.units.length === 0);
  return wasNode && known?.isControlPlane !== true ? 'worker' : 'control-plane';
}

const listedOperation = v.pipe(
  v.object({ id: v.string(), title: v.string(), open: v.boolean(), isRebuild: v.optional(v.boolean()) }),
  // Older versions mark a rebuild only by its title.
  v.transform(({ id, title, open, isRebuild = title.startsWith('rebuild ') }) => ({ id, open, isRebuild })),
);
const listed = v.object({ operations: v.array(listedOperation) });

/** @param text the output of `operation list -o json` on the machine; undefined if its agent didn't respond. */
function rebuildsIn(text: string | undefined): v.InferOutput<typeof listed>['operations'] {
  const read = v.safeParse(listed, text === undefined ? undefined : JSON.parse(text));
  return read.success ? read.output.operations.filter(({ isRebuild }) => isRebuild) : [];
}
