import { openFile, type RandomAccessSource } from '../../core/base/files/source.ts';
import { Progress } from '../report/progress.ts';
import { writeTemporarySnapshot } from '../snapshot-files/salvaged.ts';
import { openSnapshot, type SnapshotReadInput } from '../snapshot-source/open-snapshot.ts';
import { parseSnapshotLocation } from '../stores/location.ts';
import { openLocalSalvageFiles, salvageWithProgress } from './open-salvage-files.ts';
import { formatSalvageReport } from './show-report.ts';

/** For `--salvage`: opens a temporary, salvaged copy of a snapshot, and shows the report on standard error. */
export async function openSalvagedSnapshot(options: SnapshotReadInput): Promise<RandomAccessSource> {
  const { file, flags, context } = options;
  const { terminal, signal } = context;
  await using cleanup = new AsyncDisposableStack();
  const location = parseSnapshotLocation(file, flags.store);
  const isLocal = location.kind === 'file';
  const database = isLocal ? undefined : cleanup.use(await openSnapshot(options));
  using progress = new Progress(terminal, `salvaging ${file}`);
  const salvageContext = { ...options, resources: cleanup, progress };
  const files = isLocal
    ? await openLocalSalvageFiles(location.file, salvageContext)
    : { name: file, database, log: undefined };
  const salvageResult = await salvageWithProgress(files, salvageContext);
  const source = cleanup.use(
    await openFile(await writeTemporarySnapshot(salvageResult, cleanup, { progress, signal })),
  );
  progress.end();
  terminal.note(formatSalvageReport(salvageResult).trimEnd());
  const resources = cleanup.move();
  return {
    name: file,
    sizeBytes: source.sizeBytes,
    read: (offset, lengthBytes, buffer) => source.read(offset, lengthBytes, buffer),
    assertUnchanged: () => source.assertUnchanged(),
    [Symbol.asyncDispose]: () => resources.disposeAsync(),
  };
}
