import { posix } from 'node:path';
import { PassThrough } from 'node:stream';
import type { DrillEvent, DrillReport } from '../../../core/backups/drill-messages.ts';
import type { RunRecord } from '../../../core/backups/node-state.ts';
import type { ScheduleRecord } from '../../../core/backups/schedule.ts';
import type { StoreReference } from '../../../core/backups/store-messages.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { advise, Failure } from '../../../core/base/errors/failure.ts';
import { failureToRecord, failureFromRecord } from '../../../core/base/protocol/failure-record.ts';
import type { Reason } from '../../../core/base/errors/reasons.ts';
import { decryptAndDecompress } from '../../../core/backups/seal/unseal.ts';
import { listSnapshots, readStoredManifest } from '../../../core/backups/catalog.ts';
import { BackupChains } from '../../../core/data/snapshot/increment/chain.ts';
import type { SnapshotManifest, NamedBackup } from '../../../core/data/snapshot/manifest.ts';
import type { Store } from '../../../core/backups/store/store.ts';
import { mergeBackupChain } from '../../../core/backups/unpack/join-links.ts';
import type { HostFilesystem } from '../../host/fs/root.ts';
import { isScheduleEncrypted, type BackupService } from '../backup-service.ts';
import { findLocalApiServerProgram } from '../open/scratch-workspace.ts';
import { runBackup } from '../run-backup.ts';
import { causeOfFailedRun, wasCancelled } from '../schedule/time-limit.ts';
import { drillFolder, runRestoreDrill, cleanUpDrill, type DrillHost, type RestoreDrillOptions } from './drill.ts';
import { findBackupToDrill } from './find-backup.ts';

export interface DrillSpec {
  readonly store: StoreReference;
  /** A snapshot name, or `latest` for this cluster's newest verified and signed snapshot. */
  readonly snapshot: string;
  readonly schedule?: { readonly name: string; readonly tick: string } | undefined;
  readonly by?: string | undefined;
  readonly withApiServer?: boolean;
}

/** A snapshot that the plugin has uploaded, or has had this node fetch. The private key never leaves the user's machine. */
export interface UploadedSnapshot extends Pick<DrillSpec, 'by' | 'withApiServer'> {
  readonly from?: 'stored' | 'uploaded';
  readonly manifest: SnapshotManifest | undefined;
  readonly plain: AsyncIterable<Buffer>;
}

type DrillEventListener = (event: DrillEvent) => void;

/** Called as soon as the backup has been chosen, so that a failure can name it too. */
type OnBackupChosen = (chosenBackup: ChosenBackup | undefined) => void;
type ChosenBackup = Pick<SnapshotManifest, 'schedule'> & Partial<Pick<SnapshotManifest, 'time'>>;

/** Failures that cast doubt on the backup. Any other failure only means that this node couldn't test it. */
const backupFaultReasons = new Set<Reason>([
  'drill-differs',
  'increment-of-another-history',
  'lone-member-failed',
  'restore-failed',
  'seal-damaged',
  'snapshot-altered',
  'snapshot-damaged',
  'snapshot-of-newer-etcd',
  'store-file-missing',
]);

/** Runs this node's drills one at a time, and records each outcome. */
export class DrillService {
  readonly #backups: BackupService;
  readonly #host: DrillHost;
  #isBusy = false;

  constructor(backups: BackupService, root: HostFilesystem) {
    this.#backups = backups;
    this.#host = { node: backups.node, root, stateDirectory: backups.dependencies.stateDirectory };
  }

