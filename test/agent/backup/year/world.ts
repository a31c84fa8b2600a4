/** One bucket, production, and the copies of production that also write to the bucket. */
import { rmSync } from 'node:fs';
import { createCertificateAuthority } from '../../../../core/cluster/access/certificates.ts';
import type { StoreDefinition } from '../../../../core/backups/store/definition.ts';
import type { RetentionRules } from '../../../../core/backups/retention/rules.ts';
import { Failure } from '../../../../core/base/errors/failure.ts';
import { storeFullFailure, storeUnreachableFailure } from '../../../../core/backups/store/store-failure.ts';
import type { Store } from '../../../../core/backups/store/store.ts';
import type { Chance } from '../../../faults/simulation/chance.ts';
import { firstData, EtcdData, type Content } from './busy-member.ts';
import { CountingBucket, type Requests, type StoredObject } from './counting-bucket.ts';
import { Judge, periodsMs } from './judge.ts';
import { Ledger, type Backup, type Decision } from './ledger.ts';
import { newDirectory, ScheduledAgents, type Settings, type Surroundings } from './scheduled-agents.ts';
import type { Machine } from './simulated-agent.ts';
import { dayMs, minuteMs, SimulatedTime } from './simulated-time.ts';

export interface AgeKey {
  readonly identity: string;
  readonly recipient: string;
}

export interface Step {
  readonly text: string;
  readonly act: () => unknown;
}

export interface Event extends Step {
  /** Ends an ongoing fault. */
  readonly end?: Step;
  /** The backups must work even during the fault. */
  readonly isHarmless?: boolean;
  /** Repeated before each later event, until the fault ends. */
  readonly repeats?: boolean;
}

export interface EventKind {
  /** Only one fault in a group is active at a time. */
  readonly group?: string;
  /** Undefined if the event can't happen now. */
  readonly draw: (world: World, chance: Chance) => Event | undefined;
}

/** The disks of all of production's machines at one moment. */
interface Image {
  readonly disks: ReadonlyMap<Machine, Machine>;
  readonly content: Content;
  readonly history: readonly Backup[];
  readonly decision: Decision | undefined;
  readonly settings: Settings;
}

export interface FirstSchedule {
  readonly cron: string;
  readonly incrementMinutes?: number;
  readonly keep: RetentionRules;
  readonly encryptTo?: string[];
  readonly withPki?: boolean;
  readonly storeKey: AgeKey | undefined;
}

interface BucketFaults {
  isDown?: boolean;
  /** A machine that can't reach the bucket. */
  isDownFor?: Machine | undefined;
  isReadOnly?: boolean;
  maxBytes?: number | undefined;
  /** Objects can't be deleted until they are this old. */
  lockMs?: number | undefined;
  /** The only access key that the bucket accepts. */
  accessKeyId: string;
}

/** After an event or a scheduled time, every timer rings on time for this long. That is enough for all nodes' turns. */
const busyMs = 16 * minuteMs;
const maxRequestsInMinute = 5_000;
let worlds = 0;

export class World implements Disposable {
  readonly time = new SimulatedTime();
  readonly bucket = new CountingBucket(this.time);
  readonly ledger = new Ledger(this.bucket);
  readonly judge: Judge = new Judge(this);
  readonly faults: BucketFaults = { accessKeyId: 'first' };
  /** Differs between seeds, because manifests are cached by URL. */
  url = `s3://year-${(worlds += 1)}`;
  readonly story: string[] = [];
  readonly keys: readonly AgeKey[];
  readonly periodMs: number;
  readonly around: Surroundings;
  production: ScheduledAgents;
  copies: readonly ScheduledAgents[] = [];
  image: Image | undefined;
  /** The CA in the access file that `install` gave production's owner. */
  savedAuthority = '';
  #busyUntilMs = 0;
  #requests = { minute: 0, count: 0 };

