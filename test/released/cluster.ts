/**
 * Three real etcds and three agents on loopback. The folder and the addresses are fixed: member IDs depend on the
 * addresses and plans name files, so a sample operation can only be resumed if both are the same.
 */
import {
  chmodSync,
  cpSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { connect as connectHttp2 } from 'node:http2';
import { connect } from 'node:net';
import type { Server } from 'node:net';
import { dirname, join, resolve } from 'node:path';
import { json } from 'node:stream/consumers';
import { etcdBinaries } from '../lab/etcd-packages.ts';
import { root, mark, until, start, run, answers, locked, killMarked } from './processes.ts';
import type { Ran } from './processes.ts';

export const checkout = join(import.meta.dirname, '../..');
export const nodes = ['n1', 'n2', 'n3'] as const;
export const ports = { client: 12379, peer: 12380, agent: 12378, metrics: 12382 } as const;

export const addressOf = (node: string): string => `127.83.0.${node.slice(1)}`;
const urlOf = (node: string, port: 'client' | 'peer') => `https://${addressOf(node)}:${ports[port]}`;
export const folderOf = (node: string): string => join(root, node);
export const metricsUrl = (node: string): string => `http://${addressOf(node)}:${ports.metrics}/metrics`;

export const consent = ['--yes', '--cluster-name', 'demo'];

/** The flags with which etcdctl, or the plugin without an agent, reaches a node's etcd. */
export function endpointFlags(node: string): string[] {
  const pki = join(folderOf(node), 'pki');
  return [
    `--endpoints=${urlOf(node, 'client')}`,
    `--cacert=${pki}/ca.crt`,
    `--cert=${pki}/healthcheck-client.crt`,
    `--key=${pki}/healthcheck-client.key`,
  ];
}

/** A node's etcd.json: how to start its etcd. */
export interface Description {
  readonly command: readonly string[];
  readonly logFile: string;
}

export type Contents = Record<string, string>;

export class Cluster {
  readonly #lock: Server;
  readonly #agentPids = new Map<string, number>();

  private constructor(lock: Server) {
    this.#lock = lock;
  }

  /** Starts with an empty folder. Waits while another run uses these addresses. */
  static async open(): Promise<Cluster> {
    const lock = await locked();
    await killMarked();
    rmSync(root, { recursive: true, force: true });
    for (const name of ['home', 'tmp']) mkdirSync(join(root, name), { recursive: true, mode: 0o700 });
    symlinkSync(dirname((await etcdBinaries('3.5')).binaries[0] ?? ''), join(root, 'bin'));
    return new Cluster(lock);
  }

  async close(): Promise<void> {
    await killMarked();
    rmSync(root, { recursive: true, force: true, maxRetries: 5 });
    this.#lock.close();
  }

  get environment(): NodeJS.ProcessEnv {
    const { PATH, KUBECTL_ETCD_CACHE } = process.env;
    return {
      PATH,
      KUBECTL_ETCD_CACHE,
      LANG: 'C.UTF-8',
      HOME: join(root, 'home'),
      // HOME is new for each version, so the cache in it would be too.
      NODE_COMPILE_CACHE: join(checkout, 'node_modules/.cache/compiled'),
      TMPDIR: join(root, 'tmp'),
      // Keep the AWS SDK away from the cloud's metadata service.
      AWS_EC2_METADATA_DISABLED: 'true',
      KUBECTL_ETCD_ACCESS: join(root, 'access.json'),
      [mark]: 'yes',
    };
  }

  /** Runs the built plugin without a terminal. */
  async plugin(
    words: readonly string[],
    environment: NodeJS.ProcessEnv = {},
    meanwhile?: (kill: () => void) => void,
  ): Promise<Ran> {
    return await run(join(checkout, 'dist/kubectl-etcd'), words, { ...this.environment, ...environment }, meanwhile);
  }

  /** Asks an agent directly, for state that no command prints. */
  async ask(node: string, path: string): Promise<unknown> {
    return await askSocket(join(folderOf(node), 'agent.sock'), path);
  }

  /** Runs etcdctl, as an independent source of truth. */
  async etcdctl(node: string, ...words: readonly string[]): Promise<string> {
    const { code, stdout, stderr } = await run(
      join(root, 'bin/etcdctl'),
      [...endpointFlags(node), '--command-timeout=10s', ...words],
      this.environment,
    );
    if (code !== 0) throw new Error(`etcdctl ${words.join(' ')}: ${stderr}`);
    return stdout;
  }

  /** @param more extra flags for etcd. */
  startEtcd(node: string, ...more: readonly string[]): void {
    const folder = folderOf(node);
    const pki = (name: string) => join(folder, 'pki', name);
    const command = [
      join(root, 'bin/etcd'),
      `--name=${node}`,
      `--data-dir=${join(folder, 'data')}`,
      `--listen-client-urls=${urlOf(node, 'client')}`,
      `--advertise-client-urls=${urlOf(node, 'client')}`,
      `--listen-peer-urls=${urlOf(node, 'peer')}`,
      `--initial-advertise-peer-urls=${urlOf(node, 'peer')}`,
      `--initial-cluster=${nodes.map((node) => `${node}=${urlOf(node, 'peer')}`).join(',')}`,
      '--initial-cluster-token=samples',
      ...more,
      `--cert-file=${pki('server.crt')}`,
      `--key-file=${pki('server.key')}`,
      '--client-cert-auth=true',
      `--peer-cert-file=${pki('peer.crt')}`,
      `--peer-key-file=${pki('peer.key')}`,
      '--peer-client-cert-auth=true',
      `--trusted-ca-file=${pki('ca.crt')}`,
      `--peer-trusted-ca-file=${pki('ca.crt')}`,
    ];
    this.startDescribed(node, { command, logFile: join(folder, 'etcd.log') });
  }

  /** Starts etcd from the node's etcd.json, which an operation may have changed. */
  startDescribed(node: string, description = readJson(`${node}/etcd.json`) as Description): void {
    const pid = start(description.command, this.environment, description.logFile);
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
    const startTime = Number(stat.slice(stat.lastIndexOf(')') + 2).split(' ')[19]);
    const described = { ...description, process: { pid, startTime } };
    writeFileSync(join(folderOf(node), 'etcd.json'), JSON.stringify(described, null, 2));
  }

  startAgent(node: string): void {
    const folder = folderOf(node);
    const environment = {
      ...this.environment,
      NODE_NAME: node,
      KUBECTL_ETCD_SOCKET: join(folder, 'agent.sock'),
      KUBECTL_ETCD_PROCESS_DIR: folder,
      KUBECTL_ETCD_STATE: join(folder, 'state'),
      KUBECTL_ETCD_LISTEN: addressOf(node),
      KUBECTL_ETCD_PORT: String(ports.agent),
      KUBECTL_ETCD_METRICS: `${addressOf(node)}:${ports.metrics}`,
    };
    const pid = start([join(checkout, 'dist/kubectl-etcd-agent'), 'serve'], environment, join(folder, 'agent.log'));
    this.#agentPids.set(node, pid);
  }

  /** Suspends the node's agent until the result is disposed of. */
  freezeAgent(node: string): Disposable {
    const pid = this.#agentPids.get(node);
    if (pid === undefined) throw new Error(`no agent was started on ${node}`);
    process.kill(pid, 'SIGSTOP');
    return { [Symbol.dispose]: () => void process.kill(pid, 'SIGCONT') };
  }

  /** Kills the node's agent and etcd, including an etcd that the agent started. */
  async powerOff(node: string): Promise<void> {
    await killMarked((text) => text.includes(`${folderOf(node)}/`));
  }

  async untilServing(...which: readonly string[]): Promise<void> {
    for (const node of which) {
      await until(`etcd of ${node}`, () => this.etcdctl(node, 'endpoint', 'health').then(() => true));
      await until(`the agent of ${node}`, () => answers(join(folderOf(node), 'agent.sock')));
    }
  }

  /** All keys and values of this member. */
  async contents(node: string): Promise<Record<string, string>> {
    const { kvs = [] } = JSON.parse(await this.etcdctl(node, 'get', '', '--prefix', '-w', 'json')) as {
      kvs?: { key: string; value?: string }[];
    };
    return Object.fromEntries(
      kvs.map(({ key, value = '' }) => [
        Buffer.from(key, 'base64').toString(),
        Buffer.from(value, 'base64').toString(),
      ]),
    );
  }
}

export async function askSocket(socketPath: string, path: string): Promise<unknown> {
  const session = connectHttp2('http://agent', { createConnection: () => connect(socketPath) });
  // Ignore session errors, because the request reports them too.
  session.on('error', () => undefined);
  try {
    return await json(session.request({ ':path': path }, { signal: AbortSignal.timeout(20_000) }));
  } finally {
    session.destroy();
  }
}

/** Copies files with mode 0600 and directories with mode 0700, because git does not keep these modes. */
export function copyPrivately(from: string, to: string): void {
  cpSync(from, to, { recursive: true });
  const close = (path: string): void => {
    const isFolder = lstatSync(path).isDirectory();
    chmodSync(path, isFolder ? 0o700 : 0o600);
    if (isFolder) for (const name of readdirSync(path)) close(join(path, name));
  };
  close(to);
}

/** @param name absolute, or relative to the sample cluster's directory. */
export function readJson(name: string): unknown {
  return JSON.parse(readFileSync(resolve(root, name), 'utf8'));
}
