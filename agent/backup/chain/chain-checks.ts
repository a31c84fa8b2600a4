import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { setTimeout as sleep } from 'node:timers/promises';
import { chooseEncoding } from '../../../core/backups/encoding.ts';
import {
  type StoreQuestion,
  backupChainStatus,
  type BackupChainStatus,
  type CheckFailure,
  type RunRecord,
} from '../../../core/backups/node-state.ts';
import { hashOfRecipients } from '../../../core/backups/key-use.ts';
import { scopeOf } from '../../../core/backups/scope.ts';
import { defaultTimeLimitSeconds, type ScheduleRecord } from '../../../core/backups/schedule.ts';
import { Deadline } from '../../../core/base/time/deadline.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { failureToRecord } from '../../../core/base/protocol/failure-record.ts';
import { SerialQueue } from '../../../core/base/async/serial-queue.ts';
import { isOpen } from '../../../core/backups/questions.ts';
import { damagedBackupText, whyArchived, type CatalogEntry } from '../../../core/backups/catalog.ts';
import { isQuorumConfirmed } from '../../../core/data/snapshot/confirmed.ts';
import { isInHistory, sortByHistory } from '../../../core/data/snapshot/lineage.ts';
import { withoutSetAside } from '../../../core/data/snapshot/stored-histories.ts';
import type { ListedFiles } from '../../../core/backups/list-files.ts';
import { isSameCluster, type SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import {
  sanitizeClusterName,
  parseBackupFileName,
  parseTimeFromName,
  snapshotNamePrefix,
} from '../../../core/data/snapshot/store-names.ts';
import { isInFuture, snapshotTimestampMs } from '../../../core/data/snapshot/taken-at.ts';
import type { Store } from '../../../core/backups/store/store.ts';
import { tryDecodeJson } from '../../../core/base/protocol/decode.ts';
import { PersistentCache } from '../../host/fs/persistent-cache.ts';
import { markBackupIfDamaged } from '../damage.ts';
import { settingsOf, withNewerSettings, type Settings } from '../newer-settings.ts';
import { backupRecordsFolder, prefixesInRuns } from '../records.ts';
import { readNamedSnapshot, type StoredSnapshot } from '../retain.ts';
import { findPrefixes } from './find-prefixes.ts';
import {
  assessBackupChain,
  toRecoveryPoint,
  type BackupChainInputs,
  type BackupChainAssessment,
} from './assess-chain.ts';
import { whyLatestNeedsOtherKey } from './latest-key.ts';
import { OwnerChecker, type BackupCheckContext } from './owner-checks.ts';
import {
  wasRestoredSince,
  whyNoBundle,
  bundleDefectOf,
  type BundleDefect,
  whyOutdated,
  withDecodedRestore,
  type OutdatedReason,
} from './outdated.ts';
import { readRecentBackups, type RecentBackups } from './recent-backups.ts';
import { findDeletedLargerSnapshots } from './size-drops.ts';

/**
 * A check's result is stale after this long. The chain monitors check twice in this time, so an older result means that
 * the machine was stopped or reverted.
 */
const staleAfterMs = 10 * 60_000;
/** Timeout for the check before a backup, so that a slow store doesn't delay the backup. */
const preBackupCheckTimeoutMs = 30_000;
/** After a fork, one node takes an extra backup. The others wait only this long for it, since that node may be gone. */
const recorderTimeoutMs = 30 * 60_000;

interface ScheduleAssessment extends BackupChainAssessment {
  /** The recent backups that have this cluster's identity and signature, but aren't in its history. Newest first. */
  readonly copies: readonly StoredSnapshot[];
  readonly recent: RecentBackups;
}

export interface CheckResult extends ScheduleAssessment {
  /** Whether the newest backup is dated in the future. */
  readonly isInFuture: boolean;
  /** What the newest recovery bundle lacks. Only a node that has it can take a better backup. */
  readonly bundleDefect: BundleDefect | undefined;
}

/**
 * Checks each schedule's store and keeps the latest result. Results survive a restart, so that an unreachable store
 * isn't mistaken for an empty one.
 */
export class BackupChainChecker {
  readonly #backups: BackupCheckContext;
  readonly #ownerChecker: OwnerChecker;
  readonly #savedChecks: PersistentCache;
  readonly #lastChecks = new Map<string, BackupChainStatus>();
  readonly #failures = new Map<string, CheckFailure>();
  readonly #backupsWithNewerSettings = new Map<string, StoredSnapshot | undefined>();
  /** The backups that each schedule's last check read. We hold on to them so that their manifests stay cached. */
  readonly #recentBackups = new Map<string, RecentBackups>();
  /**
   * The results of `findPrefixes`, by schedule and store. That search runs at most once, and only if no chain is found
   * under the usual name prefixes.
   */
  readonly #prefixes = new Map<string, readonly string[]>();
  #declaredAnswers: readonly string[] = [];
  readonly #queues = new Map<string, SerialQueue>();
  readonly #pendingRefreshes = new Map<string, Promise<unknown>>();
  /**
   * The result of re-reading each suspect file. A file is read again only if `cause`, the reason for suspecting it,
   * changes.
   */
  readonly #rereadFiles = new WeakMap<SnapshotManifest, { readonly cause: string; readonly isDamaged: boolean }>();
  readonly #requestListeners: (() => void)[] = [];
  /** The other nodes' drills, as last reported. */
  peerDrills: readonly RunRecord[] = [];

  constructor(backups: BackupCheckContext) {
    this.#backups = backups;
    this.#ownerChecker = new OwnerChecker(backups);
    this.#savedChecks = new PersistentCache(
      join(backups.dependencies.stateDirectory, backupRecordsFolder, 'chains.json'),
    );
  }

  /** Asks for a check of every schedule now, for example because a file is damaged or a chain lacks its full backup. */
  requestCheck(): void {
    for (const listener of this.#requestListeners) listener();
  }

  /** Calls the listener after each `requestCheck`. */
  onCheckRequested(listener: () => void): void {
    this.#requestListeners.push(listener);
  }

  async lastCheck(schedule: string): Promise<BackupChainStatus | undefined> {
    const savedCheck = tryDecodeJson(backupChainStatus, await this.#savedChecks.get(schedule));
    const check = this.#lastChecks.get(schedule) ?? (savedCheck && withDecodedRestore(savedCheck));
    // Discard a result that is dated in the future, because it would look newer than all later results.
    return check === undefined || isInFuture(check.at, Date.now()) ? undefined : check;
  }

  /**
   * The last check, marked as outdated if the keys have changed since. Otherwise the verdict would stay green until a
   * slow store has been checked again, although the new key opens no backup.
   */
  async currentCheck(schedule: ScheduleRecord): Promise<BackupChainStatus | undefined> {
    const check = await this.lastCheck(schedule.name);
    if (check?.newest === undefined || check.recipients === undefined) return check;
    const definition = this.#backups.stores.definitions().find(({ name }) => name === schedule.store);
    if (check.recipients === hashOfRecipients(chooseEncoding(schedule, definition).encryptTo)) return check;
    const why = `the recipients have changed since ${check.newest.name}`;
    return { ...check, outdated: { why, since: new Date().toISOString() } };
  }

  /** Returns a backup from the last check that an unreachable node took with newer settings than these. */
  withNewerSettings(settings: Settings): StoredSnapshot | undefined {
    return withNewerSettings([this.#backupsWithNewerSettings.get(settings.schedule.name) ?? []].flat(), settings)[0];
  }

  /** Set if the last attempt to check the schedule's store has failed. */
  failure(schedule: string): CheckFailure | undefined {
    return this.#failures.get(schedule);
  }

  /** The unanswered questions from the last check that stop deletions. */
  async unexplainedBackups({ name, store }: ScheduleRecord): Promise<StoreQuestion[]> {
    const check = await this.lastCheck(name);
    const questions = check?.store === store ? (check.questions ?? []) : [];
    return questions.filter(
      (question) => ['rival', 'set-back'].includes(question.kind) && isOpen(question, this.#backups.history.current),
    );
  }

  /**
   * Sets the answer IDs that the owner gave in the declared settings. An answer takes effect when a check raises the
   * matching question.
   */
  setDeclaredAnswers(ids: readonly string[]): void {
    const hasNewAnswers = ids.some((id) => !this.#declaredAnswers.includes(id));
    this.#declaredAnswers = ids;
    if (hasNewAnswers) this.requestCheck();
  }

  /**
   * Checks the schedule's store now.
   * @param answers the owner's answers. Those that match a question about this store are recorded in the history.
   * @throws {Failure} store errors; the previous result is then kept.
   */
  async check(schedule: ScheduleRecord, signal: AbortSignal, answers: readonly string[] = []): Promise<CheckResult> {
    const queue = this.#queues.get(schedule.name) ?? new SerialQueue();
    this.#queues.set(schedule.name, queue);
    const limitMs = (schedule.limitSeconds ?? defaultTimeLimitSeconds) * 1000;
    try {
      const result = await queue.run(async () => {
        using deadline = new Deadline(limitMs, signal);
        return await this.#runCheck(schedule, [...answers, ...this.#declaredAnswers], deadline.signal);
      });
      this.#failures.delete(schedule.name);
      return result;
    } catch (error) {
      const failingSince = this.#failures.get(schedule.name)?.since ?? new Date().toISOString();
      if (!signal.aborted) {
        this.#failures.set(schedule.name, { since: failingSince, failure: failureToRecord(error, this.#backups.node) });
      }
      throw error;
    }
  }

  /**
   * Checks the schedules' stores on behalf of a request, waiting at most `timeoutMs`. Concurrent requests share one
   * check. Never fails.
   */
  async refresh(schedules: readonly ScheduleRecord[], timeoutMs: number, signal?: AbortSignal): Promise<void> {
    const checks = schedules.map(async (schedule) => {
      const check =
        this.#pendingRefreshes.get(schedule.name) ??
        this.check(schedule, new AbortController().signal)
          // `check` has saved the error, and `failure()` reports it.
          .catch(() => undefined)
          .finally(() => this.#pendingRefreshes.delete(schedule.name));
      this.#pendingRefreshes.set(schedule.name, check);
      await check;
    });
    await Promise.race([
      Promise.all(checks),
      sleep(timeoutMs, undefined, { ref: false, signal }).catch(() => undefined),
    ]);
  }

  /** Calls `refresh`, unless this process has checked the schedule recently. */
  async refreshIfStale(schedule: ScheduleRecord, signal: AbortSignal): Promise<void> {
    const ageMs = Date.now() - Date.parse(this.#lastChecks.get(schedule.name)?.at ?? '');
    if (Math.abs(ageMs) < staleAfterMs) return;
    const waitController = new AbortController();
    await this.refresh([schedule], preBackupCheckTimeoutMs, AbortSignal.any([signal, waitController.signal]));
    waitController.abort();
  }

  async #runCheck(schedule: ScheduleRecord, answers: readonly string[], signal: AbortSignal): Promise<CheckResult> {
    const { node, stores } = this.#backups;
    await this.#backups.load();
    await this.#backups.history.detectClockRollback();
    await this.#backups.history.save();
    await this.#backups.machine.check(answers);
    const checkedAt = new Date().toISOString();
    await using openedStore = await stores.open({ name: schedule.store }, signal);
    const { store, definition } = openedStore;
    const { encryptTo } = chooseEncoding(schedule, definition);
    const files = await this.#ownerChecker.listIfSmall(schedule, store, signal);
    const assess = () => this.#assessNewestChain(store, schedule, { recipients: encryptTo, files }, signal);
    let assessment = await assess();
    const savedCheck = await this.lastCheck(schedule.name);
    const previousQuestions = savedCheck?.store === schedule.store ? savedCheck.questions : undefined;
    const settings = settingsOf(schedule, definition);
    const newerBackups = withNewerSettings([...assessment.trusted, ...assessment.copies], settings);
    const listing = { store, files, recent: assessment.recent.entries, hasNewerSettings: newerBackups.length > 0 };
    const {
      questions,
      whyUnrecorded,
      recorder = node,
      silentNodes,
    } = await this.#ownerChecker.check(
      { ...listing, schedule, settings, recipients: encryptTo, previousQuestions, answers },
      signal,
    );
    this.#backupsWithNewerSettings.set(
      schedule.name,
      withoutSetAside(newerBackups, this.#backups.history.current).find(({ manifest }) =>
        silentNodes.includes(manifest.node),
      ),
    );
    if (assessment.copies.some(({ manifest }) => isInHistory(manifest, this.#backups.history.current))) {
      assessment = await assess();
    }
    const backupWithBundle = schedule.withPki === true ? assessment.newestFull : undefined;
    const outdated = await this.#whyOutdated(assessment, schedule, signal);
    const outdatedReason =
      outdated?.why ??
      (backupWithBundle && whyNoBundle(backupWithBundle, assessment.recent.bundleBytes)) ??
      whyUnrecorded;
    const bundleDefect =
      backupWithBundle && this.#backups.needsKeys(schedule) ? bundleDefectOf(backupWithBundle) : undefined;
    const schedules = this.#backups.schedules.filter(
      (other) => other.store === schedule.store && other.paused !== true,
    );
    const history = this.#backups.history.current;
    // Only report another key. If it triggered a backup, the `backup` role could push old backups out of retention.
    const why =
      outdatedReason ?? (await whyLatestNeedsOtherKey({ store, definition, schedules, history, node, signal }));
    const previousCheck = this.#lastChecks.get(schedule.name);
    const since = previousCheck?.outdated?.since ?? checkedAt;
    const deletedNames = await findDeletedLargerSnapshots(store, schedule, this.#backups.records.all, signal);
    const sizeDrop = assessment.links[0]?.manifest.holdsLess;
    const activeSizeDrop = sizeDrop && (await readNamedSnapshot(store, sizeDrop.than, signal)) && sizeDrop;
    const newestBackup = assessment.links.at(-1);
    const check: BackupChainStatus = {
      at: checkedAt,
      node,
      store: schedule.store,
      isShared: store.locality !== 'node',
      recipients: hashOfRecipients(encryptTo),
      questions: [...questions],
      ...omitUndefined({
        newest: newestBackup && toRecoveryPoint(newestBackup, schedule),
        tick: newestBackup?.manifest.schedule?.tick,
        fullTick: assessment.newestFull?.manifest.schedule?.tick,
        broken: assessment.broken,
        scope: assessment.newestFull && scopeOf(assessment.newestFull.manifest),
        holdsLess: activeSizeDrop,
        storedBytes: schedule.keep.totalBytes === undefined ? undefined : assessment.storedBytes,
        gone: deletedNames.length === 0 ? undefined : deletedNames,
        outdated: why === undefined ? bundleDefect && { ...bundleDefect, since } : { ...outdated, why, since },
      }),
    };
    this.#lastChecks.set(schedule.name, check);
    // Write the result only if it changed: every `status` triggers a check, and etcd shares this disk.
    if (JSON.stringify({ ...previousCheck, at: checkedAt }) !== JSON.stringify(check)) {
      await this.#savedChecks.set(schedule.name, JSON.stringify(check));
    }
    const isOthersTurn =
      outdatedReason === whyUnrecorded && recorder !== node && Date.now() - Date.parse(since) < recorderTimeoutMs;
    return {
      ...assessment,
      needsFull: assessment.needsFull ?? (isOthersTurn ? undefined : outdatedReason),
      bundleDefect,
      isInFuture: isInFuture(newestBackup?.manifest.time ?? 0, Date.now()),
    };
  }

  async #whyOutdated(
    assessment: BackupChainAssessment,
    { name }: ScheduleRecord,
    signal: AbortSignal,
  ): Promise<OutdatedReason | undefined> {
    const { records } = this.#backups;
    const owner = this.#backups.owner();
    let member = await this.#backups.member();
    // A member that is behind the newest backup may just be lagging. A linearizable read makes it catch up, so read its
    // revision again afterwards.
    if (member !== undefined && member.revision < (assessment.links.at(-1)?.manifest.revision ?? 0)) {
      member = (await this.#backups.isConfirmed()) ? await this.#backups.member() : undefined;
    }
    const hadBackups =
      owner.history.heads.some((head) => head.schedule === name && !head.isIncrement) ||
      records.all.some((run) => run.kind === 'backup' && run.schedule === name && run.result !== 'failed');
    const restoredSince = (await this.lastCheck(name))?.outdated?.restoredSince;
    const currentState = { owner, member, hadBackups, nowMs: Date.now(), restoredSince };
    const [reason, reasonWithoutMember] = [currentState, { ...currentState, member: undefined }].map((state) =>
      whyOutdated(assessment, state),
    );
    if (isDeepStrictEqual(reason, reasonWithoutMember)) return reason;
    // Ignore a member that has left the cluster: its state says nothing about the cluster.
    if (await this.#backups.isOutsideCluster(signal)) return reasonWithoutMember;
    const newestBackup = assessment.links.at(-1);
    if (newestBackup !== undefined && wasRestoredSince(newestBackup, currentState)) {
      await this.#backups.history.recordRestoreSince(newestBackup.manifest);
    }
    return reason;
  }

  /** Judges the schedule's backups, going back only as far as the newest chain that can be restored. */
  async #assessNewestChain(
    store: Store,
    schedule: ScheduleRecord,
    { recipients, files }: { readonly recipients: readonly string[]; readonly files: ListedFiles | undefined },
    signal: AbortSignal,
  ): Promise<ScheduleAssessment> {
    const { name, keep } = schedule;
    const { all } = this.#backups.records;
    const drills = [...all, ...this.peerDrills].filter(({ drilled }) => drilled?.schedule === name);
    // If a drill has failed since the last check, read back as far as the drilled backup, so that we can mark that
    // backup if it is damaged.
    const checkedAt = (await this.lastCheck(name))?.at ?? '';
    const failedDrills = drills.filter(({ result, endedAt }) => result === 'failed' && endedAt >= checkedAt);
    const oldestFailedDrillTickMs = Math.min(...failedDrills.map(({ drilled }) => Date.parse(drilled?.tick ?? '')));
    const cacheKey = `${name} ${store.url}`;
    // Include the prefixes from the run records, because backups from before a cluster rename have another prefix.
    const prefixesSince = (timeMs: number) => [
      snapshotNamePrefix(this.#backups.owner().cluster.name, name),
      ...(this.#prefixes.get(cacheKey) ?? []),
      ...prefixesInRuns(
        all.filter((run) => run.schedule === name && run.store === schedule.store),
        timeMs,
      ),
    ];
    // List from the very beginning in two cases. With a size limit, we need the size of every backup (and the limit
    // keeps their number small). If we already have the full listing, we use all of it, because only that reveals the
    // backups of a clone whose clock is behind ours.
    const listFromMs = keep.totalBytes === undefined && files === undefined ? this.#recentBackups.get(name)?.fromMs : 0;
    for await (const recent of readRecentBackups({ store, files, prefixesSince, listFromMs, signal })) {
      const { copies, ...inputs } = await this.#selectScheduleBackups(recent.entries, schedule);
      const assessment = await this.#assessAndVerify(store, { ...inputs, drills, recipients }, signal);
      const brokenFileTimeMs = assessment.broken === undefined ? Infinity : parseTimeFromName(assessment.broken.file);
      // Keep reading further back while all backups so far are unconfirmed, since an earlier one may have more data.
      // Also continue if a file that seems missing may just predate this period.
      const isConclusive =
        assessment.links.length > 0 &&
        assessment.trusted.some(({ manifest }) => isQuorumConfirmed(manifest)) &&
        Math.min(brokenFileTimeMs, oldestFailedDrillTickMs) >= recent.fromMs;
      if (!isConclusive && recent.fromMs > 0) continue;
      this.#recentBackups.set(name, recent);
      if (assessment.links.length === 0 && !this.#prefixes.has(cacheKey)) {
        const belongsToSchedule = async (entry: StoredSnapshot) =>
          (await this.#selectScheduleBackups([entry], schedule)).stored.length > 0;
        const prefixes = await findPrefixes(store, belongsToSchedule, signal);
        this.#prefixes.set(cacheKey, prefixes);
        if (prefixes.length > 0) return await this.#assessNewestChain(store, schedule, { recipients, files }, signal);
      }
      // Filter out old backups whose names are dated in the future. `recent` includes those, however long ago they were
      // stored.
      const isRecent = ({ manifest, modifiedAt }: StoredSnapshot) =>
        snapshotTimestampMs(manifest, modifiedAt) >= recent.fromMs || modifiedAt.getTime() > recent.storedFromMs;
      return {
        ...assessment,
        recent,
        copies: copies.filter(isRecent),
        storedBytes: assessment.storedBytes + recent.unreadBytes,
      };
    }
    throw new Error('the last period must have all backups');
  }

  async #selectScheduleBackups(
    entries: readonly CatalogEntry[],
    { name }: ScheduleRecord,
  ): Promise<Pick<BackupChainInputs, 'stored' | 'unusable'> & Pick<ScheduleAssessment, 'copies'>> {
    const owner = this.#backups.owner();
    const prefix = sanitizeClusterName(snapshotNamePrefix(owner.cluster.name, name));
    const [ownBackups, copies]: [StoredSnapshot[], StoredSnapshot[]] = [[], []];
    for (const entry of entries) {
      if (entry.kind !== 'snapshot' || entry.manifest.schedule?.name !== name) continue;
      const { verified, outside, cluster } = entry.manifest;
      if (verified === undefined || outside !== undefined || !isSameCluster(cluster, owner.cluster)) continue;
      if (!(await this.#ownerChecker.isSigned(entry, owner))) continue;
      this.#backups.history.detectWriterClash(entry.manifest);
      (isInHistory(entry.manifest, this.#backups.history.current) ? ownBackups : copies).push(entry);
    }
    const unusableBackups = entries.flatMap((entry) => {
      if (entry.kind !== 'incomplete' || entry.there === 'file' || entry.there === 'bundle') return [];
      const parsedName = parseBackupFileName(entry.name);
      // Ignore names dated in the future: no new backup could supersede them.
      return parsedName?.cluster === prefix && parsedName.time.getTime() <= Date.now() ? [entry] : [];
    });
    return { stored: sortByHistory(ownBackups).map(({ entry }) => entry), unusable: unusableBackups, copies };
  }

  /**
   * Judges the chain, re-reading each relevant backup that may be damaged: one that was modified after it was saved, or
   * that failed a drill. An archived backup doesn't count as restorable.
   */
  async #assessAndVerify(store: Store, inputs: BackupChainInputs, signal: AbortSignal): Promise<BackupChainAssessment> {
    const assessment = assessBackupChain(inputs);
    const { links, newestFull, suspects } = assessment;
    for (const link of new Set([...suspects.keys(), ...links, ...(newestFull === undefined ? [] : [newestFull])])) {
      const why =
        (await whyArchived(store, link, signal)) ?? (await this.#whyDamaged(store, link, suspects.get(link), signal));
      if (why === undefined) continue;
      const remainingBackups = inputs.stored.filter((snapshot) => snapshot !== link);
      const unusableBackups = [...inputs.unusable, { name: link.name, why }];
      return await this.#assessAndVerify(
        store,
        { ...inputs, stored: remainingBackups, unusable: unusableBackups },
        signal,
      );
    }
    return assessment;
  }

  async #whyDamaged(
    store: Store,
    link: StoredSnapshot,
    failedDrill: RunRecord | undefined,
    signal: AbortSignal,
  ): Promise<string | undefined> {
    if (link.isTouched !== true && failedDrill === undefined) return undefined;
    const cause = `${link.modifiedAt.getTime()} ${failedDrill?.endedAt}`;
    let verification = this.#rereadFiles.get(link.manifest);
    if (verification?.cause !== cause) {
      verification = { cause, isDamaged: await markBackupIfDamaged(store, link, signal) };
    }
    this.#rereadFiles.set(link.manifest, verification);
    return verification.isDamaged ? damagedBackupText : undefined;
  }
}
