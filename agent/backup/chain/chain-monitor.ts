import type { RunRecord } from '../../../core/backups/node-state.ts';
import type { ScheduleRecord } from '../../../core/backups/schedule.ts';
import { messageOf } from '../../../core/base/errors/failure.ts';
import { clockSkewToleranceMs } from '../../../core/data/snapshot/taken-at.ts';
import type { BackupService } from '../backup-service.ts';
import { sleepFor } from '../schedule/pause-until.ts';
import { backupNodeOrder } from '../node-order.ts';
import { whySettingsAreUnsaved } from '../unsaved-settings.ts';

const checkIntervalMs = 5 * 60_000;
/** How long each node waits for the previous node to start the backup. */
const turnDelayMs = 3_000;
/** Retry interval while another node is taking the backup, or while this node isn't allowed to take it. */
const retryIntervalMs = 15_000;
/** Backoff after a full backup that failed or didn't fix the chain. Doubles each time. */
const firstBackOffMs = 60_000;
const maxBackOffMs = 30 * 60_000;

/** Waits until this node has no other backup running, then takes a full backup if it gets the claim and still wants to. */
export type TakeFullBackup = (isWanted: () => Promise<boolean>) => Promise<void>;

/**
 * Watches one schedule's store, and takes a full backup as soon as the newest chain can't be trusted or decrypted, or
 * no longer matches the cluster or the agents' settings. Increments continue meanwhile.
 */
export class BackupChainMonitor {
  readonly #backups: BackupService;
  readonly #schedule: ScheduleRecord;
  readonly #takeFull: TakeFullBackup;
  readonly #sleep: typeof sleepFor;
  #wakeController = new AbortController();
  /**
   * The number of full backups attempted since the chain was last healthy, and the earliest time for the next attempt.
   */
  #attempts = { count: 0, retryAtMs: 0 };

  constructor(backups: BackupService, schedule: ScheduleRecord, takeFull: TakeFullBackup, sleep = sleepFor) {
    this.#sleep = sleep;
    this.#backups = backups;
    this.#schedule = schedule;
    this.#takeFull = takeFull;
  }

  /** Triggers a check, after an event that may affect the chain. */
  wake(): void {
    this.#wakeController.abort();
  }

  /** Runs until `signal`. Never fails. */
  async run(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      this.#wakeController = new AbortController();
      const waitMs = await this.#checkAndRepair(signal).catch((error: unknown) => {
        if (!signal.aborted) this.#log(`cannot check its backups: ${messageOf(error)}`);
        return checkIntervalMs;
      });
      const combinedSignal = AbortSignal.any([signal, this.#wakeController.signal]);
      await this.#sleep(waitMs, combinedSignal).catch(() => undefined);
    }
  }

  /** @returns how long to wait until the next check, in ms. */
  async #checkAndRepair(signal: AbortSignal): Promise<number> {
    if ((await this.#whyFullBackupNeeded(signal)) === undefined) {
      this.#attempts = { count: 0, retryAtMs: 0 };
      return checkIntervalMs;
    }
    const { count, retryAtMs } = this.#attempts;
    if (Date.now() < retryAtMs) return Math.min(retryAtMs - Date.now(), checkIntervalMs);
    const { node, dependencies } = this.#backups;
    const turnIndex = backupNodeOrder(this.#schedule.name, 0, dependencies.installation.nodes()).indexOf(node);
    if (turnIndex < 0) return checkIntervalMs;
    await this.#sleep(turnIndex * turnDelayMs, signal);
    await this.#takeFull(async () => {
      const reason = (await this.#mayTakeBackup(signal)) ? await this.#whyFullBackupNeeded(signal) : undefined;
      if (reason === undefined) return false;
      this.#log(`taking a full backup now: ${reason}`);
      const backOffMs = Math.min(firstBackOffMs * 2 ** count, maxBackOffMs);
      this.#attempts = { count: count + 1, retryAtMs: Date.now() + backOffMs };
      return true;
    });
    return retryIntervalMs;
  }

  async #whyFullBackupNeeded(signal: AbortSignal): Promise<string | undefined> {
    const { checks, bundleKeys } = this.#backups;
    if (this.#backups.needsKeys(this.#schedule)) await bundleKeys.refresh(signal);
    const peers = await this.#backups.peers(signal);
    checks.peerDrills = peers.flatMap(({ state }) => state.runs.filter(({ kind }) => kind === 'drill'));
    const check = await checks.check(this.#schedule, signal);
    const { isInFuture, bundleDefect, newestFull } = check;
    const registry = this.#backups.dependencies.installation.register();
    const needsFull = check.needsFull ?? (newestFull && whySettingsAreUnsaved(newestFull, this.#schedule, registry));
    if (this.#schedule.paused === true) return undefined;
    // Don't replace a future-dated backup while the nodes' clocks disagree. Each node would keep replacing the others'
    // backups.
    const clocksDisagree = peers.some(
      ({ state }) => Math.abs(Date.parse(state.now) - Date.now()) > clockSkewToleranceMs,
    );
    if (isInFuture && clocksDisagree) return undefined;
    // Having all the files doesn't help if the defective backup had them too.
    if (newestFull?.manifest.bundle?.hasAllFiles === true) return needsFull;
    const hasBetterBundle = bundleDefect?.lacksKeys === true ? !bundleKeys.areMissing : bundleKeys.isComplete;
    return needsFull ?? (hasBetterBundle ? bundleDefect?.why : undefined);
  }

  /**
   * Whether this node may take the full backup. False during a restore, while another node is taking it, or if this
   * node's member may be missing writes.
   */
  async #mayTakeBackup(signal: AbortSignal): Promise<boolean> {
    const { activeRuns } = this.#backups;
    if ((await this.#backups.whyBlocked('backup')) !== undefined || !(await this.#backups.isConfirmed())) return false;
    if (await this.#backups.isOutsideCluster(signal)) return false;
    const peers = await this.#backups.peers(signal);
    return ![...activeRuns.all, ...peers.flatMap(({ state }) => state.underWay)].some((run) =>
      this.#isBackupOfThisSchedule(run),
    );
  }

  #isBackupOfThisSchedule({ kind, schedule }: Pick<RunRecord, 'kind' | 'schedule'>): boolean {
    return kind === 'backup' && schedule === this.#schedule.name;
  }

  #log(line: string): void {
    this.#backups.dependencies.log(`schedule ${this.#schedule.name}: ${line}`);
  }
}
