/**
 * Local mode: real etcd and real agents as plain processes on loopback, in one directory. It needs neither Kubernetes
 * nor root and starts in seconds. Used for trying things out, integration tests and crash tests.
 */
import { execFileSync, spawn, type ChildProcess } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, renameSync } from 'node:fs';
import { mkdir, open, readFile, rm, stat, utimes, writeFile } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { isSocketListening } from '../../../agent/runtime/socket.ts';
import type { EtcdProcessSpec } from '../../../agent/setups/process.ts';
import { connectByAccessFile, type SocketAccessFile } from '../../../plugin/connect/agent/access-file.ts';
import { enrollNodes } from '../../../plugin/deliver/enroll/enroll.ts';
import { issueAccessFile, writeAccessFile } from '../../../plugin/deliver/enroll/issue-access.ts';
import { attempt } from '../../lab/command.ts';
import { callEtcd } from './call-etcd.ts';
import { makeEtcdPki, healthOverTls } from './etcd-pki.ts';
import { freePorts } from './free-ports.ts';
import { killAndWait } from './kill-and-wait.ts';
import { until } from './until.ts';

const root = resolve(import.meta.dirname, '../../..');
export const pluginProgram = join(root, 'dist/kubectl-etcd');
export const agentProgram = join(root, 'dist/program/kubectl-etcd-agent');

export interface LocalOptions {
  /** Holds all files. Keep the path short, because it contains Unix sockets. */
  readonly directory: string;
  /** The folder that holds etcd, etcdctl and (3.5 and later) etcdutl. */
  readonly etcdDirectory: string;
  readonly members?: number;
  readonly quotaBytes?: number;
  /** More flags for every etcd. */
  readonly etcdFlags?: readonly string[];
  /** Reach the agents over mutual TLS on loopback, as in a real cluster, instead of over Unix sockets. */
  readonly tls?: boolean;
  /** Make etcd use TLS for clients and peers, with kubeadm-style certificates in each member's `pki` directory. */
  readonly etcdTls?: boolean;
  /** Build the cluster as kubeadm does: n1 founds it alone, and the others join one by one. */
  readonly byJoining?: boolean;
  /** Start no agents until `installAgents`. */
  readonly withoutAgents?: boolean;
  /** Run each member on a network of its own, with the standard ports. Only the agents' sockets are reachable from here. */
  readonly machines?: LocalMachines;
}

export interface LocalMachines {
  /** The address that the member's etcd uses. */
  readonly addressOf: (name: string) => string;
  /** A wrapper command that runs a program on the member's machine. */
  readonly enter: (name: string) => readonly string[];
  /** Replaces all of etcd's usual arguments. */
  readonly etcdArgumentsOf?: (name: string) => readonly string[];
  /** Tells etcdctl how to reach the member from its own machine, if its client URL isn't enough. */
  readonly etcdctlFlagsOf?: (name: string) => readonly string[];
}

export interface LocalMember {
  readonly name: string;
  readonly clientUrl: string;
  readonly directory: string;
  readonly socketPath: string;
  /** The agent's TCP port. */
  readonly agentPort: number;
  etcd: ChildProcess;
  /** @throws if no agent has been started. */
  readonly agent: ChildProcess;
}

/** Starts one etcd and one agent per member, and waits until all respond. Stop the cluster in a `finally`. */
export async function startLocalCluster(options: LocalOptions): Promise<LocalCluster> {
  const { directory, members = 3 } = options;
  await mkdir(directory, { recursive: true });
  const ports = await freePorts(members * 3);
  const cluster = new LocalCluster(options, ports);
  try {
    await cluster.startAll();
  } catch (error) {
    await cluster.stop();
    throw error;
  }
  return cluster;
}

export class LocalCluster implements AsyncDisposable {
  readonly directory: string;
  /** The access file: for mutual TLS if `tls` is set, otherwise for the sockets. */
  readonly accessFile: string;
  /** An access file for the agents' Unix sockets, with the rights of root on a node. */
  readonly socketAccessFile: string;
  readonly members: LocalMember[] = [];
  readonly #options: LocalOptions;
  readonly #ports: readonly number[];
  readonly #poweredOff = new Set<string>();
  readonly #agents = new Map<string, ChildProcess>();
  #hasAgents: boolean;

