import { openFile, type RandomAccessSource } from '../../core/files/source.ts';
import { Progress } from '../report/progress.ts';
import { writeTemporarySnapshot } from '../snapshot-files/salvaged.ts';
import { openSnapshot, type SnapshotReadInput } from '../snapshot-source/open-snapshot.ts';
import { parseSnapshotLocation } from '../stores/place.ts';
import { openLocalSalvageFiles, salvageWithProgress } from './find-remains.ts';
import { formatSalvageReport } from './show-report.ts';

/** For `--salvage`: opens a temporary, salvaged copy of a snapshot, and shows the report on standard error. */
export async function openSalvagedSnapshot(options: SnapshotReadInput): Promise<RandomAccessSource> {
  const { file, flags, context } = options;
  const { terminal, signal } = context;
  await using held = new AsyncDisposableStack();
  const isLocal = parseSnapshotLocation(file, flags.store).kind === 'file';
  const database = isLocal ? undefined : held.use(await openSnapshot(options));
  using progress = new Progress(terminal, `salvaging ${file}`);
  const parts = { ...options, held, progress };
  const remains = isLocal ? await openLocalSalvageFiles(file, parts) : { name: file, database, log: undefined };
  const salvaged = await salvageWithProgress(remains, parts);
  const source = held.use(await openFile(await writeTemporarySnapshot(salvaged, held, { progress, signal })));
  progress.end();
  terminal.note(formatSalvageReport(salvaged).trimEnd());
  const kept = held.move();
  return {
    name: file,
    sizeBytes: source.sizeBytes,
    read: (offset, lengthBytes, into) => source.read(offset, lengthBytes, into),
    assertUnchanged: () => source.assertUnchanged(),
    [Symbol.asyncDispose]: () => kept.disposeAsync(),
  };
}
