import { rm } from 'node:fs/promises';
import { checkPages, type PageCheckResult } from '../../../core/data/database/check-pages.ts';
import { SnapshotHasher, type FileHashes } from '../../../core/data/database/checksum.ts';
import { memberDamagedFailure } from '../../../core/data/database/member-damaged.ts';
import { readSummary, type SnapshotSummary } from '../../../core/data/database/summary.ts';
import { agentApi } from '../../../core/api/routes/agent.ts';
import { advise, exitCode, Failure, refusalFailure } from '../../../core/base/errors/failure.ts';
import { isNameTaken } from '../../../core/base/files/rename-without-overwrite.ts';
import { openFile } from '../../../core/base/files/source.ts';
import { readBlocks } from '../../../core/base/protocol/block-reader.ts';
import { decodeJson } from '../../../core/base/protocol/decode.ts';
import { snapshotSource, type SnapshotSource, type BlockStreamTrailer } from '../../../core/base/protocol/messages.ts';
import { snapshotSourceHeader } from '../../../core/base/protocol/paths.ts';
import {
  manifestPath,
  readManifest,
  writeManifest,
  type SnapshotManifest,
} from '../../../core/data/snapshot/manifest.ts';
import {
  assertHasConfirmedRevision,
  assertCompleteSnapshot,
  buildSnapshotManifest,
} from '../../../core/data/snapshot/new-snapshot.ts';
import { type AtomicFileWriter } from '../../../core/base/files/durable.ts';
import {
  openBulkTransferSession,
  type ClusterNodeInfo,
  type ClusterConnection,
} from '../../connect/agent/connection.ts';
import type { Progress } from '../../report/progress.ts';
import { createPartFile } from '../../snapshot-files/create-part-file.ts';
import type { NodeCall } from '../../transfer/download-to-node.ts';

export interface SaveOptions extends Omit<NodeCall, 'progress'> {
  /** The destination. The manifest is written next to it. */
  readonly file: string;
  readonly replace: boolean;
  /** Writes no manifest, and leaves a file of that name alone. */
  readonly withoutManifest?: boolean;
  /** See `createPartFile`. */
  readonly supersedes?: boolean;
  /**
   * If true, a temporary etcd takes the snapshot from a copy of the data. Use this if the member is stopped, or if it
   * lacks quorum, in which case its own snapshot would omit the last log entries.
   */
  readonly fromDataCopy?: boolean;
  /** Keeps the file of a damaged database, without a manifest. The save still fails, with exit code 3. */
  readonly allowDamaged?: boolean;
  /** Why the member may not belong to the cluster, if there is any doubt. Recorded in the manifest. */
  readonly outside?: Promise<string | undefined> | undefined;
  readonly progress: Pick<Progress, 'state' | 'bytes'>;
}

export interface SaveResult {
  readonly file: string;
  readonly manifest: SnapshotManifest;
  readonly summary: SnapshotSummary;
}

/**
 * Saves the database of the member on `node` to a file. The file gets its final name only after the download is
 * complete, etcd's checksum matches, every page is valid, and the snapshot includes the revision that the cluster
 * confirmed. Otherwise no file is left behind.
 * @throws {Failure} `member-damaged`, `snapshot-behind`; connection and file system failures.
 */
export async function saveSnapshot(options: SaveOptions): Promise<SaveResult> {
  const { connection, node, file, replace, fromDataCopy = false, allowDamaged = false, progress, signal } = options;
  if (!replace) await assertNoForeignManifest(file);
  const {
    session: openedSession,
    isThroughApiServer,
    authorization,
  } = await openBulkTransferSession(connection, node, signal);
  using session = openedSession;
  const compression = isThroughApiServer ? 'zstd' : 'when-slow';
  const endpoint = fromDataCopy ? agentApi.snapshotOfStopped : agentApi.snapshot;
  const request = endpoint.request({ query: { compression, allowDamaged: allowDamaged ? true : undefined } });
  const { headers, bytes } = await session.stream(request, signal);
  const errorContext = { what: 'the snapshot', node: node.name };
  const source = decodeJson(snapshotSource, String(headers[snapshotSourceHeader]), errorContext);
  progress.state(formatSaveHeading(connection, node, source));

  await using partFile = await createPartFile(file, { ...options, expectedBytes: source.dbSizeBytes });
  const {
    hashes,
    time,
    end: trailer,
  } = await receiveSnapshot(readBlocks(bytes, errorContext), partFile, (savedBytes) =>
    progress.bytes(savedBytes, source.dbSizeBytes),
  );
  const pageCheck = await pageCheckResultOf(partFile.partPath, trailer, signal);
  const commit = async () => {
    await authorization;
    signal.throwIfAborted();
    // Delete the old manifest first, so that it never appears to describe the new file.
    if (options.withoutManifest !== true) await rm(manifestPath(file), { force: true });
    await partFile.commit({ replace });
  };
  if ('damage' in pageCheck) {
    if (!allowDamaged) throw memberDamagedFailure(node.name, pageCheck.damage);
    await commit();
    throw savedDamagedFailure(file, node.name, pageCheck.damage);
  }
  const { summary, unleased } = pageCheck;
  assertHasConfirmedRevision(source, summary);
  const whyOutsideCluster = await options.outside;
  const manifest = buildSnapshotManifest({
    source,
    hashes,
    summary,
    unleased,
    cluster: connection.cluster,
    time,
    outside: whyOutsideCluster,
  });
  await commit();
  if (options.withoutManifest !== true) await writeManifest(file, manifest);
  return { file, manifest, summary };
}

