/** Verifies a snapshot file. Each problem says what is wrong, where, and what was expected. */
import { type Message, inLines } from '../../base/errors/advice.ts';
import { checkDatabase, type DatabaseCheckResult } from '../bbolt/check.ts';
import { CorruptionError } from '../bbolt/damage.ts';
import type { Database } from '../bbolt/database.ts';
import { readMetaPages } from '../bbolt/meta.ts';
import type { Page } from '../bbolt/page.ts';
import { hasChecksumTrailer, checksumTrailerBytes, type FileHashes } from '../database/checksum.ts';
import { hashInThread, hashSource, hashInThreadMinBytes } from '../database/hash-source.ts';
import { openDatabase } from '../database/open-database.ts';
import { BucketRecordValidator } from '../database/record-check.ts';
import { summarizeDatabase, type SnapshotSummary } from '../database/summary.ts';
import { omitUndefined } from '../../base/encoding/defined.ts';
import { advise, Failure } from '../../base/errors/failure.ts';
import type { RandomAccessSource } from '../../base/files/source.ts';
import type { Digest } from '../../base/protocol/values.ts';
import type { SnapshotManifest } from './manifest.ts';

export interface SnapshotProblem {
  /** A stable identifier for scripts. */
  readonly reason:
    | 'empty'
    | 'not-a-database'
    | 'truncated'
    | 'too-long'
    | 'altered'
    | 'damaged'
    | 'differs-from-manifest';
  /** A sentence without a full stop. */
  readonly text: string;
  /** Set if the file shows how it came to be altered. */
  readonly likelyCause?: 'opened-for-writing';
  readonly page?: number;
  readonly offset?: number;
}

export interface SnapshotVerificationResult extends Digest {
  readonly name: string;
  /** True if no problem was found. A file without etcd's checksum can still be intact; see `trailer`. */
  readonly sound: boolean;
  /** In the order found; at most `maxProblems`. */
  readonly problems: readonly SnapshotProblem[];
  /** How many more problems were found. */
  readonly problemsNotListed: number;
  /** Whether etcd's checksum is present and matches. A member's own database file has none. */
  readonly trailer: FileHashes['trailer'];
  readonly manifest: 'agrees' | 'differs' | 'absent';
  /** Undefined if the database is unreadable. */
  readonly summary: SnapshotSummary | undefined;
  /** The counts from the page check. Undefined if it didn't run, because the file is truncated or not a database. */
  readonly checked: DatabaseCheckResult | undefined;
}

/** The maximum number of problems to list, which is enough to describe even a file full of garbage. */
const maxProblems = 100;

export interface VerifyOptions {
  readonly source: RandomAccessSource;
  readonly manifest?: SnapshotManifest | undefined;
  /** The file's hashes, if the caller computed them while writing it. Then only the pages are read. */
  readonly hashes?: FileHashes | undefined;
  /** Called as bytes are hashed, at most a few times per MiB. */
  readonly onProgress?: ((doneBytes: number, totalBytes: number) => void) | undefined;
  /** Called if pages remain to be checked after hashing. From then on, `onProgress` reports the page check. */
  readonly onPages?: (() => void) | undefined;
  /**
   * Receives the checked leaves of the `key` bucket, newest first, which saves the caller a scan of its own. It is not
   * called again once damage has been found.
   */
  readonly onRevisions?: ((leaves: readonly Page[]) => Promise<void>) | undefined;
  /** Smaller files are hashed before the page check instead of in parallel. Tests lower it. */
  readonly minParallelHashBytes?: number | undefined;
  readonly signal?: AbortSignal | undefined;
}

/**
 * Verifies a snapshot by reading the whole file in bounded memory. Damage is reported in the result instead of being
 * thrown.
 * @throws {Failure} `snapshot-changed`, `snapshot-unreadable`.
 */
export async function verifySnapshot(options: VerifyOptions): Promise<SnapshotVerificationResult> {
  const { source, manifest } = options;
  const { hashes, walk } = await hashAndCheckPages(options);
  const { database, checked } = walk;
  const isAltered = checked !== undefined && hashes.trailer === 'differs';
  const hasIntactPages = walk.problems.length + walk.damages.length === 0;
  const checksumProblems = isAltered
    ? [alteredProblem(hashes, hasIntactPages && (await hasOnlyGainedFreelist(source)))]
    : [];
  const allProblems = [...walk.problems, ...checksumProblems, ...walk.damages];
  const summary =
    database &&
    (await summarizeDatabase(database).catch((error: unknown) => {
      if (!(error instanceof CorruptionError)) throw error;
      // Report this only if nothing else was found. The page check has usually reported the same damage, and in a
      // truncated file it is expected.
      if (allProblems.length === 0) allProblems.push(damageProblem(error));
      return undefined;
    }));
  await source.assertUnchanged();
  const differences = manifest === undefined ? [] : compareWithManifest(manifest, hashes, summary);
  const manifestStatus = differences.length === 0 ? 'agrees' : 'differs';
  const problems = [...allProblems.slice(0, maxProblems), ...differences];
  return {
    name: source.name,
    sound: problems.length === 0,
    problems,
    problemsNotListed: walk.damagesNotListed + Math.max(0, allProblems.length - maxProblems),
    trailer: hashes.trailer,
    sizeBytes: hashes.sizeBytes,
    sha256: hashes.sha256,
    manifest: manifest === undefined ? 'absent' : manifestStatus,
    summary,
    checked,
  };
}

