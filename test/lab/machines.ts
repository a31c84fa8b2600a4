/** The machines of a lab: its control-plane nodes and, if etcd is external, the machines that run etcd. */
import { join } from 'node:path';
import { labDirectory, mark, nodeNumber, nodesOf } from './where.ts';
import type { Node } from './where.ts';

/** How an external etcd runs: as a unit, or as kubeadm's static pod under a kubelet that is in no cluster. */
export const externalSetups = ['systemd', 'static-pod'] as const;
export type ExternalSetup = (typeof externalSetups)[number];

interface Layout {
  readonly count: number;
  readonly externalEtcd?: ExternalSetup | undefined;
}

/** etcd1 to etcd3 form the cluster. etcd4 and etcd5 don't exist until `wipe` creates them. */
const etcdMachines = [1, 2, 3, 4, 5].map((number): Node => {
  const name = `etcd${number}`;
  const directory = join(labDirectory, 'nodes', name);
  return {
    name,
    address: `10.99.0.${20 + number}`,
    directory,
    root: join(directory, 'root'),
    networkNamespace: `${mark}-${name}`,
    link: `lab-${name}`,
    cgroup: `${mark}/${name}`,
  };
});
export const externalMembers = etcdMachines.slice(0, 3);

export const isEtcdMachine = (node: Node): boolean => node.name.startsWith('etcd');

/** The machines that `up` boots. */
export function machinesOf({ count, externalEtcd }: Layout): readonly Node[] {
  return [...nodesOf(count), ...(externalEtcd === undefined ? [] : externalMembers)];
}

/** The machines that a verb may name, including the spare ones. */
export function possibleMachinesOf({ count, externalEtcd }: Layout): readonly Node[] {
  return [...nodesOf(count), ...(externalEtcd === undefined ? [] : etcdMachines)];
}

/** Finds a machine by its name, whatever the shape of the lab. */
export function machineNamed(name: string): Node | undefined {
  const digit = /^cp([1-9])$/.exec(name)?.[1];
  return digit === undefined ? etcdMachines.find((node) => node.name === name) : nodeNumber(Number(digit));
}
