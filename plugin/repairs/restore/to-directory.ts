/** Verifies a snapshot, and writes one member's data directory from it on this machine. */
import { snapshotEtcdVersion } from '../../../core/backups/newer-etcd.ts';
import { missingChecksumText } from '../../../core/data/database/checksum.ts';
import { openDatabase } from '../../../core/data/database/open-database.ts';
import { kubeSystemKey } from '../../../core/data/keyspace/cluster-uid.ts';
import { readKey } from '../../../core/data/keyspace/keyspace.ts';
import type { SnapshotSummary } from '../../../core/data/database/summary.ts';
import { advise, nothingTouched, refusalFailure } from '../../../core/base/errors/failure.ts';
import { getFreeDiskSpace, requireFreeSpace } from '../../../core/base/files/free-space.ts';
import { openFile } from '../../../core/base/files/source.ts';
import { type MemberOptions, runBuiltInRestore } from '../../../core/cluster/restore/built-in-restore.ts';
import { manifestPath } from '../../../core/data/snapshot/manifest.ts';
import { isNoSnapshot, verifySnapshot } from '../../../core/data/snapshot/verify.ts';
import { etcdVersionHasBehavior, isNewerMinor, minorOf } from '../../../core/base/versions/etcd-versions.ts';
import type { Progress } from '../../report/progress.ts';
import { readOwnManifest } from '../../snapshot-files/own-manifest.ts';
import type { LocalSnapshot } from '../../snapshot-source/local-snapshot.ts';
import { createOutputDirectory } from './output-directory.ts';

export interface DataDirRequest extends MemberOptions {
  readonly dataDir: string;
  /** Undefined for the usual place in the data directory. */
  readonly walDir: string | undefined;
  readonly bumpRevision: number;
}

interface RestorableFile {
  readonly file: string;
  readonly summary: SnapshotSummary;
  /** The version whose layout to write. */
  readonly etcdVersion: string;
}

/** Data that is older than this, or doesn't record its version, gets this version's layout. */
const oldestLayoutVersion = '3.4.0';

/** @throws {Failure} `snapshot-not-sound`, `snapshot-of-newer-etcd`. */
export async function checkForDataDir(
  { file, title, hashes, hasStaleManifest }: Pick<LocalSnapshot, 'file' | 'title' | 'hashes' | 'hasStaleManifest'>,
  {
    skipHashCheck = false,
    isStandIn,
    progress,
    signal,
  }: {
    readonly skipHashCheck?: boolean;
    readonly isStandIn: boolean;
    readonly progress: Progress;
    readonly signal: AbortSignal;
  },
): Promise<RestorableFile> {
  await using source = await openFile(file);
  const manifest = isStandIn ? undefined : await readOwnManifest({ file, hasStaleManifest });
  progress.wait(`verifying ${title}`);
  const { problems, summary, trailer } = await verifySnapshot({
    source,
    manifest: skipHashCheck ? undefined : manifest,
    hashes,
    signal,
    onProgress: (doneBytes, totalBytes) => progress.bytes(doneBytes, totalBytes),
  });
  const blockers = problems.filter(({ reason }) => !skipHashCheck || reason !== 'altered');
  if (trailer === 'matches' && blockers[0]?.reason === 'differs-from-manifest') {
    throw refusalFailure({
      reason: 'snapshot-not-sound',
      what: `${title} is intact, but ${manifestPath(title)} describes another snapshot`,
      why: blockers[0].text,
      next: advise`${nothingTouched}; if you know who replaced the snapshot: $ rm ${manifestPath(title)}`,
    });
  }
  if (isNoSnapshot(blockers, manifest)) {
    throw refusalFailure({
      reason: 'snapshot-not-sound',
      what: `${title} is not an etcd snapshot`,
      why: blockers[0]?.text,
      next: advise`${nothingTouched}; check the file name; if it used to be a snapshot, see what it still holds: $ kubectl etcd salvage ${title} --dry-run`,
    });
  }
  if (blockers.length > 0 || summary === undefined) {
    throw refusalFailure({
      reason: 'snapshot-not-sound',
      what: `${title} is damaged`,
      why: blockers[0]?.text,
      next: advise`${nothingTouched}; use another snapshot; if there is no other, see what this one still holds: $ kubectl etcd salvage ${title} --dry-run`,
    });
  }
  if (trailer === 'absent' && !skipHashCheck) {
    throw refusalFailure({
      reason: 'snapshot-not-sound',
      what: `cannot verify ${title}`,
      why: missingChecksumText,
      next: advise`${nothingTouched}; if it was copied from a data directory, add --skip-hash-check`,
    });
  }
  const dataVersion = snapshotEtcdVersion(summary, manifest) ?? '';
  const etcdVersion = isNewerMinor(dataVersion, oldestLayoutVersion) ? dataVersion : oldestLayoutVersion;
  if (etcdVersionHasBehavior(etcdVersion, 'hasKnownDataLayout')) return { file, summary, etcdVersion };
  throw refusalFailure({
    reason: 'snapshot-of-newer-etcd',
    what: `${title} is from etcd ${minorOf(etcdVersion)}, whose data directory this version cannot write`,
    next: advise`${nothingTouched}; upgrade kubectl etcd, or use the etcdutl of that etcd`,
  });
}

/**
 * Kubernetes' clients miss every change up to the last revision that they saw, so its data gets a higher one. The bump
 * depends only on the snapshot, because each member is restored separately and all must agree.
 */
export async function defaultRevisionBump({ file }: RestorableFile, signal: AbortSignal): Promise<number> {
  await using source = await openFile(file);
  const kubeSystem = await readKey({ database: await openDatabase(source), keys: [kubeSystemKey], signal });
  return kubeSystem === undefined ? 0 : 1_000_000_000;
}

/** Writes everything or nothing. */
export async function writeDirectories(
  request: DataDirRequest,
  { file, summary, etcdVersion }: RestorableFile,
  { progress, signal }: { readonly progress: Progress; readonly signal: AbortSignal },
) {
  const { dataDir, walDir } = request;
  await using undo = new AsyncDisposableStack();
  const data = await createOutputDirectory(dataDir, '--data-dir', undo);
  const wal = walDir === undefined ? undefined : await createOutputDirectory(walDir, '--wal-dir', undo);
  requireFreeSpace(await getFreeDiskSpace(dataDir), { bytes: summary.databaseBytes }, (why) =>
    refusalFailure({
      reason: 'disk-full',
      what: `not enough space in ${dataDir}`,
      why,
      next: 'free some space, or give --data-dir a directory on another disk',
    }),
  );
  progress.wait(`writing ${dataDir}`);
  const ids = await runBuiltInRestore({
    ...request,
    snapshot: file,
    targetDir: data.partPath,
    targetWalDir: wal?.partPath,
    etcdVersion,
    // `checkForDataDir` has read the checksum already.
    skipHashCheck: true,
    signal,
    onProgress: (doneBytes, totalBytes) => progress.bytes(doneBytes, totalBytes),
  });
  signal.throwIfAborted();
  await wal?.commit();
  await data.commit();
  undo.move();
  return ids;
}
