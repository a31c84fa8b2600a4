/** One bucket, production, and the copies of production that also write to the bucket. */
import { rmSync } from 'node:fs';
import type { RetentionRules } from '../../../../core/retention/rules.ts';
import { Failure } from '../../../../core/failure.ts';
import { storeFullFailure, storeUnreachableFailure } from '../../../../core/store/store-failure.ts';
import type { Store } from '../../../../core/store/store.ts';
import { firstData } from './busy-member.ts';
import { CountingBucket, type Requests, type StoredObject } from './counting-bucket.ts';
import { Judge, periodsMs } from './judge.ts';
import { Ledger } from './ledger.ts';
import {
  newDirectory,
  ScheduledAgents,
  type Credentials,
  type Machine,
  type Settings,
  type Surroundings,
} from './scheduled-agents.ts';
import { minuteMs, SimulatedTime } from './simulated-time.ts';

export interface AgeKey {
  readonly identity: string;
  readonly recipient: string;
}

/** Made once for all seeds, because making keys is slow. */
export interface Keys {
  readonly production: Credentials;
  readonly staging: Credentials;
  readonly age: readonly AgeKey[];
}

export interface FirstSchedule {
  readonly cron: string;
  readonly incrementMinutes?: number;
  readonly keep: RetentionRules;
  readonly encryptTo?: string[];
  readonly storeKey: AgeKey | undefined;
}

interface BucketFaults {
  isDown?: boolean;
  /** A machine that can't reach the bucket. */
  isDownFor?: Machine | undefined;
  isReadOnly?: boolean;
  mostBytes?: number | undefined;
  /** Objects can't be deleted until they are this old. */
  lockMs?: number | undefined;
  /** The only access key that the bucket accepts. */
  accessKeyId: string;
}

/** After an event or a scheduled time, every timer rings on time for this long. That is enough for all nodes' turns. */
const busyMs = 16 * minuteMs;
let worlds = 0;

export class World implements Disposable {
  readonly time = new SimulatedTime();
  readonly bucket = new CountingBucket(this.time);
  readonly ledger = new Ledger(this.bucket);
  readonly judge: Judge = new Judge(this);
  readonly faults: BucketFaults = { accessKeyId: 'first' };
  /** Differs between seeds, because manifests are cached by URL. */
  readonly url = `s3://year-${(worlds += 1)}`;
  readonly story: string[] = [];
  readonly keys: Keys;
  readonly periodMs: number;
  readonly around: Surroundings;
  production: ScheduledAgents;
  copies: readonly ScheduledAgents[] = [];
  #busyUntilMs = 0;

  constructor(keys: Keys, { storeKey, ...schedule }: FirstSchedule) {
    this.keys = keys;
    this.periodMs = periodsMs[schedule.cron] ?? 0;
    this.around = {
      time: this.time,
      directory: newDirectory(),
      connect: (machine, cluster) => this.#connect(machine, cluster),
      say: (line, from) => this.tell(`    ${from}: ${line}`),
      onRead: (content) => this.ledger.onRead(content),
      onNotice: (message, cluster, from) => {
        this.tell(`    ${cluster.label}/${from.name} notifies: ${message.text}`);
        this.judge.onNotice(cluster, from, 'problems' in message ? (message.problems as string[]) : []);
      },
    };
    const made = { version: 1, by: 'test', at: new Date().toISOString() };
    const credentials = { kind: 's3', accessKeyId: this.faults.accessKeyId, secretAccessKey: 'secret' } as const;
    const encoding = { compress: 'none' as const, ...(storeKey && { encryptTo: [storeKey.recipient] }) };
    const settings: Settings = {
      cluster: { name: 'prod', uid: firstData.uid },
      store: { ...made, ...encoding, name: 'offsite', url: this.url, options: {}, credentials },
      // The simulation receives the messages, so nothing is sent or run.
      schedule: { ...made, ...schedule, name: 'main', store: 'offsite', notify: ['exec://unused'] },
    };
    const facts = { label: 'prod', credentials: keys.production, settings, data: firstData };
    this.production = new ScheduledAgents(this.around, facts);
  }

  get clusters(): readonly ScheduledAgents[] {
    return [this.production, ...this.copies];
  }

  readonly tell = (line: string): void => {
    this.story.push(`${new Date(this.time.nowMs).toISOString().slice(0, 19)} ${line}`);
  };

