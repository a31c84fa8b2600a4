/** Leaves a snapshot's history and free pages out of the upload. See DESIGN.md. */
import { tmpdir } from 'node:os';
import type { SnapshotCompactor } from '../../../core/backup/compact.ts';
import { messageOf } from '../../../core/errors/failure.ts';
import { hasFreeSpace } from '../../../core/files/free-space.ts';
import { openFile } from '../../../core/files/source.ts';
import { once } from '../../../core/async/once.ts';
import type { PlanningContext } from '../../operation/propose.ts';
import { PrivateTempDirectory } from '../../snapshot-files/private-folder.ts';
import type { CheckedSnapshot } from '../../transfer/checked-snapshot.ts';

/** Below this size, compacting would save about a second at most. */
const minSnapshotBytes = 64 * 1024 ** 2;
/** Even a database without history or free pages may be only half full. */
const maxKeptShare = 0.4;

/**
 * Call this right after the snapshot was checked, so that later changes to its file are noticed.
 * @returns a function that gives the compact copy, or the snapshot itself if a copy isn't worthwhile or can't be made.
 */
export async function prepareCompaction(
  snapshot: CheckedSnapshot,
  compactor: SnapshotCompactor,
  { resources, progress, context, signal }: PlanningContext,
): Promise<() => Promise<CheckedSnapshot>> {
  const { facts, nodeCopy } = snapshot;
  const isWorthwhile = facts.sizeBytes >= minSnapshotBytes && compactor.keptBytes <= maxKeptShare * facts.sizeBytes;
  if (nodeCopy !== undefined || !isWorthwhile) return () => Promise.resolve(snapshot);
  const source = resources.use(await openFile(await snapshot.localFile()));
  return once(async () => {
    progress.wait("leaving out the snapshot's history and free space");
    try {
      await using cleanupOnError = new AsyncDisposableStack();
      const folder = cleanupOnError.use(await PrivateTempDirectory.create(0));
      // This machine may be a node, whose etcd needs the same disk.
      if (!(await hasFreeSpace(folder.path, 2 * compactor.keptBytes))) throw new Error(`${tmpdir()} is low on space`);
      const file = folder.file('compact.db');
      const copyFacts = await compactor.writeCopy({ source, original: facts, file, signal });
      resources.use(cleanupOnError.move());
      return { ...snapshot, facts: { ...facts, ...copyFacts }, localFile: () => Promise.resolve(file) };
    } catch (error) {
      signal.throwIfAborted();
      // This is safe even if the file has changed, because the nodes accept only the bytes that were checked.
      context.terminal.note(`The nodes get the whole snapshot, because it cannot be compacted: ${messageOf(error)}`);
      return snapshot;
    }
  });
}
