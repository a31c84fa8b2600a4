/**
 * One agent. Its CA, register, scheduling, checks, retention, signatures, encryption, records and notifications are the
 * real code. Its clock, its store, its etcd member and its network are simulated.
 */
import { join } from 'node:path';
import * as v from 'valibot';
import { AgentIdentity } from '../../../../agent/access/agent-identity.ts';
import { createInstallationClient } from '../../../../agent/access/installation.ts';
import { RevocationSyncTracker } from '../../../../agent/access/missed-revocations.ts';
import { PeerAgentClient } from '../../../../agent/access/peers.ts';
import { accessRoutes } from '../../../../agent/access/routes.ts';
import { syncRegisterWithPeers } from '../../../../agent/access/shared-register.ts';
import { AccessStateStore } from '../../../../agent/access/store.ts';
import { BackupService, type BackupDependencies } from '../../../../agent/backup/backup-service.ts';
import type { DataReplacement } from '../../../../agent/backup/history.ts';
import { unknownStoreFailure } from '../../../../agent/backup/node-stores.ts';
import { Notifier } from '../../../../agent/backup/notify/notifier.ts';
import { backupRoutes } from '../../../../agent/backup/routes.ts';
import { pauseUntil } from '../../../../agent/backup/schedule/pause-until.ts';
import { ScheduleRunner } from '../../../../agent/backup/schedule/schedule-runner.ts';
import { HostFilesystem } from '../../../../agent/host/fs/root.ts';
import { type Routes, findExactRoute } from '../../../../core/api/server/route.ts';
import type { AgentRequest } from '../../../../core/api/routes/endpoint.ts';
import { Failure } from '../../../../core/base/errors/failure.ts';
import type { NamedBackup, SnapshotManifest } from '../../../../core/data/snapshot/manifest.ts';
import type { StoreDefinition } from '../../../../core/backups/store/definition.ts';
import type { Store } from '../../../../core/backups/store/store.ts';
import { etcdVersion, hasDataOf, openBackup, type Content } from './busy-member.ts';
import { minuteMs, onMachine, type MachineClock, type SimulatedTime } from './simulated-time.ts';

export interface Machine extends MachineClock {
  readonly name: string;
  readonly stateDirectory: string;
  /** A revert keeps it, and a clone gets its own. */
  readonly hardwareId: string;
  operation?: DataReplacement | undefined;
  /** Its agent can't reach the other agents. */
  isIsolated?: boolean;
  /** When the machine's etcd member was cut off from the others. */
  cutOffAtMs?: number | undefined;
  /** Undefined while the machine is off. */
  agent?: SimulatedAgent | undefined;
}

export interface Notice {
  readonly text: string;
  readonly event?: string;
  readonly problems?: readonly string[];
}

interface Environment {
  readonly time: SimulatedTime;
  readonly openStore: (definition: StoreDefinition) => Store;
  /** The agent on that node, if this one can reach it. */
  readonly reach: (node: string) => SimulatedAgent | undefined;
  readonly data: () => Content;
  readonly hasQuorum: () => boolean;
  readonly say: (line: string) => void;
  readonly onRead: (content: Content) => void;
  readonly onNotice: (notice: Notice) => void;
}

export const never = new AbortController().signal;

export class SimulatedAgent {
  readonly access: AgentIdentity;
  readonly backups: BackupService;
  readonly #machine: Machine;
  readonly #environment: Environment;
  readonly #peers: PeerAgentClient;
  readonly #notifier: Notifier;
  readonly #routes: Routes;
  readonly #stop = new AbortController();

