/** Routes that find backups on this node, and send one to the plugin. */
import { stat } from 'node:fs/promises';
import { posix } from 'node:path';
import { omitUndefined } from '../../../core/defined.ts';
import { advise, Failure, refusalFailure } from '../../../core/failure.ts';
import { tarBlockPadding, tarHeaderOf } from '../../../core/files/archive/write-tar.ts';
import { openFile, type RandomAccessSource } from '../../../core/files/source.ts';
import { decode } from '../../../core/protocol/decode.ts';
import {
  clusterQueryParam,
  foundBackupsPath,
  pathQueryParam,
  scopeQueryParam,
  type BackupDescription,
} from '../../../core/protocol/found-backups.ts';
import { absolutePath as hostPath } from '../../../core/protocol/values.ts';
import { manifestPath } from '../../../core/snapshot/manifest.ts';
import { describeDeltasAfter } from '../../../core/survey/names.ts';
import { sortedSegments } from '../../../core/wal/segments.ts';
import { findLockHolderPid } from '../../host/fs/lock-holder.ts';
import type { HostNode } from '../../host/fs/root.ts';
import type { Routes } from '../../serve/server.ts';
import { encodeAsBlockStream, readSourceInChunks, readFileInChunks } from '../file-blocks.ts';
import { BackupFinder, type FinderDependencies } from './finder.ts';
import type { BackupCandidate } from './search.ts';
import { candidateDatabasePath } from './node-files.ts';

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
