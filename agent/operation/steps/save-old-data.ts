import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import type { StepOfKind } from '../../../core/cluster/operation/plan.ts';
import { readAsSnapshot } from '../../../core/data/database/as-snapshot.ts';
import { SnapshotHasher } from '../../../core/data/database/checksum.ts';
import { readSummary } from '../../../core/data/database/summary.ts';
import { fallbackOn, messageOf } from '../../../core/base/errors/failure.ts';
import { hasFreeSpace } from '../../../core/base/files/free-space.ts';
import { openFile } from '../../../core/base/files/source.ts';
import { decodeJson } from '../../../core/base/protocol/decode.ts';
import {
  copyMemberFiles,
  findEarlierAttempt,
  postponedPathOf,
  postponedSnapshot,
  saveSafetySnapshot,
} from './safety-snapshot.ts';
import { operationDataPaths, type StepContext, type StepDriverWithoutUndo } from './step.ts';

/**
 * Makes the snapshot that `safeguard` has put off, from the data that the exchange has moved aside. That data stays on
 * every node, so a failure is only a warning: it must not keep a finished restore open.
 */
export const saveOldDataStep: StepDriverWithoutUndo<'save-old-data'> = {
  apply: async (step, context) => {
    try {
      return (await findEarlierAttempt(step.file, context)) ?? (await saveIfPostponed(step, context));
    } catch (error) {
      context.signal.throwIfAborted();
      const { kept } = operationDataPaths(step.places);
      return { warning: `${context.node} has no safety snapshot, but its old data is in ${kept}: ${messageOf(error)}` };
    }
  },
};

async function saveIfPostponed(
  { file, places }: StepOfKind<'save-old-data'>,
  context: StepContext,
): Promise<object | undefined> {
  const { node, root, folder } = context;
  const note = await readFile(join(folder, postponedPathOf(file)), 'utf8').catch(fallbackOn(['ENOENT'], undefined));
  if (note === undefined) return undefined;
  const { clusterId, revision } = decodeJson(postponedSnapshot, note, { what: postponedPathOf(file), node });
  const { kept, keptWal } = operationDataPaths(places);
  await using source = await openFile(await root.localPath(`${kept}/member/snap/db`));
  // The new etcd exits if its disk fills up.
  if (!(await hasFreeSpace(folder, source.sizeBytes))) throw new Error(`${folder} is low on space`);
  const summary = await readSummary(source);
  // A member that is killed has up to 100 ms of writes only in its log. etcd starts at revision 1, and its last record
  // may have been compacted away.
  if (Math.max(1, summary.revision, summary.compactedRevision ?? 0) < revision) {
    const because = 'the database is behind its log';
    const copy = await copyMemberFiles(file, { dataDir: kept, walDir: keptWal, because }, context);
    return { ...copy, warning: `${node} has a copy of its old files instead of a safety snapshot: ${because}` };
  }
  const hasher = new SnapshotHasher();
  const snapshot = { clusterId, sizeBytes: source.sizeBytes, bytes: readAsSnapshot(source, hasher), hasher };
  return await saveSafetySnapshot(file, snapshot, context);
}