  /** Removes leftovers from an agent that was killed. Never fails: the next drill tries again. */
  async sweep(): Promise<void> {
    await cleanUpDrill(this.#host).catch(() => undefined);
  }

  /**
   * Runs a scheduled drill on the newest snapshot in the schedule's store. Nodes can't decrypt snapshots, so for an
   * encrypted schedule this takes a new backup instead, and runs the drill on its data before encryption.
   */
  async runScheduled(schedule: ScheduleRecord, tick: string, signal: AbortSignal): Promise<void> {
    if (isScheduleEncrypted(schedule, this.#backups.stores)) {
      await this.#drillBeforeEncryption(schedule, tick, signal);
      return;
    }
    const spec = { store: { name: schedule.store }, snapshot: 'latest', schedule: { name: schedule.name, tick } };
    await this.drillStored(spec, signal, () => undefined);
  }

  /** Runs a drill on a backup in a store. Never throws: the outcome is both returned and sent as the last event. */
  async drillStored(spec: DrillSpec, signal: AbortSignal, emit: DrillEventListener): Promise<RunRecord> {
    const { stores } = this.#backups;
    const label = 'name' in spec.store ? spec.store.name : spec.store.definition.url;
    return await this.#runAndRecord({ ...spec, label }, emit, signal, async (onEvent, onChosen) => {
      await using openedStore = await stores.open(spec.store, signal);
      const { store } = openedStore;
      const { name, manifest, links, skipped } = await this.#chooseBackup(store, spec.snapshot, signal);
      onChosen(manifest);
      using holds = new DisposableStack();
      for (const link of links) holds.use(stores.hold(store.url, link.name));
      const read = (link: { readonly name: string }) => store.read(link.name, undefined, signal);
      const drillOptions = {
        snapshot: name,
        from: 'stored',
        manifest,
        withApiServer: spec.withApiServer,
        signal,
        onEvent,
      } as const;
      const folder = drillFolder(this.#host.stateDirectory);
      const report = await this.#runDrill(
        manifest.increment === undefined
          ? { ...drillOptions, plain: decryptAndDecompress(read({ name }), { identities: [] }).bytes }
          : {
              ...drillOptions,
              plain: mergeBackupChain(links, { read, folder, signal, identities: [], onFetched: () => undefined }),
              expectedBytes: links.reduce((sum, link) => sum + link.manifest.sizeBytes, 0),
            },
      );
      return skipped.length === 0 ? report : { ...report, skipped };
    });
  }

