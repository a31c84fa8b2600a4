/**
 * The fixture for operation tests in local mode: real etcd, real agents and the real plugin in a temporary directory.
 * It watches the journals to kill a process at a chosen step.
 */
import { execFileSync } from 'node:child_process';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseJournal, type JournalRecord } from '../../../core/cluster/operation/journal.ts';
import { directoryOfEtcd } from '../../lab/etcd-packages.ts';
import type { EtcdVersion } from '../../lab/where.ts';
import { startLocalCluster, type LocalCluster, type LocalOptions } from '../../support/local/local-cluster.ts';
import { pluginCoordinates } from '../../support/local/plugin-coordinates.ts';
import { runPlugin, type Ran, type RunOptions } from '../../support/local/run-plugin.ts';
import { expectCode } from '../../support/local/expect-code.ts';
import { etcdVersionFileName } from '../../../agent/operation/tool-cache.ts';
import { until } from '../../support/local/until.ts';

export const consent = ['--yes', '--cluster-name', 'local'];
const beginsTimeoutMs = 60_000;

interface SceneOptions extends Omit<LocalOptions, 'directory' | 'etcdDirectory'> {
  readonly version?: EtcdVersion;
  /** Takes the place of `version`. */
  readonly etcdDirectory?: string;
}

/** A step as its journal names it (`exchange.n3.exchange`), or a phase. */
type Point = string;

export class Scene {
  /** Working directory for commands. */
  readonly work: string;
  readonly cluster: LocalCluster;
  readonly names: readonly string[];
  /** Each member's original `--peer-url` and `--client-url`, for use after a node's configuration has been deleted. */
  readonly urls: ReadonlyMap<string, readonly string[]>;
  readonly #etcdDirectory: string;
  readonly #options: SceneOptions;

  private constructor(work: string, cluster: LocalCluster, etcdDirectory: string, options: SceneOptions) {
    this.work = work;
    this.cluster = cluster;
    this.names = cluster.members.map(({ name }) => name);
    this.urls = new Map(
      this.names.map((name) => {
        const [peer = '', client = ''] = ['initial-advertise-peer-urls', 'advertise-client-urls'].map((flag) =>
          this.flagOf(name, flag),
        );
        return [name, ['--peer-url', peer, '--client-url', client]];
      }),
    );
    this.#etcdDirectory = etcdDirectory;
    this.#options = options;
  }

  /** Starts three members of etcd 3.5 by default. */
  static async open({ version = '3.5', ...options }: SceneOptions = {}): Promise<Scene> {
    const work = mkdtempSync('/tmp/ke-');
    const etcdDirectory = options.etcdDirectory ?? (await directoryOfEtcd(version));
    const cluster = await startLocalCluster({ directory: join(work, 'c'), etcdDirectory, tls: true, ...options });
    return new Scene(work, cluster, etcdDirectory, options);
  }

  async close(): Promise<void> {
    await this.cluster.stop();
    rmSync(this.work, { recursive: true, force: true });
  }

  /** Returns a member's directory. */
  folder(name: string): string {
    return join(this.work, 'c', name);
  }

  /** Returns the value of an etcd flag from the member's current configuration. */
  flagOf(name: string, flag: string): string | undefined {
    const { command } = JSON.parse(readFileSync(join(this.folder(name), 'etcd.json'), 'utf8')) as { command: string[] };
    const word = command.find((candidate) => candidate.startsWith(`--${flag}=`));
    return word?.slice(flag.length + 3);
  }

  async plugin(...argv: readonly string[]): Promise<Ran> {
    return await this.during(argv, () => undefined);
  }

  /** Runs the plugin and calls `meanwhile` while it runs. */
  async during(
    argv: readonly string[],
    meanwhile: NonNullable<RunOptions['meanwhile']>,
    environment: NodeJS.ProcessEnv = {},
  ): Promise<Ran> {
    return await runPlugin(argv, {
      environment: { ...this.cluster.environment, ...environment },
      cwd: this.work,
      meanwhile,
    });
  }

