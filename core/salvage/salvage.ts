/** Builds the best possible snapshot from a damaged database, its log and older copies. Never modifies those files. */
import { hasChecksumTrailer, SnapshotHasher } from '../database/checksum.ts';
import { advise, Failure } from '../failure.ts';
import type { RandomAccessSource } from '../files/source.ts';
import type { DatabaseStream } from '../snapshot/increment/increment.ts';
import type { SalvagedWalSummary } from '../snapshot/manifest.ts';
import { readEntries } from '../wal/entries.ts';
import type { WalFolder } from '../wal/read-wal.ts';
import { sortedSegments } from '../wal/segments.ts';
import { BlockCache } from './block-cache.ts';
import { salvageWarningsOf } from './consequences.ts';
import { correctAlteredValues } from './correct-values.ts';
import { scanSalvageSources } from './evidence.ts';
import { fillGaps, type ReplayInput } from './fill-gaps.ts';
import { inspectWal, createValueLocator } from './inspect-log.ts';
import { assessSalvage, type SalvageAssessment } from './judge.ts';
import { ChangeTable } from './records.ts';
import { WalReplayer } from './replay.ts';
import { writeSnapshot } from './write-snapshot.ts';
import { hasStaleRootPage } from './wrong-root.ts';

/** The files to salvage from. The caller must keep them open until the resulting snapshot has been read. */
export interface SalvageFiles {
  readonly name: string;
  readonly database: RandomAccessSource | undefined;
  /** Undefined for a snapshot, which has no log. For a member whose log is missing, this is an empty folder. */
  readonly log: WalFolder | undefined;
  /** The index of the member's newest raft snapshot. */
  readonly snapshotIndex?: number | undefined;
  /**
   * Set if no other member's log is newer. Raft would then commit this log's last entries if the member were elected.
   */
  readonly hasNewestLog?: boolean | undefined;
  /** Why the cluster may have writes that never reached this member. If set, no key is exact. */
  readonly doubt?: string | undefined;
  /** Backups and other members' databases. */
  readonly donors?: readonly RandomAccessSource[] | undefined;
}

export interface SalvageOptions {
  readonly signal?: AbortSignal | undefined;
  /** Called often, with the number of bytes that the current phase has read. */
  readonly onProgress?: ((phase: string, doneBytes: number) => void) | undefined;
  /** How much of the index of changes stays in memory. The rest goes to a temporary file. */
  readonly residentBytes?: number | undefined;
}

/** Holds a temporary file until it is disposed of. */
export interface SalvageResult extends SalvageAssessment, Disposable {
  readonly name: string;
  /** Where the log ends, if it has any entry. */
  readonly log: SalvagedWalSummary | undefined;
  readonly write: () => Promise<DatabaseStream>;
}

/** @throws {Failure} `nothing-to-salvage`; `snapshot-unreadable` if a file can't be read at all. */
export async function salvage(remains: SalvageFiles, options: SalvageOptions = {}): Promise<SalvageResult> {
  return await attempt(remains, options, false);
}

