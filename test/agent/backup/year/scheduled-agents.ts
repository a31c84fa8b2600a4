/**
 * Three agents that take hourly backups, with an increment every five minutes. Their scheduling, checks, retention,
 * signatures and records are the real code. The clock, the store, etcd and the network between them are simulated.
 */
import { existsSync } from 'node:fs';
import { mkdtemp, readdir, rm, stat } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { jest } from '@jest/globals';
import { emptyHistory, type BackupHistory } from '../../../../core/snapshot/lineage.ts';
import { BackupService, type BackupDependencies } from '../../../../agent/backup/backups.ts';
import { ScheduleRunner } from '../../../../agent/backup/schedule/schedule-runner.ts';
import {
  createCertificateAuthority,
  generatePemKeyPair,
  issueCertificate,
} from '../../../../core/access/certificates.ts';
import type { SnapshotOwner } from '../../../../core/retention/own.ts';
import type { RetentionRules } from '../../../../core/retention/rules.ts';
import { openBackup, putBackup, writersUntil } from './busy-member.ts';
import { CountingBucket } from './counting-bucket.ts';

export const hourMs = 3_600_000;
export const dayMs = 24 * hourMs;
const incrementMs = 5 * 60_000;
const nodes = ['cp1', 'cp2', 'cp3'];
let processes = 0;

export class ScheduledAgents implements AsyncDisposable {
  readonly bucket = new CountingBucket();
  readonly log: string[] = [];
  readonly identity = { name: 'prod', uid: 'uid-1' };
  agents: readonly BackupService[] = [];
  readonly #directory: string;
  readonly #keep: RetentionRules;
  readonly #register: unknown;
  readonly #credentials: { authority: string; certificate: string; key: string };
  readonly #paused = new Set<{ readonly untilMs: number; readonly resume: () => void }>();
  #nowMs = Date.parse('2027-01-01T00:00:00Z');
  #stop = new AbortController();
  /** Has the backups of the skipped times. */
  #history = emptyHistory;

  static async create(keep: RetentionRules): Promise<ScheduledAgents> {
    // Every record is synced to disk, which would take most of the time.
    return new ScheduledAgents(await mkdtemp(join(existsSync('/dev/shm') ? '/dev/shm' : tmpdir(), 'year-')), keep);
  }

