import { join } from 'node:path';
import { describeSnapshotSource } from '../../../core/cluster/etcd/describe-source.ts';
import { openSnapshot } from '../../../core/cluster/etcd/snapshot.ts';
import type { StepOfKind } from '../../../core/cluster/operation/plan.ts';
import { SnapshotHasher } from '../../../core/data/database/checksum.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { writeDurably } from '../../../core/base/files/durable.ts';
import { hasFreeSpace } from '../../../core/base/files/free-space.ts';
import { findLockHolderPid } from '../../host/fs/lock-holder.ts';
import { copyMemberFiles, findEarlierAttempt, postponedPathOf, saveSafetySnapshot } from './safety-snapshot.ts';
import type { ConnectedStepContext, StepDriver } from './step.ts';

/**
 * Saves the current data before anything changes: a snapshot of this member, or a copy of its files if it doesn't
 * respond.
 */
export const safetySnapshotStep: StepDriver<'safeguard'> = {
  apply: async (step, context) => {
    const earlierResult = await findEarlierAttempt(step.file, context);
    if (earlierResult !== undefined) return earlierResult;
    try {
      return (await postpone(step, context)) ?? (await saveFromMember(step, context));
    } catch (error) {
      if (context.signal.aborted || !(error instanceof Failure)) throw error;
      return await copyMemberFiles(step.file, { ...step.places, because: error.message }, context);
    }
  },

  // Keep the saved data: it does no harm and may be the only copy.
  undo: () => Promise.resolve(),
};

/**
 * Leaves the snapshot to `save-old-data`, if the data is sure to survive until then: the member has a quorum, and has
 * locked the very file that the exchange will keep. Data that was deleted under a running etcd ends with that process.
 * @returns undefined if the snapshot can't wait.
 */
async function postpone(
  { file, places, canWait }: StepOfKind<'safeguard'>,
  { etcd, node, root, folder }: ConnectedStepContext,
): Promise<object | undefined> {
  if (canWait !== true) return undefined;
  const database = await root.localPath(`${places.dataDir}/member/snap/db`);
  if ((await findLockHolderPid(database, root)) === undefined) return undefined;
  const source = await describeSnapshotSource(await etcd(), node);
  const { etcdClusterId: clusterId, confirmedRevision: revision } = source;
  // The preflight has made sure of the space only for now, and the new data may share this disk.
  if (revision === undefined || !(await hasFreeSpace(folder, 2 * source.dbSizeBytes))) return undefined;
  await writeDurably(join(folder, postponedPathOf(file)), JSON.stringify({ clusterId, revision }));
  return { clusterId, revision };
}

async function saveFromMember({ file }: StepOfKind<'safeguard'>, context: ConnectedStepContext): Promise<object> {
  const { etcd, node, signal } = context;
  const hasher = new SnapshotHasher();
  const options = { sharedHasher: hasher, allowDamaged: true };
  const { source, bytes, end, verdict } = await openSnapshot(await etcd(), node, signal, options);
  const finish = () => {
    const { trailer, contentSha256 } = hasher.finish();
    if (trailer === 'matches' && contentSha256 === end().sha256) return verdict?.();
    throw new Failure({ reason: 'snapshot-damaged', what: 'the data from etcd does not match its checksum', node });
  };
  const snapshot = { clusterId: source.etcdClusterId, sizeBytes: source.dbSizeBytes, bytes, hasher, finish };
  return await saveSafetySnapshot(file, snapshot, context);
}
