/** A real cluster on loopback with known contents, and ways to break it. */
import { execFile } from 'node:child_process';
import { mkdir, open, readdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import type { EtcdProcessSpec } from '../../../agent/setups/process.ts';
import { until } from '../../lab/command.ts';
import { base64, callEtcd } from '../../support/local/call-etcd.ts';
import { done } from '../../support/local/expect-code.ts';
import type { LocalCluster } from '../../support/local/local-cluster.ts';
import { runPlugin, type Ran } from '../../support/local/run-plugin.ts';

export const prefix = '/registry/configmaps/default/';
export const firstLogFile = 'data/member/wal/0000000000000000-0000000000000000.wal';
export const keyOf = (number: number) => `${prefix}k${String(number).padStart(4, '0')}`;
const pageBytes = 4096;

/** The object that `Scene.write` stores under this key. */
export function valueOf(key: string): string {
  const metadata = { name: key.slice(prefix.length), namespace: 'default' };
  return JSON.stringify({ apiVersion: 'v1', kind: 'ConfigMap', metadata, data: { v: 'x'.repeat(300) } });
}

export class Scene {
  readonly cluster: LocalCluster;
  readonly etcdDirectory: string;
  /** The keys whose writes were acknowledged, and which must still exist at the end of the test. */
  readonly written = new Set<string>();
  /** Runs when the test ends. */
  readonly cleanUp = new AsyncDisposableStack();
  /** False if the agents are installed only after the disaster. */
  readonly hasAgents: boolean;
  #count = 0;

  constructor(cluster: LocalCluster, etcdDirectory: string, hasAgents = true) {
    this.hasAgents = hasAgents;
    this.cluster = cluster;
    this.etcdDirectory = etcdDirectory;
  }

  get nodes(): string[] {
    return this.cluster.members.map(({ name }) => name);
  }

  /** A path in the node's directory: `data/member/wal`, `pki/peer.crt`. */
  path(node: string, file: string): string {
    return join(this.cluster.member(node).directory, file);
  }

  database(node: string): string {
    return this.path(node, 'data/member/snap/db');
  }

  /** The newest file with this ending in `member/wal` or `member/snap`. */
  async newest(node: string, ending: 'wal' | 'snap'): Promise<string> {
    const folder = this.path(node, `data/member/${ending}`);
    const names = (await readdir(folder)).filter((name) => name.endsWith(`.${ending}`));
    return join(folder, names.sort().at(-1) ?? 'none');
  }

  async plugin(...words: string[]): Promise<Ran> {
    return await runPlugin(words, { environment: this.cluster.environment, cwd: this.cluster.directory });
  }

  async etcdctl(node: string, words: readonly string[], input = ''): Promise<string> {
    const { clientUrl } = this.cluster.member(node);
    const pki = (file: string) => this.path(node, `pki/${file}`);
    const tls = [`--cacert=${pki('ca.crt')}`, `--cert=${pki('peer.crt')}`, `--key=${pki('peer.key')}`];
    const flags = [`--endpoints=${clientUrl}`, '--command-timeout=20s', ...(clientUrl.startsWith('https') ? tls : [])];
    const running = promisify(execFile)(join(this.etcdDirectory, 'etcdctl'), [...flags, ...words]);
    running.child.stdin?.on('error', () => undefined).end(input);
    return (await running).stdout;
  }

  /** Writes more objects, one log entry each. @returns their keys. */
  async write(count: number, node = 'n1'): Promise<string[]> {
    const keys = Array.from({ length: count }, () => keyOf((this.#count += 1)));
    for (const key of keys) {
      await this.#put(node, key, valueOf(key));
      this.written.add(key);
    }
    return keys;
  }

  async #put(node: string, key: string, value: string): Promise<void> {
    await callEtcd(this.cluster.member(node), 'kv/put', { key: base64(key), value: base64(value) });
  }

  /** Waits until the node's database file holds the newest write; etcd commits every 100 ms. */
  async flushed(node: string): Promise<void> {
    while (!(await readFile(this.database(node))).includes(keyOf(this.#count))) await sleep(50);
    await sleep(300);
  }

  /**
   * Writes large values until etcd is at its quota.
   * @param keyAt returns the key for each write. If it is always the same key, the database fills with history only.
   */
  async fill(keyAt: (count: number) => string, node = 'n1'): Promise<void> {
    const value = 'x'.repeat(20_000);
    try {
      for (let count = 0; ; count += 1) {
        await this.#put(node, keyAt(count), value);
        if (keyAt(count).startsWith(prefix)) this.written.add(keyAt(count));
      }
    } catch (error) {
      if (!String(error).includes('database space exceeded')) throw error;
    }
  }

  /** Restarts the only member with a quota that its database already exceeds. */
  async lowerQuota(): Promise<void> {
    await this.powerCut();
    await this.configure('n1', (command) => [...command, '--quota-backend-bytes=8192']);
    await this.start();
    // The health check fails once etcd has raised its alarm.
    const serves = () => this.etcdctl('n1', ['get', '/']).then(() => true as const, String);
    await until('etcd to serve', serves, { timeoutMs: 120_000 });
  }

  /** Writes keys until every member has started a new log file and then taken raft snapshots. */
  async outgrowFirstLogFile(): Promise<void> {
    for (let count = 0; count < 48; count += 1) await this.#put('n1', '/history', 'x'.repeat(1_400_000));
    await this.write(70);
    for (const node of this.nodes) await this.flushed(node);
  }

  /** Runs a command, and kills it once it reports progress in this phase. */
  async killIn(phase: string, ...words: string[]): Promise<void> {
    // Imported lazily, because this module needs Jest and write-page.ts runs without Jest.
    const { killInPhase } = await import('../../support/local/kill-in-phase.ts');
    await killInPhase(phase, [...words, '--yes', '--cluster-name', 'local'], this.cluster.environment);
  }

  /** Where `backUp` saves its snapshot if there are no agents yet. */
  get ownSnapshot(): string {
    return join(this.cluster.directory, 'etcdctl.db');
  }

  /** Saves a backup to a store that the agents know, or with etcdctl if there are none yet. */
  async backUp(): Promise<void> {
    if (!this.hasAgents) {
      await this.etcdctl('n1', ['snapshot', 'save', this.ownSnapshot]);
      return;
    }
    const folder = join(this.cluster.directory, 'disk/backups');
    await mkdir(folder, { recursive: true });
    done(await this.plugin('store', 'add', 'disk', `node://${folder}`, '--no-encryption'));
    done(await this.plugin('snapshot', 'save', '--store', 'disk'));
  }

  async memberId(node: string): Promise<string> {
    return new RegExp(`^(\\w+), started, ${node},`, 'm').exec(await this.etcdctl('n1', ['member', 'list']))?.[1] ?? '';
  }

  mayLose(keys: Iterable<string>): void {
    for (const key of Array.from(keys)) this.written.delete(key);
  }

  /** Kills etcd on these nodes, or on all. */
  async powerCut(...nodes: string[]): Promise<void> {
    await Promise.all((nodes.length === 0 ? this.nodes : nodes).map(async (node) => this.cluster.killEtcd(node)));
  }

  /** Starts etcd as configured, on these nodes or on all, without waiting for it. */
  async start(...nodes: string[]): Promise<void> {
    for (const node of nodes.length === 0 ? this.nodes : nodes) await this.cluster.launchDescribed(node);
  }

  /** Starts etcd, and waits until it has failed and exited. */
  async crash(...nodes: string[]): Promise<void> {
    await this.start(...nodes);
    await this.untilExited(...nodes);
  }

  /** Waits until etcd has exited on these nodes, or on all. */
  async untilExited(...nodes: string[]): Promise<void> {
    const etcds = (nodes.length === 0 ? this.nodes : nodes).map((node) => this.cluster.member(node).etcd);
    while (etcds.some(({ exitCode, signalCode }) => exitCode === null && signalCode === null)) await sleep(50);
  }

  /** Changes the command with which the node's etcd starts next. */
  async configure(node: string, edit: (command: string[]) => string[]): Promise<void> {
    const file = this.path(node, 'etcd.json');
    const description = JSON.parse(await readFile(file, 'utf8')) as EtcdProcessSpec;
    await writeFile(file, JSON.stringify({ ...description, command: edit(description.command) }));
  }

  /** Corrupts every occurrence of the text in the file, by zeroing its page or by changing a few bytes after it. */
  async spoil(file: string, text: string, how: 'page' | 'bytes'): Promise<void> {
    const all = await readFile(file);
    if (!all.includes(text)) throw new Error(`${text} is not in ${file}`);
    for (let at = all.indexOf(text); at >= 0; at = all.indexOf(text, at + 1)) {
      if (how === 'page') await this.overwrite(file, at - (at % pageBytes), Buffer.alloc(pageBytes));
      else await this.overwrite(file, at + 150, Buffer.from('????????'));
    }
  }

  async overwrite(file: string, offset: number, bytes: Buffer): Promise<void> {
    await using handle = await open(file, 'r+');
    await handle.write(bytes, 0, bytes.length, offset);
  }
}
