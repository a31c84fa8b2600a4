/** A real API server and controller manager on loopback, in front of a local cluster. There are no nodes, so no pod runs. */
import { execFile, spawn, type ChildProcess } from 'node:child_process';
import { generateKeyPairSync, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { directoryOfEtcd } from '../../lab/etcd-packages.ts';
import { controlPlaneBinary, kubernetesBinaries, type KubernetesBinaries } from '../../lab/kubernetes-build.ts';
import { startLocalCluster, type LocalCluster } from './local-cluster.ts';
import { runPlugin, type Ran } from './run-plugin.ts';
import { freePort } from './free-ports.ts';
import { eventually } from './until.ts';

const run = promisify(execFile);

export class LocalKubernetes implements AsyncDisposable {
  /** The plugin runs in this directory. */
  readonly directory: string;
  readonly cluster: LocalCluster;
  readonly #binaries: KubernetesBinaries;
  readonly #etcdDirectory: string;
  readonly #kubeconfig: string;
  readonly #processes: ChildProcess[] = [];

  /** Starts etcd and its agent. Call `startApiServer` next. */
  static async start(members = 1, { etcdTls = false, withoutAgents = false } = {}): Promise<LocalKubernetes> {
    const [binaries, etcdDirectory] = [await kubernetesBinaries(), await directoryOfEtcd('3.5')];
    const directory = mkdtempSync('/tmp/kek-');
    const cluster = await startLocalCluster({ directory, etcdDirectory, members, etcdTls, withoutAgents });
    return new LocalKubernetes(cluster, binaries, etcdDirectory);
  }

  private constructor(cluster: LocalCluster, binaries: KubernetesBinaries, etcdDirectory: string) {
    this.directory = cluster.directory;
    this.cluster = cluster;
    this.#binaries = binaries;
    this.#etcdDirectory = etcdDirectory;
    this.#kubeconfig = join(cluster.directory, 'kubeconfig');
  }

  async startApiServer(...flags: string[]): Promise<void> {
    const [port, token] = [await freePort(), randomUUID()];
    const file = (name: string) => join(this.directory, name);
    const { privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
    writeFileSync(file('accounts.key'), privateKey.export({ type: 'sec1', format: 'pem' }));
    writeFileSync(file('tokens.csv'), `${token},admin,admin,system:masters\n`);
    const cluster = { server: `https://127.0.0.1:${port}`, 'certificate-authority': file('certs/apiserver.crt') };
    const kubeconfig = {
      apiVersion: 'v1',
      kind: 'Config',
      clusters: [{ name: 'local', cluster }],
      users: [{ name: 'admin', user: { token } }],
      contexts: [{ name: 'local', context: { cluster: 'local', user: 'admin' } }],
      'current-context': 'local',
    };
    writeFileSync(this.#kubeconfig, JSON.stringify(kubeconfig));
    this.#start('kube-apiserver', [
      `--etcd-servers=${this.cluster.member('n1').clientUrl}`,
      `--cert-dir=${file('certs')}`,
      '--bind-address=127.0.0.1',
      '--advertise-address=127.0.0.1',
      '--endpoint-reconciler-type=none',
      `--secure-port=${port}`,
      `--token-auth-file=${file('tokens.csv')}`,
      '--service-cluster-ip-range=10.96.0.0/16',
      `--service-account-key-file=${file('accounts.key')}`,
      `--service-account-signing-key-file=${file('accounts.key')}`,
      '--service-account-issuer=https://kubernetes.default.svc',
      ...flags,
    ]);
    // The API server answers before it has created its priority classes and roles. /readyz waits for those.
    const checkReady = async () => {
      await this.kubectl('get', '--raw', '/readyz');
      await this.kubectl('get', 'namespace', 'default');
    };
    await eventually(checkReady, 120_000).catch((cause: unknown) => {
      throw new Error(readFileSync(file('kube-apiserver.log'), 'utf8').slice(-2000), { cause });
    });
  }

  /** Writes a configuration that encrypts these resources with the key `name`. @returns the flag for `startApiServer`. */
  encryptWith(name: string, resources: readonly string[]): string {
    const keys = [{ name, secret: Buffer.alloc(32, name).toString('base64') }];
    const rules = [{ resources, providers: [{ aesgcm: { keys } }] }];
    const configuration = {
      apiVersion: 'apiserver.config.k8s.io/v1',
      kind: 'EncryptionConfiguration',
      resources: rules,
    };
    writeFileSync(join(this.directory, 'encryption.json'), JSON.stringify(configuration));
    return `--encryption-provider-config=${join(this.directory, 'encryption.json')}`;
  }

  startControllers(names: readonly string[]): void {
    this.#start('kube-controller-manager', [
      `--kubeconfig=${this.#kubeconfig}`,
      '--leader-elect=false',
      '--secure-port=0',
      '--kube-api-qps=500',
      '--pvclaimbinder-sync-period=1s',
      `--service-account-private-key-file=${join(this.directory, 'accounts.key')}`,
      `--controllers=${names.join(',')}`,
    ]);
  }

  startScheduler(): void {
    this.#start('kube-scheduler', [`--kubeconfig=${this.#kubeconfig}`, '--leader-elect=false', '--secure-port=0']);
  }

  /** Runs kubectl, and rejects if it fails. @returns its standard output. */
  async kubectl(...argv: string[]): Promise<string> {
    const flags = [`--kubeconfig=${this.#kubeconfig}`, `--cache-dir=${join(this.directory, 'cache')}`];
    return (await run(this.#binaries.kubectl, [...flags, ...argv], { cwd: this.directory, maxBuffer: 64 * 1024 ** 2 }))
      .stdout;
  }

  async create(namespace: string, ...items: object[]): Promise<void> {
    const file = join(this.directory, `${randomUUID()}.json`);
    writeFileSync(file, JSON.stringify({ apiVersion: 'v1', kind: 'List', items }));
    await this.kubectl('create', '--validate=false', '-n', namespace, '-f', file);
  }

  async etcdctl(...argv: string[]): Promise<string> {
    const endpoint = `--endpoints=${this.cluster.member('n1').clientUrl}`;
    return (await run(join(this.#etcdDirectory, 'etcdctl'), [endpoint, ...argv])).stdout;
  }

  get environment(): NodeJS.ProcessEnv {
    return { ...this.cluster.environment, KUBECONFIG: this.#kubeconfig, XDG_CACHE_HOME: join(this.directory, 'cache') };
  }

  async plugin(...argv: string[]): Promise<Ran> {
    return await runPlugin(argv, { environment: this.environment, cwd: this.directory });
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const child of this.#processes) if (child.kill('SIGKILL')) await once(child, 'exit');
    await this.cluster.stop();
    rmSync(this.directory, { recursive: true, force: true });
  }

  #start(name: string, flags: readonly string[]): void {
    const log = openSync(join(this.directory, `${name}.log`), 'a');
    this.#processes.push(spawn(controlPlaneBinary(this.#binaries, name), flags, { stdio: ['ignore', log, log] }));
  }
}