/**
 * Hashes the file and checks its pages: in parallel if the file is large enough to justify a thread, otherwise in
 * sequence.
 */
async function hashAndCheckPages(
  options: VerifyOptions,
): Promise<{ readonly hashes: FileHashes; readonly walk: PageCheckResult }> {
  const { source, onProgress, onPages, minParallelHashBytes = hashInThreadMinBytes } = options;
  const { descriptor, sizeBytes } = source;
  if (options.hashes?.sizeBytes === sizeBytes) {
    return { hashes: options.hashes, walk: await checkPages({ ...options, onPages: onPages ?? (() => undefined) }) };
  }
  if (descriptor === undefined || sizeBytes < Math.max(minParallelHashBytes, checksumTrailerBytes)) {
    const hashes = await hashSource(options);
    return { hashes, walk: await checkPages(options) };
  }
  const stopController = new AbortController();
  const signal = AbortSignal.any([stopController.signal, ...(options.signal === undefined ? [] : [options.signal])]);
  const hashPromise = hashInThread({
    descriptor,
    sizeBytes,
    signal,
    onProgress: (doneBytes) => onProgress?.(doneBytes, sizeBytes),
  });
  let isHashingDone = false;
  let isPageCheckDone = false;
  hashPromise.then(
    (hashes) => {
      isHashingDone = hashes !== undefined;
      if (isHashingDone && !isPageCheckDone) onPages?.();
    },
    () => undefined,
  );
  try {
    const pageCheck = await checkPages({
      source,
      signal: options.signal,
      onRevisions: options.onRevisions,
      onPages: onPages && (() => undefined),
      onProgress: (doneBytes, totalBytes) => isHashingDone && onProgress?.(doneBytes, totalBytes),
    });
    isPageCheckDone = true;
    // If the thread failed, hashing again here hits the same error and reports it.
    return { hashes: (await hashPromise) ?? (await hashSource(options)), walk: pageCheck };
  } finally {
    stopController.abort();
    // Wait for the thread, so that the caller can safely close the file.
    await hashPromise.catch(() => undefined);
  }
}

/** The result of the page check. */
interface PageCheckResult {
  /** Absent if the file isn't a database. */
  readonly database?: Database;
  /** Problems with the file as a whole. */
  readonly problems: readonly SnapshotProblem[];
  /** Problems with pages and records; at most `maxProblems`. */
  readonly damages: readonly SnapshotProblem[];
  readonly damagesNotListed: number;
  readonly checked?: DatabaseCheckResult;
}

async function checkPages({
  source,
  signal,
  onPages,
  onProgress,
  onRevisions,
}: VerifyOptions): Promise<PageCheckResult> {
  const noDamage = { damages: [], damagesNotListed: 0 };
  if (source.sizeBytes === 0) return { ...noDamage, problems: [{ reason: 'empty', text: 'the file is empty' }] };
  let database: Database;
  try {
    database = await openDatabase(source);
  } catch (error) {
    if (!(error instanceof Failure) || error.reason !== 'not-a-database') throw error;
    return {
      ...noDamage,
      problems: [{ reason: 'not-a-database', text: `it is not a bbolt database: ${error.why ?? ''}` }],
    };
  }
  const problems = sizeProblems(database, source);
  // Checking a truncated file would only report missing pages.
  if (problems.some(({ reason }) => reason === 'truncated')) return { ...noDamage, database, problems };
  const damages: SnapshotProblem[] = [];
  let damagesNotListed = 0;
  const onDamage = (damage: CorruptionError) => {
    if (damages.length < maxProblems) damages.push(damageProblem(damage));
    else damagesNotListed += 1;
  };
  const validator = new BucketRecordValidator({ onDamage });
  onPages?.();
  const checkResult = await checkDatabase(database, {
    onDamage,
    onBranch: (bucket, page) => validator.checkPage(bucket, page),
    onLeaf: (bucket, page) => validator.checkPage(bucket, page),
    reverse: onRevisions !== undefined,
    onLeaves: async ({ name }, leaves) => {
      if (name === 'key' && damages.length === 0) await onRevisions?.(leaves);
    },
    onProgress: (pageCount) => onPages && onProgress?.(pageCount * database.meta.pageBytes, database.sizeBytes),
    signal,
  });
  return { database, problems, damages, damagesNotListed, checked: checkResult };
}