  constructor(machine: Machine, environment: Environment) {
    const { name: node, stateDirectory } = machine;
    const { reach, say: log, onNotice } = environment;
    this.#machine = machine;
    this.#environment = environment;
    const access = new AgentIdentity({ node, store: new AccessStateStore(join(stateDirectory, 'access')) });
    const peers = new PeerAgentClient({
      node,
      register: () => access.register,
      credentials: () => access.credentials(),
    });
    Object.assign(peers, {
      ask: (other: string, request: AgentRequest) =>
        reach(other)?.answer(request, { by: 'network', role: 'agent', name: node }) ??
        Promise.reject(unreachableFailure(other)),
    });
    this.access = access;
    this.#peers = peers;
    this.backups = new BackupService({
      node,
      hostRoot: '/',
      stateDirectory,
      log,
      etcd: { endpoint: () => Promise.resolve(undefined) },
      operations: {
        root: new HostFilesystem(join(stateDirectory, 'root')),
        holds: () => Promise.resolve([]),
        openOperation: () => Promise.resolve(undefined),
      },
      // `askEach` collects the members' view of the cluster.
      installation: { ...createInstallationClient({ access, peers }), askEach: () => Promise.resolve(new Map()) },
    } as unknown as BackupDependencies);
    this.#simulateStoreAndMember();
    const bootedMs = performance.now();
    this.#notifier = new Notifier(
      this.backups,
      (_, message) => {
        onNotice(message);
        return Promise.resolve({ isDelivered: true, why: '' });
      },
      () => (performance.now() - bootedMs) / 1000,
    );
    const port = {
      listener: () => ({ listening: true, problem: undefined }),
      reached: { has: () => false },
      spare: () => () => undefined,
    };
    this.#routes = accessRoutes(
      { access, peers, ...port, announce: () => this.#announce(), revocationSync: new RevocationSyncTracker(node) },
      backupRoutes(this.backups),
    );
  }

  /** The schedule and its store, as this agent knows them. */
  get settings() {
    const [schedule] = this.backups.schedules;
    return { schedule, store: this.backups.stores.definitions().find(({ name }) => name === schedule?.store) };
  }

  /** Reads the machine's disk. */
  load(): Promise<void> {
    return onMachine(this.#machine, () => this.access.open().then(this.backups.load));
  }

  async runSchedules(): Promise<void> {
    const { time } = this.#environment;
    // A keeper that has nothing to do checks the store every five minutes. One that has to wait asks every 15 seconds.
    const sleep = (delayMs: number, signal: AbortSignal) =>
      delayMs >= 5 * minuteMs
        ? time.sleep(delayMs, signal, 'routine')
        : time.sleep(delayMs === 15_000 ? 2 * minuteMs : delayMs, signal, 'timer');
    const pause = (untilMs: number, signal: AbortSignal) =>
      pauseUntil(untilMs, signal, Infinity, (delayMs) => time.sleep(delayMs, signal, 'clock'));
    const countLoops = () => {
      const { schedules } = this.backups;
      if (schedules.length === 0 || this.#stop.signal.aborted) return;
      const withIncrements = schedules.filter(({ incrementMinutes }) => incrementMinutes !== undefined);
      time.setLoops(this, 2 * schedules.length + withIncrements.length);
    };
    countLoops();
    this.access.onChange(countLoops);
    await onMachine(this.#machine, () => new ScheduleRunner(this.backups, {}, pause, sleep).start(this.#stop.signal));
    await time.idle();
  }

  stop(): void {
    this.#stop.abort();
    this.#environment.time.setLoops(this, 0);
  }

  /** One round of the loop that exchanges the register with the other agents. */
  async sync(): Promise<void> {
    if (!this.access.isEnrolled) return;
    await onMachine(this.#machine, async () => {
      await this.#announce();
      await syncRegisterWithPeers({ access: this.access, peers: this.#peers }, never);
    });
    await this.#environment.time.idle();
  }

  notify(): Promise<void> {
    return onMachine(this.#machine, () => this.#notifier.inspect(never));
  }

  /** Serves a request. A streamed reply is read to its end. */
  answer(request: AgentRequest, caller: object = { by: 'socket' }): Promise<unknown> {
    const [path = '', query] = request.target.split('?');
    const route = findExactRoute(this.#routes, request.method, path)?.handle;
    const body = JSON.stringify(request.json);
    const json = (schema: v.GenericSchema) => v.parse(schema, JSON.parse(body));
    return onMachine(this.#machine, async () => {
      if (route === undefined) throw new Failure({ reason: 'unknown-request', what: `${path} is not simulated` });
      const reply = await route({ query: new URLSearchParams(query), json, caller, signal: never } as never);
      return 'json' in reply ? reply.json : await Array.fromAsync(reply.bytes);
    });
  }

  #announce(): Promise<boolean> {
    return this.access.announce({ addresses: [], port: 1 });
  }

  #simulateStoreAndMember(): void {
    const { openStore, data, hasQuorum, onRead } = this.#environment;
    const { node, stores } = this.backups;
    Object.assign(stores, {
      open: ({ name }: { readonly name: string }) => {
        const definition = stores.definitions().find((candidate) => candidate.name === name);
        if (definition === undefined) return Promise.reject(unknownStoreFailure(name, []));
        const store = openStore(definition);
        return Promise.resolve({ label: name, definition, store, [Symbol.asyncDispose]: () => store.close() });
      },
    });
    const open = (before?: NamedBackup | string) => {
      const isConfirmed = hasQuorum();
      if (before !== undefined && !isConfirmed) {
        return Promise.reject(new Failure({ reason: 'snapshot-behind', what: 'the member may be missing writes' }));
      }
      const { content, stream } = openBackup({ node, isConfirmed, now: data() }, before);
      onRead(content);
      return Promise.resolve(stream);
    };
    Object.assign(this.backups.comparer, {
      compare: () => Promise.resolve({ result: hasQuorum() ? 'agrees' : 'unknown' }),
    });
    Object.assign(this.backups, {
      readMachine: () => Promise.resolve({ hardwareId: this.#machine.hardwareId, addresses: [], etcdAddresses: [] }),
      openSnapshot: () => open(),
      openIncrement: (...[, , before]: Parameters<BackupService['openIncrement']>) => open(before),
      role: () => Promise.resolve(hasQuorum() ? 'follower' : 'no leader'),
      member: () => {
        const { data: line, revision } = data();
        return Promise.resolve({ etcdVersion, etcdClusterId: line.etcdClusterId, clusterUid: line.uid, revision });
      },
      lastDataReplacement: () => Promise.resolve(this.#machine.operation),
      isConfirmed: () => Promise.resolve(hasQuorum()),
      hasDataOf: (manifest: SnapshotManifest) => Promise.resolve(hasDataOf(data(), manifest)),
      isOutsideCluster: () => Promise.resolve(false),
    });
  }
}

export function unreachableFailure(node: string): Failure {
  return new Failure({ reason: 'agent-unreachable', what: 'the agent does not answer', node });
}
