import { rm } from 'node:fs/promises';
import { exitCode, Failure } from '../../../../core/failure.ts';
import { isTaken } from '../../../../core/files/name-once.ts';
import type { PartFile } from '../../../../core/files/part-file.ts';
import { openFile } from '../../../../core/files/source.ts';
import { readBlocks } from '../../../../core/protocol/block-reader.ts';
import { decodeJson } from '../../../../core/protocol/decode.ts';
import { snapshotSource, type SnapshotSource, type StreamEnd } from '../../../../core/protocol/messages.ts';
import { allowDamagedQuery, compressionQuery, path, snapshotSourceHeader } from '../../../../core/protocol/paths.ts';
import { shell } from '../../../../core/shell.ts';
import { checkPages, type PagesVerdict } from '../../../../core/snapshot/file/check-pages.ts';
import { SnapshotHash, type FileHashes } from '../../../../core/snapshot/file/checksum.ts';
import { memberDamaged } from '../../../../core/snapshot/file/member-damaged.ts';
import { readSummary, type SnapshotSummary } from '../../../../core/snapshot/file/summary.ts';
import {
  manifestPath,
  readManifest,
  writeManifest,
  type SnapshotManifest,
} from '../../../../core/snapshot/manifest.ts';
import { assertConfirmed, assertWhole, manifestOf } from '../../../../core/snapshot/taken.ts';
import { openWideSession, type NodeView, type Reach } from '../../../connect/agent/reach.ts';
import type { Progress } from '../../../report/progress.ts';
import { createPartFile } from '../../../snapshot-source/create-part-file.ts';

export interface SaveOptions {
  readonly reach: Reach;
  readonly node: NodeView;
  /** Where it goes. The manifest goes beside it. */
  readonly file: string;
  readonly replace: boolean;
  /** Its etcd does not run, or has no quorum and leaves out the end of its log: an agent's own takes the snapshot, of a copy of the data. */
  readonly ofCopy?: boolean;
  /** Keeps the file of a damaged database, without a manifest. The save still fails, with exit code 3. */
  readonly allowDamaged?: boolean;
  /** Why the member is not known to be of the cluster: the manifest says so. */
  readonly outside?: Promise<string | undefined> | undefined;
  readonly signal: AbortSignal;
  readonly progress: Pick<Progress, 'state' | 'bytes'>;
}

export interface Saved {
  readonly file: string;
  readonly manifest: SnapshotManifest;
  readonly summary: SnapshotSummary;
}

/**
 * Saves the database of the member on `node` into a file. The file gets its name only when every byte has arrived, etcd's checksum matches, every page
 * is sound, and it has the revision that the member confirmed. Otherwise nothing is left.
 * @throws {Failure} `member-damaged`, `snapshot-behind`, and what the link and the file system throw.
 */
export async function saveSnapshot(options: SaveOptions): Promise<Saved> {
  const { reach, node, file, replace, ofCopy = false, allowDamaged = false, progress, signal } = options;
  if (!replace) await refuseForeign(file);
  const time = new Date();
  const { session: opened, isNarrow, letIn } = await openWideSession(reach, node, signal);
  using session = opened;
  const compression = isNarrow ? 'zstd' : 'when-slow';
  const target = ofCopy ? path.snapshotOfStopped : path.snapshot;
  const query = `${compressionQuery}=${compression}${allowDamaged ? `&${allowDamagedQuery}=true` : ''}`;
  const { headers, bytes } = await session.stream(`${target}?${query}`, signal);
  const from = { what: 'the snapshot', node: node.name };
  const source = decodeJson(snapshotSource, String(headers[snapshotSourceHeader]), from);
  progress.state(savingText(reach, node, source));

  await using part = await createPartFile(file, { expectedBytes: source.dbSizeBytes, replace });
  const { hashes, end } = await receive(readBlocks(bytes, from), part, (savedBytes) =>
    progress.bytes(savedBytes, source.dbSizeBytes),
  );
  const verdict = await verdictOn(part.partPath, end, signal);
  const commit = async () => {
    await letIn;
    signal.throwIfAborted();
    // The manifest of a replaced file must never stand beside the new one, not even for a moment.
    await rm(manifestPath(file), { force: true });
    await part.commit({ replace });
  };
  if ('damage' in verdict) {
    if (!allowDamaged) throw memberDamaged(node.name, verdict.damage);
    await commit();
    throw savedDamaged(file, node.name, verdict.damage);
  }
  const { summary, unleased } = verdict;
  assertConfirmed(source, summary);
  const outside = await options.outside;
  const manifest = manifestOf({ source, hashes, summary, unleased, cluster: reach.cluster, time, outside });
  await commit();
  await writeManifest(file, manifest);
  return { file, manifest, summary };
}

