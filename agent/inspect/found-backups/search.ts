/** Looks for files and folders that may be backups, by their names alone. */
import { opendir } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { SurveyedBackup } from '../../../core/base/protocol/found-backups.ts';
import type { HostFilesystem } from '../../host/fs/root.ts';
import { isAgentOwnedFolder, keptSnapshotsIn, mayBeSnapshot, type SearchLocation } from './locations.ts';

export type BackupCandidate = Pick<SurveyedBackup, 'kind' | 'path' | 'sizeBytes' | 'modifiedAt'>;

export interface BackupSearchResult {
  /** Newest first. */
  readonly candidates: readonly BackupCandidate[];
  readonly stoppedAt: string | undefined;
}

export interface SearchOptions {
  readonly root: HostFilesystem;
  /** The folder with the member's own data, which is not a backup. */
  readonly ownMember: string | undefined;
  readonly timeoutMs?: number;
  /** Which files to consider. Default: those with a likely name. */
  readonly isCandidate?: (path: string) => boolean;
}

/**
 * The maximum number of directory entries to read per location, so that one huge folder can't keep the other locations
 * from being searched. For scale, an hourly job creates 9,000 files a year.
 */
const maxEntries = 30_000;
const maxCandidates = 2_000;

/**
 * Folders whose search is still hanging, and must not be searched again. Each call on a dead network mount permanently
 * blocks one of Node's four file system threads.
 */
const stuckFolders = new Set<string>();

/** Searches the locations in order, and returns partial results on a timeout. Skips unreadable files. */
export async function searchLocationsForBackups(
  locations: readonly SearchLocation[],
  options: SearchOptions,
): Promise<BackupSearchResult> {
  const signal = AbortSignal.timeout(options.timeoutMs ?? 5_000);
  const walker = new FolderWalker(options, signal);
  const timeout = sleep(2 ** 31 - 1, undefined, { signal, ref: false }).catch(() => undefined);
  for (const location of locations) {
    if (stuckFolders.has(location.folder)) return walker.result(location.folder);
    const searchTask = walker.search(location);
    await Promise.race([searchTask, timeout]);
    if (!signal.aborted) continue;
    stuckFolders.add(location.folder);
    void searchTask.then(() => stuckFolders.delete(location.folder));
    return walker.result(walker.folder);
  }
  return walker.result(undefined);
}

class FolderWalker {
  /** The folder that is being read. */
  folder = '/';
  oversizedFolder: string | undefined;
  readonly #options: SearchOptions;
  readonly #signal: AbortSignal;
  #candidates = new Map<string, BackupCandidate>();

  constructor(options: SearchOptions, signal: AbortSignal) {
    this.#options = options;
    this.#signal = signal;
  }

  result(stoppedAt: string | undefined): BackupSearchResult {
    const candidates = this.#newestCandidates();
    return { candidates, stoppedAt: stoppedAt ?? this.oversizedFolder };
  }

  /** Searches breadth first. Never rejects. */
  async search(start: SearchLocation): Promise<void> {
    const queue = [start];
    const budget = { entries: maxEntries };
    for (const location of queue) {
      if (this.#signal.aborted) return;
      this.folder = location.folder;
      queue.push(...(await this.#readFolder(location, budget).catch(() => [])));
      if (budget.entries > 0) continue;
      this.oversizedFolder ??= location.folder;
      return;
    }
  }

  /**
   * Reads one folder, and records the possible backups in it.
   * @returns the subfolders to search next.
   */
  async #readFolder(location: SearchLocation, budget: { entries: number }): Promise<SearchLocation[]> {
    const { root, ownMember: ownMemberDir, isCandidate = mayBeSnapshot } = this.#options;
    const folder = await root.canonical(location.folder);
    if (folder === ownMemberDir) return [];
    if (await this.#addCandidate('data-directory', folder, posix.join(folder, 'snap/db'))) return [];
    const subfolders: SearchLocation[] = [];
    for await (const entry of await opendir(await root.localPath(folder))) {
      if (this.#signal.aborted || --budget.entries <= 0) break;
      const path = posix.join(folder, entry.name);
      if (!entry.isDirectory() && isCandidate(path) && (await this.#addCandidate('file', path, path))) continue;
      if (!entry.isFile() && location.depth > 0 && !isAgentOwnedFolder(entry.name)) {
        subfolders.push(...subfolderLocations(location, path));
      }
    }
    return subfolders;
  }

  /** @returns whether `file` is a regular file. */
  async #addCandidate(kind: BackupCandidate['kind'], candidatePath: string, file: string): Promise<boolean> {
    const { root, ownMember: ownMemberDir } = this.#options;
    try {
      const stats = await root.stat(file);
      if (!stats.isFile()) return false;
      const path = await root.canonical(candidatePath);
      const isOwnDatabase = ownMemberDir !== undefined && path === join(ownMemberDir, 'snap/db');
      if (!isOwnDatabase) {
        this.#candidates.set(path, { kind, path, sizeBytes: stats.size, modifiedAt: stats.mtime.toISOString() });
      }
    } catch {
      return false;
    }
    if (this.#candidates.size > 2 * maxCandidates) {
      this.#candidates = new Map(this.#newestCandidates().map((candidate) => [candidate.path, candidate]));
    }
    return true;
  }

  #newestCandidates(): BackupCandidate[] {
    const sorted = [...this.#candidates.values()].sort((a, b) => Date.parse(b.modifiedAt) - Date.parse(a.modifiedAt));
    const firstDropped = sorted[maxCandidates];
    if (firstDropped !== undefined) this.oversizedFolder ??= posix.dirname(firstDropped.path);
    return sorted.slice(0, maxCandidates);
  }
}

function subfolderLocations({ depth, folderFilter, hasUserFolders }: SearchLocation, folder: string): SearchLocation[] {
  const keptLocations = hasUserFolders === true ? [keptSnapshotsIn(folder)] : [];
  if (folderFilter === undefined || folderFilter(posix.basename(folder))) {
    return [{ folder, depth: depth - 1 }, ...keptLocations];
  }
  return hasUserFolders === true ? [{ folder, depth: depth - 1, folderFilter }, ...keptLocations] : [];
}
