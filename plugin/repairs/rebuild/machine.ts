/** A machine in --ssh, as reported by inspect.sh. */
import { isIP } from 'node:net';
import * as v from 'valibot';
import { Failure } from '../../../core/base/errors/failure.ts';
import { findUnmountedFstabEntry, parseMountPoints } from '../../../core/base/files/mount-table.ts';
import type { RuntimeReport } from '../../../core/base/protocol/new-machine.ts';
import {
  containerBridge,
  isOnNetwork,
  parseInterfaceAddress,
  preferAddresses,
  type InterfaceAddress,
} from '../../cluster/machine-networks.ts';
import script from './inspect.sh';
import type { BackedUpNode } from './old-node.ts';
import type { ClusterInSnapshot } from './recorded-cluster.ts';

export interface Machine {
  /** The SSH destination as the user typed it, such as `root@new1`. */
  readonly destination: string;
  /** The node name that its kubelet will use. */
  readonly name: string;
  /** The address that the other nodes will use. */
  readonly address: string;
  readonly addresses: readonly string[];
  /** The same addresses, with their subnets and interfaces. */
  readonly networks: readonly InterfaceAddress[];
  /** All of the machine's network interfaces, including those without an address. */
  readonly links: readonly string[];
  /** The machine's end of our SSH connection. */
  readonly sshAddress: string | undefined;
  /**
   * The resolver file that kubeadm would give the kubelet: systemd-resolved's file if that service runs, and otherwise
   * /etc/resolv.conf.
   */
  readonly resolvConf: string;
  /** Such as `v1.30.1`; undefined if not installed. */
  readonly kubelet: string | undefined;
  readonly kubeadm: string | undefined;
  /** The sockets of the machine's container runtimes. The kubelet will use the first socket. */
  readonly runtimes: readonly string[];
  /**
   * The report of the first runtime in `runtimes`, or why the query failed. Undefined if the runtime wasn't queried.
   */
  readonly runtime?: RuntimeReport | Failure | undefined;
  /** Whether the machine's agent has probed the other machines' ports. */
  readonly hasTriedPorts?: boolean;
  readonly hasDocker: boolean;
  /** Whether the kubelet has image registry credentials. A pull made directly through the runtime doesn't use them. */
  readonly hasRegistryLogin: boolean;
  /** The name of the IP forwarding sysctl, if forwarding is off. */
  readonly forwardingOff: string | undefined;
  /** The sysctls that the kubelet expects but the machine lacks, as NAME=VALUE. */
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
  /** The mount point of a disk for etcd's data, if the disk is in /etc/fstab but isn't mounted. */
  readonly missingMount?: string | undefined;
  /** Read-only folders that the rebuild needs to write to. */
  readonly readOnly?: readonly string[];
  /** Paths that static pods mount, but that are missing and can't be created, because the file system is read-only. */
  readonly uncreatableMounts: readonly string[];
  /** Programs that the old units run, but this machine lacks. */
  readonly absentPrograms?: readonly string[];
  /** Needed files that are neither in the backup nor on this machine. */
  readonly absentFiles?: readonly string[];
  readonly hasKubeletConf?: boolean;
  /** Whether an agent has been enrolled on the machine. */
  readonly hasAgentKeys?: boolean;
  /** Whether `rebuild --rehearse` has set up the machine. */
  readonly isRehearsal?: boolean;
  /** Set if its kubelet belonged to a cluster before the rebuild. */
  readonly joined?: {
    readonly node: string;
    /** Whether the kubelet trusts a different CA from the one in the snapshot. */
    readonly isForeign: boolean;
    /** Whether the API server that the kubelet is configured for still responds. */
    readonly isServed: boolean;
  };
  /** Leftover files of another control plane. */
  readonly leftoverFiles: readonly string[];
  /** Set if an earlier run began setting up the machine: `half` if it didn't finish, otherwise the setup's digest. */
  readonly setupMarker: string | undefined;
  /** The id of a rebuild that was interrupted in its restore phase. */
  readonly operation: string | undefined;
  /** Whether the machine runs a control plane that an earlier rebuild has started. */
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
  const valuesOf = (fact: string) => facts.get(fact) ?? [];
  const [name = ''] = valuesOf('name');
  const rebuilds = parseRebuildOperations(valuesOf('operations')[0]);
  const oldAddresses = new Set(nodes.flatMap((node) => node.addresses));
  const networks = valuesOf('address').map(parseInterfaceAddress);
  const [sshAddress] = valuesOf('login');
  // Criteria for choosing the address, most important first. The old network ranks above the SSH address, because the
  // workers are on that network, and SSH may have used a public interface.
  const preferences: ((network: InterfaceAddress) => boolean)[] = [
    (network) => network.address === host || network.address === sshAddress || !containerBridge.test(network.interface),
    (network) => isOnNetwork(oldAddress ?? '', network),
    (network) => isIP(network.address) === isIP(oldAddress ?? ''),
    (network) => network.address === host,
    (network) => oldAddresses.has(network.address),
    (network) => network.address === sshAddress,
    (network) => valuesOf('gateway').includes(network.interface),
  ];
  const [chosenNetwork] = preferAddresses(networks, preferences);
  const address = chosenNetwork?.address ?? host;
  const forwardingSysctl = isIP(address) === 6 ? 'net.ipv6.conf.all.forwarding' : 'net.ipv4.ip_forward';
  return {
    destination,
    name,
    addresses: networks.map((network) => network.address),
    networks,
    sshAddress,
    links: valuesOf('link'),
    resolvConf: valuesOf('resolvconf')[0] ?? '/etc/resolv.conf',
    address,
    kubelet: valuesOf('kubelet')[0],
    kubeadm: valuesOf('kubeadm')[0],
    runtimes: valuesOf('runtime'),
    hasDocker: facts.has('docker'),
    hasRegistryLogin: facts.has('registrylogin'),
    forwardingOff: valuesOf(`forwarding${isIP(address)}`)[0] === '0' ? forwardingSysctl : undefined,
    unsetSysctls: valuesOf('sysctl'),
    hasBridgeFilter: valuesOf('bridgefilter')[0] === '1',
    ports: new Set(valuesOf('port').map((port) => Number.parseInt(port, 16))),
    swap: valuesOf('swap'),
    freeBytes: Number(valuesOf('free')[0] ?? 0) * 1024,
    freeInodes: valuesOf('inodes').map(Number)[0],
    dataFreeBytes: valuesOf('datafree').map((kib) => Number(kib) * 1024)[0],
    missingMount: findUnmountedFstabEntry(
      valuesOf('datadir').join(),
      valuesOf('fstab').join('\n'),
      parseMountPoints(valuesOf('mount').join('\n')),
    ),
    readOnly: valuesOf('readonly'),
    uncreatableMounts: valuesOf('uncreatable'),
    absentPrograms: valuesOf('absent'),
    absentFiles: valuesOf('nofile'),
    hasKubeletConf: facts.has('joined'),
    hasAgentKeys: facts.has('agentkeys'),
    isRehearsal: facts.has('rehearsal'),
    leftoverFiles: valuesOf('left'),
    setupMarker: valuesOf('begun')[0],
    operation: rebuilds.find(({ open }) => open)?.id,
    isRebuilt:
      rebuilds.length > 0 && !facts.has('begun') && valuesOf('left').some((path) => path.includes('kube-apiserver')),
    // Some distributions resolve a machine's own name to a loopback address.
    endpoint: valuesOf('endpoint').map((resolvedAddress) =>
      /^(127\.|::1$)/.test(resolvedAddress) ? address : resolvedAddress,
    ),
    aheadMs: Number(valuesOf('time')[0] ?? 0) * 1000 - nowMs,
  };
}

