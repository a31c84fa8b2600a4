/** Routes that find backups on this node, and send one to the plugin. */
import { stat } from 'node:fs/promises';
import { posix } from 'node:path';
import { omitUndefined } from '../../../core/defined.ts';
import { advise, Failure, refusalFailure, catchFailure } from '../../../core/failure.ts';
import { tarBlockPadding, tarHeaderOf } from '../../../core/files/archive/write-tar.ts';
import { openFile, type RandomAccessSource } from '../../../core/files/source.ts';
import { decode } from '../../../core/protocol/decode.ts';
import {
  clusterQueryParam,
  foundBackupsPath,
  pathQueryParam,
  scopeQueryParam,
  type BackupDescription,
  type FoundBackupsReply,
  type SearchScope,
  type SurveyedBackup,
} from '../../../core/protocol/found-backups.ts';
import type { EtcdSetup } from '../../../core/protocol/messages.ts';
import { absolutePath as hostPath } from '../../../core/protocol/values.ts';
import { SerialQueue } from '../../../core/serial-queue.ts';
import { manifestPath } from '../../../core/snapshot/manifest.ts';
import { choosePerCluster, likelyTimeMs } from '../../../core/survey/choose.ts';
import { findMemberDatabase } from '../../../core/survey/data-directory.ts';
import { notChosen, type BackupFile } from '../../../core/survey/examine-file.ts';
import { describeDeltasAfter, isCompanionFile } from '../../../core/survey/names.ts';
import { BackupSurvey } from '../../../core/survey/survey.ts';
import { sortedSegments } from '../../../core/wal/segments.ts';
import { findLockHolderPid } from '../../host/fs/lock-holder.ts';
import type { HostNode, HostFilesystem } from '../../host/fs/root.ts';
import type { Routes } from '../../serve/server.ts';
import { encodeAsBlockStream, readSourceInChunks, readFileInChunks } from '../file-blocks.ts';
import { candidateDatabasePath, openPlainDatabase, scratchIn, toBackupFiles } from './node-files.ts';
import { backupLocations } from './places.ts';
import { type BackupCandidate, searchLocationsForBackups, type BackupSearchResult } from './search.ts';

export function backupDiscoveryRoutes(parts: FinderDependencies & HostNode): Routes {
  const { root, node } = parts;
  const finder = new BackupFinder(parts);
  const pathIn = (query: URLSearchParams) => decode(hostPath, query.get(pathQueryParam), { what: 'the path', node });
  const uidsIn = (query: URLSearchParams) => query.getAll(clusterQueryParam).filter((uid) => uid !== '');
  const wanted = (query: URLSearchParams) => backupAt(pathIn(query), parts);
  return {
    [foundBackupsPath.search]: async ({ query, signal }) => ({
      json: await finder.find(query.get(scopeQueryParam) === 'set-aside' ? 'set-aside' : 'everywhere', {
        uids: uidsIn(query),
        signal,
      }),
    }),

    [foundBackupsPath.folder]: async ({ query, signal }) => ({
      json: await finder.findIn(pathIn(query), { uids: uidsIn(query), signal }),
    }),

    [foundBackupsPath.describe]: async ({ query }) => {
      const { kind, path, sizeBytes, modifiedAt } = await wanted(query);
      const manifest = kind === 'file' ? await root.readTextIfThere(manifestPath(path)) : undefined;
      const name = posix.basename(path);
      const beside = await root.namesIn(posix.dirname(path)).catch(() => undefined);
      const notApplied = describeDeltasAfter(name, beside ?? []);
      const json: BackupDescription = { sizeBytes, modifiedAt, ...omitUndefined({ manifest, notApplied }) };
      return { json };
    },

    [foundBackupsPath.read]: async ({ query }) => {
      const { kind, path } = await wanted(query);
      const pieces = kind === 'file' ? readFileInChunks(await root.here(path)) : archiveOf(path, parts);
      return { headers: {}, bytes: encodeAsBlockStream(pieces, node) };
    },
  };
}

