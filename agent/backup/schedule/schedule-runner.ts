import type { RunRecord } from '../../../core/backups/node-state.ts';
import { defaultTimeLimitSeconds, readSchedules, type ScheduleRecord } from '../../../core/backups/schedule.ts';
import { advise, Failure, messageOf } from '../../../core/base/errors/failure.ts';
import { failureToRecord } from '../../../core/base/protocol/failure-record.ts';
import { SerialQueue } from '../../../core/base/async/serial-queue.ts';
import { isBeforeDecision } from '../../../core/data/snapshot/lineage.ts';
import { scaledDelayMs } from '../../../core/base/time/time-scale.ts';
import type { BackupService } from '../backup-service.ts';
import { BackupChainMonitor } from '../chain/chain-monitor.ts';
import { takeIncrementalBackup } from '../chain/take-increment.ts';
import { cleanUpAfterBackup } from '../clean-up.ts';
import type { StoredSnapshot } from '../retain.ts';
import { runBackup } from '../run-backup.ts';
import {
  nextSchedulerAction,
  peerTakeoverDelayMs,
  type TaskAttempt,
  type LocalTaskState,
  type ScheduledTask,
  type SchedulerAction,
} from './decide.ts';
import { inspectScheduledRun, runInspectionTimeoutMs, type ObservedBackupState } from './inspect-run.ts';
import { pauseUntil, sleepFor } from './pause-until.ts';
import { scheduledTaskOf, type TaskKind } from './task.ts';
import { backupDeadline } from './time-limit.ts';

/** How long to wait if a due backup is left to another node for now. */
const claimRetryMs = scaledDelayMs(10_000);

/** Drills the newest snapshot in the schedule's store, and records the outcome. */
export type RunScheduledDrill = (schedule: ScheduleRecord, tick: string, signal: AbortSignal) => Promise<void>;

/** Scheduled work other than backups. A task without a handler is skipped. */
export interface ScheduledTaskHandlers {
  readonly drill?: RunScheduledDrill;
  /** Runs after a successful backup. Never fails. */
  readonly defragment?: (schedule: ScheduleRecord, signal: AbortSignal) => Promise<void>;
}

/** One of a schedule's recurring tasks. `signal` aborts when the schedule changes or the agent stops. */
interface Job {
  readonly schedule: ScheduleRecord;
  readonly kind: TaskKind;
  readonly task: ScheduledTask;
  readonly signal: AbortSignal;
}

interface Decision {
  readonly action: SchedulerAction;
  readonly observedState?: ObservedBackupState;
}

/** Runs all schedules concurrently, but at most one backup or drill at a time. */
export class ScheduleRunner {
  readonly #backups: BackupService;
  readonly #handlers: ScheduledTaskHandlers;
  readonly #runningSchedules = new Map<
    string,
    { readonly record: string; readonly stop: AbortController; readonly monitor: BackupChainMonitor }
  >();
  readonly #pause: typeof pauseUntil;
  readonly #sleep: typeof sleepFor;
  readonly #queue = new SerialQueue();

  /** `pause` and `sleep` let tests speed up time. */
  constructor(backups: BackupService, handlers: ScheduledTaskHandlers, pause = pauseUntil, sleep = sleepFor) {
    this.#sleep = sleep;
    this.#backups = backups;
    this.#handlers = handlers;
    this.#pause = pause;
  }

