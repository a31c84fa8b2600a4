/** A local cluster with a backup schedule, whose store can stall in the middle of a transfer. */
import { randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { exitCode } from '../../../core/base/errors/failure.ts';
import type { SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { until } from '../../lab/command.ts';
import { directoryOfEtcd } from '../../lab/etcd-packages.ts';
import { base64, callEtcd } from '../../support/local/call-etcd.ts';
import { done } from '../../support/local/expect-code.ts';
import { type LocalCluster, startLocalCluster } from '../../support/local/local-cluster.ts';
import { type Ran, type RunOptions, runPlugin } from '../../support/local/run-plugin.ts';

export const confirmed = ['--yes', '--cluster-name', 'local'];
const programFolder = '/etc/kubectl-etcd/stores';

/** A verb of the store program, and the file's extension. */
export type Transfer = 'put.db' | 'put.inc' | 'get.db';

/** The first transfer that finds its `stall-` file takes it, and waits until the test removes `stalled`. */
const storeProgram = (directory: string) => `#!/bin/sh
set -eu
cd ${directory}/store
stall() {
  rm "../stall-$1.\${2##*.}" 2>/dev/null || return 0
  echo $PPID >../stalling && mv ../stalling ../stalled
  while [ -e ../stalled ]; do sleep 0.2; done
  kill -0 $PPID
}
case $1 in
  list) find . -ignore_readdir_race -type f ! -name '.*' -printf '%s %T@ %f\\n' ;;
  put) { head -c 1; stall "$@"; cat; } >.$$ && mv .$$ "$2" ;;
  get) { head -c 65536; stall "$@"; cat; } <"$2" ;;
  delete) rm -f "$2" ;;
esac
`;

export class Scene {
  readonly cluster: LocalCluster;
  readonly #program: string;

  private constructor(cluster: LocalCluster) {
    this.cluster = cluster;
    this.#program = join(programFolder, basename(cluster.directory).toLowerCase());
  }

  static async open(): Promise<Scene> {
    const options = { directory: mkdtempSync('/tmp/kcl-'), etcdDirectory: await directoryOfEtcd() };
    const scene = new Scene(await startLocalCluster({ ...options, tls: true, etcdTls: true }));
    try {
      await scene.#fill();
      await scene.#scheduleBackups();
      return scene;
    } catch (error) {
      await scene.close();
      throw error;
    }
  }

  /** Writes more than fits into the buffers between etcd and a stalled consumer. */
  async #fill(): Promise<void> {
    for (let batch = 0; batch < 25; batch += 1) {
      const success = Array.from({ length: 100 }, () => ({
        requestPut: {
          key: base64(`/filler/${randomBytes(100).toString('hex')}`),
          value: randomBytes(7_000).toString('base64'),
        },
      }));
      await callEtcd(this.cluster.member('n1'), 'kv/txn', { success });
    }
  }

  async #scheduleBackups(): Promise<void> {
    for (const folder of ['store', 'saves']) mkdirSync(this.#path(folder));
    mkdirSync(programFolder, { recursive: true });
    writeFileSync(this.#program, storeProgram(this.cluster.directory), { mode: 0o755 });
    done(await this.plugin(['store', 'add', 'offsite', `exec://${basename(this.#program)}`, '--no-encryption']));
    const inTwelveHours = `0 ${(new Date().getUTCHours() + 12) % 24} * * *`;
    await this.setSchedule('--cron', inTwelveHours, '--jitter', '0', '--keep-last', '1', '--compress', 'none');
    done(await this.plugin(['schedule', 'run', 'main']));
  }

  /** An agent that is down gets the change later. */
  async setSchedule(...flags: readonly string[]): Promise<void> {
    const ran = await this.plugin(['schedule', 'set', 'main', ...flags]);
    if (ran.code !== exitCode.degraded) done(ran);
  }

  plugin(argv: readonly string[], options: RunOptions = {}): Promise<Ran> {
    return runPlugin(argv, { environment: this.cluster.environment, cwd: this.cluster.directory, ...options });
  }

  /** The complete backups of one kind. */
  stored(extension: '.db' | '.inc'): string[] {
    return readdirSync(this.#path('store')).filter((name) => name.endsWith(`${extension}.json`));
  }

  /** Whether the members agreed on the backup that has this manifest. */
  isCompared(manifestName: string): boolean {
    const { compared } = JSON.parse(readFileSync(join(this.#path('store'), manifestName), 'utf8')) as SnapshotManifest;
    return compared?.result === 'agrees';
  }

  /** Waits until the agents have stored another increment by themselves. */
  async untilNextIncrement(): Promise<void> {
    const before = this.stored('.inc');
    const hasNew = () => this.stored('.inc').some((name) => !before.includes(name));
    await until('a new increment', () => Promise.resolve(hasNew() || this.agentLogs()), { timeoutMs: 60_000 });
  }

  /** Stalls the next such transfer. @returns the node whose agent is stalled, or undefined if it is the plugin. */
  async stallStore(transfer: Transfer): Promise<string | undefined> {
    writeFileSync(this.#path(`stall-${transfer}`), '');
    const isStalled = () => Promise.resolve(existsSync(this.#path('stalled')) || this.agentLogs());
    await until(`the store's ${transfer}`, isStalled, { timeoutMs: 60_000 });
    const pid = Number(readFileSync(this.#path('stalled'), 'utf8'));
    return this.cluster.members.find(({ agent }) => agent.pid === pid)?.name;
  }

  releaseStore(): void {
    rmSync(this.#path('stalled'), { force: true });
  }

  agentLogs(): string {
    const tailOf = (node: string) =>
      readFileSync(this.#path(`${node}/agent.log`), 'utf8')
        .split('\n')
        .slice(-5);
    return this.cluster.members.flatMap(({ name }) => [`${name}:`, ...tailOf(name)]).join('\n');
  }

  async close(): Promise<void> {
    await this.cluster.stop();
    rmSync(this.#program, { force: true });
    rmSync(this.cluster.directory, { recursive: true, force: true, maxRetries: 5 });
  }

  #path(name: string): string {
    return join(this.cluster.directory, name);
  }
}
