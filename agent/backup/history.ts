import { randomBytes } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import { keyEvent } from '../../core/backups/key-use.ts';
import type { RunRecord } from '../../core/backups/node-state.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { backupApi } from '../../core/api/routes/backups.ts';
import { messageOf } from '../../core/base/errors/failure.ts';
import { SerialQueue } from '../../core/base/async/serial-queue.ts';
import {
  recordedInManifest,
  backupHistory,
  decisionNow,
  emptyHistory,
  headOf,
  historyFile,
  mergeHistories,
  nextBackupNumber,
  recentAncestors,
  type BackupHistory,
  type BackupSeries,
} from '../../core/data/snapshot/lineage.ts';
import { lastNumbers, type BackupLineage, type SnapshotManifest } from '../../core/data/snapshot/manifest.ts';
import { clockSkewToleranceMs } from '../../core/data/snapshot/taken-at.ts';
import type { Store } from '../../core/backups/store/store.ts';
import { overwriteDurably, writeDurably } from '../../core/base/files/durable.ts';
import { tryDecodeJson } from '../../core/base/protocol/decode.ts';
import type { InstallationClient } from '../access/installation.ts';
import { backupRecordsFolder } from './records.ts';

const savedHistorySchema = v.object({
  ...backupHistory.entries,
  /** The last operation that replaced this node's data. */
  lastOperation: v.optional(v.string()),
});

/** Holds the numbers of the 32 most recent writers. */
const spareBytes = 1024;

export type DataReplacement = Omit<BackupHistory['timeline'], 'number'>;

interface HistoryKeeperDependencies {
  readonly node: string;
  readonly stateDirectory: string;
  readonly installation: Pick<InstallationClient, 'askOthers' | 'credentials'>;
  /** The last restore, recovery or rebuild that has completed on this node. */
  readonly lastDataReplacement: () => Promise<DataReplacement | undefined>;
  readonly log: (line: string) => void;
}

/** A backup that has begun, and gets its number when it is complete. */
export interface PendingBackup {
  /** Numbers the backup, and tells the other agents. Call it right before the manifest is written. */
  readonly assignNumber: () => Promise<BackupLineage>;
  /** Records that the manifest is in the store. */
  readonly markPublished: (name: string, manifest: SnapshotManifest) => Promise<void>;
}

/** Keeps this cluster's backup history on disk, and exchanges it with the other agents. No method fails. */
export class BackupHistoryKeeper {
  readonly #dependencies: HistoryKeeperDependencies;
  readonly #writeQueue = new SerialQueue();
  #history = emptyHistory;
  #lastOperation: string | undefined;
  #savedText = '';
  /**
   * A file of spaces, which takes the numbers of the last backups while the disk is full. An agent that restarted without
   * them would not know its own backups.
   */
  readonly #sparePath: string;
  #isSpareBlank = false;
  #whyUnsaved: string | undefined;
  /** The wall clock minus the monotonic one, which changes only if the wall clock jumps. */
  #clockOriginMs = Date.now() - performance.now();
  /**
   * The writer ID. It is generated at every start and never stored, so that a copy of this machine's disk gets a
   * different ID.
   */
  #writerId = newWriterId();

  constructor(dependencies: HistoryKeeperDependencies) {
    this.#dependencies = dependencies;
    this.#sparePath = join(dependencies.stateDirectory, backupRecordsFolder, 'history.spare');
  }

  get current(): BackupHistory {
    return this.#history;
  }