function damageProblem(damage: CorruptionError): SnapshotProblem {
  const { page, offset } = damage;
  return { reason: 'damaged', text: damage.why ?? damage.what, offset, ...omitUndefined({ page }) };
}

function alteredProblem(hashes: FileHashes, hasGainedFreelist: boolean): SnapshotProblem {
  const offset = hashes.sizeBytes - checksumTrailerBytes;
  if (hasGainedFreelist) {
    return {
      reason: 'altered',
      likelyCause: 'opened-for-writing',
      text: `etcd's checksum no longer matches, probably because an old etcdctl has run "snapshot status" on the file: all pages are sound, and the last write added a freelist and changed no key`,
      offset,
    };
  }
  return {
    reason: 'altered',
    text: `its content was altered after etcd wrote it: its sha256 is ${hashes.contentSha256}, not the one that etcd put in its last ${checksumTrailerBytes} bytes`,
    offset,
  };
}

/**
 * Whether the file's last commit only added a freelist. bbolt does that when it opens a file for writing, as in
 * `snapshot status` of etcdctl 3.2 (etcd#11157).
 */
async function hasOnlyGainedFreelist(source: RandomAccessSource): Promise<boolean> {
  const { current, older } = await readMetaPages(source);
  return older?.freelist === undefined && current?.freelist !== undefined && current.root === older?.root;
}

/** How to use a snapshot whose only problem is etcd's checksum. Undefined for any other result. */
export function adviceForSoundPages(
  { problems, sizeBytes }: Pick<SnapshotVerificationResult, 'problems' | 'sizeBytes'>,
  name: string,
): Message | undefined {
  const [problem, ...otherProblems] = problems;
  if (problem?.reason !== 'altered' || otherProblems.length > 0) return undefined;
  const salvageCommand = advise`$ kubectl etcd salvage ${name} --dry-run`;
  if (problem.likelyCause === undefined) {
    return advise`use another snapshot, or fetch this one again from its source; if there is no other, see what it still holds: ${salvageCommand}`;
  }
  return inLines([
    `to use it, unpack it if necessary, and make a copy without the checksum: head -c ${sizeBytes - checksumTrailerBytes} FILE > COPY`,
    advise`or salvage it, which marks every key as possibly stale because no checksum confirms it: ${salvageCommand}`,
  ]);
}

/**
 * Checks the file's size. A snapshot must be exactly the database size plus the 32-byte checksum. A file from a
 * member's data directory must be at least the database size.
 */
export function sizeProblems(database: Database, source: RandomAccessSource): SnapshotProblem[] {
  const { sizeBytes } = source;
  const databaseBytes = database.sizeBytes;
  const snapshotBytes = databaseBytes + checksumTrailerBytes;
  if (sizeBytes < databaseBytes || (hasChecksumTrailer(sizeBytes) && sizeBytes < snapshotBytes)) {
    return [
      {
        reason: 'truncated',
        text: `it is truncated: ${sizeBytes} bytes of ${snapshotBytes}; ${snapshotBytes - sizeBytes} are missing`,
        offset: sizeBytes,
      },
    ];
  }
  if (sizeBytes > databaseBytes && sizeBytes < snapshotBytes) {
    return [
      {
        reason: 'truncated',
        text: `it is truncated inside etcd's checksum: ${sizeBytes} bytes of ${snapshotBytes}`,
        offset: sizeBytes,
      },
    ];
  }
  if (sizeBytes === snapshotBytes || (!hasChecksumTrailer(sizeBytes) && sizeBytes % 512 === 0)) return [];
  return [
    {
      reason: 'too-long',
      text: `it is too long: ${sizeBytes} bytes, ${sizeBytes - snapshotBytes} more than the database and its checksum`,
      offset: snapshotBytes,
    },
  ];
}

/** Compares only what the file itself records. Cluster, node and time appear only in the manifest. */
function compareWithManifest(
  manifest: SnapshotManifest,
  hashes: FileHashes,
  summary: SnapshotSummary | undefined,
): SnapshotProblem[] {
  const fields: [field: string, expected: string | number, found: string | number | undefined][] = [
    ['sizeBytes', manifest.sizeBytes, hashes.sizeBytes],
    ['sha256', manifest.sha256, hashes.sha256],
    ['revision', manifest.revision, summary?.revision],
    ['raftIndex', manifest.raftIndex, summary?.consistentIndex],
    ['raftTerm', manifest.raftTerm, summary?.term],
  ];
  return fields
    .filter(([, expected, actual]) => actual !== undefined && actual !== expected)
    .map(([field, expected, actual]) => ({
      reason: 'differs-from-manifest' as const,
      text: `the manifest says ${field} ${expected}, but it is ${actual ?? 'unknown'}`,
    }));
}

/** Whether the file isn't a database, and no manifest says that it used to be a snapshot. */
export function isNoSnapshot(problems: readonly SnapshotProblem[], manifest: SnapshotManifest | undefined): boolean {
  return manifest === undefined && problems.some(({ reason }) => reason === 'not-a-database');
}
