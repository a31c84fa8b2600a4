/**
 * Reads a stopped member's database together with its write-ahead log, and reads what is left of a damaged database.
 */
import { checkPages } from '../../core/database/check-pages.ts';
import { Failure, catchFailure } from '../../core/failure.ts';
import { openSalvageFiles } from '../../core/salvage/open-remains.ts';
import { salvage, type SalvageResult, type SalvageOptions } from '../../core/salvage/salvage.ts';
import type { Progress } from '../report/progress.ts';
import type { Dialog } from '../report/terminal.ts';
import { createPartFile } from './create-part-file.ts';
import { PrivateTempDirectory } from './private-folder.ts';
import { countUnappliedEntries, ignoredWalWarning } from './ignored-log.ts';

interface Parts {
  readonly progress: Progress;
  readonly signal: AbortSignal;
}

export function salvageProgressReporter(progress: Progress): SalvageOptions['onProgress'] {
  let [shown, shownBytes] = ['', 0];
  return (phase, doneBytes) => {
    if (phase !== shown) progress.wait(phase);
    else if (doneBytes - shownBytes < 1024 ** 2) return;
    [shown, shownBytes] = [phase, doneBytes];
    progress.bytes(doneBytes);
  };
}

export async function saveSalvagedSnapshot(
  { write }: SalvageResult,
  { file, replace, progress, signal }: Parts & { readonly file: string; readonly replace: boolean },
): Promise<void> {
  progress.wait('writing the snapshot');
  const { sizeBytes, bytes } = await write();
  await using part = await createPartFile(file, { expectedBytes: sizeBytes, replace });
  for await (const piece of bytes) {
    signal.throwIfAborted();
    await part.write(piece);
    progress.bytes(part.writtenBytes, sizeBytes);
  }
  await part.commit({ replace, signal });
}

/** @returns the path of a temporary snapshot, which `held` deletes. */
export async function writeTemporarySnapshot(
  salvaged: SalvageResult,
  held: AsyncDisposableStack,
  parts: Parts,
): Promise<string> {
  const file = held.use(await PrivateTempDirectory.create(0)).file('snapshot.db');
  await saveSalvagedSnapshot(salvaged, { ...parts, file, replace: false });
  return file;
}

/**
 * Replays a stopped member's log if its database is behind or damaged, provided that the result is exact. Otherwise
 * warns about what is left out.
 * @returns the file to read.
 */
export async function replayWalIfNeeded(
  member: { readonly title: string; readonly database: string; readonly snap: string; readonly logFolder: string },
  held: AsyncDisposableStack,
  parts: Parts & { readonly terminal: Dialog; readonly asStored?: boolean | undefined },
): Promise<string> {
  const { title, database, snap, logFolder } = member;
  const { terminal, progress, signal } = parts;
  const replayed = parts.asStored === true ? undefined : await catchFailure(replay());
  if (typeof replayed === 'string') return replayed;
  if (replayed instanceof Failure && replayed.reason === 'disk-full') throw replayed;
  terminal.note(await ignoredWalWarning(member));
  return database;

  async function replay(): Promise<string | undefined> {
    await using remains = await openSalvageFiles({ name: title, snap, wal: logFolder, database });
    if (remains.database === undefined || remains.log?.files.length === 0) return undefined;
    const pages = await catchFailure(checkPages(remains.database, signal));
    const isDamaged = pages instanceof Failure || 'damage' in pages;
    if (!isDamaged && (await catchFailure(countUnappliedEntries(database, logFolder))) === 0) return undefined;
    using salvaged = await salvage(remains, { signal, onProgress: salvageProgressReporter(progress) });
    if (!salvaged.report.isExact) return undefined;
    const file = await writeTemporarySnapshot(salvaged, held, parts);
    const why = isDamaged ? 'its database is damaged, but nothing is lost' : 'it has the latest writes';
    terminal.note(`${title} is a member's data, and its write-ahead log was replayed: ${why}`);
    return file;
  }
}
