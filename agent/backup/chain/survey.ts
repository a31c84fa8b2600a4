/**
 * Reads manifests from the whole store, not just one schedule's recent backups. A large store is read periodically
 * rather than at every check.
 */
import { Failure } from '../../../core/base/errors/failure.ts';
import { maxAnsweredBackups } from '../../../core/data/snapshot/answers.ts';
import { type ListableStore, readSnapshots, type CatalogEntry } from '../../../core/backups/catalog.ts';
import type { ListedFiles } from '../../../core/backups/list-files.ts';
import { manifestPath } from '../../../core/data/snapshot/manifest.ts';
import { parseBackupFileName, parseTimeFromName } from '../../../core/data/snapshot/store-names.ts';
import type { Store, StoredFile } from '../../../core/backups/store/store.ts';
import { snapshotNameOf, type StoredSnapshot } from '../retain.ts';

/** An object store returns this many files per list request. A store with fewer files counts as small. */
const filesPerPage = 1_000;
const dayMs = 86_400_000;
const maxIncrements = 2_000;

/** One schedule's view of its whole store. It keeps references to the manifests so that they stay cached. */
export class StoreSurvey {
  readonly url: string;
  #isSmall = true;
  #entries: readonly CatalogEntry[] = [];
  /** When `#entries` were read. Undefined while none are held. */
  #readAtMs: number | undefined;
  #quietSinceMs = performance.now();

  constructor(url: string) {
    this.url = url;
  }

  /**
   * Lists all files if they fit in one page, which costs no more than a partial listing. Undefined for a larger store.
   * @throws {Failure} store errors.
   */
  async listIfSmall(store: Store, signal: AbortSignal): Promise<ListedFiles | undefined> {
    const files = this.#isSmall ? await listUpTo(store, filesPerPage, signal) : undefined;
    this.#isSmall = files !== undefined && files.size < filesPerPage;
    return this.#isSmall ? files : undefined;
  }

  /**
   * The store's verified backups.
   * @param options.files the result of `listIfSmall`.
   * @param options.recent the entries that the caller has just read.
   * @param options.maxAgeMs how long a listing of a large store is reused. If undefined, it is listed once a day.
   * @throws {Failure} store errors.
   */
  async read(
    store: Store,
    options: {
      readonly files: ListedFiles | undefined;
      readonly recent: readonly CatalogEntry[];
      readonly maxAgeMs: number | undefined;
    },
    signal: AbortSignal,
  ): Promise<StoredSnapshot[]> {
    const { files, recent, maxAgeMs } = options;
    const sinceMs = this.#readAtMs ?? (maxAgeMs === undefined ? this.#quietSinceMs : -Infinity);
    if (files !== undefined || performance.now() - sinceMs >= (maxAgeMs ?? dayMs)) {
      const allFiles = files ?? (await listUpTo(store, Infinity, signal));
      // Retention may have made the store small again.
      this.#isSmall = allFiles.size < filesPerPage;
      this.#entries = await readSnapshots(skipUnreadableManifests(store), files ?? newestBackupFiles(allFiles), signal);
      this.#readAtMs = performance.now();
    } else if (maxAgeMs === undefined && this.#readAtMs !== undefined) {
      // The caller asks for daily listings only when it has found nothing wrong, so free the cached entries.
      [this.#entries, this.#quietSinceMs, this.#readAtMs] = [[], this.#readAtMs, undefined];
    }
    return [...new Map([...this.#entries, ...recent].map((entry) => [entry.name, entry])).values()]
      .filter((entry) => entry.kind === 'snapshot')
      .filter(({ manifest }) => manifest.verified !== undefined);
  }
}

/**
 * Skips manifests that the store refuses to return, such as old ones under a disabled KMS key. Otherwise they would fail
 * the chain check, and stop incremental backups.
 */
function skipUnreadableManifests(store: Store): ListableStore {
  return {
    url: store.url,
    list: (signal) => store.list(signal),
    async *read(name, range, signal) {
      try {
        yield* store.read(name, range, signal);
      } catch (cause) {
        if (!(cause instanceof Failure) || !['store-forbidden', 'store-failed'].includes(cause.reason)) throw cause;
        throw new Failure({ reason: 'manifest-unreadable', what: cause.what, cause });
      }
    },
  };
}

async function listUpTo(store: Store, maxFiles: number, signal: AbortSignal): Promise<ListedFiles> {
  const files = new Map<string, StoredFile>();
  for await (const file of store.list(signal)) if (files.set(file.name, file).size >= maxFiles) break;
  return files;
}

/**
 * Selects the files of the newest backups, up to the number that one answer from the owner can cover. The last backups
 * under each name prefix take priority: another cluster's backups need an answer however old they are, and the answer
 * refers to the last one.
 */
function newestBackupFiles(files: ListedFiles): ListedFiles {
  const names = [...files.keys()]
    .filter((name) => files.has(manifestPath(name)))
    .map((name) => ({ name, timeMs: parseTimeFromName(name) }))
    .sort((a, b) => b.timeMs - a.timeMs)
    .map(({ name }) => name);
  const { db: fullNames = [], inc: incrementNames = [] } = Object.groupBy(
    names,
    (name) => parseBackupFileName(name)?.kind ?? 'db',
  );
  const lastOfEachPrefix = [fullNames, incrementNames].flatMap((namesOfKind) =>
    [...Map.groupBy(namesOfKind, (name) => parseBackupFileName(name)?.cluster).values()].flatMap(
      ([newestName]) => newestName ?? [],
    ),
  );
  const namesByPriority = new Set([...lastOfEachPrefix, ...incrementNames.slice(0, maxIncrements), ...fullNames]);
  const selectedNames = new Set([...namesByPriority].slice(0, maxAnsweredBackups));
  return new Map([...files].filter(([name]) => selectedNames.has(snapshotNameOf(name))));
}
