import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { SnapshotHasher } from '../../../core/data/database/checksum.ts';
import { openDatabase } from '../../../core/data/database/open-database.ts';
import { readSummary } from '../../../core/data/database/summary.ts';
import { Failure, fallbackOn } from '../../../core/base/errors/failure.ts';
import { hasFreeSpace } from '../../../core/base/files/free-space.ts';
import { openFile, type RandomAccessSource } from '../../../core/base/files/source.ts';
import { decodeJson } from '../../../core/base/protocol/decode.ts';
import {
  copyMemberFiles,
  findEarlierAttempt,
  postponedPathOf,
  postponedSnapshot,
  saveSafetySnapshot,
} from './safety-snapshot.ts';
import { operationDataPaths, type StepDriverWithoutUndo } from './step.ts';

const chunkBytes = 1024 ** 2;

/**
 * Makes the snapshot that `safeguard` has put off, from the data that the exchange has moved aside. By now nobody is
 * waiting for it.
 */
export const saveOldDataStep: StepDriverWithoutUndo<'save-old-data'> = {
  apply: async ({ file, places }, context) => {
    const { node, root, folder } = context;
    const earlierResult = await findEarlierAttempt(file, context);
    const note = await readFile(join(folder, postponedPathOf(file)), 'utf8').catch(fallbackOn(['ENOENT'], undefined));
    if (earlierResult !== undefined || note === undefined) return earlierResult;
    const { clusterId, revision } = decodeJson(postponedSnapshot, note, { what: postponedPathOf(file), node });
    const { kept, keptWal } = operationDataPaths(places);
    const copyFiles = (because: string) => copyMemberFiles(file, { dataDir: kept, walDir: keptWal, because }, context);
    try {
      await using source = await openFile(await root.localPath(`${kept}/member/snap/db`));
      // The new etcd exits if its disk fills up.
      if (!(await hasFreeSpace(folder, source.sizeBytes))) {
        return { warning: `${node} has no space for the safety snapshot ${file}; the old data is in ${kept}` };
      }
      // A member that is killed has up to 100 ms of writes only in its log.
      if ((await readSummary(source)).revision < revision) return await copyFiles('the database is behind its log');
      // The rest of a member's file is space that bbolt has reserved.
      const sizeBytes = Math.min((await openDatabase(source)).sizeBytes, source.sizeBytes);
      const hasher = new SnapshotHasher();
      const bytes = withChecksum(source, sizeBytes, hasher);
      return await saveSafetySnapshot(file, { clusterId, sizeBytes, bytes, hasher }, context);
    } catch (error) {
      if (context.signal.aborted || !(error instanceof Failure)) throw error;
      return await copyFiles(error.message);
    }
  },
};

/** @param hasher has seen each chunk before the next is requested. */
async function* withChecksum(
  source: RandomAccessSource,
  sizeBytes: number,
  hasher: SnapshotHasher,
): AsyncGenerator<Buffer, void, undefined> {
  const buffer = Buffer.allocUnsafeSlow(chunkBytes);
  for (let offset = 0; offset < sizeBytes; offset += chunkBytes) {
    yield await source.read(offset, Math.min(chunkBytes, sizeBytes - offset), buffer);
  }
  await source.assertUnchanged();
  yield Buffer.from(hasher.finish().sha256, 'hex');
}