  constructor(options: LocalOptions, ports: readonly number[]) {
    this.directory = resolve(options.directory);
    this.accessFile = join(this.directory, 'access.json');
    this.socketAccessFile = options.tls === true ? join(this.directory, 'sockets.json') : this.accessFile;
    this.#options = options;
    this.#ports = ports;
    this.#hasAgents = options.withoutAgents !== true;
  }

  async startAll(): Promise<void> {
    const names = Array.from({ length: this.#options.members ?? 3 }, (_, index) => `n${index + 1}`);
    if (this.#options.etcdTls === true) makeEtcdPki(names.map((name) => join(this.directory, name, 'pki')));
    for (const name of names) {
      const directory = join(this.directory, name);
      await mkdir(directory, { recursive: true });
      const isJoining = this.#options.byJoining === true;
      if (isJoining && name !== 'n1') await this.#addMember(name);
      const agents = this.#agents;
      this.members.push({
        name,
        directory,
        clientUrl: this.#clientUrl(name),
        socketPath: join(directory, 'agent.sock'),
        agentPort: this.#port(name, 2),
        // etcd would otherwise refuse each new member for five seconds after the previous one.
        etcd: await this.#startEtcd(name, directory, isJoining ? { ETCD_STRICT_RECONFIG_CHECK: 'false' } : {}),
        get agent(): ChildProcess {
          const agent = agents.get(name);
          if (agent === undefined) throw new Error(`no agent has been started on ${name}`);
          return agent;
        },
      });
      if (isJoining) await this.untilEtcdHealthy(name);
      if (this.#hasAgents) await this.#startAgent(name, directory);
    }
    if (this.#options.byJoining === true && names.length > 1) {
      // Turn the check back on.
      await Promise.all(names.map((name) => this.killEtcd(name)));
      for (const name of names) await this.launchEtcd(name);
    }
    await Promise.all(this.members.map((member) => this.#untilHealthy(member)));
    if (this.#hasAgents) await this.#giveAccess(names);
  }

  async #addMember(name: string): Promise<void> {
    await callEtcd(this.member('n1'), 'cluster/member/add', { peerURLs: [this.#peerUrl(name)] });
  }

  /** Ends the agents and deletes all that they know, as if they had never been installed. */
  async removeAgents(): Promise<void> {
    this.#hasAgents = false;
    for (const { name, directory } of this.members) {
      await this.killAgent(name);
      await rm(join(directory, 'state'), { recursive: true, force: true });
    }
    await rm(this.accessFile);
  }

  /**
   * Installs agents in a cluster that has none, on every machine that is not powered off.
   * @param switchedOn a machine that is back, and gets its agent now.
   */
  async installAgents(switchedOn?: string): Promise<void> {
    this.#hasAgents = true;
    if (switchedOn !== undefined) this.#poweredOff.delete(switchedOn);
    const names = this.members.map(({ name }) => name).filter((name) => !this.#poweredOff.has(name));
    await Promise.all((switchedOn === undefined ? names : [switchedOn]).map((name) => this.restartAgent(name)));
    await this.#giveAccess(names);
  }

  /** Writes the access files, and enrols the agents as `install` does. */
  async #giveAccess(names: readonly string[]): Promise<void> {
    const bySocket: SocketAccessFile = {
      formatVersion: 1,
      cluster: { name: 'local' },
      nodes: names.map((name) => ({ name, socket: join(name, 'agent.sock') })),
    };
    await writeFile(this.socketAccessFile, `${JSON.stringify(bySocket, null, 2)}\n`, { mode: 0o600 });
    if (this.#options.tls !== true) return;
    const signal = AbortSignal.timeout(20_000);
    const connection = await connectByAccessFile(this.socketAccessFile, signal);
    const { failures } = await enrollNodes({ connection, clusterName: 'local', apiServer: undefined, signal });
    for (const failure of failures.values()) throw failure;
    const { access } = await issueAccessFile({
      connection,
      holder: 'tester@local',
      lifeSeconds: 365 * 86_400,
      apiServer: undefined,
      signal,
    });
    await writeAccessFile(this.accessFile, access, 'always');
  }

  /** An environment in which the plugin reaches these agents without Kubernetes. */
  get environment(): NodeJS.ProcessEnv {
    // The plugin remembers fences in the home folder.
    return { ...process.env, HOME: join(this.directory, 'home'), KUBECTL_ETCD_ACCESS: this.accessFile };
  }

  member(name: string): LocalMember {
    const found = this.members.find((member) => member.name === name);
    if (found === undefined) throw new Error(`no member ${name}`);
    return found;
  }

  /** Runs the real etcdctl against a member that has no TLS. @returns its output. @throws if it fails. */
  etcdctl(name: string, argv: readonly string[], input: string | Buffer = ''): string {
    const program = join(this.#options.etcdDirectory, 'etcdctl');
    const options = { input, encoding: 'utf8', env: { ETCDCTL_API: '3' }, stdio: 'pipe' } as const;
    return execFileSync(program, [`--endpoints=${this.member(name).clientUrl}`, ...argv], options);
  }

  /** Sends SIGKILL to the member's etcd, even if an agent started it, and waits for it to exit. */
  async killEtcd(name: string): Promise<void> {
    const { etcd, directory } = this.member(name);
    await killAndWait(etcd);
    await killDescribed(join(directory, 'etcd.json'));
  }

  /** Kills etcd and deletes its data directory. @param replacement a directory to move into its place. */
  async loseData(name: string, replacement?: string): Promise<void> {
    await this.killEtcd(name);
    // Move it away in one step, because the agent writes into a data directory as soon as it finds it empty.
    const data = join(this.member(name).directory, 'data');
    if (!existsSync(data)) return;
    renameSync(data, `${data}.lost`);
    if (replacement !== undefined) renameSync(replacement, data);
    await rm(`${data}.lost`, { recursive: true });
  }

  async restartEtcd(name: string): Promise<void> {
    const member = this.member(name);
    member.etcd = await this.#startEtcd(name, member.directory);
    await this.#untilHealthy(member);
  }

  /** Starts etcd as described in etcd.json, which an operation may have changed. Doesn't wait. */
  async launchDescribed(name: string, more: Pick<EtcdProcessSpec, 'restarts'> = {}): Promise<void> {
    const member = this.member(name);
    const file = join(member.directory, 'etcd.json');
    const description = JSON.parse(await readFile(file, 'utf8')) as EtcdProcessSpec;
    const logFile = join(member.directory, 'etcd.log');
    member.etcd = await start(this.#onMachine(name, description.command), {}, logFile);
    const described = await describeProcess([...description.command], logFile, member.etcd);
    // The agent may read the file at any time.
    await writeFile(`${file}.new`, JSON.stringify({ ...description, ...described, ...more }, null, 2));
    // A start doesn't change a manifest, so keep the file's age.
    const { atime, mtime } = await stat(file);
    await utimes(`${file}.new`, atime, mtime);
    renameSync(`${file}.new`, file);
  }

  /** Starts etcd without waiting for it to become healthy, which never happens if the rest of its cluster is down. */
  async launchEtcd(name: string): Promise<void> {
    const member = this.member(name);
    member.etcd = await this.#startEtcd(name, member.directory);
  }

  /** Waits until these members have a leader and can serve a read. */
  async untilHealthy(...names: readonly string[]): Promise<void> {
    await Promise.all(names.map((name) => this.#untilHealthy(this.member(name))));
  }

  async killAgent(name: string): Promise<void> {
    await killAndWait(this.#agents.get(name));
  }

  /** Kills the agent and etcd, including an etcd that the agent started. */
  async powerOff(name: string): Promise<void> {
    this.#poweredOff.add(name);
    await this.killAgent(name);
    await this.killEtcd(name);
    await killDescribed(join(this.member(name).directory, 'etcd.json'));
  }

  /**
   * @param environment added to the agent's default environment.
   * @param program another build of the agent.
   */
  async restartAgent(name: string, environment: NodeJS.ProcessEnv = {}, program = agentProgram): Promise<void> {
    const member = this.member(name);
    this.#poweredOff.delete(name);
    await this.#startAgent(name, member.directory, environment, program);
    await untilSocket(member.socketPath);
  }

  async stop(): Promise<void> {
    await Promise.all(this.members.flatMap(({ name, etcd }) => [this.killAgent(name), killAndWait(etcd)]));
    // After a restore, the running etcd processes are the ones that the agents started.
    await Promise.all(this.members.map(({ directory }) => killDescribed(join(directory, 'etcd.json'))));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop();
  }

  async #startEtcd(name: string, directory: string, environment: NodeJS.ProcessEnv = {}): Promise<ChildProcess> {
    const { byJoining = false, members = 3 } = this.#options;
    const peers = Array.from(
      { length: byJoining ? Number(name.slice(1)) : members },
      (_, index) => `n${index + 1}=${this.#peerUrl(`n${index + 1}`)}`,
    );
    const etcdArguments = this.#options.machines?.etcdArgumentsOf?.(name) ?? [
      `--name=${name}`,
      `--data-dir=${join(directory, 'data')}`,
      `--listen-client-urls=${this.#clientUrl(name)}`,
      `--advertise-client-urls=${this.#clientUrl(name)}`,
      `--listen-peer-urls=${this.#peerUrl(name)}`,
      `--initial-advertise-peer-urls=${this.#peerUrl(name)}`,
      `--initial-cluster=${peers.join(',')}`,
      '--initial-cluster-token=local',
      ...(byJoining && name !== 'n1' ? ['--initial-cluster-state=existing'] : []),
      ...this.#tlsFlags(directory),
      ...(this.#options.etcdFlags ?? []),
      ...(this.#options.quotaBytes === undefined ? [] : [`--quota-backend-bytes=${this.#options.quotaBytes}`]),
    ];
    const command = [join(this.#options.etcdDirectory, 'etcd'), ...etcdArguments];
    const logFile = join(directory, 'etcd.log');
    const etcd = await start(this.#onMachine(name, command), environment, logFile);
    await writeFile(
      join(directory, 'etcd.json'),
      JSON.stringify(await describeProcess(command, logFile, etcd), null, 2),
    );
    return etcd;
  }

  async #startAgent(
    name: string,
    directory: string,
    more: NodeJS.ProcessEnv = {},
    program = agentProgram,
  ): Promise<void> {
    const environment = {
      NODE_NAME: name,
      KUBECTL_ETCD_SOCKET: join(directory, 'agent.sock'),
      KUBECTL_ETCD_PROCESS_DIR: directory,
      KUBECTL_ETCD_STATE: join(directory, 'state'),
      KUBECTL_ETCD_LISTEN: this.#options.machines === undefined ? '127.0.0.1' : '::',
      KUBECTL_ETCD_PORT: String(this.#port(name, 2)),
      ...more,
    };
    this.#agents.set(
      name,
      await start(this.#onMachine(name, [program, 'serve']), environment, join(directory, 'agent.log')),
    );
  }

  async #untilHealthy({ name, socketPath }: LocalMember): Promise<void> {
    await this.untilEtcdHealthy(name);
    if (this.#hasAgents) await untilSocket(socketPath);
  }

  /** Like `untilHealthy`, but the member's agent need not run. */
  async untilEtcdHealthy(name: string): Promise<void> {
    const { etcd, directory } = this.member(name);
    const endMs = Date.now() + 30_000;
    while (!(await this.#isEtcdHealthy(name))) {
      if (etcd.exitCode !== null || Date.now() > endMs) {
        throw new Error(
          `etcd ${name} does not become healthy:\n${(await readFile(join(directory, 'etcd.log'), 'utf8')).slice(-2000)}`,
        );
      }
      await sleep(50);
    }
  }

  async #isEtcdHealthy(name: string): Promise<boolean> {
    const { clientUrl, directory } = this.member(name);
    const { machines, etcdDirectory, etcdTls } = this.#options;
    if (machines !== undefined) {
      const flags = machines.etcdctlFlagsOf?.(name) ?? [`--endpoints=${clientUrl}`];
      const etcdctl = [join(etcdDirectory, 'etcdctl'), ...flags, 'endpoint', 'health'];
      return (await attempt(this.#onMachine(name, etcdctl))).code === 0;
    }
    const answer =
      etcdTls === true
        ? await healthOverTls(clientUrl, join(directory, 'pki'))
        : await fetch(`${clientUrl}/health`).then(
            (reply) => reply.json() as Promise<{ health?: string }>,
            () => undefined,
          );
    return answer?.health === 'true';
  }

  #tlsFlags(directory: string): string[] {
    if (this.#options.etcdTls !== true) return [];
    const file = (name: string) => join(directory, 'pki', name);
    return [
      `--cert-file=${file('server.crt')}`,
      `--key-file=${file('server.key')}`,
      '--client-cert-auth=true',
      `--peer-cert-file=${file('peer.crt')}`,
      `--peer-key-file=${file('peer.key')}`,
      '--peer-client-cert-auth=true',
      `--trusted-ca-file=${file('ca.crt')}`,
      `--peer-trusted-ca-file=${file('ca.crt')}`,
    ];
  }

  get #scheme(): string {
    return this.#options.etcdTls === true ? 'https' : 'http';
  }

  #onMachine(name: string, command: readonly string[]): string[] {
    return [...(this.#options.machines?.enter(name) ?? []), ...command];
  }

  #host(name: string): string {
    const address = this.#options.machines?.addressOf(name) ?? '127.0.0.1';
    return address.includes(':') ? `[${address}]` : address;
  }

  #clientUrl(name: string): string {
    return `${this.#scheme}://${this.#host(name)}:${this.#port(name, 0)}`;
  }

  #peerUrl(name: string): string {
    return `${this.#scheme}://${this.#host(name)}:${this.#port(name, 1)}`;
  }

  /** Each member has three ports: two for etcd and one for its agent. */
  #port(name: string, which: 0 | 1 | 2): number {
    if (this.#options.machines !== undefined) return ([2379, 2380, 2378] as const)[which];
    return this.#ports[(Number(name.slice(1)) - 1) * 3 + which] ?? 0;
  }
}

/** Builds the description that the agent reads: etcd's command line and process identity. */
async function describeProcess(command: string[], logFile: string, { pid }: ChildProcess): Promise<EtcdProcessSpec> {
  // If etcd failed to start, its process may already have exited.
  const startTime = await startTimeTicks(pid ?? 0).catch(() => 1);
  return { command, logFile, process: { pid: pid ?? 0, startTime } };
}

/** Field 22 of /proc/PID/stat. Together with the PID, it identifies a process until the next reboot. */
async function startTimeTicks(pid: number): Promise<number> {
  const stat = await readFile(`/proc/${pid}/stat`, 'utf8');
  return Number(stat.slice(stat.lastIndexOf(')') + 2).split(' ')[19]);
}

async function start(
  command: readonly string[],
  environment: NodeJS.ProcessEnv,
  logFile: string,
): Promise<ChildProcess> {
  await using log = await open(logFile, 'a');
  const [program = '', ...flags] = command;
  const child = spawn(program, flags, {
    env: { ...process.env, ...environment },
    stdio: ['ignore', log.fd, log.fd],
    detached: true,
  });
  await once(child, 'spawn');
  return child;
}

/** The process that this etcd.json describes, if it still runs. */
export async function describedProcess(file: string): Promise<number | undefined> {
  // A test may have deleted the file.
  const text = await readFile(file, 'utf8').catch(() => '{}');
  const { process: described } = JSON.parse(text) as Partial<EtcdProcessSpec>;
  return described !== undefined && (await isAlive(described)) ? described.pid : undefined;
}

async function isAlive({ pid, startTime }: NonNullable<EtcdProcessSpec['process']>): Promise<boolean> {
  if ((await startTimeTicks(pid).catch(() => undefined)) !== startTime) return false;
  // A zombie counts as dead. Its parent, possibly this process, has not reaped it yet.
  return /^\d+ \(.*\) [^Z]/.test(await readFile(`/proc/${pid}/stat`, 'utf8').catch(() => ''));
}

async function killDescribed(file: string): Promise<void> {
  const pid = await describedProcess(file);
  if (pid === undefined) return;
  try {
    process.kill(pid, 'SIGKILL');
  } catch (error) {
    // It may just have exited by itself.
    if ((error as NodeJS.ErrnoException).code !== 'ESRCH') throw error;
  }
  while ((await describedProcess(file)) === pid) await sleep(10);
}

async function untilSocket(socketPath: string): Promise<void> {
  await until(() => isSocketListening(socketPath), {
    timeoutMs: 30_000,
    why: () => `no agent listens on ${socketPath}`,
  });
}