  /** Runs etcdctl as an independent check. @throws if the command fails. */
  etcdctl(name: string, ...argv: readonly string[]): string {
    const pki = (file: string) => join(this.folder(this.names[0] ?? ''), 'pki', file);
    const tls = [
      '--cacert',
      pki('ca.crt'),
      '--cert',
      pki('healthcheck-client.crt'),
      '--key',
      pki('healthcheck-client.key'),
    ];
    return execFileSync(
      join(this.#etcdDirectory, 'etcdctl'),
      // Allow time for an election on a busy machine.
      [
        '--command-timeout=30s',
        '--endpoints',
        this.cluster.member(name).clientUrl,
        ...(this.#options.etcdTls === true ? tls : []),
        ...argv,
      ],
      { encoding: 'utf8', env: { ...process.env, ETCDCTL_API: '3' }, stdio: ['ignore', 'pipe', 'ignore'] },
    );
  }

  /** Returns all keys, using a linearizable read on this member. */
  keysOn(name: string): string[] {
    return this.etcdctl(name, 'get', '', '--prefix', '--keys-only').split('\n').filter(Boolean).sort();
  }

  /** Returns the member names that this member lists. */
  membersOn(name: string): string[] {
    const { members } = JSON.parse(this.etcdctl(name, 'member', 'list', '-w', 'json')) as {
      members: { name: string }[];
    };
    return members.map((member) => member.name).sort();
  }

  /** Returns each member's node name, followed by its problem if it has one: `n1`, `n2 learner`, `n3 ill`. */
  async members(): Promise<string[]> {
    const { members } = JSON.parse((await this.plugin('member', 'list', '-o', 'json')).stdout) as {
      members: { node: string; role: string; healthy: boolean }[];
    };
    return members
      .map(({ node, role, healthy }) => `${node}${role === 'learner' ? ' learner' : ''}${healthy ? '' : ' ill'}`)
      .sort();
  }

  /** Writes /kept, saves a snapshot, then writes /later. @returns the snapshot's path. */
  async saveBetween(): Promise<string> {
    const snapshot = join(this.work, 'before.db');
    this.etcdctl('n1', 'put', '/kept', 'x');
    expectCode(await this.plugin('snapshot', 'save', snapshot), 0);
    this.etcdctl('n1', 'put', '/later', 'x');
    return snapshot;
  }

  journalOf(name: string, id: string): JournalRecord[] {
    const file = this.#journalFile(name, id);
    return existsSync(file) ? parseJournal(readFileSync(file, 'utf8')) : [];
  }

  /** Returns the IDs of all operations stored on a node. */
  operationsOn(name: string): string[] {
    const folder = join(this.folder(name), 'state/operations');
    return existsSync(folder) ? readdirSync(folder).filter((id) => !id.startsWith('.')) : [];
  }

  /** Returns the operations that `operation list` shows as open. */
  async openOperations(): Promise<{ readonly id: string }[]> {
    const { operations } = JSON.parse((await this.plugin('operation', 'list', '-o', 'json')).stdout) as {
      operations: { id: string; open: boolean }[];
    };
    return operations.filter(({ open }) => open);
  }

  /** Waits until a journal records the event. @param but the IDs of operations to ignore. */
  async until(
    event: 'begun' | 'done',
    point: Point,
    but: ReadonlySet<string> = new Set(),
  ): Promise<{ readonly id: string; readonly node: string }> {
    const isMeant = (record: JournalRecord) =>
      record.event === event && (record.step === point || record.step.startsWith(`${point}.`));
    // Parsing every journal in every round would take a whole core away from the operation.
    const sizes = new Map<string, number | undefined>();
    for (const endMs = Date.now() + beginsTimeoutMs; Date.now() < endMs;) {
      await sleep(4);
      for (const node of this.names) {
        for (const id of this.operationsOn(node).filter((each) => !but.has(each))) {
          const file = this.#journalFile(node, id);
          const size = statSync(file, { throwIfNoEntry: false })?.size;
          if (size === sizes.get(file)) continue;
          sizes.set(file, size);
          if (this.journalOf(node, id).some(isMeant)) return { id, node };
        }
      }
    }
    throw new Error(`${point} is not ${event}`);
  }

  /** Waits until all nodes have closed the operation. */
  async untilClosed(id: string): Promise<void> {
    const isClosed = (name: string) => this.journalOf(name, id).some(({ event }) => event === 'closed');
    for (const endMs = Date.now() + beginsTimeoutMs; !this.names.every(isClosed);) {
      await sleep(100);
      if (Date.now() > endMs) {
        throw new Error(`${id} stays open: ${(await this.plugin('operation', 'show', id)).stdout}`);
      }
    }
  }

  /** Waits until every agent has seen its etcd running and has cached its version and tools. */
  async untilToolsAreKept(): Promise<void> {
    const isKept = (name: string) => existsSync(join(this.folder(name), 'state', etcdVersionFileName));
    await until(() => this.names.every(isKept), { timeoutMs: 30_000 });
  }

  /** Waits until `status` finds nothing wrong. */
  async untilWell(): Promise<void> {
    for (const endMs = Date.now() + 30_000; ;) {
      const { code, stdout, stderr } = await this.plugin('status');
      if (code === 0) return;
      if (Date.now() > endMs) throw new Error(`the cluster does not become healthy: ${stdout}${stderr}`);
      await sleep(200);
    }
  }

  /** Runs the operation from the plugin, and kills the plugin at `point`. @returns the operation's ID. */
  async killPluginAt(point: Point, argv: readonly string[], event: 'begun' | 'done' = 'begun'): Promise<string> {
    const before = this.#known();
    let id = '';
    const ran = await this.during(
      argv,
      (child) => {
        void this.until(event, point, before).then((found) => {
          ({ id } = found);
          child.kill('SIGKILL');
        });
      },
      pluginCoordinates,
    );
    if (ran.signal !== 'SIGKILL') {
      throw new Error(`it was over before ${point}: ${ran.code} ${ran.stdout}${ran.stderr}`);
    }
    return id;
  }

  /** Runs a command, kills the agent that reaches `point`, and restarts that agent. @throws if none reaches it. */
  async killAgentAt(point: Point, argv: readonly string[]): Promise<Ran> {
    const before = this.#known();
    const killAndRestart = async () => {
      const { node } = await this.until('begun', point, before);
      await this.cluster.killAgent(node);
      await sleep(300);
      await this.cluster.restartAgent(node);
    };
    const [ran] = await Promise.all([this.plugin(...argv), killAndRestart()]);
    return ran;
  }

  #journalFile(name: string, id: string): string {
    return join(this.folder(name), 'state/operations', id, 'journal.jsonl');
  }

  #known(): ReadonlySet<string> {
    return new Set(this.names.flatMap((name) => this.operationsOn(name)));
  }
}