  private constructor(directory: string, keep: RetentionRules) {
    this.#directory = directory;
    this.#keep = keep;
    jest.useFakeTimers({ now: this.#nowMs, doNotFake: ['nextTick', 'queueMicrotask', 'setImmediate', 'performance'] });
    const authority = createCertificateAuthority({ clusterName: 'prod' });
    const { key, publicKey } = generatePemKeyPair();
    const { certificate } = issueCertificate({ authority, publicKey, role: 'agent', name: 'cp1', lifeMs: 400 * dayMs });
    this.#credentials = { authority: authority.certificate, certificate, key };
    const made = { version: 1, by: 'test', at: new Date().toISOString() };
    const timing = { cron: '0 * * * *', incrementMinutes: 5 };
    const schedules = [{ ...made, ...timing, name: 'main', store: 'offsite', compress: 'none', keep }];
    this.#register = { cluster: this.identity, revocations: [], stores: [], schedules };
  }

  get owner(): SnapshotOwner {
    return {
      cluster: this.identity,
      authority: this.#credentials.authority,
      revoked: new Set(),
      history: this.#history,
    };
  }

  /** Starts the agents, or restarts them. They keep only what is on their disks. */
  async start(): Promise<void> {
    await this.#halt();
    this.#stop = new AbortController();
    this.agents = nodes.map((node) => this.#agent(node));
    const pause = (untilMs: number) => new Promise<void>((resume) => this.#paused.add({ untilMs, resume }));
    for (const agent of this.agents) {
      await agent.load();
      await agent.history.merge(this.#history);
    }
    for (const agent of this.agents) await new ScheduleRunner(agent, {}, pause).keep(this.#stop.signal);
    await this.#untilPaused();
  }

  /** Lets the agents run. Each of them also checks the store every five minutes. */
  async run(forMs: number): Promise<void> {
    for (const endMs = this.#nowMs + forMs; this.#nowMs < endMs;) {
      const checkMs = (Math.floor(this.#nowMs / incrementMs) + 1) * incrementMs;
      this.#setClock(Math.min(endMs, checkMs, ...[...this.#paused].map(({ untilMs }) => untilMs)));
      if (this.#nowMs === checkMs) await this.check();
      for (const loop of [...this.#paused].filter(({ untilMs }) => untilMs <= this.#nowMs)) {
        this.#paused.delete(loop);
        loop.resume();
        await this.#untilPaused();
      }
    }
  }

  /** Has each agent check the store, as `status` does. */
  async check(): Promise<void> {
    for (const { checks, schedules } of this.agents)
      for (const each of schedules) await checks.check(each, this.#stop.signal);
  }

  /**
   * Stops the agents, moves the clock forward, and fills the store with the backups of that time. With retention
   * rules, backups older than two days are thinned to one a day, and the agents delete the rest when they run.
   */
  async skip(forMs: number): Promise<void> {
    await this.#halt();
    const fromMs = this.#nowMs;
    const keptMs = Object.keys(this.#keep).length === 0 ? Infinity : 2 * dayMs;
    this.#setClock(fromMs + forMs);
    this.#history = { ...emptyHistory, writers: writersUntil(this.#nowMs) };
    for (let timeMs = fromMs + incrementMs; timeMs <= this.#nowMs; timeMs += incrementMs) {
      const isRecent = this.#nowMs - timeMs <= keptMs;
      if (timeMs % (isRecent ? hourMs : dayMs) === 0) putBackup(this.bucket, { timeMs }, this.#credentials);
      if (isRecent) putBackup(this.bucket, { timeMs, previousMs: timeMs - incrementMs }, this.#credentials);
    }
  }

  /** The size of the largest state directory, without the run history, whose limit records.test.ts covers. */
  async diskBytes(): Promise<number> {
    const sizeOf = async (node: string) => {
      const names = await readdir(join(this.#directory, node), { recursive: true });
      const files = await Promise.all(
        names.filter((name) => !name.endsWith('runs.jsonl')).map((name) => stat(join(this.#directory, node, name))),
      );
      return files.reduce((sum, file) => sum + (file.isFile() ? file.size : 0), 0);
    };
    return Math.max(...(await Promise.all(nodes.map(sizeOf))));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#halt();
    jest.useRealTimers();
    await rm(this.#directory, { recursive: true, force: true });
  }

  #setClock(timeMs: number): void {
    jest.advanceTimersByTime(timeMs - this.#nowMs);
    this.#nowMs = timeMs;
  }

  async #halt(): Promise<void> {
    await this.check();
    this.#stop.abort();
    this.#paused.clear();
    this.agents = [];
  }

  /** Waits until each agent's two loops, for backups and for increments, are waiting for the clock. */
  async #untilPaused(): Promise<void> {
    do await setImmediate();
    while (this.#paused.size < 2 * nodes.length);
  }

  #agent(node: string): BackupService {
    const store = this.bucket.open(`memory://${(processes += 1)}`);
    const parts = {
      node,
      hostRoot: '/',
      stateDirectory: join(this.#directory, node),
      say: (line: string) => this.log.push(line),
      etcd: { endpoint: () => Promise.resolve(undefined) },
      operations: {},
      installation: {
        register: () => this.#register,
        credentials: () => this.#credentials,
        nodes: () => nodes,
        onChange: () => undefined,
        askEach: () => Promise.resolve(new Map()),
        askOthers: async ({ body }: { readonly body?: Buffer }) => {
          const others = this.agents.filter((other) => other.node !== node);
          if (body === undefined) return others.map(replyOf);
          for (const { history } of others) await history.merge(JSON.parse(body.toString()) as BackupHistory);
          return others.map((other) => ({ node: other.node, reply: other.history.current }));
        },
      },
    };
    const agent = new BackupService(parts as unknown as BackupDependencies);
    const handle = { label: 'offsite', definition: {}, store, [Symbol.asyncDispose]: () => store.close() };
    Object.assign(agent.stores, { open: () => Promise.resolve(handle) });
    return Object.assign(agent, {
      openSnapshot: () => openBackup(node),
      openIncrement: (...[, , before]: Parameters<BackupService['openIncrement']>) => openBackup(node, before),
      role: () => Promise.resolve('follower'),
      member: () => Promise.resolve(undefined),
      lastDataReplacement: () => Promise.resolve(undefined),
      isConfirmed: () => Promise.resolve(true),
      held: () => Promise.resolve(undefined),
      openOperation: () => Promise.resolve(undefined),
    });
  }
}

/** The part of an agent's state that the others act on. */
function replyOf({ node, records, underWay, history }: BackupService) {
  const runs = records.all.slice(-20);
  return {
    node,
    reply: { role: 'follower', runs, increments: runs, underWay: underWay.all, reading: [], history: history.current },
  };
}
