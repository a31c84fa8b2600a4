/** The real plugin and three real agents in this process, in front of a simulated etcd and API server. */
import { mkdirSync, readdirSync, readFileSync, rmSync, statSync, utimesSync, writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import { readConfiguration } from '../../agent/configuration.ts';
import { createAgent, serveOnSocket, type Agent } from '../../agent/run-agent.ts';
import { createLocalEtcdAccessor } from '../../agent/setups/local-etcd.ts';
import { Failure } from '../../core/base/errors/failure.ts';
import { isScheduledDefrag } from '../../core/cluster/operation/defrag.ts';
import type { Plan } from '../../core/cluster/operation/plan.ts';
import { runAsEtcdTool } from '../../plugin/commands/etcdctl-program.ts';
import { kubectlEtcd } from '../../plugin/commands/program.ts';
import { connectByAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { enrollNodes } from '../../plugin/deliver/enroll/enroll.ts';
import { renderFailure } from '../../plugin/report/failure.ts';
import { openScreen } from '../plugin/report/screen.ts';
import { freePort } from '../support/local/free-ports.ts';
import { putFile } from '../support/local/put-file.ts';
import { ApiServer } from './api-server.ts';
import { Etcd } from './etcd.ts';
import { backupsOf } from './rows.ts';

/** The files whose loss or change would matter. The agents' records and caches change all the time. */
const watchedFiles =
  /^work\/|^\.kube\/kubectl-etcd\/kept\/|^n\d\/(?:backups\/|data\/|etcd\.json|state\/access\/(?!.*reached|\.))/;

export class Stage implements AsyncDisposable {
  readonly etcd = new Etcd();
  readonly apiServer = new ApiServer();
  readonly agents: Agent[] = [];
  readonly folder: string;
  /** Undoes what a test has set up, beyond the state of etcd and the API server. */
  undo = new AsyncDisposableStack();
  /** If set, the user has a terminal. This runs while they read the plan, and then they confirm it. */
  duringPrompt: (() => unknown) | undefined;
  readonly #resources = new AsyncDisposableStack();
  readonly #operations: string[] = [];
  #filesBefore = new Map<string, string>();

  constructor(folder: string) {
    this.folder = folder;
  }

  async start(): Promise<void> {
    const { folder, etcd } = this;
    const [controller, formerFolder] = [new AbortController(), process.cwd()];
    this.#resources.defer(() => rmSync(folder, { recursive: true, force: true, maxRetries: 3 }));
    await Promise.all([etcd.start(this.#resources), this.apiServer.start(this.#resources)]);
    this.write('kubeconfig', this.apiServer.kubeconfig);
    mkdirSync(join(folder, 'work'));
    process.chdir(join(folder, 'work'));
    this.#resources.defer(() => process.chdir(formerFolder));
    for (const member of etcd.members) await this.#startAgent(member, controller.signal);
    this.#resources.defer(() => controller.abort());
    const nodes = etcd.members.map(({ name }) => ({ name, socket: `${name}.sock` }));
    this.write('access.json', JSON.stringify({ formatVersion: 1, cluster: { name: 'prod' }, nodes }));
    process.env['KUBECTL_ETCD_ACCESS'] = join(folder, 'access.json');
    const connection = await connectByAccessFile(join(folder, 'access.json'), controller.signal);
    await enrollNodes({ connection, clusterName: 'prod', apiServer: undefined, signal: controller.signal });
  }

  /** @param path relative to the stage's folder, in which `work` is the user's and `n1` is a node's root. */
  write(path: string, content: string | Buffer): void {
    putFile(join(this.folder, path), content, { mode: 0o600 });
  }

  /** Flips a byte in the middle of a file, until the test ends. */
  damage(path: string): void {
    const file = join(this.folder, path);
    const [bytes, { mtime }] = [readFileSync(file), statSync(file)];
    const write = (content: Uint8Array) => {
      writeFileSync(file, content);
      utimesSync(file, mtime, mtime);
    };
    write(bytes.map((byte, index) => (index === bytes.length >> 1 ? ~byte : byte)));
    this.undo.defer(() => write(bytes));
  }

  /**
   * Runs a command line, in which `@n1,n2` stands for `--endpoints`, and `{newest}` and `{oldest}` for backups.
   * @returns its output, exit code and reason.
   */
  async run(line: string): Promise<string> {
    const { duringPrompt } = this;
    const urlsOf = (names: string) => names.replaceAll(/n(\d)/g, (_, digit) => this.etcd.urls[digit - 1] ?? '');
    const args = line
      .replaceAll('{newest}', () => backupsOf(this).at(-1) ?? '')
      .replaceAll('{oldest}', () => backupsOf(this)[0] ?? '')
      .split(' ')
      .map((word) => (word.startsWith('@n') ? `--endpoints=${urlsOf(word.slice(1))}` : word));
    const { terminal, written, stderr } = openScreen({
      terminals: duringPrompt ? ['stdin', 'stderr'] : [],
      env: { NO_COLOR: '1' },
    });
    stderr.on('data', (text: Buffer) => {
      const name = /^Cluster: +(\S+)/m.exec(written.stderr)?.[1];
      if (text.includes('[y/N]')) setImmediate(() => terminal.input.push('n\n'));
      if (!text.includes('Type the name')) return;
      void Promise.resolve(duringPrompt?.()).then(() => terminal.input.push(`${name}\n`));
    });
    await using resources = new AsyncDisposableStack();
    let exit = 0;
    const context = {
      terminal,
      resources,
      environment: { KUBECONFIG: join(this.folder, 'kubeconfig') },
      signal: new AbortController().signal,
      run: async (action: () => Promise<number>) => void (exit = await action()),
    };
    try {
      if (args[0] === 'etcdctl') exit = await runAsEtcdTool('etcdctl', args.slice(1), context);
      else await kubectlEtcd(context, args).parseAsync(args, { from: 'user' });
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      terminal.note(renderFailure(error, { verbose: false, paint: terminal.notePaint }));
      terminal.note(error.reason);
      ({ exit } = error);
    }
    await terminal.flush();
    return `${written.stdout}${written.stderr}exit ${terminal.exitCodeAfterDoubts(exit)}`;
  }

  async observe(action: () => Promise<unknown>): Promise<{ readonly output: string; readonly changes: string }> {
    for (const log of [this.etcd.changes, this.apiServer.changes, this.#operations]) log.length = 0;
    this.#filesBefore = this.#files();
    return { output: String(await action()), changes: this.changes() };
  }

  /** What the observed action has changed in etcd, the API server, the user's files, the stores and the agents. */
  changes(): string {
    const [before, now] = [this.#filesBefore, this.#files()];
    return [
      ...[this.etcd.changes, this.apiServer.changes, this.#operations].flat(),
      ...[...before.keys()].filter((path) => !now.has(path)).map((path) => `deleted ${path}`),
      ...[...now]
        .filter(([path, state]) => before.get(path) !== state)
        .map(([path, state]) => `wrote ${path} ${state}`),
    ].join('\n');
  }

  async reset(): Promise<void> {
    await this.undo.disposeAsync();
    this.undo = new AsyncDisposableStack();
    this.duringPrompt = undefined;
    const work = join(this.folder, 'work');
    for (const name of readdirSync(work)) {
      if (!name.startsWith('now.db')) rmSync(join(work, name), { recursive: true });
    }
    rmSync(join(this.folder, '.kube/kubectl-etcd/kept'), { recursive: true, force: true });
    this.etcd.reset();
    this.apiServer.reset();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#resources.disposeAsync();
  }

  #files(): Map<string, string> {
    const files = new Map<string, string>();
    for (const entry of readdirSync(this.folder, { recursive: true, withFileTypes: true })) {
      const path = relative(this.folder, join(entry.parentPath, entry.name));
      const stat = entry.isFile() && watchedFiles.test(path) && statSync(join(this.folder, path));
      if (stat) files.set(path, `mode ${(stat.mode & 0o777).toString(8)} at ${stat.mtimeMs}`);
    }
    return files;
  }

  async #startAgent({ name, clientURLs, peerURLs }: Etcd['members'][number], signal: AbortSignal): Promise<void> {
    const root = join(this.folder, name);
    const flags = {
      name,
      'data-dir': '/data',
      'listen-client-urls': clientURLs,
      'advertise-client-urls': clientURLs,
      'listen-peer-urls': peerURLs,
      'initial-advertise-peer-urls': peerURLs,
      'initial-cluster': this.etcd.members.map((member) => `${member.name}=${member.peerURLs.join()}`),
    };
    const command = ['/etcd', ...Object.entries(flags).map(([flag, value]) => `--${flag}=${String(value)}`)];
    this.write(`${name}/etcd.json`, JSON.stringify({ command, logFile: '/etcd.log' }));
    const configuration = readConfiguration({
      NODE_NAME: name,
      KUBECTL_ETCD_HOST_ROOT: root,
      KUBECTL_ETCD_PROCESS_DIR: '/',
      KUBECTL_ETCD_STATE: join(root, 'state'),
      KUBECTL_ETCD_SOCKET: `${root}.sock`,
      KUBECTL_ETCD_LISTEN: '127.0.0.1',
      KUBECTL_ETCD_PORT: String(await freePort()),
    });
    const etcd = createLocalEtcdAccessor(configuration);
    const ignore = () => undefined;
    const agent = await createAgent({ configuration, etcd, signal, inPod: undefined, log: ignore, onRemoved: ignore });
    await agent.backups.load();
    // A user's repair ends when its plan arrives, since there is no process to stop. The steps have their own tests.
    const { store } = agent.operations;
    const begin = store.begin.bind(store);
    store.begin = (plan: Plan) => {
      if (isScheduledDefrag(plan)) return begin(plan);
      this.#operations.push(`${name}: opened ${plan.kind}`);
      return Promise.reject(new Failure({ reason: 'interrupted', what: 'the test ends here' }));
    };
    const server = await serveOnSocket(agent);
    server.on('session', (session) => this.#resources.defer(() => session.destroy()));
    this.#resources.defer(() => agent.access.close());
    this.#resources.defer(() => void server.close());
    this.agents.push(agent);
  }
}
