import { randomUUID } from 'node:crypto';
import { mkdir, rm, statfs } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { type CompactCopyFacts, SnapshotCompactor } from '../../../core/backups/compact.ts';
import { type SnapshotExamination, examineSnapshot } from '../../../core/backups/examine.ts';
import type { FetchProgress, FetchRequest } from '../../../core/backups/fetch-messages.ts';
import type { fetchApi } from '../../../core/api/routes/fetch.ts';
import { Failure, messageOf, refusalFailure } from '../../../core/base/errors/failure.ts';
import { requireFreeSpace, getFreeDiskSpace, reservedBytes } from '../../../core/base/files/free-space.ts';
import { openFile } from '../../../core/base/files/source.ts';
import { SortedKeys } from '../../../core/data/keyspace/sorted-keys.ts';
import { once } from '../../../core/base/async/once.ts';
import { readFileWithReusedBuffer } from '../../../core/base/protocol/block-buffers.ts';
import { readBlocks } from '../../../core/base/protocol/block-reader.ts';
import { buildMergedManifest } from '../../../core/data/snapshot/increment/chain.ts';
import type { EndpointRequest } from '../../../core/api/server/route.ts';
import type { BackupService } from '../backup-service.ts';
import { downloadBackup, uncompressedSizeOf } from './download.ts';

/** Relative to the state directory. */
export const fetchedBackupsFolder = 'fetched';

type RequestWithBackup = Pick<EndpointRequest<typeof fetchApi.keys>, 'query' | 'bytes'>;

/** A backup that this node has fetched, decrypted and checked. */
export interface FetchedBackup extends AsyncDisposable {
  readonly id: string;
  /** The backup, or its compact copy once that is made. */
  readonly database: { readonly file: string; readonly sha256: string };
  readonly facts: SnapshotExamination;
  readonly keys: SortedKeys;
  /** Set if the request said `mayCompact`, and a compact copy is worthwhile. See `fetchApi.compact`. */
  readonly compact: (() => Promise<CompactCopyFacts>) | undefined;
}

/** Holds decrypted backups in private folders, each until its request ends. File keys stay in memory. */
export class FetchedBackupCache {
  readonly #backups: BackupService;
  readonly #folder: string;
  readonly #backupsById = new Map<string, FetchedBackup>();

  constructor(backups: BackupService) {
    this.#backups = backups;
    this.#folder = join(backups.dependencies.stateDirectory, fetchedBackupsFolder);
  }

  /** Deletes what a killed agent left behind. Never fails. */
  readonly sweep = once(() =>
    rm(this.#folder, { recursive: true, force: true }).catch((error: unknown) =>
      this.#backups.dependencies.log(`a decrypted backup may remain: ${messageOf(error)}`),
    ),
  );

  /** Creates a folder that is deleted when `cleanup` is disposed. @throws {Failure} `disk-full`. */
  async newFolder(requiredBytes: number, cleanup: AsyncDisposableStack): Promise<string> {
    const { node, dependencies } = this.#backups;
    const { stateDirectory } = dependencies;
    await this.sweep();
    const leaveFreeBytes = reservedBytes(await statfs(stateDirectory));
    requireFreeSpace(await getFreeDiskSpace(stateDirectory), { bytes: requiredBytes, leaveFreeBytes }, (why) =>
      refusalFailure({ reason: 'disk-full', what: `not enough space for the backup in ${stateDirectory}`, node, why }),
    );
    const folder = join(this.#folder, randomUUID());
    await mkdir(folder, { recursive: true, mode: 0o700 });
    cleanup.defer(() => rm(folder, { recursive: true, force: true }));
    return folder;
  }

  /** @throws {Failure} `disk-full`, `snapshot-not-sound`; the errors of `downloadBackup`. */
  async fetch(
    request: FetchRequest,
    emit: (event: FetchProgress) => void,
    signal: AbortSignal,
  ): Promise<FetchedBackup> {
    const { links, moreCopies } = request;
    const isChain = links.length > 1;
    await using cleanup = new AsyncDisposableStack();
    const folder = await this.newFolder(uncompressedSizeOf(links) * Math.max(isChain ? 2 : 1, 1 + moreCopies), cleanup);
    const { file, hashes } = await downloadBackup(request, { backups: this.#backups, folder, emit, signal });
    const keys = cleanup.use(new SortedKeys(folder));
    const compactor = request.mayCompact === true ? new SnapshotCompactor() : undefined;
    await using source = await openFile(file);
    const examination = await examineSnapshot({
      source,
      hashes,
      keys,
      signal,
      title: (links.at(-1) ?? links[0]).name,
      manifest: isChain ? buildMergedManifest(request.manifest, hashes, request.cut) : request.manifest,
      onRevision: compactor && ((revision) => compactor.add(revision)),
      onProgress: (doneBytes, totalBytes) => emit({ event: 'progress', part: 'verify', doneBytes, totalBytes }),
    });
    const database = { file, sha256: examination.sha256 };
    const replaceWithCopy = async (copier: SnapshotCompactor) => {
      await using original = await openFile(file);
      const copyFile = join(folder, 'compact.db');
      const copyFacts = await copier.compact({ source: original, original: examination, file: copyFile, signal });
      Object.assign(database, { file: copyFile, sha256: copyFacts.sha256 });
      // Free the space now, so that the plan never needs more of it than without a copy.
      await rm(file);
      return copyFacts;
    };
    const id = basename(folder);
    cleanup.defer(() => void this.#backupsById.delete(id));
    const resources = cleanup.move();
    const backup = {
      id,
      database,
      facts: examination,
      keys,
      compact: compactor?.isWorthwhile(examination) === true ? once(() => replaceWithCopy(compactor)) : undefined,
      [Symbol.asyncDispose]: () => resources.disposeAsync(),
    };
    this.#backupsById.set(id, backup);
    return backup;
  }

  /** @throws {Failure} `link-lost` if the request that fetched the backup has ended. */
  getForRequest({ query }: RequestWithBackup): FetchedBackup {
    const backup = this.#backupsById.get(query.fetchedId ?? '');
    if (backup !== undefined) return backup;
    throw new Failure({
      reason: 'link-lost',
      what: 'the fetched backup is no longer on this node',
      node: this.#backups.node,
      next: 'run the command again',
    });
  }

  /**
   * Streams the database that a request uploads, or else the fetched backup that it names. A fetched backup is deleted
   * once it has been read.
   */
  async *databaseOf(request: RequestWithBackup): AsyncGenerator<Buffer, void, undefined> {
    if (request.query.fetchedId !== undefined) {
      await using backup = this.getForRequest(request);
      yield* readFileWithReusedBuffer(backup.database.file);
    } else yield* readBlocks(request.bytes(), { what: 'the snapshot', node: this.#backups.node });
  }
}
