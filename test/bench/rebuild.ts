/**
 * Compares `kubectl etcd rebuild` with a manual rebuild, in alternating rounds. Each round wipes all three machines and
 * measures the time until an API server serves the old cluster again.
 */
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { cp, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { until } from '../lab/command.ts';
import { apiServerAilment } from '../lab/health.ts';
import type { Lab } from '../lab/cluster.ts';
import { bridge } from '../lab/where.ts';
import { sshToNodes } from '../e2e/ssh-to-nodes.ts';
import { pluginProgram } from '../local/local-cluster.ts';
import { makeBucket, startSwift } from '../stores/swift-server.ts';
import type { LabMeasurement } from './lab-parts.ts';
import { configurationFor, given, rebuildByHand } from './rebuild-lines.ts';
import { judged, seconds, type Table } from './results.ts';
import { median, runTimed } from './run-timed.ts';

const aim = 2;
const withinMs = 600_000;
const bucket = 's3://etcd-backups/bench';

/** Seconds since the first command started. */
interface Round {
  readonly first: number;
  readonly last: number;
}

/** Runs the comparison. Afterwards the lab runs the same cluster, but on freshly set up machines. */
export async function measureRebuild({ lab, directory, rounds, say, signal }: LabMeasurement): Promise<Table> {
  await using undo = new AsyncDisposableStack();
  const ssh = undo.use(await sshToNodes({ lab, work: directory }));
  const swift = undo.adopt(await startSwift({ address: bridge.address }), (server) => server.stop());
  await makeBucket(swift, 'etcd-backups');
  const identity = await generateIdentity();
  const key = join(directory, 'key.txt');
  await writeFile(key, `${identity}\n`, { mode: 0o600 });
  const env = {
    ...process.env,
    PATH: ssh.PATH,
    HOME: directory,
    KUBECONFIG: lab.kubeconfig,
    AWS_ACCESS_KEY_ID: swift.credentials.accessKeyId,
    AWS_SECRET_ACCESS_KEY: swift.credentials.secretAccessKey,
    AWS_ENDPOINT_URL_S3: swift.endpoint,
    AWS_REGION: swift.region,
  };
  const plugin = (...argv: string[]) => runTimed([pluginProgram, ...argv], { env });
  const confirmed = ['--yes', '--cluster-name', 'bench'];
  await plugin('install', '--name', 'bench', ...confirmed);
  const server = ['--endpoint', swift.endpoint, '--region', swift.region, '--credentials-env'];
  await plugin('store', 'add', 'bench', bucket, ...server, '--encrypt-to', await identityToRecipient(identity));
  await plugin('schedule', 'set', 'bench', '--cron', '0 3 1 1 *', '--store', 'bench');
  await plugin('schedule', 'run', 'bench');
  await prepareByHand(lab, directory, plugin, key);

  const product: Round[] = [];
  const byHand: Round[] = [];
  const machines = lab.nodes.map(({ name }) => `root@${name}`).join();
  const rebuild = () => plugin('rebuild', '--from', bucket, '--ssh', machines, '--identity', key, ...confirmed);
  for (let round = 1; round <= rounds; round += 1)
    for (const [who, rows, work] of [
      ['the same by hand', byHand, () => typeByHand(lab, directory)],
      ['kubectl etcd rebuild', product, rebuild],
    ] as const) {
      signal.throwIfAborted();
      await lab.happens('wipe', ...lab.nodes.map(({ name }) => name));
      const begunMs = Date.now();
      const ready = Promise.all(lab.nodes.map((node) => untilReady(node)));
      await Promise.all([ready, work()]);
      const took = (await ready).map((atMs) => (atMs - begunMs) / 1000);
      rows.push({ first: Math.min(...took), last: Math.max(...took) });
      say(`rebuild: ${who}, round ${round} of ${rounds}: an API server after ${seconds(Math.min(...took))}`);
    }
  return tableOf(product, byHand);
}

/** Prepares what an administrator would have at hand: the decrypted snapshot and PKI, and kubeadm's configuration. */
async function prepareByHand(
  lab: Lab,
  directory: string,
  plugin: (...argv: string[]) => Promise<unknown>,
  key: string,
): Promise<void> {
  await plugin('bundle', 'extract', `${bucket}/latest`, join(directory, 'bundle'), '--identity', key);
  await plugin('snapshot', 'save', join(directory, 'snapshot.db'));
  const said = async (name: string, field: string) =>
    (await lab.kubectl(['-n', 'kube-system', 'get', 'configmap', name, '-o', `jsonpath={.data.${field}}`])).stdout;
  const minor = lab.kubernetesVersion.split('.')[1] ?? '';
  const kubelet = (await said('kubelet-config', 'kubelet')) || (await said(`kubelet-config-1.${minor}`, 'kubelet'));
  const cluster = await said('kubeadm-config', 'ClusterConfiguration');
  for (const node of lab.nodes)
    await writeFile(join(directory, `${node.name}.yaml`), configurationFor(node, cluster, kubelet));
}

async function typeByHand(lab: Lab, directory: string): Promise<void> {
  await Promise.all(
    lab.nodes.map(async (node) => {
      await cp(join(directory, 'bundle/etc/kubernetes/pki'), join(node.root, given.pki), { recursive: true });
      await cp(join(directory, 'snapshot.db'), join(node.root, given.snapshot));
      await cp(join(directory, `${node.name}.yaml`), join(node.root, given.configuration));
      // Delete the old machine's certificates so that kubeadm issues new ones.
      const own = `find ${given.pki} -type f ! -name 'ca.*' ! -name 'sa.*' ! -name 'front-proxy-ca.*' -delete`;
      const line = `${own}; ${rebuildByHand(node, lab.nodes)}`;
      const { code, stderr } = await lab.on(node.name, ['sh', '-c', line], { timeoutMs: withinMs });
      if (code !== 0) throw new Error(`${node.name}: ${stderr}`);
    }),
  );
}

async function untilReady(node: Lab['nodes'][number]): Promise<number> {
  const look = async () => (await apiServerAilment(node, 1_000)) ?? true;
  await until(`the API server of ${node.name}`, look, { timeoutMs: withinMs, everyMs: 200 });
  return Date.now();
}

function tableOf(product: readonly Round[], byHand: readonly Round[]): Table {
  const row = (who: string, rounds: readonly Round[]) => [
    who,
    String(rounds.length),
    seconds(median(rounds.map(({ first }) => first))),
    seconds(median(rounds.map(({ last }) => last))),
  ];
  const ratio = median(product.map(({ first }) => first)) / median(byHand.map(({ first }) => first));
  return {
    title: 'A new control plane on three bare machines, from a bucket',
    columns: ['who', 'rounds', 'first API server', 'last API server'],
    rows: [row('kubectl etcd rebuild', product), row('kubeadm and etcdutl, scripted', byHand)],
    findings: [
      judged('first API server, against the script', ratio, aim),
      'the script has its files on this machine, decrypted and unpacked, looks at nothing, and leaves no agents',
    ],
  };
}
