import { setTimeout as sleep } from 'node:timers/promises';
import type { AgentRegistry } from '../../core/access/register.ts';
import type { RunRecord } from '../../core/backup/node-state.ts';
import { defaultTimeLimitSeconds, type ScheduleRecord } from '../../core/backup/schedule.ts';
import { whyOutsideCluster } from '../../core/cluster-view/outside.ts';
import { messageOf } from '../../core/failure.ts';
import { scaledDelayMs } from '../../core/time-scale.ts';
import type { BackupService } from '../backup/backups.ts';
import { backupTimeoutSignal } from '../backup/schedule/time-limit.ts';
import { backupNodeOrder } from '../backup/turn.ts';
import { fetchClusterView } from '../backup/view-cluster.ts';
import { declaredIn } from './apply.ts';

/** How long each node waits for the previous one to start. */
const turnMs = scaledDelayMs(5_000);
const againAfterMs = scaledDelayMs(10 * 60_000);

/** Takes the first backup of each declared schedule at once, as `install --backup-to` does. */
export class FirstBackups {
  readonly #backups: BackupService;
  /** When each schedule may be looked at again. */
  readonly #againAtMs = new Map<string, number>();
  #isBusy = false;

  constructor(backups: BackupService) {
    this.#backups = backups;
  }

  /** Works in the background, and never fails. */
  start(register: AgentRegistry, signal: AbortSignal): void {
    if (this.#isBusy) return;
    this.#isBusy = true;
    const names = declaredIn(register, 'schedules').map(({ name }) => name);
    void this.#takeAll(names, signal)
      .catch((thrown: unknown) => this.#backups.parts.say(`cannot take the first backup: ${messageOf(thrown)}`))
      .finally(() => (this.#isBusy = false));
  }

  async #takeAll(names: readonly string[], signal: AbortSignal): Promise<void> {
    const backups = this.#backups;
    await backups.load();
    for (const name of names) {
      const isOwn = (run: Pick<RunRecord, 'kind' | 'schedule'>) => run.kind === 'backup' && run.schedule === name;
      const hasOne = (runs: readonly RunRecord[]) => runs.some((run) => isOwn(run) && run.result !== 'failed');
      const find = () => backups.schedules.find((each) => each.name === name && each.paused !== true);
      if (!find() || hasOne(backups.records.all) || performance.now() < (this.#againAtMs.get(name) ?? 0)) continue;
      const turn = backupNodeOrder(name, 0, backups.parts.installation.nodes()).indexOf(backups.node);
      await sleep(Math.max(turn, 0) * turnMs, undefined, { signal, ref: false });
      if (!(await this.#mayTake(signal))) return;
      const others = (await backups.peers(signal)).map(({ state }) => state);
      if ([...backups.underWay.all, ...others.flatMap(({ underWay }) => underWay)].some(isOwn)) continue;
      const schedule = find();
      const isTaken =
        others.some(({ runs }) => hasOne(runs)) || (await backups.checks.last(name))?.newest !== undefined;
      this.#againAtMs.set(name, isTaken ? Infinity : performance.now() + againAfterMs);
      if (schedule !== undefined && !isTaken) await this.#take(schedule, signal);
    }
  }

  async #mayTake(signal: AbortSignal): Promise<boolean> {
    const backups = this.#backups;
    if ((await backups.held()) !== undefined || !(await backups.isConfirmed())) return false;
    return whyOutsideCluster(await fetchClusterView(backups.parts, signal), backups.node) === undefined;
  }

  async #take(schedule: ScheduleRecord, signal: AbortSignal): Promise<void> {
    const { name, store, compress, encryptTo, withPki, limitSeconds = defaultTimeLimitSeconds } = schedule;
    const spec = { store: { name: store }, compress, encryptTo, withPki, cluster: this.#backups.cluster() };
    const limited = AbortSignal.any([signal, backupTimeoutSignal(name, 'backup', limitSeconds * 1000)]);
    await this.#backups.take({ ...spec, schedule: { name, tick: new Date().toISOString() } }, limited, () => undefined);
  }
}