  /** Reads the history from disk, and adopts the backups that earlier versions have taken on this node. */
  async load(runs: readonly RunRecord[]): Promise<void> {
    const { node, stateDirectory } = this.#dependencies;
    const text = await readFile(join(stateDirectory, historyFile), 'utf8').catch(() => '');
    const saved = tryDecodeJson(savedHistorySchema, text);
    if (saved !== undefined) this.#history = mergeHistories(this.#history, saved);
    const spareText = await readFile(this.#sparePath, 'utf8').catch(() => '');
    this.#isSpareBlank = spareText === ' '.repeat(spareBytes);
    const writers = tryDecodeJson(lastNumbers, spareText);
    if (writers !== undefined) this.#history = mergeHistories(this.#history, { ...emptyHistory, writers });
    // With no saved history, as after an upgrade, treat the last operation as already handled, so that it doesn't start
    // a new timeline.
    this.#lastOperation = saved ? saved.lastOperation : (await this.#lastDataReplacement())?.operation;
    const lastRun = runs.findLast(
      ({ kind, result }) => (kind === 'backup' || kind === 'increment') && result === 'done',
    );
    const wasDowngraded = lastRun !== undefined && lastRun.number === undefined;
    if (wasDowngraded || this.#history.adopted[node] === undefined) {
      await this.merge({ ...emptyHistory, adopted: { [node]: new Date().toISOString() } });
    }
    await this.followOperations();
  }

  /** Starts a new timeline if an operation has replaced etcd's data, unless another node has already done so. */
  async followOperations(): Promise<void> {
    const replacement = await this.#lastDataReplacement();
    const operation = replacement?.operation;
    if (operation === undefined || operation === this.#lastOperation) return;
    this.#lastOperation = operation;
    const { timeline } = this.#history;
    await this.merge(
      timeline.operation === operation
        ? { ...emptyHistory, timeline: { number: timeline.number, ...replacement } }
        : { ...decisionNow(this.#history, Date.now()), timeline: { number: timeline.number + 1, ...replacement } },
    );
  }

  /** Records that another tool has restored etcd since `newestBackup`, unless that is already known. */
  async recordRestoreSince({ lineage }: SnapshotManifest): Promise<void> {
    if ((lineage?.number ?? 0) <= (this.#history.decided?.number ?? 0)) return;
    await this.merge(decisionNow(this.#history, Date.now()));
  }

  /**
   * Detects whether the clock was set back since the last call. That requires a new full backup, so it is recorded in
   * the shared history, where any node can act on it.
   */
  async detectClockRollback(): Promise<void> {
    const previousOriginMs = this.#clockOriginMs;
    this.#clockOriginMs = Date.now() - performance.now();
    if (this.#clockOriginMs < previousOriginMs - clockSkewToleranceMs) {
      await this.merge({ ...emptyHistory, setBackBefore: nextBackupNumber(this.#history) });
    }
  }

  /** Records that a store holds backups with newer data than this cluster has. */
  async recordLaterData(): Promise<void> {
    await this.merge({ ...emptyHistory, foundLaterAt: new Date().toISOString() });
  }

  async merge(other: BackupHistory): Promise<void> {
    this.#history = mergeHistories(this.#history, other);
    await this.save();
  }

  /**
   * Writes the history if it has changed since it was last written. Backups go on if that fails.
   * @returns why it failed.
   */
  save(): Promise<string | undefined> {
    const { stateDirectory, installation, log } = this.#dependencies;
    return this.#writeQueue.run(async () => {
      const text = JSON.stringify({ ...this.#history, lastOperation: this.#lastOperation });
      // Don't write the file until the agent is enrolled. An unenrolled agent may be temporary, and must then leave
      // nothing on its node.
      if (text === this.#savedText || installation.credentials() === undefined) return undefined;
      try {
        await writeDurably(join(stateDirectory, historyFile), text);
        if (!this.#isSpareBlank) await writeDurably(this.#sparePath, ' '.repeat(spareBytes));
        [this.#savedText, this.#isSpareBlank, this.#whyUnsaved] = [text, true, undefined];
      } catch (error) {
        const why = `${stateDirectory}: ${messageOf(error)}`;
        if (this.#whyUnsaved === undefined) log(`cannot save the history of the backups in ${why}`);
        [this.#isSpareBlank, this.#whyUnsaved] = [false, why];
        // If this fails too, the other agents or etcd's data may still show that the backups are ours.
        const numbers = JSON.stringify(recentAncestors(this.#history)).padEnd(spareBytes);
        await overwriteDurably(this.#sparePath, numbers).catch(() => undefined);
      }
      return this.#whyUnsaved;
    });
  }

  /**
   * Picks a new writer ID if a stored backup has our ID but wasn't written by this process. That happens when a machine
   * is cloned along with its memory.
   */
  detectWriterClash({ lineage }: SnapshotManifest): void {
    if (lineage?.writer === this.#writerId && lineage.number > (this.#history.writers[this.#writerId] ?? 0)) {
      this.#writerId = newWriterId();
    }
  }

  /** Starts tracking a backup. Call it when the member's data is opened. */
  begin(series: BackupSeries, signal: AbortSignal): PendingBackup {
    // Sync the history before a full backup, which may have been started by hand. For an increment, the scheduler has
    // just synced it.
    const historySynced = series.isIncrement ? Promise.resolve() : this.#syncWithPeers(signal);
    const startPosition = historySynced.then(() => ({
      timeline: this.#history.timeline.number,
      position: nextBackupNumber(this.#history),
    }));
    return {
      assignNumber: async () => {
        const { timeline, position } = await startPosition;
        const [writer, number] = [this.#writerId, nextBackupNumber(this.#history)];
        const previousName = headOf(this.#history, series)?.name;
        const firstBackupFields = number === 1 &&
          this.#history.rebuilt === undefined && { beganAt: new Date().toISOString() };
        await this.merge({ ...emptyHistory, writers: { [writer]: number }, ...firstBackupFields });
        // Tell the others first. If this node dies after writing the manifest, they must know that the backup is ours.
        await this.#syncWithPeers(signal);
        const ancestors = { ...recentAncestors(this.#history), [writer]: number };
        return {
          timeline,
          writer,
          number,
          position,
          ...omitUndefined({ after: previousName }),
          ...recordedInManifest(this.#history),
          ancestors,
        };
      },
      markPublished: async (name, manifest) => {
        const { lineage, schedule } = manifest;
        const head = { ...series, name, number: lineage?.number ?? 0, ...(schedule && { tick: schedule.tick }) };
        await this.merge({ ...(keyEvent(manifest, 'written') ?? emptyHistory), heads: [head] });
      },
    };
  }

  async #syncWithPeers(signal: AbortSignal): Promise<void> {
    const request = backupApi.mergeHistory.request({ body: this.#history });
    // Ignore failures: a node that is down gets the history when it returns.
    const replies = await this.#dependencies.installation.askOthers(request, signal).catch(() => []);
    for (const { reply } of replies) await this.merge(reply);
  }

  async #lastDataReplacement(): Promise<DataReplacement | undefined> {
    // Ignore an unreadable journal here, because the operation routes report it.
    return await this.#dependencies.lastDataReplacement().catch(() => undefined);
  }
}

export function seriesOf(store: Store, node: string, schedule: string | undefined, isIncrement: boolean): BackupSeries {
  return {
    store: store.url,
    ...omitUndefined({ node: store.locality === 'node' ? node : undefined, schedule }),
    isIncrement,
  };
}

function newWriterId(): string {
  return randomBytes(6).toString('hex');
}