  /**
   * Starts the schedules in the background, and resolves once they have started. They follow changes to the register,
   * and run until `signal` aborts. Never fails: errors are recorded and the work is retried.
   */
  async start(signal: AbortSignal): Promise<void> {
    const { dependencies, records, checks } = this.#backups;
    await this.#backups.load();
    dependencies.installation.onChange(() => this.#refresh(signal));
    records.onRun((run) => this.#wakeMonitorAfter(run));
    checks.onCheckRequested(() => this.#wakeMonitors());
    this.#refresh(signal);
  }

  /** Has a schedule's chain checked again after a run that may have changed the verdict. */
  #wakeMonitorAfter({ kind, tick, result, schedule, drilled }: RunRecord): void {
    // Waking the monitor lists the store, so do it at most once a minute when increments are only seconds apart.
    if (kind === 'increment' && tick !== undefined && new Date(tick).getUTCSeconds() !== 0) return;
    // A failed backup adds nothing to the chain, but a failed drill may show that the chain is unusable.
    if (result === 'failed' && drilled === undefined) return;
    const name = drilled?.schedule ?? schedule;
    if (name !== undefined) this.#runningSchedules.get(name)?.monitor.wake();
  }

  /** Starts a loop for each current schedule, and aborts the loops of outdated definitions, even mid-run. */
  #refresh(signal: AbortSignal): void {
    if (signal.aborted) return;
    const { schedules } = readSchedules(this.#backups.dependencies.installation.register());
    // Compare whole records: concurrent edits can share a version number, and only one of them wins.
    const currentRecords = new Map(schedules.map((schedule) => [schedule.name, JSON.stringify(schedule)]));
    for (const [name, { record, stop }] of this.#runningSchedules) {
      if (currentRecords.get(name) === record) continue;
      stop.abort(new Failure({ reason: 'schedule-changed', what: `schedule ${name} was changed or removed` }));
      this.#runningSchedules.delete(name);
    }
    // Recheck the chains, because a store's recipients or URL may have changed.
    this.#wakeMonitors();
    for (const schedule of schedules) {
      if (this.#runningSchedules.has(schedule.name)) continue;
      const stopController = new AbortController();
      const combinedSignal = AbortSignal.any([signal, stopController.signal]);
      const monitor = new BackupChainMonitor(
        this.#backups,
        schedule,
        (isWanted) => this.#takeFullBackupIfWanted(schedule, isWanted, combinedSignal),
        this.#sleep,
      );
      this.#runningSchedules.set(schedule.name, { record: JSON.stringify(schedule), stop: stopController, monitor });
      void monitor.run(combinedSignal);
      void this.#runTaskLoop(schedule, 'backup', combinedSignal);
      if (schedule.incrementMinutes !== undefined) void this.#runTaskLoop(schedule, 'increment', combinedSignal);
      if (schedule.drill !== undefined && this.#handlers.drill !== undefined) {
        void this.#runTaskLoop(schedule, 'drill', combinedSignal);
      }
    }
  }

  #wakeMonitors(): void {
    for (const { monitor } of this.#runningSchedules.values()) monitor.wake();
  }

  async #takeFullBackupIfWanted(
    schedule: ScheduleRecord,
    isWanted: () => Promise<boolean>,
    signal: AbortSignal,
  ): Promise<void> {
    await this.#queue.run(async () => {
      using claim = await this.#claimFullBackup(schedule, undefined, signal);
      if (claim === undefined || !(await isWanted())) return;
      const { limitSeconds = defaultTimeLimitSeconds } = schedule;
      using deadline = backupDeadline(schedule.name, 'backup', limitSeconds * 1000, signal);
      const record = await this.#takeBackup(schedule, new Date().toISOString(), deadline.signal);
      // Skip retention after a successful backup here. Otherwise a chain that keeps breaking would trigger enough full
      // backups to push out the old ones.
      if (record.result === 'failed') {
        await cleanUpAfterBackup(this.#backups, schedule, { backupRun: record, stopSignal: signal }, deadline.signal);
      }
    });
  }

  /**
   * Claims a full backup for this node. Every backup that the agents start themselves goes through here.
   * @param tickMs undefined for a backup between the scheduled times.
   * @returns undefined if the backup is left to another node for now.
   */
  async #claimFullBackup(
    schedule: ScheduleRecord,
    tickMs: number | undefined,
    signal: AbortSignal,
  ): Promise<Disposable | undefined> {
    const { history, claims, bundleKeys, dependencies } = this.#backups;
    const fetchPeers = () => this.#backups.peers(signal);
    if (this.#backups.needsKeys(schedule) && !this.#taskOf(schedule, 'backup').runsOnEachNode) {
      await bundleKeys.refresh(signal);
      const peers = bundleKeys.areMissing ? await fetchPeers() : [];
      const nodeCount = dependencies.installation.nodes().length;
      if (bundleKeys.shouldWait(schedule, { history: history.current, peers, nodeCount })) return undefined;
    }
    // An operation may have ended a moment ago. A tick that it has held up and the backup that follows it are the same
    // backup, so they share a claim.
    await history.followOperations();
    const hasOwnClaim = tickMs !== undefined && !isBeforeDecision(tickMs, history.current, Date.now());
    const tick = hasOwnClaim ? new Date(tickMs).toISOString() : undefined;
    return await claims.claim({ schedule: schedule.name, tick }, fetchPeers);
  }

