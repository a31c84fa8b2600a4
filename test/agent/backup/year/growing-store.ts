/** Agents that take hourly backups, with an increment every five minutes, into a store that can be filled at once. */
import { readdir, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { BackupService } from '../../../../agent/backup/backup-service.ts';
import {
  createCertificateAuthority,
  generatePemKeyPair,
  issueCertificate,
} from '../../../../core/cluster/access/certificates.ts';
import type { SnapshotOwner } from '../../../../core/backups/retention/ownership.ts';
import type { RetentionRules } from '../../../../core/backups/retention/rules.ts';
import { emptyHistory } from '../../../../core/data/snapshot/lineage.ts';
import type { Store, StoredFile } from '../../../../core/backups/store/store.ts';
import { firstData, putBackup, writersUntil } from './busy-member.ts';
import { CountingBucket } from './counting-bucket.ts';
import { newDirectory, ScheduledAgents } from './scheduled-agents.ts';
import { dayMs, hourMs, minuteMs, SimulatedTime } from './simulated-time.ts';

const incrementMs = 5 * minuteMs;
let stores = 0;

/**
 * Real agents don't share their cache of manifests. Its keys include each file's time, so every process sees the times
 * shifted by a few milliseconds. Different URLs would make the agents record the last backups of many stores.
 */
function withOwnCache(store: Store, shiftMs: number): Store {
  const shifted = (file: StoredFile) => ({ ...file, modifiedAt: new Date(file.modifiedAt.getTime() + shiftMs) });
  async function* allShifted(files: AsyncIterable<StoredFile> | undefined): AsyncGenerator<StoredFile> {
    for await (const file of files ?? []) yield shifted(file);
  }
  return {
    ...store,
    list: (...args) => allShifted(store.list(...args)),
    listRange: (...args) => allShifted(store.listRange?.(...args)),
    stat: async (...args) => shifted(await store.stat(...args)),
  };
}

export class GrowingStore implements AsyncDisposable {
  readonly #time = new SimulatedTime();
  readonly #directory = newDirectory();
  readonly bucket = new CountingBucket(this.#time);
  readonly log: string[] = [];
  readonly identity = { name: 'prod', uid: firstData.uid };
  readonly #authority = createCertificateAuthority({ clusterName: 'prod' });
  readonly #cluster: ScheduledAgents;
  /** Has the backups of the skipped times. */
  #history = emptyHistory;
  #starts = 0;

  constructor(keep: RetentionRules) {
    const url = `s3://growing-${(stores += 1)}`;
    const around = {
      time: this.#time,
      directory: this.#directory,
      connect: () => {
        const store = withOwnCache(this.bucket.open(url), (this.#starts += 1));
        return () => store;
      },
      say: (line: string) => this.log.push(line),
    };
    this.#cluster = new ScheduledAgents(around, {
      label: 'prod',
      data: firstData,
      settings: {
        cluster: this.identity,
        store: { name: 'offsite', url, options: {}, compress: 'none', encryptTo: [] },
        schedule: {
          name: 'main',
          store: 'offsite',
          cron: '0 * * * *',
          incrementMinutes: 5,
          keep,
          hasDefaultMaxAge: false,
        },
      },
    });
  }

  get agents(): readonly BackupService[] {
    return this.#cluster.running.map(([, { backups }]) => backups);
  }

  get owner(): SnapshotOwner {
    const authority = this.#authority.certificate;
    return { cluster: this.identity, authority, revoked: new Set(), history: this.#history };
  }

  /** Starts the agents, or restarts them. */
  async start(): Promise<void> {
    await this.#halt();
    await this.#cluster.start(({ history }) => history.merge(this.#history));
  }

  /** Lets the agents run. Each of them also checks the store every five minutes. */
  async run(forMs: number): Promise<void> {
    const time = this.#time;
    for (const endMs = time.nowMs + forMs; time.nowMs < endMs;) {
      const checkMs = (Math.floor(time.nowMs / incrementMs) + 1) * incrementMs;
      await time.runUntil(Math.min(endMs, checkMs));
      if (checkMs <= endMs) await this.check();
    }
  }

  async check(): Promise<void> {
    await this.#cluster.states();
  }

  /**
   * Stops the agents, moves the clock forward, and fills the store with the backups of that time. With retention
   * rules, backups older than two days are thinned to one a day, and the agents delete the rest when they run.
   */
  async skip(forMs: number): Promise<void> {
    if (this.#starts === 0) await this.#cluster.install(this.#authority);
    const [agent] = this.agents;
    await this.#halt();
    const earlier = agent?.history.current.writers;
    const { settings } = this.#cluster;
    const { key, publicKey } = generatePemKeyPair();
    const signer = {
      authority: this.#authority,
      publicKey,
      role: 'agent',
      name: 'cp1',
      lifeMs: 3_000 * dayMs,
    } as const;
    const credentials = { key, certificate: issueCertificate(signer).certificate };
    const fromMs = Math.floor(this.#time.nowMs / incrementMs) * incrementMs;
    const keptMs = Object.keys(settings.schedule.keep).length === 0 ? Infinity : 2 * dayMs;
    const nowMs = (this.#time.nowMs = fromMs + forMs);
    this.#history = { ...emptyHistory, writers: writersUntil(nowMs) };
    for (let timeMs = fromMs + incrementMs; timeMs <= nowMs; timeMs += incrementMs) {
      const isRecent = nowMs - timeMs <= keptMs;
      if (timeMs % (isRecent ? hourMs : dayMs) === 0) putBackup(this.bucket, { timeMs, earlier }, credentials);
      if (isRecent) putBackup(this.bucket, { timeMs, previousMs: timeMs - incrementMs, earlier }, credentials);
    }
  }

  /** The size of the largest state directory, without the run history, whose limit records.slow.test.ts covers. */
  async diskBytes(): Promise<number> {
    const sizeOf = async (directory: string) => {
      const names = await readdir(directory, { recursive: true });
      const files = await Promise.all(
        names.filter((name) => !name.endsWith('runs.jsonl')).map((name) => stat(join(directory, name))),
      );
      return files.reduce((sum, file) => sum + (file.isFile() ? file.size : 0), 0);
    };
    return Math.max(...(await Promise.all(this.#cluster.machines.map((machine) => sizeOf(machine.stateDirectory)))));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#halt();
    this.#time[Symbol.dispose]();
    await rm(this.#directory, { recursive: true, force: true });
  }

  async #halt(): Promise<void> {
    await this.check();
    this.#cluster.stop();
  }
}
