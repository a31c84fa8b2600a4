import type { RunRecord } from '../../../core/backup/node-state.ts';
import type { ScheduleRecord } from '../../../core/backup/schedule.ts';
import { messageOf } from '../../../core/failure.ts';
import { clocksMayDifferMs } from '../../../core/snapshot/taken-at.ts';
import type { BackupService } from '../backups.ts';
import { sleepFor } from '../schedule/pause-until.ts';
import { backupNodeOrder } from '../turn.ts';

const checksEveryMs = 5 * 60_000;
/** How long each node waits for the previous node to start the backup. */
const turnMs = 3_000;
/** Retry interval while another node is taking the backup, or while this node isn't allowed to take it. */
const asksAgainMs = 15_000;
/** Backoff after a full backup that failed or didn't fix the chain. Doubles each time. */
const firstBackOffMs = 60_000;
const longestBackOffMs = 30 * 60_000;

/** Waits until this node has no other backup running, then takes a full backup if it is still wanted. */
export type TakeFullBackup = (isWanted: () => Promise<boolean>) => Promise<void>;

/**
 * Watches one schedule's store, and takes a full backup as soon as the newest chain can't be trusted or decrypted, or
 * isn't of the cluster as it is now. Increments continue meanwhile.
 */
export class BackupChainMonitor {
  readonly #backups: BackupService;
  readonly #schedule: ScheduleRecord;
  readonly #takeFull: TakeFullBackup;
  readonly #sleep: typeof sleepFor;
  #woken = new AbortController();
  /**
   * The number of full backups attempted since the chain was last healthy, and the earliest time for the next attempt.
   */
  #tried = { times: 0, againAtMs: 0 };

  constructor(backups: BackupService, schedule: ScheduleRecord, takeFull: TakeFullBackup, sleep = sleepFor) {
    this.#sleep = sleep;
    this.#backups = backups;
    this.#schedule = schedule;
    this.#takeFull = takeFull;
  }

  /** Triggers a check, after an event that may affect the chain. */
  wake(): void {
    this.#woken.abort();
  }

  /** Runs until `signal`. Never fails. */
  async keep(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      this.#woken = new AbortController();
      const waitMs = await this.#mend(signal).catch((thrown: unknown) => {
        if (!signal.aborted) this.#say(`cannot check its backups: ${messageOf(thrown)}`);
        return checksEveryMs;
      });
      const either = AbortSignal.any([signal, this.#woken.signal]);
      await this.#sleep(waitMs, either).catch(() => undefined);
    }
  }

  /** @returns how long to wait until the next check, in ms. */
  async #mend(signal: AbortSignal): Promise<number> {
    if ((await this.#whyFull(signal)) === undefined) {
      this.#tried = { times: 0, againAtMs: 0 };
      return checksEveryMs;
    }
    const { times, againAtMs } = this.#tried;
    if (Date.now() < againAtMs) return Math.min(againAtMs - Date.now(), checksEveryMs);
    const { node, parts } = this.#backups;
    const turn = backupNodeOrder(this.#schedule.name, 0, parts.installation.nodes()).indexOf(node);
    if (turn < 0) return checksEveryMs;
    await this.#sleep(turn * turnMs, signal);
    await this.#takeFull(async () => {
      const why = (await this.#mayTake(signal)) ? await this.#whyFull(signal) : undefined;
      if (why === undefined) return false;
      this.#say(`taking a full backup now: ${why}`);
      const backOffMs = Math.min(firstBackOffMs * 2 ** times, longestBackOffMs);
      this.#tried = { times: times + 1, againAtMs: Date.now() + backOffMs };
      return true;
    });
    return asksAgainMs;
  }

  async #whyFull(signal: AbortSignal): Promise<string | undefined> {
    const { checks } = this.#backups;
    const others = await this.#backups.peers(signal);
    checks.othersDrills = others.flatMap(({ state }) => state.runs.filter(({ kind }) => kind === 'drill'));
    const { needsFull, isInFuture } = await checks.check(this.#schedule, signal);
    if (this.#schedule.paused === true) return undefined;
    // While the nodes disagree about the time, each would keep replacing the others' backups.
    const isDisputed = others.some(({ state }) => Math.abs(Date.parse(state.now) - Date.now()) > clocksMayDifferMs);
    return isInFuture && isDisputed ? undefined : needsFull;
  }

  /**
   * Whether this node may take the full backup. False during a restore, while another node is taking it, or if this
   * node's member may be missing writes.
   */
  async #mayTake(signal: AbortSignal): Promise<boolean> {
    const { underWay } = this.#backups;
    if ((await this.#backups.held('backup')) !== undefined || !(await this.#backups.isConfirmed())) return false;
    if (await this.#backups.isOutside(signal)) return false;
    const others = await this.#backups.peers(signal);
    return ![...underWay.all, ...others.flatMap(({ state }) => state.underWay)].some((run) => this.#isOwnBackup(run));
  }

  #isOwnBackup({ kind, schedule }: Pick<RunRecord, 'kind' | 'schedule'>): boolean {
    return kind === 'backup' && schedule === this.#schedule.name;
  }

  #say(line: string): void {
    this.#backups.parts.say(`schedule ${this.#schedule.name}: ${line}`);
  }
}
