/** Looks for files and folders that may be backups, by their names alone. */
import { lstat, opendir } from 'node:fs/promises';
import { join, posix } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { SurveyedBackup } from '../../../core/protocol/found-backups.ts';
import type { HostFilesystem } from '../../host/fs/root.ts';
import { isAgentOwnedFolder, mayBeSnapshot, type SearchLocation } from './places.ts';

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
  readonly withinMs?: number;
  /** Which files to consider. Default: those with a likely name. */
  readonly isCandidate?: (path: string) => boolean;
}

/** For each place, so that one huge folder doesn't hide the others. An hourly job makes 9,000 files in a year. */
const mostEntries = 30_000;
const mostCandidates = 2_000;

/**
 * Folders whose search has not returned. A call on a dead network mount blocks one of Node's four file threads for
 * good, so later searches must not make another.
 */
const hanging = new Set<string>();

/** Searches the places in order, and returns partial results on a timeout. Skips unreadable files. */
export async function searchLocationsForBackups(
  places: readonly SearchLocation[],
  options: SearchOptions,
): Promise<BackupSearchResult> {
  const signal = AbortSignal.timeout(options.withinMs ?? 5_000);
  const walk = new Walk(options, signal);
  const timeIsUp = sleep(2 ** 31 - 1, undefined, { signal, ref: false }).catch(() => undefined);
  for (const place of places) {
    if (hanging.has(place.folder)) return walk.result(place.folder);
    const searched = walk.search(place);
    await Promise.race([searched, timeIsUp]);
    if (!signal.aborted) continue;
    hanging.add(place.folder);
    void searched.then(() => hanging.delete(place.folder));
    return walk.result(walk.folder);
  }
  return walk.result(undefined);
}

class Walk {
  /** The folder that is being read. */
  folder = '/';
  tooLarge: string | undefined;
  readonly #options: SearchOptions;
  readonly #signal: AbortSignal;
  #found = new Map<string, BackupCandidate>();

  constructor(options: SearchOptions, signal: AbortSignal) {
    this.#options = options;
    this.#signal = signal;
  }

  result(stoppedAt: string | undefined): BackupSearchResult {
    const candidates = this.#newest();
    return { candidates, stoppedAt: stoppedAt ?? this.tooLarge };
  }

  /** Searches breadth first. Never rejects. */
  async search(start: SearchLocation): Promise<void> {
    const queue = [start];
    const budget = { entries: mostEntries };
    for (const place of queue) {
      if (this.#signal.aborted) return;
      this.folder = place.folder;
      queue.push(...(await this.#read(place, budget).catch(() => [])));
      if (budget.entries > 0) continue;
      this.tooLarge ??= place.folder;
      return;
    }
  }

  /** @returns the subfolders to search next. */
  async #read(place: SearchLocation, budget: { entries: number }): Promise<SearchLocation[]> {
    const { root, ownMember, isCandidate = mayBeSnapshot } = this.#options;
    const folder = await root.canonical(place.folder);
    if (folder === ownMember) return [];
    if (await this.#note('data-directory', folder, posix.join(folder, 'snap/db'))) return [];
    const next: SearchLocation[] = [];
    for await (const entry of await opendir(await root.here(folder))) {
      if (this.#signal.aborted || --budget.entries <= 0) break;
      const path = posix.join(folder, entry.name);
      if (!entry.isDirectory() && isCandidate(path) && (await this.#note('file', path, path))) continue;
      if (!entry.isFile() && place.depth > 0 && !isAgentOwnedFolder(entry.name)) next.push(...below(place, path));
    }
    return next;
  }

  /** @returns whether `file` is a regular file. */
  async #note(kind: BackupCandidate['kind'], given: string, file: string): Promise<boolean> {
    const { root, ownMember } = this.#options;
    try {
      const found = await lstat(await root.here(file));
      if (!found.isFile()) return false;
      const path = await root.canonical(given);
      const isOwn = ownMember !== undefined && path === join(ownMember, 'snap/db');
      if (!isOwn) this.#found.set(path, { kind, path, sizeBytes: found.size, modifiedAt: found.mtime.toISOString() });
    } catch {
      return false;
    }
    if (this.#found.size > 2 * mostCandidates) this.#found = new Map(this.#newest().map((each) => [each.path, each]));
    return true;
  }

  #newest(): BackupCandidate[] {
    const all = [...this.#found.values()].sort(
      (one, other) => Date.parse(other.modifiedAt) - Date.parse(one.modifiedAt),
    );
    const dropped = all[mostCandidates];
    if (dropped !== undefined) this.tooLarge ??= posix.dirname(dropped.path);
    return all.slice(0, mostCandidates);
  }
}

function below({ depth, only, isOfOwners }: SearchLocation, folder: string): SearchLocation[] {
  if (only === undefined || only(posix.basename(folder))) return [{ folder, depth: depth - 1 }];
  return isOfOwners === true ? [{ folder, depth: depth - 1, only }] : [];
}