/** Accepts a file, a data directory, its `member` folder or its database. @throws {Failure} `snapshot-not-found`, `data-in-use`. */
async function backupAt(given: string, { root, node }: HostNode): Promise<BackupCandidate> {
  const path = (await root.canonical(given)).replace(/\/snap\/db$/, '');
  const folders = ['.', 'member', 'etcd/member'].map((below) => posix.join(path, below));
  for (const candidate of [
    { kind: 'file', path } as const,
    ...folders.map((folder) => ({ kind: 'data-directory', path: folder }) as const),
  ]) {
    const file = await root.here(candidateDatabasePath(candidate));
    const found = await stat(file).catch(() => undefined);
    if (found?.isFile() !== true) continue;
    if ((await findLockHolderPid(file, root)) !== undefined)
      throw refusalFailure({
        reason: 'data-in-use',
        what: `cannot use ${given} as a backup: etcd is running on that data`,
        node,
        next: advise`take a snapshot instead: $ kubectl etcd snapshot save`,
      });
    return { ...candidate, sizeBytes: found.size, modifiedAt: found.mtime.toISOString() };
  }
  throw new Failure({
    reason: 'snapshot-not-found',
    what: `cannot read ${given}`,
    why: 'there is no such file, and no folder with a backup',
    node,
    next: advise`on ${node}: $ ls -l ${posix.dirname(given)}`,
  });
}

/** A member's database and log, as a tar archive. */
async function* archiveOf(member: string, { root }: HostNode): AsyncGenerator<Buffer, void, undefined> {
  const segments = sortedSegments((await root.namesIn(posix.join(member, 'wal'))) ?? []);
  await using files = new AsyncDisposableStack();
  const sources = new Map<string, RandomAccessSource>();
  for (const name of ['snap/db', ...segments.map(({ file }) => `wal/${file}`)])
    sources.set(name, files.use(await openFile(await root.here(posix.join(member, name)))));
  for (const [name, source] of sources) {
    yield tarHeaderOf({ path: `member/${name}`, mode: 0o600, sizeBytes: source.sizeBytes, modifiedAt: new Date(0) });
    yield* readSourceInChunks(source);
    yield tarBlockPadding(source.sizeBytes);
  }
  // Two empty blocks end an archive.
  yield Buffer.alloc(1024);
  for (const source of sources.values()) await source.assertUnchanged();
}

type Etcd = Pick<EtcdSetup, 'host' | 'source' | 'dataDir'>;

interface FinderDependencies {
  readonly root: HostFilesystem;
  /** Where a compressed file is unpacked. */
  readonly stateDirectory: string;
  readonly etcd: { readonly find: () => Promise<{ readonly etcd: Etcd }> };
}

interface SearchRequest {
  /** The clusters whose backups are wanted; empty if unknown. */
  readonly uids: readonly string[];
  readonly signal: AbortSignal;
}

const nodeWithinMs = 20_000;
/** The user has named the folder, and is waiting for nothing else. */
const folderWithinMs = 600_000;
/** The share of the time for identifying files. The rest is for verifying. */
const examiningShare = 0.6;
/** For each kind. Otherwise a job that has been writing broken files for a week would hide the last good one. */
const mostOfAKind = 20;

/** Finds the backups that people have left on this node. Changes nothing. */
class BackupFinder {
  readonly #parts: FinderDependencies;
  readonly #queue = new SerialQueue();
  /** The last complete survey, because `doctor --fix` asks several times. */
  #last: { readonly files: string; readonly backups: readonly SurveyedBackup[] } | undefined;

  constructor(parts: FinderDependencies) {
    this.#parts = parts;
  }