async function attempt(remains: SalvageFiles, options: SalvageOptions, ignoresRoot: boolean): Promise<SalvageResult> {
  const { signal, onProgress, residentBytes = 48 * 1024 ** 2 } = options;
  const phase = (name: string) => {
    let doneBytes = 0;
    return (count: number) => {
      signal?.throwIfAborted();
      doneBytes += count;
      onProgress?.(name, doneBytes);
    };
  };
  const { database, donors = [] } = remains;
  using undo = new DisposableStack();
  const records = new ChangeTable(undo.use(new BlockCache(residentBytes)));
  const segments = new Map<string, RandomAccessSource>();
  const folder = remains.log ?? { name: '', files: [], open: () => Promise.reject(new Error('there is no log')) };
  for (const { file } of sortedSegments(folder.files)) segments.set(file, await folder.open(file));

  const log = await inspectWal(folder, phase('reading the log'));
  const corrected = database && log.last > 0 ? await correctAlteredValues(database, folder, signal) : undefined;
  const evidence = await scanSalvageSources({
    records,
    database: corrected?.source ?? database,
    doubtedOffsets: corrected?.doubtedOffsets ?? new Set(),
    donors,
    log,
    ignoresRoot,
    onBytes: phase('reading the database'),
  });
  // A page from another commit may pose as the whole tree. Without the root, a scan finds the real leaves.
  const againWithoutRoot = () => {
    undo.dispose();
    return attempt(remains, options, true);
  };
  if (!ignoresRoot && (await hasStaleRootPage({ evidence, records, log, folder }, phase('checking the tree'))))
    return await againWithoutRoot();
  const replay = new WalReplayer(records, evidence, log);
  replay.repaired = corrected?.correctedCount ?? 0;
  const members = evidence.trees[0]?.buckets.get('members')?.size ?? 0;
  const isAlone = log.isFromCreation ? log.membershipChanges === 1 : members === 1;
  async function* entries(onEntry: (bytes: number) => void): AsyncGenerator<ReplayInput> {
    for await (const entry of readEntries(folder)) {
      const segment = entry.kind === 'entry' ? segments.get(entry.file) : undefined;
      if (entry.kind !== 'entry' || segment === undefined) continue;
      onEntry(entry.data.length);
      const locate = createValueLocator(entry, records.fileOf(segment));
      yield [entry, locate, entry.isCommitted || isAlone || remains.hasNewestLog === true];
    }
  }
  for await (const input of entries(phase('replaying the log'))) await replay.take(...input);
  await replay.finish();
  if (replay.isContradicted && !ignoresRoot && evidence.own?.trees[0]?.mayBeFragment === true)
    return await againWithoutRoot();
  const isAltered = database !== undefined && (await failsChecksum(database, phase('checking the checksum')));
  const outcome = { remains, evidence, log, replay, isAltered };
  let assessment = assessSalvage(outcome);
  if (!assessment.report.isExact && evidence.trees.length + evidence.changes.length > 0) {
    const ownFile = database && records.fileOf(corrected?.source ?? database);
    await fillGaps(replay, { evidence, log, ownFile, entries: entries(phase('searching the log for missing keys')) });
    assessment = assessSalvage(outcome);
  }
  const { state } = replay;
  if (state.history.length === 0 && (replay.hasLostEntries || !state.isWhole))
    throw new Failure({
      reason: 'nothing-to-salvage',
      what: `there is nothing to salvage in ${remains.name}`,
      why: 'no key can be read from its database or its write-ahead log',
      next: advise`restore a backup: $ kubectl etcd restore --help`,
    });

  const { report, inexactKeys } = assessment;
  if (!report.isExact) report.warnings.push(...(await salvageWarningsOf(state, phase('checking owners and volumes'))));
  const trees = evidence.trees.toSorted((one, other) => other.index - one.index);
  const pageBytes = evidence.own?.pageBytes ?? 4096;
  const write = () => writeSnapshot({ state, trees, pageBytes, index: report.raftIndex });
  const end = log.last === 0 ? undefined : { clusterId: log.clusterId, last: { term: log.term, index: log.last } };
  const kept = undo.move();
  return { name: remains.name, log: end, report, inexactKeys, write, [Symbol.dispose]: () => kept.dispose() };
}

async function failsChecksum(source: RandomAccessSource, onBytes: (count: number) => void): Promise<boolean> {
  if (!hasChecksumTrailer(source.sizeBytes)) return false;
  const hash = new SnapshotHasher();
  const buffer = Buffer.allocUnsafe(1024 * 1024);
  for (let at = 0; at < source.sizeBytes; at += buffer.length) {
    hash.update(await source.read(at, Math.min(buffer.length, source.sizeBytes - at), buffer));
    onBytes(buffer.length);
  }
  return hash.finish().trailer === 'differs';
}