function savedDamaged(file: string, node: string, damage: string): Failure {
  return new Failure({
    reason: 'member-damaged',
    what: `${file} was saved, but it is damaged and cannot be restored`,
    node,
    why: damage,
    next: `${shell`kubectl etcd snapshot verify ${file}`} lists the damage; kubectl etcd doctor shows how to repair the member`,
    exit: exitCode.degraded,
  });
}

/** `prod-eu1  saving from cp2 (follower)  revision 48120994` */
export function savingText({ cluster }: Reach, node: NodeView, { role, confirmedRevision }: SnapshotSource): string {
  const revision = confirmedRevision === undefined ? '' : `  revision ${confirmedRevision}`;
  return `${cluster.name}  saving from ${node.name} (${role})${revision}`;
}

/** Before anything is fetched for it. @throws {Failure} as a plain one does when it is made; exit code 5. */
export async function requireFree(file: string, replace: boolean): Promise<void> {
  if (!replace) await refuseForeign(file);
  const part = await createPartFile(file, { expectedBytes: 0, replace });
  await part[Symbol.asyncDispose]();
}

/**
 * What lies where the manifest goes, and is none, is somebody's own file: `snapshot save package` is not to cost a package.json.
 * @throws {Failure} `file-exists`, exit code 5.
 */
async function refuseForeign(file: string): Promise<void> {
  try {
    await readManifest(file);
  } catch (cause) {
    // What is wrong with the path itself is said when the file is made.
    if (!(await isTaken(manifestPath(file)).catch(() => false))) return;
    throw new Failure({
      reason: 'file-exists',
      what: `${manifestPath(file)} exists, and is not a snapshot manifest`,
      why: 'the manifest would overwrite it',
      next: 'name another file, or overwrite both with --overwrite',
      exit: exitCode.refused,
      cause,
    });
  }
}

/** Writes what arrives and hashes it on the way: one pass, nothing held. */
async function receive(
  plain: AsyncGenerator<Buffer, StreamEnd, undefined>,
  part: PartFile,
  onBytes: (savedBytes: number) => void,
): Promise<{ readonly hashes: FileHashes; readonly end: StreamEnd }> {
  const hash = new SnapshotHash();
  let coming = plain.next();
  for (;;) {
    const { done, value } = await coming;
    if (done === true) {
      const hashes = hash.finish();
      assertWhole(hashes, value);
      return { hashes, end: value };
    }
    // The next block is received and decompressed, and this one written, by other threads while this one hashes.
    coming = plain.next();
    coming.catch(() => undefined);
    const written = part.write(value);
    hash.update(value);
    await written;
    onBytes(hash.sizeBytes);
  }
}

/** Checks the pages here if the agent has not: it may be an older one. */
async function verdictOn(partPath: string, { pages }: StreamEnd, signal: AbortSignal): Promise<PagesVerdict> {
  await using file = await openFile(partPath);
  if (pages === undefined) return await checkPages(file, signal);
  return 'damage' in pages ? pages : { ...pages, summary: await readSummary(file) };
}