function savedDamagedFailure(file: string, node: string, damage: string): Failure {
  return new Failure({
    reason: 'member-damaged',
    what: `${file} was saved, but it is damaged and cannot be restored`,
    node,
    why: damage,
    next: advise`list the damage: $ kubectl etcd snapshot verify ${file}; see how to repair the member: $ kubectl etcd doctor`,
    exit: exitCode.degraded,
  });
}

/** Returns the heading of a save, such as `prod-eu1  saving from cp2 (follower)  revision 48120994`. */
export function formatSaveHeading(
  { cluster }: ClusterConnection,
  node: ClusterNodeInfo,
  { role, confirmedRevision }: SnapshotSource,
): string {
  const revision = confirmedRevision === undefined ? '' : `  revision ${confirmedRevision}`;
  return `${cluster.name}  saving from ${node.name} (${role})${revision}`;
}

/**
 * Checks before downloading that the file can be created.
 * @throws {Failure} any error from `createPartFile`; exit code 5.
 */
export async function requireUnusedPath(file: string, replace: boolean): Promise<void> {
  if (!replace) await assertNoForeignManifest(file);
  const partFile = await createPartFile(file, { expectedBytes: 0, replace });
  await partFile[Symbol.asyncDispose]();
}

/**
 * Refuses to overwrite an unrelated file at the manifest's path: `snapshot save package` must not destroy package.json.
 * @throws {Failure} `file-exists`, exit code 5.
 */
async function assertNoForeignManifest(file: string): Promise<void> {
  try {
    await readManifest(file);
  } catch (cause) {
    // Other path errors are reported when the file is created.
    if (!(await isNameTaken(manifestPath(file)).catch(() => false))) return;
    throw refusalFailure({
      reason: 'file-exists',
      what: `${manifestPath(file)} exists, and is not a snapshot manifest`,
      why: "the new snapshot's manifest would overwrite that file",
      next: 'name another file, or overwrite both with --overwrite',
      cause,
    });
  }
}

/** Writes and hashes the stream in one pass, without buffering it. */
async function receiveSnapshot(
  blocks: AsyncGenerator<Buffer, BlockStreamTrailer, undefined>,
  partFile: AtomicFileWriter,
  onBytes: (savedBytes: number) => void,
): Promise<{ readonly hashes: FileHashes; readonly time: Date; readonly end: BlockStreamTrailer }> {
  const hasher = new SnapshotHasher();
  let nextBlock = blocks.next();
  await nextBlock;
  const time = new Date();
  for (;;) {
    const { done, value } = await nextBlock;
    if (done === true) {
      const hashes = hasher.finish();
      assertCompleteSnapshot(hashes, value);
      return { hashes, time, end: value };
    }
    // Other threads receive the next block and write this one while we hash.
    nextBlock = blocks.next();
    nextBlock.catch(() => undefined);
    const pendingWrite = partFile.write(value);
    hasher.update(value);
    await pendingWrite;
    onBytes(hasher.sizeBytes);
  }
}

/** Checks the pages locally if the node couldn't. */
async function pageCheckResultOf(
  partPath: string,
  { pages }: BlockStreamTrailer,
  signal: AbortSignal,
): Promise<PageCheckResult> {
  await using file = await openFile(partPath);
  if (pages === undefined) return await checkPages(file, signal);
  return 'damage' in pages ? pages : { ...pages, summary: await readSummary(file) };
}
