import { posix } from 'node:path';
import { PassThrough } from 'node:stream';
import type { DrillEvent, DrillReport } from '../../../core/backup/drill-messages.ts';
import type { RunRecord } from '../../../core/backup/node-state.ts';
import type { ScheduleRecord } from '../../../core/backup/schedule.ts';
import type { StoreReference } from '../../../core/backup/store-messages.ts';
import { omitUndefined } from '../../../core/defined.ts';
import { advise, Failure } from '../../../core/failure.ts';
import { failureToRecord, failureFromRecord } from '../../../core/protocol/failure-record.ts';
import type { Reason } from '../../../core/reasons.ts';
import { decryptAndDecompress } from '../../../core/seal/unseal.ts';
import { listSnapshots, readStoredManifest } from '../../../core/snapshot/catalog.ts';
import { BackupChains } from '../../../core/snapshot/increment/chain.ts';
import type { SnapshotManifest, NamedBackup } from '../../../core/snapshot/manifest.ts';
import type { Store } from '../../../core/store/store.ts';
import { mergeBackupChain } from '../../../core/unpack/join-links.ts';
import type { HostFilesystem } from '../../host/fs/root.ts';
import { isScheduleEncrypted, type BackupService } from '../backups.ts';
import { findLocalApiServerProgram } from '../open/scratch-workspace.ts';
import { drillFolder, runRestoreDrill, cleanUpDrill, type DrillHost, type RestoreDrillOptions } from './drill.ts';
import { findBackupToDrill } from './newest.ts';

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

type Tell = (event: DrillEvent) => void;

/** Called as soon as the backup has been chosen, so that a failure can name it too. */
type OnChosen = (chosen: Chosen | undefined) => void;
type Chosen = Pick<SnapshotManifest, 'schedule'> & Partial<Pick<SnapshotManifest, 'time'>>;

