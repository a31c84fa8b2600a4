import { mkdir, readFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { lastAttempt, nextAttempt, type RecurringWork } from '../../core/backups/held-back.ts';
import {
  workAttempt,
  type WorkAttempt,
  type BackupState,
  runRecord,
  type RunRecord,
  lastNotification,
  type LastNotification,
} from '../../core/backups/node-state.ts';
import { formatFailureSummary, fallbackOn, messageOf, systemErrorCode } from '../../core/base/errors/failure.ts';
import { SerialQueue } from '../../core/base/async/serial-queue.ts';
import { parseBackupFileName } from '../../core/data/snapshot/store-names.ts';
import { isInFuture } from '../../core/data/snapshot/taken-at.ts';
import { replaceFile, appendDurably, syncDirectory } from '../../core/base/files/durable.ts';
import { tryDecodeJson } from '../../core/base/protocol/decode.ts';
import { PersistentCache } from '../host/fs/persistent-cache.ts';

/** Enough records for half a year of an hourly schedule. At about 600 bytes each, they take a few megabytes. */
const maxRecords = 4_000;
const rewriteMarginRecords = 1_000;
/** Increments have a separate limit, or thousands of them a day would push out the records of the full backups. */
const maxIncrementRecords = 500;
const maxUnsavedRecords = 20;

/**
 * This node's run history: an append-only file of JSON lines, each synced to disk before anything acts on it. A line
 * truncated by a power loss is skipped. The file is rewritten when it grows well past the limit.
 */
export class BackupRunHistory {
  readonly #path: string;
  readonly #listeners: ((record: RunRecord) => void)[] = [];
  #runs: RunRecord[] = [];
  /** The first future-dated record, and the offset between the wall and monotonic clocks when it was found. */
  #firstFutureRecord: { readonly index: number; readonly clockOriginMs: number } | undefined;
  /**
   * The number of records in the file. It can exceed `#runs.length`, because `read` trims `#runs` without rewriting the
   * file.
   */
  #recordsInFile = 0;
  readonly #writeQueue = new SerialQueue();

  readonly #log: (line: string) => void;
  /** The records that couldn't be written. They are tried again with the next one. */
  #unsavedRuns: readonly RunRecord[] = [];
  #whyUnsaved: string | undefined;

  constructor(stateDirectory: string, log: (line: string) => void) {
    this.#path = join(stateDirectory, backupRecordsFolder, 'runs.jsonl');
    this.#log = log;
  }

  /** Set while the file lacks some records, as on a full disk. */
  get whyUnsaved(): string | undefined {
    return this.#whyUnsaved;
  }

  async read(): Promise<void> {
    const text = await readFile(this.#path, 'utf8').catch(fallbackOn(['ENOENT'], ''));
    const records = text.split('\n').flatMap((line) => tryDecodeJson(runRecord, line) ?? []);
    this.#runs = [];
    for (const record of records) this.#add(record);
    this.#recordsInFile = records.length;
    this.#runs = trimRuns(this.#runs);
  }

  /**
   * The records, oldest first. Omits future-dated records, which would look newer than every later failure and so hide
   * it.
   */
  get all(): readonly RunRecord[] {
    const count = this.#countUntil(Date.now());
    if (count < this.#runs.length) {
      this.#firstFutureRecord = { index: count, clockOriginMs: Date.now() - performance.now() };
    }
    return count === this.#runs.length ? this.#runs : this.#runs.slice(0, count);
  }

  /** Adds a record. If the clock was set back, drops the records that are now dated in the future. */
  #add(record: RunRecord): void {
    this.#runs.length = this.#countUntil(Date.parse(record.endedAt));
    this.#firstFutureRecord = undefined;
    this.#runs.push(record);
  }

  #countUntil(timeMs: number): number {
    // Show future-dated records again only if the clock jumps forward. They stay hidden if the clock merely catches up
    // with their time.
    if (
      this.#firstFutureRecord !== undefined &&
      isInFuture(Date.now() - performance.now(), this.#firstFutureRecord.clockOriginMs)
    ) {
      this.#firstFutureRecord = undefined;
    }
    const count = this.#runs.findLastIndex(({ endedAt }) => !isInFuture(endedAt, timeMs)) + 1;
    return Math.min(count, this.#firstFutureRecord?.index ?? count);
  }

  /** Calls `listener` with each appended record. */
  onRun(listener: (record: RunRecord) => void): void {
    this.#listeners.push(listener);
  }

  /**
   * The record appears in `all` immediately, and is on disk when the promise resolves, unless `whyUnsaved` is then set.
   * Never fails, because a backup in the store is good even if this node can't write that down.
   */
  async append(record: RunRecord): Promise<void> {
    this.#add(record);
    for (const listener of this.#listeners) listener(record);
    await this.#writeQueue.run(async () => {
      this.#unsavedRuns = recentRuns([...this.#unsavedRuns, record], maxUnsavedRecords);
      try {
        await this.#write(this.#unsavedRuns);
        this.#unsavedRuns = [];
        this.#whyUnsaved = undefined;
      } catch (error) {
        const isFull = ['ENOSPC', 'EDQUOT'].includes(systemErrorCode(error) ?? '');
        const why = isFull ? `the disk of ${dirname(this.#path)} is full` : messageOf(error);
        if (why !== this.#whyUnsaved) this.#log(`cannot record the backups on this node: ${why}`);
        this.#whyUnsaved = why;
      }
    });
  }

  async #write(records: readonly RunRecord[]): Promise<void> {
    await mkdir(dirname(this.#path), { recursive: true, mode: 0o700 });
    this.#recordsInFile += 1;
    if (this.#recordsInFile > maxRecords + rewriteMarginRecords) {
      this.#runs = trimRuns(this.#runs);
      this.#recordsInFile = this.#runs.length;
      await replaceFile(this.#path, this.#runs.map(formatRecordLine).join(''));
      return;
    }
    // Start with a newline, so that a truncated previous line can't corrupt this one.
    await appendDurably(this.#path, `\n${records.map(formatRecordLine).join('')}`);
    if (this.#recordsInFile === 1) await syncDirectory(dirname(this.#path));
  }
}

function trimRuns(runs: readonly RunRecord[]): RunRecord[] {
  const increments = new Set(
    recentRuns(
      runs.filter(({ kind }) => kind === 'increment'),
      maxIncrementRecords,
    ),
  );
  return recentRuns(
    runs.filter((run) => run.kind !== 'increment' || increments.has(run)),
    maxRecords,
  );
}

/**
 * Keeps the last `maxRuns` runs, plus the newest run of each schedule, kind and result. Otherwise an hourly schedule
 * would push out the record of a weekly one. Preserves the order, oldest first.
 */
export function recentRuns(runs: readonly RunRecord[], maxRuns: number): RunRecord[] {
  const firstIndex = runs.length - maxRuns;
  if (firstIndex <= 0) return [...runs];
  const newestIndexByGroup = new Map(runs.map((run, index) => [`${run.schedule} ${run.kind} ${run.result}`, index]));
  const newestIndexes = new Set(newestIndexByGroup.values());
  return runs.filter((_, index) => index >= firstIndex || newestIndexes.has(index));
}

/** The name prefixes of the backups that runs have recorded since a given time. */
export function prefixesInRuns(runs: readonly RunRecord[], sinceMs: number): ReadonlySet<string> {
  const since = new Date(Math.max(0, sinceMs)).toISOString();
  const names = runs.flatMap(({ kind, name, endedAt }) => (kind !== 'drill' && endedAt >= since ? (name ?? []) : []));
  return new Set(names.flatMap((name) => parseBackupFileName(name)?.cluster ?? []));
}

/** The log line for a backup that this node took or failed to take. Successful increments are too frequent to log. */
export function logLineOf(run: RunRecord): string | undefined {
  const { kind, result, schedule, store, name, revision, storedBytes } = run;
  if (kind !== 'backup' && kind !== 'increment') return undefined;
  const subject = schedule === undefined ? kind : `schedule ${schedule}: ${kind}`;
  if (result === 'failed') {
    return `${subject} to ${store} failed: ${formatFailureSummary(run.failure).replaceAll(/\s*\n\s*/g, '; ')}`;
  }
  if (result !== 'done' || kind === 'increment') return undefined;
  const seconds = ((Date.parse(run.endedAt) - Date.parse(run.startedAt)) / 1000).toFixed(1);
  return `${subject} ${name} saved to ${store}: revision ${revision}, ${storedBytes} bytes, ${seconds} s`;
}

function formatRecordLine(record: RunRecord): string {
  return `${JSON.stringify(record)}\n`;
}

/** The folder in the state directory that holds the agent's backup records. */
export const backupRecordsFolder = 'backup';
/**
 * A marker file in `backupRecordsFolder`. It shows that the agent was removed, but its stores and schedules were kept.
 */
export const undeployedMarker = 'undeployed';

/** The last notification sent for each schedule, as far as this node knows. Prevents duplicates. */
export class SentNotifications {
  readonly #cache: PersistentCache;

  constructor(stateDirectory: string) {
    this.#cache = new PersistentCache(join(stateDirectory, backupRecordsFolder, 'told.json'));
  }

  async get(schedule: string): Promise<LastNotification | undefined> {
    return tryDecodeJson(lastNotification, await this.#cache.get(schedule));
  }

  async set(schedule: string, notification: LastNotification): Promise<void> {
    await this.#cache.set(schedule, JSON.stringify(notification));
  }
}

/** This node's last attempt at each kind of recurring work that has ever been skipped. */
export class WorkAttempts {
  readonly #cache: PersistentCache;

  constructor(stateDirectory: string) {
    this.#cache = new PersistentCache(join(stateDirectory, backupRecordsFolder, 'attempts.json'));
  }

  async all(): Promise<WorkAttempt[]> {
    const texts = await Promise.all((await this.#cache.names()).map((name) => this.#cache.get(name)));
    return texts.flatMap((text) => tryDecodeJson(workAttempt, text) ?? []);
  }

  /**
   * Records an attempt at recurring work.
   * @param skipReason why the work was skipped; undefined if it was done, or there was nothing to do.
   * @param peers the nodes that take turns at this work.
   */
  async record(
    work: RecurringWork,
    skipReason: string | undefined,
    peers: readonly { readonly state: BackupState }[] = [],
  ): Promise<void> {
    const attempts = [...(await this.all()), ...peers.flatMap(({ state }) => state.attempts ?? [])];
    const attempt = nextAttempt(attempts, work, skipReason, Date.now());
    if (attempt !== undefined) await this.#save(attempt);
  }

  /**
   * Replaces our records with newer ones from the peers. Otherwise our old "skipped" record would be reported again
   * whenever the node that later did the work is down.
   */
  async updateFromPeers(peers: readonly { readonly state: BackupState }[]): Promise<void> {
    const peerAttempts = peers.flatMap(({ state }) => state.attempts ?? []);
    for (const ownAttempt of await this.all()) {
      const lastPeerAttempt = lastAttempt(peerAttempts, ownAttempt);
      if (lastPeerAttempt !== undefined && lastPeerAttempt.atMs > ownAttempt.atMs) await this.#save(lastPeerAttempt);
    }
  }

  async #save(attempt: WorkAttempt): Promise<void> {
    await this.#cache.set(`${attempt.work} ${attempt.of}`, JSON.stringify(attempt));
  }
}
