/** The lab's names, addresses and paths. The bridge and addresses are fixed: one lab per network namespace. */
import { isIPv6 } from 'node:net';
import { basename, join, resolve } from 'node:path';

export const checkout = resolve(import.meta.dirname, '../..');

/** Holds slow-to-build files that all labs on this machine share. Safe to delete. */
export const cacheDirectory = resolve(
  process.env['KUBECTL_ETCD_CACHE'] ??
    (process.getuid?.() === 0 ? '/var/cache/kubectl-etcd' : join(checkout, 'node_modules/.cache/kubectl-etcd')),
);

/** The running lab's state and disks; `down` removes it. */
export const labDirectory = resolve(process.env['KUBECTL_ETCD_LAB'] ?? '/var/lib/kubectl-etcd-lab');

/** Marks the lab's links, network namespaces, cgroups and nspawn machines on the host. */
export const mark = basename(labDirectory);

/**
 * Kept outside the lab's directory, which gets deleted: a lock file that is removed while held no longer excludes
 * anyone.
 */
export const machineLock = `/run/lock/${mark}.lock`;

export const bridge = { name: 'labbr', address: '10.99.0.1', ipv6Address: 'fd99::1', prefixLength: 24 } as const;
export const apiServerPort = 6443;
export const kubeconfigPath = join(labDirectory, 'admin.conf');

/** The Debian release of the nodes, and of the machine that builds Kubernetes for them. */
export const nodeSuite = 'bookworm';

export const etcdVersions = ['3.4', '3.5', 'testing'] as const;
export type EtcdVersion = (typeof etcdVersions)[number];

/**
 * The Debian release that has each etcd version. `testing` is the newest (3.5.30 in 2026-11). All run on the C library
 * of `nodeSuite`.
 */
export const etcdSuites: Readonly<Record<EtcdVersion, string>> = {
  '3.4': 'bookworm',
  '3.5': 'trixie',
  testing: 'testing',
};

/** The names and paths that are derived from a node's number. */
export interface Node {
  /** Its name in the lab's commands and, if it is in the cluster, the name of its Node. */
  readonly name: string;
  readonly hostName: string;
  readonly address: string;
  /**
   * Holds the disk (`upper`, `work`), its mount point (`root`), containerd's state, the console log and the process
   * record.
   */
  readonly directory: string;
  readonly root: string;
  readonly networkNamespace: string;
  /** The host's end of the node's veth pair, which is a port of the bridge. */
  readonly link: string;
  /** Relative to each hierarchy in /sys/fs/cgroup. */
  readonly cgroup: string;
}

/** Node number 1 is cp1. The maximum is 9, because the number becomes the last digit of the address. */
export const nodeNumber = (number: number): Node => machineAt(10 + number, `cp${number}`);

/** The name of a machine's etcd member if systemd runs it. A static pod's member is named after the Node. */
export const unitMemberName = (machine: string): string => `member-${machine}`;

/** @param number the last part of its address. */
export function machineAt(number: number, name: string, hostName = `vm${number}`): Node {
  const directory = join(labDirectory, 'nodes', name);
  return {
    name,
    hostName,
    address: `10.99.0.${number}`,
    directory,
    root: join(directory, 'root'),
    networkNamespace: `${mark}-${name}`,
    link: `lab-${name}`,
    cgroup: `${mark}/${name}`,
  };
}

/** The same machine in a lab without IPv4: 10.99.0.11 becomes fd99::11. */
export const onIpv6 = (node: Node): Node => ({ ...node, address: node.address.replace(/.*\./, 'fd99::') });

/** The machine's URL for a port. */
export const urlOf = ({ address }: Node, port: number): string =>
  `https://${isIPv6(address) ? `[${address}]` : address}:${port}`;

/** The nodes cp1 to cp`count`. */
export function nodesOf(count: number): readonly Node[] {
  return Array.from({ length: count }, (_, index) => nodeNumber(index + 1));
}
