/** A cluster's machines and agents, and the commands that its owner sends them. */
import { cpSync, existsSync, mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { answerRequests, requestEnrollment } from '../../../../agent/access/auto-enrollment/auto-enrollment.ts';
import type { BackupService } from '../../../../agent/backup/backup-service.ts';
import type { DataReplacement } from '../../../../agent/backup/history.ts';
import type { CertificateAndKey } from '../../../../core/cluster/access/certificates.ts';
import { emptyRegistry, upsertNodeRecord } from '../../../../core/cluster/access/register.ts';
import type { BackupState } from '../../../../core/backups/node-state.ts';
import type { ScheduleSpec } from '../../../../core/backups/schedule.ts';
import { accessApi } from '../../../../core/api/routes/access.ts';
import { backupApi, scheduleApi } from '../../../../core/api/routes/backups.ts';
import type { AgentRequest } from '../../../../core/api/routes/endpoint.ts';
import { storeApi } from '../../../../core/api/routes/stores.ts';
import type { StoreDefinition } from '../../../../core/backups/store/definition.ts';
import type { Store } from '../../../../core/backups/store/store.ts';
import type { ClusterConnection } from '../../../../plugin/connect/agent/connection.ts';
import { enrollNodes } from '../../../../plugin/deliver/enroll/enroll.ts';
import type { Content, EtcdData } from './busy-member.ts';
import { never, SimulatedAgent, unreachableFailure, type Machine, type Notice } from './simulated-agent.ts';
import { onMachine, type SimulatedTime } from './simulated-time.ts';

/** The settings from `install`, `store add` and `schedule set`. */
export interface Settings {
  readonly cluster: { readonly name: string; readonly uid: string };
  readonly store: Omit<StoreDefinition, 'version' | 'by' | 'at'>;
  readonly schedule: ScheduleSpec;
}

export interface Surroundings {
  readonly time: SimulatedTime;
  readonly directory: string;
  /** Called once for each start of an agent. */
  readonly connect: (machine: Machine, cluster: ScheduledAgents) => (definition: StoreDefinition) => Store;
  readonly say: (line: string, from: string) => void;
  readonly onRead?: (content: Content) => void;
  readonly onNotice?: (notice: Notice, cluster: ScheduledAgents, from: Machine) => void;
}

/** Every record is synced to disk, which would take most of the time on a real one. */
export function newDirectory(): string {
  return mkdtempSync(join(existsSync('/dev/shm') ? '/dev/shm' : tmpdir(), 'year-'));
}

export class ScheduledAgents {
  /** The name in the story. A clone has another label, but the same cluster name. */
  readonly label: string;
  settings: Settings;
  data: EtcdData;
  machines: readonly Machine[];
  /** When its CA was installed. Copies of a cluster have the same time. */
  installedMs = 0;
  /** No agent reaches another. The plugin still reaches each of them through the API server. */
  isPortClosed = false;
  /** The last change hasn't reached every node. The command has said so, and the owner repeats it if it gets lost. */
  isChangePending = false;
  readonly #around: Surroundings;

  constructor(around: Surroundings, facts: Pick<ScheduledAgents, 'label' | 'settings' | 'data'>, size = 3) {
    this.#around = around;
    ({ label: this.label, settings: this.settings, data: this.data } = facts);
    this.machines = Array.from({ length: size }, (_, index) => this.newMachine(`cp${index + 1}`));
  }

  get running(): readonly (readonly [Machine, SimulatedAgent])[] {
    return this.machines.flatMap((machine) => (machine.agent === undefined ? [] : [[machine, machine.agent] as const]));
  }

  /** The plugin's connection, without the transport. */
  get connection(): ClusterConnection {
    const sessionWith = (node: string) => ({
      ask: (request: AgentRequest) => this.#agentOn(node)?.answer(request) ?? Promise.reject(unreachableFailure(node)),
      [Symbol.dispose]: () => undefined,
    });
    return {
      route: 'api-server',
      cluster: this.settings.cluster,
      nodes: this.machines.map(({ name, agent }) => ({ name, addresses: [], agent: { pod: name, ready: !!agent } })),
      open: ({ name }) => Promise.reject(unreachableFailure(name)),
      sharedSession: ({ name }) => Promise.resolve(sessionWith(name) as never),
    };
  }

  newMachine(name: string): Machine {
    const stateDirectory = mkdtempSync(join(this.#around.directory, name));
    return { name, stateDirectory, hardwareId: `${this.label} ${name}`, aheadMs: 0 };
  }

  /** A machine that is switched off, with a copy of the disk or of one folder. */
  copyMachine({ name, stateDirectory, operation }: Machine, folder = ''): Machine {
    const copy = { ...this.newMachine(name), operation };
    cpSync(join(stateDirectory, folder), join(copy.stateDirectory, folder), { recursive: true });
    return copy;
  }

  canReach(one: Machine, other: Machine): boolean {
    return !this.isPortClosed && one.isIsolated !== true && other.isIsolated !== true;
  }

  /** Starts the agents that are off. They have only what is on their disks. */
  async start(prepare?: (backups: BackupService) => Promise<void>): Promise<void> {
    const started: SimulatedAgent[] = [];
    for (const machine of this.machines.filter(({ agent }) => agent === undefined)) {
      const agent = this.#newAgent(machine);
      await agent.load();
      await prepare?.(agent.backups);
      started.push((machine.agent = agent));
    }
    for (const agent of started) await agent.sync();
    for (const agent of started) await agent.runSchedules();
    if (this.isChangePending) await this.change({});
  }

  stop(machines = this.machines): void {
    for (const machine of machines) {
      machine.agent?.stop();
      machine.agent = undefined;
    }
  }

  /** @param authority the CA of an installation that began before the simulation. */
  async install(authority?: CertificateAndKey): Promise<void> {
    this.installedMs = this.#around.time.nowMs;
    this.isChangePending = false;
    await this.start();
    if (authority !== undefined) {
      await this.request(accessApi.setAuthority.request({ body: { ...authority, register: emptyRegistry } }));
    }
    await this.enroll();
    await this.change({});
  }

  /** Enrolls the new machines as `install` does. */
  async enroll(): Promise<void> {
    const clusterName = this.settings.cluster.name;
    await enrollNodes({ connection: this.connection, clusterName, apiServer: undefined, signal: never });
    await this.sync();
  }

  /** Enrolls a machine as --auto-enroll does, with a mailbox in memory. */
  async autoEnroll(machine: Machine): Promise<void> {
    const request = { node: machine.name, recipient: '' };
    let reply: unknown;
    const mailbox = {
      unansweredRequests: () => [request],
      whyUnguarded: () => undefined,
      reply: (_: unknown, given: unknown) => (reply = given),
      readReply: () => reply,
      withdraw: () => undefined,
    } as never;
    const partsOf = ({ agent }: Machine) =>
      ({ access: agent?.access, history: agent?.backups.history, log: () => undefined }) as never;
    await answerRequests(mailbox, partsOf(this.machines.find((candidate) => candidate !== machine) ?? machine));
    await onMachine(machine, () => requestEnrollment(mailbox, { request, identity: '' }, partsOf(machine)));
    await this.sync();
  }

  /** Destroys a machine. The other agents see that its member and its Node are gone. */
  async remove(gone: Machine): Promise<void> {
    this.stop([gone]);
    this.machines = this.machines.filter((machine) => machine !== gone);
    const record = { name: gone.name, addresses: [], port: 1, removed: true };
    for (const [machine, { access }] of this.running) {
      await onMachine(machine, () => access.merge(upsertNodeRecord(access.register, record)));
    }
    await this.sync();
  }

  /** Lets the agents exchange their registers, after a change of the network. */
  async sync(): Promise<void> {
    for (const [, agent] of this.running) await agent.sync();
    if (this.isChangePending) await this.change({});
  }

  /** Changes the settings, and sends an agent those that it lacks. */
  async change(changes: Partial<Settings>): Promise<void> {
    const { store, schedule } = (this.settings = { ...this.settings, ...changes });
    const lacks = (agent: SimulatedAgent | undefined, part: 'store' | 'schedule') => {
      const known = agent?.settings[part];
      return !isDeepStrictEqual({ ...known, ...this.settings[part] }, known);
    };
    const agent = this.#firstAgent;
    if (agent && lacks(agent, 'store')) await this.request(storeApi.set.request({ body: { store } }));
    if (agent && lacks(agent, 'schedule')) await this.request(scheduleApi.set.request({ body: { schedule } }));
    this.isChangePending = this.machines.some(
      (machine) => lacks(machine.agent, 'store') || lacks(machine.agent, 'schedule'),
    );
  }

  /** Sends a command's request to one agent. */
  async request(request: AgentRequest): Promise<unknown> {
    const reply = await this.#firstAgent?.answer(request);
    await this.#around.time.idle();
    return reply;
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
    for (const [machine, agent] of this.running) {
      for (const schedule of agent.backups.schedules) {
        await onMachine(machine, () => agent.backups.checks.check(schedule, never)).catch(() => undefined);
      }
      states.push((await agent.answer(backupApi.state.request())) as BackupState);
    }
    await this.#around.time.idle();
    return states;
  }

  async notify(): Promise<void> {
    for (const [, agent] of this.running) await agent.notify();
  }

  get #firstAgent(): SimulatedAgent | undefined {
    const enrolled = this.running.filter(([, { access }]) => access.isEnrolled);
    return (enrolled.find(([{ isIsolated }]) => isIsolated !== true) ?? enrolled[0] ?? this.running[0])?.[1];
  }

  #agentOn(node: string): SimulatedAgent | undefined {
    return this.machines.find(({ name }) => name === node)?.agent;
  }

  #newAgent(machine: Machine): SimulatedAgent {
    const { time, connect, say, onRead, onNotice } = this.#around;
    return new SimulatedAgent(machine, {
      time,
      openStore: connect(machine, this),
      reach: (node) =>
        this.running.find(
          ([other, { access }]) => other.name === node && access.isEnrolled && this.canReach(machine, other),
        )?.[1],
      data: () => this.data.at(machine.cutOffAtMs ?? time.nowMs),
      hasQuorum: () => machine.cutOffAtMs === undefined && this.running.length > this.machines.length / 2,
      say: (line) => say(line, `${this.label}/${machine.name}`),
      onRead: (content) => onRead?.(content),
      onNotice: (notice) => onNotice?.(notice, this, machine),
    });
  }
}
