/**
 * Reads a stopped member's database together with its write-ahead log, and reads what is left of a damaged database.
 */
import { checkPages } from '../../core/data/database/check-pages.ts';
import { Failure, catchFailure } from '../../core/base/errors/failure.ts';
import { openSalvageFiles } from '../../core/data/salvage/open-salvage-files.ts';
import { salvage, type SalvageResult, type SalvageOptions } from '../../core/data/salvage/salvage.ts';
import type { Progress } from '../report/progress.ts';
import type { Dialog } from '../report/terminal.ts';
import { createPartFile } from './create-part-file.ts';
import { PrivateTempDirectory } from './private-folder.ts';
import { countUnappliedEntries, describeIgnoredWal } from './ignored-log.ts';

interface ProgressOptions {
  readonly progress: Progress;
  readonly signal: AbortSignal;
}

export function salvageProgressReporter(progress: Progress): SalvageOptions['onProgress'] {
  let [lastPhase, lastBytes] = ['', 0];
  return (phase, doneBytes) => {
    if (phase !== lastPhase) progress.wait(phase);
    else if (doneBytes - lastBytes < 1024 ** 2) return;
    [lastPhase, lastBytes] = [phase, doneBytes];
    progress.bytes(doneBytes);
  };
}

export async function saveSalvagedSnapshot(
  { write }: SalvageResult,
  { file, replace, progress, signal }: ProgressOptions & { readonly file: string; readonly replace: boolean },
): Promise<void> {
  progress.wait('writing the snapshot');
  const { sizeBytes, bytes } = await write();
  await using partFile = await createPartFile(file, { expectedBytes: sizeBytes, replace });
  for await (const chunk of bytes) {
    signal.throwIfAborted();
    await partFile.write(chunk);
    progress.bytes(partFile.writtenBytes, sizeBytes);
  }
  await partFile.commit({ replace, signal });
}

/** @returns the path of a temporary snapshot, which is deleted when `resources` is disposed. */
export async function writeTemporarySnapshot(
  salvageResult: SalvageResult,
  resources: AsyncDisposableStack,
  options: ProgressOptions,
): Promise<string> {
  const file = resources.use(await PrivateTempDirectory.create(0)).file('snapshot.db');
  await saveSalvagedSnapshot(salvageResult, { ...options, file, replace: false });
  return file;
}

/**
 * Replays a stopped member's log if its database is behind or damaged, provided that the result is exact. Otherwise
 * reports what is left out.
 * @returns the file to read.
 */
export async function replayWalIfNeeded(
  memberFiles: { readonly title: string; readonly database: string; readonly snap: string; readonly logFolder: string },
  resources: AsyncDisposableStack,
  options: ProgressOptions & {
    readonly terminal: Dialog;
    readonly skipWalReplay?: boolean | undefined;
    readonly isRunning?: boolean;
  },
): Promise<string> {
  const { title, database, snap, logFolder } = memberFiles;
  const { terminal, progress, signal, skipWalReplay = false, isRunning = false } = options;
  const replayResult = skipWalReplay || isRunning ? undefined : await catchFailure(replay());
  if (typeof replayResult === 'string') return replayResult;
  if (replayResult instanceof Failure && replayResult.reason === 'disk-full') throw replayResult;
  const { text, lacksWrites } = await describeIgnoredWal(memberFiles);
  // A caller that skips the log has asked about the database alone.
  terminal[lacksWrites && !skipWalReplay ? 'doubt' : 'note'](text);
  return database;

  async function replay(): Promise<string | undefined> {
    await using salvageFiles = await openSalvageFiles({ name: title, snap, wal: logFolder, database });
    if (salvageFiles.database === undefined || salvageFiles.log?.files.length === 0) return undefined;
    const pageCheck = await catchFailure(checkPages(salvageFiles.database, signal));
    const isDamaged = pageCheck instanceof Failure || 'damage' in pageCheck;
    if (!isDamaged && (await catchFailure(countUnappliedEntries(database, logFolder))) === 0) return undefined;
    using salvageResult = await salvage(salvageFiles, { signal, onProgress: salvageProgressReporter(progress) });
    if (!salvageResult.report.isExact) return undefined;
    const file = await writeTemporarySnapshot(salvageResult, resources, options);
    const why = isDamaged ? 'its database is damaged, but nothing is lost' : 'it has the latest writes';
    terminal.note(`${title} is a member's data, and its write-ahead log was replayed: ${why}`);
    return file;
  }
}
