import { stat } from 'node:fs/promises';
import { posix } from 'node:path';
import { systemCode } from '../../../core/failure.ts';
import { roomAt, type Room } from '../../../core/files/room.ts';

export interface Disk extends Room {
  readonly totalBytes: number;
  readonly freeBytes: number;
  readonly device: number;
}

/** The file system of the nearest folder that exists; `path` as this process finds it. */
export async function diskOf(path: string): Promise<Disk> {
  try {
    const [room, { dev: device }] = await Promise.all([roomAt(path), stat(path)]);
    return { ...room, device };
  } catch (thrown) {
    if (systemCode(thrown) === 'ENOENT' && path !== '/') return diskOf(posix.dirname(path));
    throw thrown;
  }
}

/** Of the file system on which etcd and the kubelet live, as a rule. */
const leastFreeBytes = 1024 ** 3;

const leastFreeShare = 0.1;

/** So much stays free on a disk of the node, whatever this agent puts there: a full one stops etcd. Takes what statfs says. */
export function reservedBytes({ blocks, bsize }: { readonly blocks: number; readonly bsize: number }): number {
  return Math.ceil(Math.max(leastFreeBytes, leastFreeShare * blocks * bsize));
}
