/**
 * A cluster's three agents. Their scheduling, checks, retention, signatures, encryption, records and notifications are
 * the real code. The clocks, the store, etcd and the network between the agents are simulated.
 */
import { existsSync, mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { BackupService, type BackupDependencies } from '../../../../agent/backup/backups.ts';
import type { DataReplacement } from '../../../../agent/backup/history.ts';
import { Notifier } from '../../../../agent/backup/notify/notifier.ts';
import { backupRoutes } from '../../../../agent/backup/routes.ts';
import { pauseUntil } from '../../../../agent/backup/schedule/pause-until.ts';
import { ScheduleRunner } from '../../../../agent/backup/schedule/schedule-runner.ts';
import {
  createCertificateAuthority,
  generatePemKeyPair,
  issueCertificate,
} from '../../../../core/access/certificates.ts';
import type { BackupState } from '../../../../core/backup/node-state.ts';
import { backupPath } from '../../../../core/backup/paths.ts';
import type { ScheduleRecord } from '../../../../core/backup/schedule.ts';
import { Failure } from '../../../../core/failure.ts';
import type { SnapshotManifest, NamedBackup } from '../../../../core/snapshot/manifest.ts';
import type { StoreDefinition } from '../../../../core/store/definition.ts';
import type { Store } from '../../../../core/store/store.ts';
import { etcdVersion, hasDataOf, openBackup, type Content, type EtcdData } from './busy-member.ts';
import { dayMs, minuteMs, onMachine, startMs, type MachineClock, type SimulatedTime } from './simulated-time.ts';

/** What `install`, `store add` and `schedule set` have told the agents. */
export interface Settings {
  readonly cluster: { readonly name: string; readonly uid: string };
  readonly store: StoreDefinition;
  readonly schedule: ScheduleRecord;
}

export interface Machine extends MachineClock {
  readonly name: string;
  readonly stateDirectory: string;
  /** Behind the cluster's settings while the machine can't be reached. */
  settings: Settings;
  operation?: DataReplacement | undefined;
  /** Its agent can't reach the other agents. */
  isIsolated?: boolean;
  /** Since when its etcd member can't reach the others. */
  cutOffAtMs?: number | undefined;
  /** Undefined while the machine is off. */
  agent?: RunningAgent | undefined;
}

interface RunningAgent {
  readonly backups: BackupService;
  readonly notifier: Notifier;
  readonly routes: ReturnType<typeof backupRoutes>;
  readonly stop: AbortController;
  readonly listeners: readonly (() => void)[];
}

export interface Surroundings {
  readonly time: SimulatedTime;
  readonly directory: string;
  /** Called once for each start of an agent. */
  readonly connect: (machine: Machine, cluster: ScheduledAgents) => Store;
  readonly say: (line: string, from: string) => void;
  readonly onRead?: (content: Content) => void;
  readonly onNotice?: (message: { readonly text: string }, cluster: ScheduledAgents, from: Machine) => void;
}

export type Credentials = ReturnType<typeof newCredentials>;

/** A CA and a certificate that stay valid however far a clock jumps. */
export function newCredentials(clusterName: string) {
  const nowMs = startMs - 1_000 * dayMs;
  const authority = createCertificateAuthority({ clusterName, nowMs });
  const { key, publicKey } = generatePemKeyPair();
  const lifeMs = 3_000 * dayMs;
  const { certificate } = issueCertificate({ authority, publicKey, role: 'agent', name: 'cp1', nowMs, lifeMs });
  return { authority: authority.certificate, certificate, key };
}

/** Every record is synced to disk, which would take most of the time on a real one. */
export function newDirectory(): string {
  return mkdtempSync(join(existsSync('/dev/shm') ? '/dev/shm' : tmpdir(), 'year-'));
}

const never = new AbortController().signal;

export class ScheduledAgents {
  /** The name in the story. A clone has another label, but the same cluster name. */
  readonly label: string;
  readonly credentials: Credentials;
  settings: Settings;
  data: EtcdData;
  machines: readonly Machine[];
  readonly #around: Surroundings;

  constructor(around: Surroundings, facts: Pick<ScheduledAgents, 'label' | 'credentials' | 'settings' | 'data'>) {
    this.#around = around;
    ({ label: this.label, credentials: this.credentials, settings: this.settings, data: this.data } = facts);
    this.machines = ['cp1', 'cp2', 'cp3'].map((name) => this.newMachine(name));
  }

  get running(): readonly (readonly [Machine, RunningAgent])[] {
    return this.machines.flatMap((machine) => (machine.agent === undefined ? [] : [[machine, machine.agent] as const]));
  }

  newMachine(name: string): Machine {
    const stateDirectory = mkdtempSync(join(this.#around.directory, name));
    return { name, stateDirectory, settings: this.settings, aheadMs: 0 };
  }

  /** Starts the agents that are off. They have only what is on their disks. */
  async start(prepare?: (backups: BackupService) => Promise<void>): Promise<void> {
    const off = this.machines.filter(({ agent }) => agent === undefined);
    for (const machine of off) {
      const { backups } = (machine.agent = this.#newAgent(machine));
      await onMachine(machine, backups.load);
      await prepare?.(backups);
    }
    const { time } = this.#around;
    // A keeper that has nothing to do checks the store every five minutes. One that has to wait asks every 15 seconds.
    const sleep = (delayMs: number, signal: AbortSignal) =>
      delayMs >= 5 * minuteMs
        ? time.sleep(delayMs, signal, 'routine')
        : time.sleep(delayMs === 15_000 ? 2 * minuteMs : delayMs, signal, 'timer');
    const pause = (untilMs: number, signal: AbortSignal) =>
      pauseUntil(untilMs, signal, Infinity, (delayMs) => time.sleep(delayMs, signal, 'clock'));
    for (const [machine, { backups, stop }] of this.running.filter(([each]) => off.includes(each))) {
      this.#countLoops(machine);
      await onMachine(machine, () => new ScheduleRunner(backups, {}, pause, sleep).keep(stop.signal));
      await time.idle();
    }
    await this.change({});
  }

  stop(machines = this.machines): void {
    for (const machine of machines) {
      machine.agent?.stop.abort();
      machine.agent = undefined;
      this.#around.time.loops.delete(machine);
    }
  }

  /** Changes the settings, and passes them to each agent that can be reached. */
  async change(changes: Partial<Settings>): Promise<void> {
    if (Object.keys(changes).length > 0) this.settings = { ...this.settings, ...changes };
    const connected = this.running.filter(([{ isIsolated }]) => isIsolated !== true);
    // The command reaches one agent even if no two of them can reach each other.
    const reached = connected.length > 0 ? connected : this.running.slice(0, 1);
    const told = reached.filter(([{ settings }]) => settings !== this.settings);
    for (const [machine] of told) machine.settings = this.settings;
    for (const [machine, { listeners }] of told) {
      this.#countLoops(machine);
      for (const listener of listeners) onMachine(machine, listener);
      await this.#around.time.idle();
    }
  }

  /** Ends a restore or a rebuild on every node. */
  async finish(operation: DataReplacement): Promise<void> {
    for (const machine of this.machines) machine.operation = operation;
    for (const [machine, { backups }] of this.running) await onMachine(machine, () => backups.afterOperation());
    await this.#around.time.idle();
  }

  /** Has each agent check the store, and returns their states, as `status` does. */
  async states(): Promise<BackupState[]> {
    const states: BackupState[] = [];
    for (const [machine, { backups, routes }] of this.running) {
      for (const schedule of backups.schedules)
        await onMachine(machine, () => backups.checks.check(schedule, never)).catch(() => undefined);
      states.push((await onMachine(machine, () => answer(routes, { path: backupPath.state }))) as BackupState);
    }
    return states;
  }

  async notify(): Promise<void> {
    for (const [machine, { notifier }] of this.running) await onMachine(machine, () => notifier.inspect(never));
  }

  #countLoops(machine: Machine): void {
    this.#around.time.loops.set(machine, machine.settings.schedule.incrementMinutes === undefined ? 2 : 3);
  }

  #hasQuorum({ cutOffAtMs }: Machine): boolean {
    return cutOffAtMs === undefined && this.running.length >= 2;
  }

  #newAgent(machine: Machine): RunningAgent {
    const { time, connect, say, onRead, onNotice } = this.#around;
    const { name: node, stateDirectory } = machine;
    const listeners: (() => void)[] = [];
    const parts = {
      node,
      hostRoot: '/',
      stateDirectory,
      say: (line: string) => say(line, `${this.label}/${node}`),
      etcd: { endpoint: () => Promise.resolve(undefined) },
      operations: { holds: () => Promise.resolve([]), openOperation: () => Promise.resolve(undefined) },
      installation: {
        register: () => {
          const { cluster, store, schedule } = machine.settings;
          return { cluster, revocations: [], stores: [store], schedules: [schedule] };
        },
        credentials: () => this.credentials,
        nodes: () => this.machines.map(({ name }) => name),
        onChange: (listener: () => void) => listeners.push(listener),
        askEach: () => Promise.resolve(new Map()),
        askOthers: (request: PeerRequest) =>
          Promise.all(
            this.running
              .filter(([other]) => other !== machine && other.isIsolated !== true && machine.isIsolated !== true)
              .map(async ([other, { routes }]) => ({
                node: other.name,
                reply: await onMachine(other, () => answer(routes, request)),
              })),
          ),
      },
    };
    const backups = new BackupService(parts as unknown as BackupDependencies);
    const store = connect(machine, this);
    const handle = { label: machine.settings.store.name, store, [Symbol.asyncDispose]: () => store.close() };
    Object.assign(backups.stores, { open: () => Promise.resolve({ ...handle, definition: machine.settings.store }) });
    const now = () => this.data.at(machine.cutOffAtMs ?? time.nowMs);
    const open = (before?: NamedBackup | string) => {
      const isConfirmed = this.#hasQuorum(machine);
      if (before !== undefined && !isConfirmed)
        return Promise.reject(new Failure({ reason: 'snapshot-behind', what: 'the member may be missing writes' }));
      const { content, stream } = openBackup({ node, isConfirmed, now: now() }, before);
      onRead?.(content);
      return Promise.resolve(stream);
    };
    Object.assign(backups, {
      openSnapshot: () => open(),
      openIncrement: (...[, , before]: Parameters<BackupService['openIncrement']>) => open(before),
      role: () => Promise.resolve(this.#hasQuorum(machine) ? 'follower' : 'no leader'),
      member: () => {
        const { etcdClusterId, uid: clusterUid } = this.data;
        return Promise.resolve({ etcdVersion, etcdClusterId, clusterUid, revision: now().revision });
      },
      lastDataReplacement: () => Promise.resolve(machine.operation),
      isConfirmed: () => Promise.resolve(this.#hasQuorum(machine)),
      hasDataOf: (manifest: SnapshotManifest) => Promise.resolve(hasDataOf(now(), manifest)),
      isOutside: () => Promise.resolve(false),
    });
    const notifier = new Notifier(backups, (_, message) => {
      onNotice?.(message, this, machine);
      return Promise.resolve({ isTold: true, why: '' });
    });
    return { backups, notifier, routes: backupRoutes(backups), stop: new AbortController(), listeners };
  }
}

interface PeerRequest {
  readonly path: string;
  readonly body?: Buffer;
}

async function answer(routes: RunningAgent['routes'], { path, body }: PeerRequest): Promise<unknown> {
  const [target = '', query] = path.split('?');
  const asked = { query: new URLSearchParams(query), json: () => JSON.parse(String(body)) as unknown };
  const reply = await routes[body === undefined ? target : `PUT ${target}`]?.(asked as never);
  return (reply as { readonly json: unknown }).json;
}