  async #runTaskLoop(schedule: ScheduleRecord, kind: TaskKind, signal: AbortSignal): Promise<void> {
    const { log } = this.#backups.dependencies;
    while (!signal.aborted) {
      let task: ScheduledTask;
      try {
        // Recompute: the store may have changed.
        task = this.#taskOf(schedule, kind);
      } catch (error) {
        log(`cannot run schedule ${schedule.name}: ${messageOf(error)}`);
        return;
      }
      try {
        const job = { schedule, kind, task, signal };
        const decision = await this.#decide(job);
        if (decision !== undefined) await this.#executeDecision(job, decision);
      } catch (error) {
        if (isAborted(signal)) return;
        log(`schedule ${schedule.name}: ${messageOf(error)}`);
        await this.#pause(Date.now() + runInspectionTimeoutMs, signal).catch(() => undefined);
      }
    }
  }

  /**
   * Decides from this node's state. If a run is due, asks the store and the other agents, and decides again.
   * @returns undefined if the store can't be read.
   */
  async #decide(job: Job): Promise<Decision | undefined> {
    const localState = await this.#readLocalState(job);
    const action = nextSchedulerAction(Date.now(), job.task, localState);
    if (action.kind !== 'inspect') return { action };
    const observedState = await this.#inspect(job, action.tickMs);
    if (observedState === undefined) return undefined;
    return { action: nextSchedulerAction(Date.now(), job.task, localState, observedState), observedState };
  }

  async #executeDecision(job: Job, { action, observedState }: Decision): Promise<void> {
    const { schedule, kind, signal } = job;
    switch (action.kind) {
      case 'wait':
        await this.#pause(action.untilMs, signal);
        return;
      case 'take':
        await this.#enqueueTask(job, action.tickMs);
        return;
      case 'settle':
        await recordPeerRun(this.#backups, schedule, kind, action.tickMs, observedState?.storedSnapshot);
        return;
      case 'refuse': {
        const failure = memberOutsideFailure(this.#backups.node, action.reason);
        await recordFailedAttempt(this.#backups, schedule, kind, action, failure);
        return;
      }
      case 'inspect':
        // Another tick became due during the inspection. The next iteration inspects it.
        return;
    }
  }

  /** Waits for this node's other backups and drills, and then runs the task if it is still due. */
  async #enqueueTask(job: Job, tickMs: number): Promise<void> {
    // Increments are small, so they skip the queue. If one waited behind a backup, etcd might compact its changes
    // meanwhile.
    if (job.kind === 'increment') {
      await this.#takeIncrement(job, tickMs);
      return;
    }
    const isLeftToOthers = await this.#queue.run(async () => {
      job.signal.throwIfAborted();
      using claim = job.kind === 'backup' ? await this.#claimFullBackup(job.schedule, tickMs, job.signal) : undefined;
      if (job.kind === 'backup' && claim === undefined) return true;
      // Decide again: another agent may have done the task, or an operation may have started.
      const action = (await this.#decide(job))?.action;
      if (action?.kind === 'take' && action.tickMs === tickMs) await this.#runTask(job, tickMs, claim);
      return false;
    });
    if (isLeftToOthers) await this.#pause(Date.now() + claimRetryMs, job.signal);
  }

  /** Takes the tick's increment, unless another node has claimed it. */
  async #takeIncrement({ schedule, task, signal }: Job, tickMs: number): Promise<void> {
    const tick = new Date(tickMs).toISOString();
    const fetchRivals = async () => (task.runsOnEachNode ? [] : await this.#backups.peers(signal));
    const claim = await this.#backups.claims.claim({ schedule: schedule.name, tick, isIncrement: true }, fetchRivals);
    if (claim !== undefined) {
      using deadline = backupDeadline(schedule.name, 'increment', task.limitMs, signal);
      const { result } = await takeIncrementalBackup(this.#backups, { schedule, tick }, deadline.signal);
      // Keep the claim, for a node that looked at the store just before the increment appeared.
      if (result === 'done') return;
      claim[Symbol.dispose]();
    }
    const { next: nextTickMs = Infinity } = task.ticks.ticksAround(tickMs);
    await this.#pause(Math.min(Date.now() + peerTakeoverDelayMs(nextTickMs - tickMs), nextTickMs), signal);
  }

  #taskOf(schedule: ScheduleRecord, kind: TaskKind): ScheduledTask {
    const { uid, name } = this.#backups.cluster();
    const storeUrl =
      this.#backups.stores.definitions().find((candidate) => candidate.name === schedule.store)?.url ?? '';
    return scheduledTaskOf(schedule, kind, { cluster: uid ?? name, storeUrl, nowMs: Date.now() });
  }

  async #readLocalState({ schedule, kind }: Job): Promise<LocalTaskState> {
    const blockedReason =
      schedule.paused === true ? 'it is paused' : await this.#backups.whyBlocked(kind === 'drill' ? kind : 'backup');
    const attempts = this.#backups.records.all.flatMap((record): TaskAttempt[] =>
      record.kind === kind && record.schedule === schedule.name && record.tick !== undefined
        ? [{ tickMs: Date.parse(record.tick), endedAtMs: Date.parse(record.endedAt), result: record.result }]
        : [],
    );
    return {
      node: this.#backups.node,
      nodes: this.#backups.dependencies.installation.nodes(),
      attempts,
      blockedReason,
    };
  }

  /** @returns undefined if the store can't be read, which is recorded as a failed attempt. */
  async #inspect({ schedule, kind, signal }: Job, tickMs: number): Promise<ObservedBackupState | undefined> {
    const startedAt = new Date().toISOString();
    try {
      return await inspectScheduledRun(this.#backups, { schedule, kind, tickMs }, signal);
    } catch (error) {
      signal.throwIfAborted();
      await recordFailedAttempt(this.#backups, schedule, kind, { tickMs, startedAt }, error);
      return undefined;
    }
  }

  async #runTask({ schedule, kind, task, signal }: Job, tickMs: number, claim?: Disposable): Promise<void> {
    const tick = new Date(tickMs).toISOString();
    using deadline = backupDeadline(schedule.name, kind, task.limitMs, signal);
    if (kind === 'drill') return await this.#handlers.drill?.(schedule, tick, deadline.signal);
    const record = await this.#takeBackup(schedule, tick, deadline.signal);
    // Release the claim now, so that another node can retry a failed backup during the clean-up.
    claim?.[Symbol.dispose]();
    // Clean up under a separate time limit. Do so even after a failed backup, since leftovers may have caused the
    // failure.
    using cleanupDeadline = backupDeadline(schedule.name, kind, task.limitMs, signal);
    await cleanUpAfterBackup(
      this.#backups,
      schedule,
      { backupRun: record, stopSignal: signal },
      cleanupDeadline.signal,
    );
    if (record.result === 'done' && schedule.defrag !== undefined) await this.#handlers.defragment?.(schedule, signal);
  }

  /** Takes a schedule's backup now, whether or not it is due. */
  async #takeBackup(schedule: ScheduleRecord, tick: string, signal: AbortSignal): Promise<RunRecord> {
    const { compress, encryptTo, withPki } = schedule;
    return await runBackup(
      this.#backups,
      {
        store: { name: schedule.store },
        compress,
        encryptTo,
        withPki,
        cluster: this.#backups.cluster(),
        schedule: { name: schedule.name, tick },
      },
      signal,
      () => undefined,
    );
  }
}