  async #drillBeforeEncryption(schedule: ScheduleRecord, tick: string, signal: AbortSignal): Promise<void> {
    const { compress, encryptTo, withPki, name, store } = schedule;
    const spec = { store: { name: store }, compress, encryptTo, withPki, schedule: { name, tick } };
    const cluster = this.#backups.cluster();
    const runInfo = { label: store, schedule: { name, tick } };
    const ignore = () => undefined;
    await this.#runAndRecord(runInfo, ignore, signal, async (onEvent, onChosen) => {
      onChosen({ schedule: { name, tick } });
      const backupStream = streamBackupWhileTaking((onPlain) =>
        runBackup(this.#backups, { ...spec, cluster, onPlain }, signal, ignore),
      );
      const options = { from: 'before-sealing', manifest: undefined, signal, onEvent } as const;
      const report = await this.#runDrill({
        ...options,
        snapshot: 'the backup of this moment',
        plain: backupStream.plain,
      });
      return { ...report, snapshot: backupStream.name() };
    });
  }

  async drillUploaded(
    { from = 'uploaded', manifest, plain, by, withApiServer }: UploadedSnapshot,
    signal: AbortSignal,
    emit: DrillEventListener,
  ): Promise<RunRecord> {
    return await this.#runAndRecord({ label: 'uploaded', by }, emit, signal, async (onEvent, onChosen) => {
      onChosen(manifest);
      const snapshot = manifest?.stored?.name ?? 'a snapshot that was sent';
      return await this.#runDrill({ snapshot, from, plain, manifest, withApiServer, signal, onEvent });
    });
  }

  async #runDrill(
    options: Pick<RestoreDrillOptions, 'snapshot' | 'from' | 'plain' | 'signal' | 'onEvent'> & {
      /**
       * Ignored for an increment, whose manifest doesn't describe the database assembled from the chain. Its etcd
       * version and size still serve as fallbacks.
       */
      readonly manifest: SnapshotManifest | undefined;
      readonly expectedBytes?: number;
      readonly withApiServer?: boolean | undefined;
    },
  ): Promise<DrillReport> {
    const { operations } = this.#backups.dependencies;
    const nodeState = await operations.nodeState();
    // Prefer the node's etcd version to the snapshot's, because a real restore would run the node's etcd.
    const etcdVersion = nodeState.etcdVersion ?? options.manifest?.etcdVersion;
    if (etcdVersion === undefined) {
      throw new Failure({
        reason: 'etcd-version-unknown',
        what: 'cannot tell which etcd version the snapshot needs',
        node: this.#host.node,
        why: "the snapshot has no manifest, and this node's etcd has not answered since the agent was installed",
        next: 'run the drill on a node where etcd is running: --node NODE',
      });
    }
    const program = nodeState.etcd?.program;
    return await runRestoreDrill({
      ...options,
      manifest: options.manifest?.increment === undefined ? options.manifest : undefined,
      etcdVersion,
      etcdFolder: program === undefined ? undefined : posix.dirname(program),
      apiServer: options.withApiServer === true ? await findLocalApiServerProgram(operations) : undefined,
      host: this.#host,
      expectedBytes: options.expectedBytes ?? options.manifest?.sizeBytes ?? nodeState.status?.dbSizeBytes ?? 0,
    });
  }

  async #chooseBackup(store: Store, snapshot: string, signal: AbortSignal) {
    if (snapshot !== 'latest') {
      const manifest = await readStoredManifest(store, snapshot, signal);
      return {
        name: snapshot,
        manifest,
        links: await resolveChain(store, { name: snapshot, manifest }, signal),
        skipped: [],
      };
    }
    await this.#backups.peers(signal);
    const owner = this.#backups.owner();
    const { entry, links, skipped } = await findBackupToDrill(store, { owner, node: this.#host.node }, signal);
    return { name: entry.name, manifest: entry.manifest, links, skipped };
  }

  async #runAndRecord(
    runInfo: Pick<DrillSpec, 'schedule' | 'by'> & { readonly label: string },
    emit: DrillEventListener,
    signal: AbortSignal,
    work: (onEvent: DrillEventListener, onChosen: OnBackupChosen) => Promise<DrillReport>,
  ): Promise<RunRecord> {
    const startedAt = new Date().toISOString();
    const startedMs = performance.now();
    const { schedule, by, label } = runInfo;
    const scheduleFields = schedule === undefined ? {} : { schedule: schedule.name, tick: schedule.tick };
    const recordFields = { kind: 'drill' as const, node: this.#host.node, ...scheduleFields, store: label, startedAt };
    let currentPhase: Extract<DrillEvent, { event: 'progress' }>['part'] | undefined;
    let chosenBackup: ChosenBackup | undefined;
    const verdictFields = () =>
      omitUndefined({
        drilled: describeDrilledBackup(chosenBackup),
        schedule: schedule?.name ?? this.#scheduleIfNewest(chosenBackup),
      });
    let record: RunRecord;
    let finalEvent: DrillEvent;
    let isRecorded = true;
    try {
      if (this.#isBusy) throw drillBusyFailure(this.#host.node);
      const blockedReason = await this.#backups.whyBlocked('drill');
      if (blockedReason !== undefined) throw drillBlockedFailure(blockedReason, this.#host.node);
      this.#isBusy = true;
      using _run = this.#backups.activeRuns.begin({ kind: 'drill', ...scheduleFields });
      try {
        const report = await work(
          (event) => {
            if (event.event === 'progress') currentPhase = event.part;
            emit(event);
          },
          (backup) => (chosenBackup = backup),
        );
        finalEvent = { event: 'done', report };
        record = {
          ...recordFields,
          ...verdictFields(),
          endedAt: new Date().toISOString(),
          result: 'done',
          name: report.snapshot,
          drill: report,
        };
      } finally {
        this.#isBusy = false;
      }
    } catch (error) {
      const failure = failureToRecord(causeOfFailedRun(error, signal), this.#host.node);
      finalEvent = {
        event: 'failed',
        ...omitUndefined({ part: currentPhase }),
        tookMs: performance.now() - startedMs,
        failure,
      };
      const isBackupFault = backupFaultReasons.has(failure.reason) && !signal.aborted;
      // A manual drill that couldn't test a backup, as with a missing key or a mistyped name, concerns only its user.
      isRecorded = (schedule !== undefined && !wasCancelled(signal)) || (isBackupFault && chosenBackup !== undefined);
      const verdict = isBackupFault ? verdictFields() : {};
      record = { ...recordFields, ...verdict, endedAt: new Date().toISOString(), result: 'failed', failure };
    }
    if (isRecorded) await this.#backups.records.append(by === undefined ? record : { ...record, by });
    emit(finalEvent);
    return record;
  }

  /** The schedule whose newest backup is `chosenBackup`, if any. A manual drill then counts for that schedule. */
  #scheduleIfNewest(chosenBackup: ChosenBackup | undefined): string | undefined {
    const name = chosenBackup?.schedule?.name;
    const time = chosenBackup?.time;
    if (name === undefined || time === undefined) return undefined;
    const isNewer = (run: RunRecord) => run.schedule === name && run.kind === 'backup' && run.startedAt > time;
    return this.#backups.records.all.some((run) => run.result !== 'failed' && isNewer(run)) ? undefined : name;
  }
}

function describeDrilledBackup(chosenBackup: ChosenBackup | undefined): RunRecord['drilled'] {
  if (chosenBackup?.schedule === undefined) return undefined;
  return {
    schedule: chosenBackup.schedule.name,
    tick: chosenBackup.schedule.tick,
    ...omitUndefined({ time: chosenBackup.time }),
  };
}

async function resolveChain(store: Store, backup: NamedBackup, signal: AbortSignal): Promise<readonly NamedBackup[]> {
  if (backup.manifest.increment === undefined) return [backup];
  const entries = await listSnapshots(store, { signal });
  const snapshots = entries.filter((entry) => entry.kind === 'snapshot');
  const chainOrReason = new BackupChains<NamedBackup>(
    snapshots,
    entries.filter((entry) => entry.kind !== 'snapshot'),
  ).chainOf(backup);
  if (typeof chainOrReason !== 'string') return chainOrReason;
  throw new Failure({
    reason: 'increment-incomplete',
    what: `${backup.name} is an incremental backup that cannot be restored`,
    why: chainOrReason,
    next: advise`$ kubectl etcd snapshot list ${store.url}`,
  });
}

function drillBusyFailure(node: string): Failure {
  return new Failure({
    reason: 'drill-busy',
    what: 'a drill is already running on this node',
    node,
    next: 'wait for it, or run this one on another node: --node NODE',
  });
}

function drillBlockedFailure(why: string, node: string): Failure {
  return new Failure({
    reason: 'drill-held',
    what: 'this node cannot run a drill now',
    node,
    why,
    next: advise`use another node: --node NODE; to see which operations are unfinished: $ kubectl etcd operation list`,
  });
}

const bufferBytes = 1024 * 1024;

interface PlaintextBackupStream {
  /**
   * The backup's bytes before compression and encryption. The stream ends only after the backup has been stored and
   * read back.
   * @throws {Failure} if the backup fails.
   */
  readonly plain: AsyncIterable<Buffer>;
  /** The backup's name. Call only after `plain` is fully consumed. */
  name(): string;
}

/**
 * Streams a backup's uncompressed, unencrypted bytes while it is being taken. The backup continues if the reader stops.
 */
export function streamBackupWhileTaking(
  take: (onPlain: (chunk: Buffer) => Promise<void>) => Promise<Pick<RunRecord, 'result' | 'name' | 'failure' | 'node'>>,
): PlaintextBackupStream {
  let name = '';
  async function* streamPlaintext(): AsyncGenerator<Buffer, void, undefined> {
    const passThrough = new PassThrough({ highWaterMark: bufferBytes });
    const pendingBackup = take(async (chunk) => {
      // Copy the chunk, because it is read later and the buffers from etcd are reused.
      if (!passThrough.destroyed && !passThrough.write(Buffer.from(chunk))) await waitForDrain(passThrough);
    }).finally(() => passThrough.end());
    pendingBackup.catch(() => undefined);
    try {
      yield* passThrough as AsyncIterable<Buffer>;
      const { failure, node, ...record } = await pendingBackup;
      if (failure !== undefined) throw failureFromRecord(failure, node);
      name = record.name ?? '';
    } finally {
      passThrough.destroy();
      await pendingBackup;
    }
  }
  return { plain: streamPlaintext(), name: () => name };
}

function waitForDrain(stream: PassThrough): Promise<void> {
  return new Promise((resolve) => {
    const done = () => {
      stream.off('drain', done).off('close', done);
      resolve();
    };
    stream.once('drain', done).once('close', done);
  });
}