export function missingImagesOf({ runtime }: Machine): readonly string[] {
  return runtime instanceof Failure ? [] : (runtime?.missingImages ?? []);
}

/**
 * Decides whether a machine is a worker or part of the new control plane. A former worker stays a worker, even if it
 * joined after the snapshot or has been reinstalled.
 */
export function roleOfMachine(
  { name, joined, setupMarker, operation, leftoverFiles }: Machine,
  { nodes }: ClusterInSnapshot,
  oldNode: Pick<BackedUpNode, 'units'>,
): 'worker' | 'control-plane' {
  if ((setupMarker ?? operation) !== undefined || leftoverFiles.some((path) => /kube-apiserver|\/member$/.test(path))) {
    return 'control-plane';
  }
  const snapshotNode = nodes.find((node) => node.name === (joined?.node ?? name));
  // Without kubeadm, control-plane nodes often have no role label, so an unlabeled Node with this name doesn't prove
  // that the machine was a worker.
  const wasNode = joined !== undefined || (snapshotNode !== undefined && oldNode.units.length === 0);
  return wasNode && snapshotNode?.isControlPlane !== true ? 'worker' : 'control-plane';
}

const listedOperationSchema = v.pipe(
  v.object({ id: v.string(), title: v.string(), open: v.boolean(), isRebuild: v.optional(v.boolean()) }),
  // Plans stored by earlier releases mark a rebuild only by its title.
  v.transform(({ id, title, open, isRebuild = title.startsWith('rebuild ') }) => ({ id, open, isRebuild })),
);
const operationListSchema = v.object({ operations: v.array(listedOperationSchema) });

/** @param text the output of `operation list -o json` on the machine; undefined if its agent didn't respond. */
function parseRebuildOperations(text: string | undefined): v.InferOutput<typeof operationListSchema>['operations'] {
  const parseResult = v.safeParse(operationListSchema, text === undefined ? undefined : JSON.parse(text));
  return parseResult.success ? parseResult.output.operations.filter(({ isRebuild }) => isRebuild) : [];
}