function memberOutsideFailure(node: string, why: string): Failure {
  return new Failure({
    reason: 'member-outside',
    what: 'backups from this member are skipped: it may not belong to the cluster',
    node,
    why,
    next: advise`see which members belong to the cluster: $ kubectl etcd status; to bring this member back: $ kubectl etcd member rejoin ${node}; if other nodes are gone for good, update the list of nodes that the agents keep: $ kubectl etcd install`,
  });
}

/**
 * Reads `signal.aborted` through a function, because the compiler would otherwise assume that it hasn't changed since
 * the last check.
 */
function isAborted(signal: AbortSignal): boolean {
  return signal.aborted;
}

/** Records an attempt that failed before the backup started. */
async function recordFailedAttempt(
  { node, records }: BackupService,
  { name, store }: ScheduleRecord,
  kind: RunRecord['kind'],
  { tickMs, startedAt }: { readonly tickMs: number; readonly startedAt?: string },
  error: unknown,
): Promise<void> {
  const endedAt = new Date().toISOString();
  const recordFields = { kind, node, schedule: name, tick: new Date(tickMs).toISOString(), store };
  const failure = failureToRecord(error, node);
  await records.append({ ...recordFields, startedAt: startedAt ?? endedAt, endedAt, result: 'failed', failure });
}

/**
 * Records another node's run on this node's disk, since that node may be down when someone asks whether there is a
 * backup.
 */
async function recordPeerRun(
  { node, records }: BackupService,
  schedule: ScheduleRecord,
  kind: RunRecord['kind'],
  tickMs: number,
  storedSnapshot: StoredSnapshot | undefined,
): Promise<void> {
  const now = new Date().toISOString();
  const tick = new Date(tickMs).toISOString();
  const recordFields = { kind, node, schedule: schedule.name, tick, store: schedule.store, endedAt: now };
  await records.append({
    ...recordFields,
    startedAt: now,
    result: 'settled',
    ...(storedSnapshot === undefined ? {} : recordFieldsOf(storedSnapshot)),
  });
}

function recordFieldsOf({ name, sizeBytes: storedBytes, manifest }: StoredSnapshot) {
  const { time: startedAt, revision, verified, cluster, holdsLess } = manifest;
  return {
    startedAt,
    name,
    storedBytes,
    revision,
    etcdClusterId: cluster.etcdClusterId,
    ...(verified === undefined ? {} : { verified: verified.how }),
    ...(cluster.uid === undefined ? {} : { clusterUid: cluster.uid }),
    ...(holdsLess === undefined ? {} : { holdsLess }),
  };
}