/** Failures that cast doubt on the backup. Any other failure only means that this node couldn't test it. */
const ofTheBackup = new Set<Reason>([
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
  readonly #place: DrillHost;
  #isBusy = false;

  constructor(backups: BackupService, root: HostFilesystem) {
    this.#backups = backups;
    this.#place = { node: backups.node, root, stateDirectory: backups.parts.stateDirectory };
  }

  /** Removes leftovers from an agent that was killed. Never fails: the next drill tries again. */
  async sweep(): Promise<void> {
    await cleanUpDrill(this.#place).catch(() => undefined);
  }

  /**
   * Runs a scheduled drill on the newest snapshot in the schedule's store. Nodes can't decrypt snapshots, so for an
   * encrypted schedule this takes a new backup instead, and runs the drill on its data before encryption.
   */
  async scheduled(schedule: ScheduleRecord, tick: string, signal: AbortSignal): Promise<void> {
    if (isScheduleEncrypted(schedule, this.#backups.stores)) {
      await this.#beforeSealing(schedule, tick, signal);
      return;
    }
    const asked = { store: { name: schedule.store }, snapshot: 'latest', schedule: { name: schedule.name, tick } };
    await this.ofStore(asked, signal, () => undefined);
  }

  /** Never throws. The outcome is both returned and sent as the last event. */
  async ofStore(asked: DrillSpec, signal: AbortSignal, tell: Tell): Promise<RunRecord> {
    const { stores } = this.#backups;
    const label = 'name' in asked.store ? asked.store.name : asked.store.definition.url;
    return await this.#recorded({ ...asked, label }, tell, signal, async (onEvent, onChosen) => {
      await using opened = await stores.open(asked.store, signal);
      const { store } = opened;
      const { name, manifest, links, skipped } = await this.#chosen(store, asked.snapshot, signal);
      onChosen(manifest);
      using held = new DisposableStack();
      for (const link of links) held.use(stores.hold(store.url, link.name));
      const read = (link: { readonly name: string }) => store.read(link.name, undefined, signal);
      const drill = {
        snapshot: name,
        from: 'stored',
        manifest,
        withApiServer: asked.withApiServer,
        signal,
        onEvent,
      } as const;
      const folder = drillFolder(this.#place.stateDirectory);
      const report = await this.#run(
        manifest.increment === undefined
          ? { ...drill, plain: decryptAndDecompress(read({ name }), { identities: [] }).bytes }
          : {
              ...drill,
              plain: mergeBackupChain(links, { read, folder, signal, identities: [], onFetched: () => undefined }),
              expectedBytes: links.reduce((sum, link) => sum + link.manifest.sizeBytes, 0),
            },
      );
      return skipped.length === 0 ? report : { ...report, skipped };
    });
  }

  async #beforeSealing(schedule: ScheduleRecord, tick: string, signal: AbortSignal): Promise<void> {
    const { compress, encryptTo, withPki, name, store } = schedule;
    const spec = { store: { name: store }, compress, encryptTo, withPki, schedule: { name, tick } };
    const cluster = this.#backups.cluster();
    const facts = { label: store, schedule: { name, tick } };
    const ignore = () => undefined;
    await this.#recorded(facts, ignore, signal, async (onEvent, onChosen) => {
      onChosen({ schedule: { name, tick } });
      const saved = streamBackupWhileTaking((onPlain) =>
        this.#backups.take({ ...spec, cluster, onPlain }, signal, ignore),
      );
      const how = { from: 'before-sealing', manifest: undefined, signal, onEvent } as const;
      const report = await this.#run({ ...how, snapshot: 'the backup of this moment', plain: saved.plain });
      return { ...report, snapshot: saved.name() };
    });
  }

  async uploaded(
    { from = 'uploaded', manifest, plain, by, withApiServer }: UploadedSnapshot,
    signal: AbortSignal,
    tell: Tell,
  ): Promise<RunRecord> {
    return await this.#recorded({ label: 'uploaded', by }, tell, signal, async (onEvent, onChosen) => {
      onChosen(manifest);
      const snapshot = manifest?.stored?.name ?? 'a snapshot that was sent';
      return await this.#run({ snapshot, from, plain, manifest, withApiServer, signal, onEvent });
    });
  }

  async #run(
    drill: Pick<RestoreDrillOptions, 'snapshot' | 'from' | 'plain' | 'signal' | 'onEvent'> & {
      /** Undefined for an increment, whose manifest doesn't describe the database assembled from the chain. */
      readonly manifest: SnapshotManifest | undefined;
      readonly expectedBytes?: number;
      readonly withApiServer?: boolean | undefined;
    },
  ): Promise<DrillReport> {
    const { operations } = this.#backups.parts;
    const nodeState = await operations.nodeState();
    // A restore runs the node's etcd, whichever version wrote the snapshot.
    const etcdVersion = nodeState.etcdVersion ?? drill.manifest?.etcdVersion;
    if (etcdVersion === undefined)
      throw new Failure({
        reason: 'etcd-version-unknown',
        what: 'cannot tell which etcd version the snapshot needs',
        node: this.#place.node,
        why: "the snapshot has no manifest, and this node's etcd has not answered since the agent was installed",
        next: 'run the drill on a node where etcd is running: --node NODE',
      });
    const program = nodeState.etcd?.program;
    return await runRestoreDrill({
      ...drill,
      manifest: drill.manifest?.increment === undefined ? drill.manifest : undefined,
      etcdVersion,
      etcdFolder: program === undefined ? undefined : posix.dirname(program),
      apiServer: drill.withApiServer === true ? await findLocalApiServerProgram(operations) : undefined,
      place: this.#place,
      expectedBytes: drill.expectedBytes ?? drill.manifest?.sizeBytes ?? nodeState.status?.dbSizeBytes ?? 0,
    });
  }

  async #chosen(store: Store, snapshot: string, signal: AbortSignal) {
    if (snapshot !== 'latest') {
      const manifest = await readStoredManifest(store, snapshot, signal);
      return {
        name: snapshot,
        manifest,
        links: await linksOf(store, { name: snapshot, manifest }, signal),
        skipped: [],
      };
    }
    await this.#backups.peers(signal);
    const own = this.#backups.owner();
    const { entry, links, skipped } = await findBackupToDrill(store, { own, node: this.#place.node }, signal);
    return { name: entry.name, manifest: entry.manifest, links, skipped };
  }

  async #recorded(
    facts: Pick<DrillSpec, 'schedule' | 'by'> & { readonly label: string },
    tell: Tell,
    signal: AbortSignal,
    work: (onEvent: Tell, onChosen: OnChosen) => Promise<DrillReport>,
  ): Promise<RunRecord> {
    const startedAt = new Date().toISOString();
    const begunMs = performance.now();
    const { schedule, by, label } = facts;
    const tick = schedule === undefined ? {} : { schedule: schedule.name, tick: schedule.tick };
    const common = { kind: 'drill' as const, node: this.#place.node, ...tick, store: label, startedAt };
    let part: Extract<DrillEvent, { event: 'progress' }>['part'] | undefined;
    let chosen: Chosen | undefined;
    const verdictOn = () =>
      omitUndefined({ drilled: drilledOf(chosen), schedule: schedule?.name ?? this.#newestOf(chosen) });
    let record: RunRecord;
    let last: DrillEvent;
    try {
      if (this.#isBusy) throw busy(this.#place.node);
      const held = await this.#backups.held('drill');
      if (held !== undefined) throw notNow(held, this.#place.node);
      this.#isBusy = true;
      using _run = this.#backups.underWay.begin({ kind: 'drill', ...tick });
      try {
        const drill = await work(
          (event) => {
            if (event.event === 'progress') part = event.part;
            tell(event);
          },
          (one) => (chosen = one),
        );
        last = { event: 'done', report: drill };
        record = {
          ...common,
          ...verdictOn(),
          endedAt: new Date().toISOString(),
          result: 'done',
          name: drill.snapshot,
          drill,
        };
      } finally {
        this.#isBusy = false;
      }
    } catch (thrown) {
      const failure = failureToRecord(thrown, this.#place.node);
      last = { event: 'failed', ...omitUndefined({ part }), tookMs: performance.now() - begunMs, failure };
      const verdict = ofTheBackup.has(failure.reason) && !signal.aborted ? verdictOn() : {};
      record = { ...common, ...verdict, endedAt: new Date().toISOString(), result: 'failed', failure };
    }
    await this.#backups.records.append(by === undefined ? record : { ...record, by });
    tell(last);
    return record;
  }

  /** The schedule whose newest backup is `chosen`, if any. A manual drill then counts for that schedule. */
  #newestOf(chosen: Chosen | undefined): string | undefined {
    const name = chosen?.schedule?.name;
    const time = chosen?.time;
    if (name === undefined || time === undefined) return undefined;
    const isNewer = (run: RunRecord) => run.schedule === name && run.kind === 'backup' && run.startedAt > time;
    return this.#backups.records.all.some((run) => run.result !== 'failed' && isNewer(run)) ? undefined : name;
  }
}

function drilledOf(chosen: Chosen | undefined): RunRecord['drilled'] {
  if (chosen?.schedule === undefined) return undefined;
  return { schedule: chosen.schedule.name, tick: chosen.schedule.tick, ...omitUndefined({ time: chosen.time }) };
}

async function linksOf(store: Store, link: NamedBackup, signal: AbortSignal): Promise<readonly NamedBackup[]> {
  if (link.manifest.increment === undefined) return [link];
  const entries = await listSnapshots(store, { signal });
  const usable = entries.filter((entry) => entry.kind === 'snapshot');
  const links = new BackupChains<NamedBackup>(
    usable,
    entries.filter((entry) => entry.kind !== 'snapshot'),
  ).of(link);
  if (typeof links !== 'string') return links;
  throw new Failure({
    reason: 'increment-incomplete',
    what: `${link.name} is an incremental backup that cannot be restored`,
    why: links,
    next: advise`$ kubectl etcd snapshot list ${store.url}`,
  });
}

function busy(node: string): Failure {
  return new Failure({
    reason: 'drill-busy',
    what: 'a drill is already running on this node',
    node,
    next: 'wait for it, or run this one on another node: --node NODE',
  });
}

function notNow(why: string, node: string): Failure {
  return new Failure({
    reason: 'drill-held',
    what: 'this node cannot run a drill now',
    node,
    why,
    next: advise`use another node: --node NODE; to see which operations are unfinished: $ kubectl etcd operation list`,
  });
}

const heldBytes = 1024 * 1024;

interface PlaintextBackupStream {
  /**
   * The backup's unsealed bytes. The stream ends only after the backup has been stored and read back.
   * @throws {Failure} if the backup fails.
   */
  readonly plain: AsyncIterable<Buffer>;
  /** The backup's name. Call only after `plain` is fully consumed. */
  name(): string;
}

/** Streams a backup's unsealed bytes while it is being taken. The backup continues if the reader stops. */
export function streamBackupWhileTaking(
  take: (onPlain: (piece: Buffer) => Promise<void>) => Promise<Pick<RunRecord, 'result' | 'name' | 'failure' | 'node'>>,
): PlaintextBackupStream {
  let name = '';
  async function* plain(): AsyncGenerator<Buffer, void, undefined> {
    const passing = new PassThrough({ highWaterMark: heldBytes });
    const taking = take(async (piece) => {
      // Copy the piece, because it is read later and the buffers from etcd are reused.
      if (!passing.destroyed && !passing.write(Buffer.from(piece))) await drained(passing);
    }).finally(() => passing.end());
    taking.catch(() => undefined);
    try {
      yield* passing as AsyncIterable<Buffer>;
      const { failure, node, ...record } = await taking;
      if (failure !== undefined) throw failureFromRecord(failure, node);
      name = record.name ?? '';
    } finally {
      passing.destroy();
      await taking;
    }
  }
  return { plain: plain(), name: () => name };
}

function drained(stream: PassThrough): Promise<void> {
  return new Promise((resolve) => {
    const done = () => {
      stream.off('drain', done).off('close', done);
      resolve();
    };
    stream.once('drain', done).once('close', done);
  });
}