  /** Searches the usual places, and verifies the best backup of each cluster. Takes at most 25 s. */
  find(scope: SearchScope, request: SearchRequest): Promise<FoundBackupsReply> {
    return this.#queue.run(async () => {
      const { etcd, ownMember } = await this.#member();
      const only = scope === 'set-aside' ? { isCandidate: () => false } : {};
      const found = await searchLocationsForBackups(backupLocations(etcd, scope), {
        root: this.#parts.root.cached(),
        ownMember,
        ...only,
      });
      return await this.#reply(found, { etcd, withinMs: nodeWithinMs, ...request });
    });
  }

  /** The same for one folder. Finds nothing in a file or a data directory, where there is nothing to choose. */
  async findIn(folder: string, request: SearchRequest): Promise<FoundBackupsReply> {
    const { root } = this.#parts;
    const isFolder = (await stat(await root.here(folder)).catch(() => undefined))?.isDirectory() === true;
    if (!isFolder || (await findMemberDatabase((path) => root.here(posix.join(folder, path)))) !== undefined)
      return { backups: [] };
    const isCandidate = (path: string) => !isCompanionFile(path);
    const options = { root, ownMember: undefined, isCandidate, withinMs: 30_000 };
    const found = await searchLocationsForBackups([{ folder, depth: 8 }], options);
    return await this.#reply(found, { ...(await this.#member()), withinMs: folderWithinMs, ...request });
  }

  async #member(): Promise<{ readonly etcd: Etcd | undefined; readonly ownMember: string | undefined }> {
    const found = await catchFailure(this.#parts.etcd.find());
    const etcd = found instanceof Failure ? undefined : found.etcd;
    return { etcd, ownMember: etcd && (await this.#parts.root.canonical(posix.join(etcd.dataDir, 'member'))) };
  }

  async #reply(
    { candidates, stoppedAt }: BackupSearchResult,
    { etcd, withinMs, ...request }: SearchRequest & { readonly etcd: Etcd | undefined; readonly withinMs: number },
  ): Promise<FoundBackupsReply> {
    const { root } = this.#parts;
    const etcdUser = etcd && (await stat(await root.here(etcd.dataDir)).catch(() => undefined))?.uid;
    const files = await toBackupFiles(candidates, new Set([0, process.getuid?.() ?? 0, etcdUser ?? 0]), root);
    const all = await this.#survey(files, withinMs, request);
    const backups = mostRelevant(all);
    return { backups, notListed: all.length - backups.length, ...omitUndefined({ stoppedAt }) };
  }

  async #survey(
    files: readonly BackupFile[],
    withinMs: number,
    { uids, signal: asked }: SearchRequest,
  ): Promise<readonly SurveyedBackup[]> {
    const key = JSON.stringify(files);
    if (this.#last?.files === key) return this.#last.backups;
    const timeIsUp = AbortSignal.timeout(withinMs);
    const signal = AbortSignal.any([asked, timeIsUp]);
    const parts = { ...this.#parts, openScratch: scratchIn(this.#parts.stateDirectory), signal };
    const stopExamining = AbortSignal.timeout(withinMs * examiningShare);
    const survey = await BackupSurvey.of(files, { ...parts, identities: [], stopExamining });
    // The plugin decides between clusters, once it has heard from all nodes.
    await survey.settle({
      choose: (backups) => Promise.resolve(choosePerCluster(backups)),
      wantedUids: () => uids,
      open: async (backup) => ({ source: await openPlainDatabase(backup, parts) }),
    });
    const { backups } = survey;
    const isComplete = backups.every(({ verdict }) => verdict.state !== 'unverified' || verdict.why === notChosen);
    if (isComplete && !asked.aborted && !timeIsUp.aborted) this.#last = { files: key, backups };
    return backups;
  }
}

/** Newest first. Keeps what the plugin needs to reach the same choice. */
function mostRelevant(backups: readonly SurveyedBackup[]): SurveyedBackup[] {
  const decisive = new Set(
    choosePerCluster(backups).flatMap(({ dependsOn, abandoned }) => [...dependsOn, ...abandoned.slice(0, 1)]),
  );
  const kindOf = (backup: SurveyedBackup) => {
    if (decisive.has(backup) || backup.verdict.state === 'intact') return 'decisive';
    if (backup.kind === 'data-directory') return backup.kind;
    return backup.verdict.state === 'damaged' ? 'damaged' : backup.identity === undefined ? 'unknown' : 'older';
  };
  const sorted = backups.toSorted((one, other) => likelyTimeMs(other) - likelyTimeMs(one));
  const kept = new Set([...Map.groupBy(sorted, kindOf).values()].flatMap((group) => group.slice(0, mostOfAKind)));
  return sorted.filter((backup) => kept.has(backup));
}
