/** Reads a node's power, cable and disk state from the host. health.ts covers its state in the cluster. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { upperOf } from './disk.ts';
import { initOf } from './machine.ts';
import { isEtcdMachine } from './machines.ts';
import { isUnplugged } from './network.ts';
import type { Node } from './where.ts';

export interface NodeCondition {
  /** Host PID of the node's init, or undefined if the node is off. */
  readonly init: number | undefined;
  readonly unplugged: boolean;
  /** `fresh`: kubeadm has not run. `half-wiped`: a wipe was interrupted. `missing`: an `up` was interrupted. */
  readonly disk: 'joined' | 'fresh' | 'half-wiped' | 'missing';
}

export async function conditionOf(node: Node): Promise<NodeCondition> {
  return { init: await initOf(node), unplugged: await isUnplugged(node), disk: diskOf(node) };
}

/** This file exists while a node's disk is being recreated, so that a partial disk is never booted. */
export const wipeMark = (node: Node): string => join(node.directory, 'wiping');

export function diskOf(node: Node): NodeCondition['disk'] {
  if (existsSync(wipeMark(node))) return 'half-wiped';
  if (!existsSync(upperOf(node))) return 'missing';
  const proof = isEtcdMachine(node) ? 'var/lib/etcd' : 'etc/kubernetes/kubelet.conf';
  return existsSync(join(upperOf(node), proof)) ? 'joined' : 'fresh';
}

/** Lists what is wrong with a node, each with the command that fixes it. */
export function conditionAilments(name: string, { init, unplugged, disk }: NodeCondition): readonly string[] {
  if (disk === 'missing') return [`${name} has no disk: hack/lab up`];
  if (disk === 'half-wiped') return [`${name} is half wiped: hack/lab wipe ${name}`];
  return [
    ...(init === undefined ? [`${name} is off: hack/lab boot ${name}`] : []),
    ...(unplugged ? [`${name} is unplugged: hack/lab plug ${name}`] : []),
    ...(disk === 'fresh' ? [`${name} is a fresh machine: kubeadm join, or hack/lab down and up`] : []),
  ];
}