  constructor(keys: readonly AgeKey[], { storeKey, ...schedule }: FirstSchedule, size = 3) {
    this.keys = keys;
    this.periodMs = periodsMs[schedule.cron] ?? 0;
    this.around = {
      time: this.time,
      directory: newDirectory(),
      connect: (machine, cluster) => (definition) => this.#connect(definition, machine, cluster),
      say: (line, from) => this.tell(`    ${from}: ${line}`),
      onRead: (content) => this.ledger.onRead(content),
      onNotice: (message, cluster, from) => {
        this.tell(`    ${cluster.label}/${from.name} notifies: ${message.text}`);
        this.judge.onNotice(cluster, from, message);
      },
    };
    const credentials = { kind: 's3', accessKeyId: this.faults.accessKeyId, secretAccessKey: 'secret' } as const;
    const encoding = { compress: 'none' as const, encryptTo: storeKey ? [storeKey.recipient] : [] };
    const settings: Settings = {
      cluster: { name: 'prod', uid: firstData.uid },
      store: { ...encoding, name: 'offsite', url: this.url, options: {}, credentials },
      // The simulation receives the messages, so nothing is sent or run.
      schedule: { ...schedule, name: 'main', store: 'offsite', hasDefaultMaxAge: false, notify: ['exec://unused'] },
    };
    const { id, uid, etcdClusterId } = firstData;
    const data = new EtcdData({ id, uid, etcdClusterId });
    this.production = new ScheduledAgents(this.around, { label: 'prod', settings, data }, size);
  }

  /** Installs production's agents from scratch, with a new CA of the given age. */
  async install(authorityAgeMs = 1_000 * dayMs): Promise<void> {
    const { nowMs } = this.time;
    const authority = createCertificateAuthority({ clusterName: 'prod', nowMs: nowMs - authorityAgeMs });
    this.savedAuthority = authority.certificate;
    await this.production.install(authority);
  }

  takeImage(): void {
    const { production, ledger, time } = this;
    this.tell('an image of each machine is taken');
    this.image = {
      disks: new Map(production.machines.map((machine) => [machine, production.copyMachine(machine)])),
      content: production.data.at(time.nowMs),
      history: ledger.historyOf(production),
      decision: ledger.knownDecisions.get(production),
      settings: production.settings,
    };
  }

  get clusters(): readonly ScheduledAgents[] {
    return [this.production, ...this.copies];
  }

  readonly tell = (line: string): void => {
    this.story.push(`${new Date(this.time.nowMs).toISOString().slice(0, 19)} ${line}`);
  };

  /** The private key that was last named for these settings. */
  identityOf(settings: { readonly [Part in 'schedule' | 'store']: Settings[Part] | undefined }): string | undefined {
    const [recipient] = settings.schedule?.encryptTo ?? settings.store?.encryptTo ?? [];
    return this.keys.find((key) => key.recipient === recipient)?.identity;
  }

  readonly happen = async ({ text, act }: Step): Promise<void> => {
    this.tell(text);
    await act();
    await this.afterEvent();
  };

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
      judge.checkAccessWarning();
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

  #connect(definition: StoreDefinition, machine: Machine, cluster: ScheduledAgents): Store {
    return this.bucket.open(definition.url, {
      admit: (kind, object) => this.#admit(definition, machine, kind, object),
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

  /** Time passes only while the agents sleep, so an agent that never does would hang the simulation. */
  #stopIfSpinning(): void {
    const minute = Math.floor(this.time.nowMs / minuteMs);
    this.#requests = { minute, count: minute === this.#requests.minute ? this.#requests.count + 1 : 1 };
    if (this.#requests.count !== maxRequestsInMinute) return;
    this.judge.report(6, `the agents sent the store ${maxRequestsInMinute} requests in a minute`);
    for (const cluster of this.clusters) cluster.stop();
  }

  #admit(
    { url, credentials }: StoreDefinition,
    machine: Machine,
    kind: keyof Requests,
    object: StoredObject | undefined,
  ): void {
    const { faults, bucket, time } = this;
    this.#stopIfSpinning();
    const forbidden = (why: string) =>
      new Failure({ reason: 'store-forbidden', what: `${url} refuses to ${kind}`, why });
    if (faults.isDown === true || faults.isDownFor === machine) {
      throw storeUnreachableFailure(url, 's3:443', 'no answer');
    }
    if (url !== this.url) throw forbidden('the bucket no longer exists');
    if (credentials?.kind !== 's3' || credentials.accessKeyId !== faults.accessKeyId) throw forbidden('unknown key');
    if (faults.isReadOnly === true && (kind === 'write' || kind === 'delete')) throw forbidden('it is read-only');
    if (object === undefined) return;
    if (kind === 'delete' && time.nowMs - object.modifiedAt.getTime() < (faults.lockMs ?? 0)) {
      throw forbidden('the object is locked');
    }
    if (kind === 'write' && bucket.sizeBytes + object.sizeBytes > (faults.maxBytes ?? Infinity)) {
      throw storeFullFailure(url, 'the quota is exceeded');
    }
  }
}
