import { stat } from 'node:fs/promises';
import { posix } from 'node:path';
import { advise, refusalFailure, type Failure } from '../../../core/failure.ts';
import type { RequirementOfKind } from '../../../core/operation/needs.ts';
import { isFolder } from '../../host/fs/durable.ts';
import type { PlannedEtcdStartConfig } from './next-start.ts';
import type { NodePreflightContext } from './node.ts';

type On = Pick<NodePreflightContext, 'root' | 'node'>;

/**
 * Checks that a non-root etcd could write to its new data. New data gets the old data's owner (copy-ownership.ts), and
 * a missing directory gets its parent's owner.
 */
export async function checkOwnership(
  data: RequirementOfKind<'ownership'>['data'],
  { etcd: { dataDir, walDir }, uid }: Pick<PlannedEtcdStartConfig, 'etcd' | 'uid'>,
  on: On,
): Promise<Failure[]> {
  if (uid === undefined || uid === 0) return [];
  const checked = [
    { directory: dataDir, from: data === 'empty' ? dataDir : posix.join(dataDir, 'member') },
    ...(walDir === undefined ? [] : [{ directory: walDir, from: walDir }]),
  ];
  const found: Failure[] = [];
  for (const { directory, from } of checked) {
    const folder = await nearestFolder(from, on);
    const { uid: owner, mode } = await stat(await on.root.here(folder));
    // We don't know etcd's groups, so accept any group write permission. An ACL also shows up in the group bits.
    if (owner === uid || (mode & 0o022) !== 0) continue;
    found.push(
      refusalFailure({
        reason: 'wrong-owner',
        what: `etcd would be unable to write to ${directory}`,
        node: on.node,
        why: `it runs as user ${uid}, but ${folder} belongs to user ${owner}`,
        next: advise`on ${on.node}: $ mkdir -p -m 700 ${directory} && chown -R ${String(uid)} ${directory}`,
      }),
    );
  }
  return found;
}

async function nearestFolder(path: string, on: On): Promise<string> {
  return path === '/' || (await isFolder(await on.root.here(path))) ? path : nearestFolder(posix.dirname(path), on);
}
