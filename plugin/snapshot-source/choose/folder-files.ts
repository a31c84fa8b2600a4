/** Lists the files below a local folder that may be backups. */
import type { Stats } from 'node:fs';
import { readdir, realpath, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { messageOf } from '../../../core/failure.ts';
import { streamFileChunks } from '../../../core/files/file-bytes.ts';
import { openFile } from '../../../core/files/source.ts';
import type { BackupFile } from '../../../core/survey/examine-file.ts';
import { isCompanionFile } from '../../../core/survey/names.ts';
import { inputUnreadableFailure } from '../../snapshot-files/find-input.ts';

export interface FolderListing {
  readonly files: readonly BackupFile[];
  /** Names the folders that were not searched. */
  readonly warnings: readonly string[];
}

const mostDepth = 8;
/** An hourly job makes 9,000 files in a year. */
const mostEntries = 50_000;
const mostWarnings = 5;

/** Searches breadth first, and follows links. @throws {Failure} `snapshot-unreadable` for the folder itself. */
export async function listFolder(top: string, signal: AbortSignal): Promise<FolderListing> {
  const files: BackupFile[] = [];
  const warnings: string[] = [];
  const seen = new Set<string>();
  const queue = [{ folder: top, depth: 0 }];
  let entries = 0;
  for (const { folder, depth } of queue) {
    signal.throwIfAborted();
    try {
      if (depth > mostDepth) throw new Error('it is nested too deeply');
      if (entries > mostEntries) throw new Error(`${top} has too many files`);
      const real = await realpath(folder);
      if (seen.has(real)) continue;
      seen.add(real);
      for (const name of await readdir(folder)) {
        entries += 1;
        const path = join(folder, name);
        const found = await stat(path).catch(() => undefined);
        if (found?.isDirectory() === true && name !== 'lost+found') queue.push({ folder: path, depth: depth + 1 });
        else if (found?.isFile() === true && !isCompanionFile(name)) files.push(localFile(path, found));
      }
    } catch (thrown) {
      if (depth === 0) throw inputUnreadableFailure(top, thrown);
      warnings.push(`${folder} was not searched: ${messageOf(thrown)}`);
    }
  }
  const more = warnings.splice(mostWarnings).length;
  return { files, warnings: more === 0 ? warnings : [...warnings, `${more} more folders were not searched`] };
}

export function localFile(path: string, { size, mtime }: Pick<Stats, 'size' | 'mtime'>): BackupFile {
  const kind = /[/\\]snap[/\\]db$/.test(path) ? 'data-directory' : 'file';
  return {
    listed: { kind, path, sizeBytes: size, modifiedAt: mtime.toISOString(), isOpenToOthers: false },
    open: () => openFile(path),
    read: (signal) => streamFileChunks(path, signal),
  };
}