  /** The private key that was last named for these settings. */
  identityOf({ schedule, store }: Settings): string | undefined {
    const [recipient] = schedule.encryptTo ?? store.encryptTo ?? [];
    return this.keys.age.find((key) => key.recipient === recipient)?.identity;
  }

  /** Judges the moment after an event, and gives the agents their next routine check. */
  async afterEvent(): Promise<void> {
    await this.time.idle();
    this.#busyUntilMs = this.time.nowMs + busyMs;
    await this.judge.look();
  }

  /**
   * Lets time pass, and skips the idle part of it. Timers that were due in a skipped time ring at its end. The routine
   * checks of the store run only before the judge looks, and five minutes after an event.
   */
  async pass(forMs: number): Promise<void> {
    const { time, judge } = this;
    const endMs = time.nowMs + forMs;
    for (let checkMs = time.nowMs + 5 * minuteMs; time.nowMs < endMs;) {
      const tickMs = this.#nextTickMs();
      const stopMs = Math.min(endMs, tickMs, checkMs, judge.nextLookMs);
      const hasIncrements = this.production.settings.schedule.incrementMinutes !== undefined;
      await time.runUntil(hasIncrements ? stopMs : Math.min(stopMs, this.#busyUntilMs));
      time.nowMs = Math.max(time.nowMs, stopMs);
      // A new backup may have postponed the look.
      const isLook = time.nowMs >= Math.min(endMs, judge.nextLookMs);
      if (stopMs === tickMs) this.#busyUntilMs = time.nowMs + busyMs;
      if (!isLook && stopMs !== checkMs) continue;
      checkMs = stopMs === checkMs ? Infinity : checkMs;
      await time.runUntil(time.nowMs, { withRoutine: true });
      // Let the keepers take their turns.
      await time.runUntil(time.nowMs + 10_000);
      for (const cluster of this.clusters) await cluster.notify();
      if (isLook) await judge.look();
    }
  }

  [Symbol.dispose](): void {
    for (const cluster of this.clusters) cluster.stop();
    this.time[Symbol.dispose]();
    rmSync(this.around.directory, { recursive: true, force: true });
  }

  /** The next scheduled time by any running machine's clock. */
  #nextTickMs(): number {
    const { periodMs, time } = this;
    const clocks = this.clusters.flatMap(({ running }) => running.map(([{ aheadMs }]) => aheadMs));
    return Math.min(...clocks.map((ahead) => (Math.floor((time.nowMs + ahead) / periodMs) + 1) * periodMs - ahead));
  }

  #connect(machine: Machine, cluster: ScheduledAgents): Store {
    return this.bucket.open(this.url, {
      admit: (kind, object) => this.#admit(machine, kind, object),
      onChange: (kind, object) => {
        const by = `${cluster.label}/${machine.name}`;
        if (kind === 'delete') {
          if (object.name.endsWith('.json')) this.tell(`    ${by} deletes ${object.name.slice(0, -'.json'.length)}`);
          return this.judge.onDelete(object, cluster, machine);
        }
        this.judge.onWrite(object, cluster, machine);
        const backup = this.ledger.onWrite(object, cluster, machine);
        if (backup === undefined) return;
        this.tell(`    ${by} writes ${backup.name}`);
        this.judge.count('backups');
      },
    });
  }

  #admit(machine: Machine, kind: keyof Requests, object: StoredObject | undefined): void {
    const { url, faults, bucket, time } = this;
    const forbidden = (why: string) =>
      new Failure({ reason: 'store-forbidden', what: `${url} refuses to ${kind}`, why });
    if (faults.isDown === true || faults.isDownFor === machine)
      throw storeUnreachableFailure(url, 's3:443', 'no answer');
    const { credentials } = machine.settings.store;
    if (credentials?.kind !== 's3' || credentials.accessKeyId !== faults.accessKeyId) throw forbidden('unknown key');
    if (faults.isReadOnly === true && (kind === 'write' || kind === 'delete')) throw forbidden('it is read-only');
    if (object === undefined) return;
    if (kind === 'delete' && time.nowMs - object.modifiedAt.getTime() < (faults.lockMs ?? 0))
      throw forbidden('the object is locked');
    if (kind === 'write' && bucket.sizeBytes + object.sizeBytes > (faults.mostBytes ?? Infinity))
      throw storeFullFailure(url, 'the quota is exceeded');
  }
}
