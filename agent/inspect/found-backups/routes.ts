/** Routes that find backups on this node, and send one to the plugin. */
import { stat } from 'node:fs/promises';
import { posix } from 'node:path';
import { isFolderAt } from '../../../core/base/files/file-kind.ts';
import { Deadline } from '../../../core/base/time/deadline.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { backupDiscoveryApi } from '../../../core/api/routes/node-files.ts';
import { advise, Failure, refusalFailure, catchFailure } from '../../../core/base/errors/failure.ts';
import { tarBlockPadding, tarHeaderOf } from '../../../core/base/files/archive/write-tar.ts';
import { openFile, type RandomAccessSource } from '../../../core/base/files/source.ts';
import type { FoundBackupsReply, SearchScope, SurveyedBackup } from '../../../core/base/protocol/found-backups.ts';
import type { EtcdSetup } from '../../../core/base/protocol/messages.ts';
import { SerialQueue } from '../../../core/base/async/serial-queue.ts';
import { manifestPath } from '../../../core/data/snapshot/manifest.ts';
import { choosePerCluster, likelyTimeMs } from '../../../core/backups/survey/choose.ts';
import { findMemberDatabase } from '../../../core/backups/survey/data-directory.ts';
import type { BackupFile } from '../../../core/backups/survey/examine-file.ts';
import { describeDeltasAfter, isCompanionFile } from '../../../core/backups/survey/names.ts';
import { BackupSurvey } from '../../../core/backups/survey/survey.ts';
import { sortedSegments } from '../../../core/data/wal/segments.ts';
import { findLockHolderPid } from '../../host/fs/lock-holder.ts';
import type { HostNode, HostFilesystem } from '../../host/fs/root.ts';
import { route, type Routes } from '../../../core/api/server/route.ts';
import { encodeAsBlockStream, readSourceInChunks, readFileInChunks } from '../file-blocks.ts';
import { candidateDatabasePath, openPlainDatabase, scratchIn, toBackupFiles } from './node-files.ts';
import { backupLocations } from './locations.ts';
import { type BackupCandidate, searchLocationsForBackups, type BackupSearchResult } from './search.ts';

export function backupDiscoveryRoutes(dependencies: FinderDependencies & HostNode): Routes {
  const { root, node } = dependencies;
  const finder = new BackupFinder(dependencies);
  const dropEmptyUids = (uids: readonly string[]) => uids.filter((uid) => uid !== '');
  return [
    route(backupDiscoveryApi.search, ({ query, signal }) =>
      finder.find(query.scope, { uids: dropEmptyUids(query.clusterUids), signal }),
    ),

    route(backupDiscoveryApi.searchFolder, ({ query, signal }) =>
      finder.findIn(query.path, { uids: dropEmptyUids(query.clusterUids), signal }),
    ),

    route(backupDiscoveryApi.describe, async ({ query }) => {
      const { kind, path, sizeBytes, modifiedAt } = await resolveBackupPath(query.path, dependencies);
      const manifest = kind === 'file' ? await root.readTextIfExists(manifestPath(path)) : undefined;
      const name = posix.basename(path);
      const siblingNames = await root.namesIn(posix.dirname(path)).catch(() => undefined);
      const unappliedDeltasNote = describeDeltasAfter(name, siblingNames ?? []);
      return { sizeBytes, modifiedAt, ...omitUndefined({ manifest, notApplied: unappliedDeltasNote }) };
    }),

    route(backupDiscoveryApi.read, async ({ query }) => {
      const { kind, path } = await resolveBackupPath(query.path, dependencies);
      if (kind !== 'file') return streamDataFolder(path, dependencies);
      return { headers: {}, bytes: encodeAsBlockStream(readFileInChunks(await root.localPath(path)), node) };
    }),
  ];
}

/** The reply that carries a `member` folder. It ends with a failure if the files change meanwhile. */
export function streamDataFolder(memberDir: string, host: HostNode) {
  return { headers: {}, bytes: encodeAsBlockStream(streamMemberArchive(memberDir, host), host.node) };
}

