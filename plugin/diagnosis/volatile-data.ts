/** Describes a data directory that a reboot empties, and how to get etcd off it. Pure. */
import { posix } from 'node:path';
import type { AdviceStep } from '../../core/base/errors/advice.ts';
import { defaultDataDir } from '../../core/base/protocol/node-data.ts';
import { quotedCommand } from '../../core/base/text/shell.ts';
import { type Cluster, reachableNodes } from '../cluster/cluster.ts';
import { replacePathCommand } from './edit-commands.ts';

interface VolatileFolder {
  readonly node: string;
  /** A clause, such as `/tmp/etcd is on a tmpfs`. */
  readonly text: string;
  /** When a reboot last emptied the folder. */
  readonly emptiedAt: string | undefined;
  readonly moveStep: AdviceStep;
}

export function findVolatileFolders(cluster: Cluster): VolatileFolder[] {
  return reachableNodes(cluster).flatMap(({ name: node, data, details: { etcd } }) => {
    if (data?.volatile === undefined || etcd === undefined) return [];
    const { folder, isInMemory, emptiedAt } = data.volatile;
    const { host, source, dataDir, configFile } = etcd;
    const target = `${defaultDataDir}-${new Date(cluster.nowMs).toISOString().slice(0, 10)}`;
    const isTargetOnDisk = posix.relative(folder, target).startsWith('..');
    const how =
      host === 'static-pod' && configFile === undefined && isTargetOnDisk && data.own !== undefined
        ? { note: 'move the folder to a disk, which restarts etcd', run: moveCommand(source, dataDir, target) }
        : { note: `stop etcd, copy ${dataDir} to a disk, set that folder in ${configFile ?? source}, and start etcd` };
    return {
      node,
      text: `${dataDir} is ${isInMemory ? 'on a tmpfs' : `in ${folder}`}`,
      emptiedAt,
      moveStep: { intent: 'edit-etcd-flags', on: node, ...how },
    };
  });
}

/**
 * Stops etcd by hiding its manifest, and copies the data once etcd has released its lock on the database. The manifest
 * comes back even if the copy fails.
 */
function moveCommand(manifest: string, dataDir: string, target: string): string {
  const [folder, name] = [posix.dirname(manifest), posix.basename(manifest)];
  const stop = quotedCommand`cd ${folder} && mv ${name} ${`.${name}`}`;
  const copy = quotedCommand`flock ${`${dataDir}/member/snap/db`} cp -aT ${dataDir} ${target}`;
  const edit = replacePathCommand(`.${name}`, dataDir, target);
  const start = quotedCommand`mv ${`.${name}`} ${name}`;
  return `${quotedCommand`mkdir ${target}`} && (${stop} && { ${copy} && ${edit}; ${start}; })`;
}