/** Accepts a file, a data directory, its `member` folder or its database. @throws {Failure} `snapshot-not-found`, `data-in-use`. */
async function resolveBackupPath(requestedPath: string, { root, node }: HostNode): Promise<BackupCandidate> {
  const path = (await root.canonical(requestedPath)).replace(/\/snap\/db$/, '');
  const folders = ['.', 'member', 'etcd/member'].map((subfolder) => posix.join(path, subfolder));
  for (const candidate of [
    { kind: 'file', path } as const,
    ...folders.map((folder) => ({ kind: 'data-directory', path: folder }) as const),
  ]) {
    const file = await root.localPath(candidateDatabasePath(candidate));
    const stats = await stat(file).catch(() => undefined);
    if (stats?.isFile() !== true) continue;
    if ((await findLockHolderPid(file, root)) !== undefined) {
      throw refusalFailure({
        reason: 'data-in-use',
        what: `cannot use ${requestedPath} as a backup: etcd is running on that data`,
        node,
        next: advise`take a snapshot instead: $ kubectl etcd snapshot save`,
      });
    }
    return { ...candidate, sizeBytes: stats.size, modifiedAt: stats.mtime.toISOString() };
  }
  throw new Failure({
    reason: 'snapshot-not-found',
    what: `cannot read ${requestedPath}`,
    why: 'there is no such file, and no folder with a backup',
    node,
    next: advise`on ${node}: $ ls -l ${posix.dirname(requestedPath)}`,
  });
}

/** A member's database and log, as a tar archive. */
async function* streamMemberArchive(memberDir: string, { root }: HostNode): AsyncGenerator<Buffer, void, undefined> {
  const segments = sortedSegments((await root.namesIn(posix.join(memberDir, 'wal'))) ?? []);
  await using files = new AsyncDisposableStack();
  const sources = new Map<string, RandomAccessSource>();
  for (const name of ['snap/db', ...segments.map(({ file }) => `wal/${file}`)]) {
    sources.set(name, files.use(await openFile(await root.localPath(posix.join(memberDir, name)))));
  }
  for (const [name, source] of sources) {
    yield tarHeaderOf({ path: `member/${name}`, mode: 0o600, sizeBytes: source.sizeBytes, modifiedAt: new Date(0) });
    yield* readSourceInChunks(source);
    yield tarBlockPadding(source.sizeBytes);
  }
  // Two empty blocks end an archive.
  yield Buffer.alloc(1024);
  for (const source of sources.values()) await source.assertUnchanged();
}

type EtcdLocation = Pick<EtcdSetup, 'host' | 'source' | 'dataDir'>;

interface FinderDependencies {
  readonly root: HostFilesystem;
  /** Where a compressed file is unpacked. */
  readonly stateDirectory: string;
  readonly etcd: { readonly find: () => Promise<{ readonly etcd: EtcdLocation }> };
}

interface SearchRequest {
  /** The clusters whose backups are wanted; empty if unknown. */
  readonly uids: readonly string[];
  readonly signal: AbortSignal;
}

const nodeTimeoutMs = 20_000;
/** A long timeout, because the user has asked for this folder explicitly. */
const folderTimeoutMs = 600_000;
/** The share of the time for identifying files. The rest is for verifying. */
const identifyTimeShare = 0.6;
/**
 * The maximum number of backups to report per category, such as damaged or older. With one overall limit, a job that
 * has been writing broken files for a week would hide the last good backup.
 */
const maxBackupsPerCategory = 20;

/** Finds the backups that people have left on this node. Changes nothing. */
class BackupFinder {
  readonly #dependencies: FinderDependencies;
  readonly #queue = new SerialQueue();
  /** Caches the last complete result, because `doctor --fix` repeats the search several times. */
  #lastSurvey: { readonly files: string; readonly backups: readonly SurveyedBackup[] } | undefined;

  constructor(dependencies: FinderDependencies) {
    this.#dependencies = dependencies;
  }

  /** Searches the usual places, and verifies the best backup of each cluster. Takes at most 25 s. */
  find(scope: SearchScope, request: SearchRequest): Promise<FoundBackupsReply> {
    return this.#queue.run(async () => {
      const { etcd, ownMember } = await this.#findLocalMember();
      const filter = scope === 'set-aside' ? { isCandidate: () => false } : {};
      const searchResult = await searchLocationsForBackups(backupLocations(etcd, scope), {
        root: this.#dependencies.root.cached(),
        ownMember,
        ...filter,
      });
      return await this.#buildReply(searchResult, { etcd, timeoutMs: nodeTimeoutMs, ...request });
    });
  }

  /**
   * Like `find`, but searches one folder. Returns no backups if the path is a file or a data directory, since such a
   * path already identifies a single backup.
   */
  async findIn(folder: string, request: SearchRequest): Promise<FoundBackupsReply> {
    const { root } = this.#dependencies;
    const isFolder = await isFolderAt(await root.localPath(folder));
    if (!isFolder || (await findMemberDatabase((path) => root.localPath(posix.join(folder, path)))) !== undefined) {
      return { backups: [] };
    }
    const isCandidate = (path: string) => !isCompanionFile(path);
    const options = { root, ownMember: undefined, isCandidate, timeoutMs: 30_000 };
    const searchResult = await searchLocationsForBackups([{ folder, depth: 8 }], options);
    return await this.#buildReply(searchResult, {
      ...(await this.#findLocalMember()),
      timeoutMs: folderTimeoutMs,
      ...request,
    });
  }

  async #findLocalMember(): Promise<{
    readonly etcd: EtcdLocation | undefined;
    readonly ownMember: string | undefined;
  }> {
    const etcdConfig = await catchFailure(this.#dependencies.etcd.find());
    const etcd = etcdConfig instanceof Failure ? undefined : etcdConfig.etcd;
    return { etcd, ownMember: etcd && (await this.#dependencies.root.canonical(posix.join(etcd.dataDir, 'member'))) };
  }

  async #buildReply(
    { candidates, stoppedAt }: BackupSearchResult,
    {
      etcd,
      timeoutMs,
      ...request
    }: SearchRequest & { readonly etcd: EtcdLocation | undefined; readonly timeoutMs: number },
  ): Promise<FoundBackupsReply> {
    const { root } = this.#dependencies;
    const etcdUid = etcd && (await root.stat(etcd.dataDir).catch(() => undefined))?.uid;
    const files = await toBackupFiles(candidates, new Set([0, process.getuid?.() ?? 0, etcdUid ?? 0]), root);
    const allBackups = await this.#surveyFiles(files, timeoutMs, request);
    const backups = selectRelevantBackups(allBackups);
    return { backups, notListed: allBackups.length - backups.length, ...omitUndefined({ stoppedAt }) };
  }

  async #surveyFiles(
    files: readonly BackupFile[],
    timeoutMs: number,
    { uids, signal: callerSignal }: SearchRequest,
  ): Promise<readonly SurveyedBackup[]> {
    const cacheKey = JSON.stringify(files);
    if (this.#lastSurvey?.files === cacheKey) return this.#lastSurvey.backups;
    using deadline = new Deadline(timeoutMs, callerSignal);
    const { signal } = deadline;
    const dependencies = { ...this.#dependencies, openScratch: scratchIn(this.#dependencies.stateDirectory), signal };
    using identifyDeadline = new Deadline(timeoutMs * identifyTimeShare, signal);
    const survey = await BackupSurvey.create(files, {
      ...dependencies,
      identities: [],
      stopExamining: identifyDeadline.signal,
    });
    // Verify the best backup of every cluster. The plugin chooses the cluster later, once it has the results from all
    // nodes.
    await survey.settle({
      choose: (backups) => Promise.resolve(choosePerCluster(backups)),
      wantedUids: () => uids,
      open: async (backup) => ({ source: await openPlainDatabase(backup, dependencies) }),
    });
    const { backups } = survey;
    const isComplete = backups.every(({ verdict }) => verdict.state !== 'unverified' || verdict.isNotChosen === true);
    if (isComplete && !signal.aborted) this.#lastSurvey = { files: cacheKey, backups };
    return backups;
  }
}

/**
 * Trims the list of backups, and sorts it newest first. Keeps the backups that the plugin needs in order to make the
 * same choice as this node.
 */
function selectRelevantBackups(backups: readonly SurveyedBackup[]): SurveyedBackup[] {
  const decisiveBackups = new Set(
    choosePerCluster(backups).flatMap(({ dependsOn, abandoned }) => [...dependsOn, ...abandoned.slice(0, 1)]),
  );
  const categoryOf = (backup: SurveyedBackup) => {
    if (decisiveBackups.has(backup) || backup.verdict.state === 'intact') return 'decisive';
    if (backup.kind === 'data-directory') return backup.kind;
    if (backup.verdict.state === 'damaged') return 'damaged';
    return backup.identity === undefined ? 'unknown' : 'older';
  };
  const sorted = backups.toSorted((a, b) => likelyTimeMs(b) - likelyTimeMs(a));
  const selectedBackups = new Set(
    [...Map.groupBy(sorted, categoryOf).values()].flatMap((group) => group.slice(0, maxBackupsPerCategory)),
  );
  return sorted.filter((backup) => selectedBackups.has(backup));
}
