/** n2 is lost, and a machine at its address founds another cluster, whose member gets the same ID. */
import { readFile, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import type { EtcdProcessSpec } from '../../agent/setups/process.ts';
import { whyNotServing } from '../../core/cluster/etcd/other-member.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import { connectByAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { enrollNodes } from '../../plugin/deliver/enroll/enroll.ts';
import { run, until } from '../lab/command.ts';
import { etcdBinaries } from '../lab/etcd-packages.ts';
import { makeEtcdPki } from '../support/local/etcd-pki.ts';
import { describedProcess, type LocalCluster, startLocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';

const yes = '--yes --cluster-name local';
const timeoutMs = 120_000;
const stack = new AsyncDisposableStack();
let cluster: LocalCluster;
let etcdDirectory: string;

const pathOf = (node: string, file: string) => join(cluster.directory, node, file);

async function plugin(line: string, ...codes: number[]): Promise<string> {
  const { code, stdout, stderr } = await runPlugin(line.split(' '), {
    environment: cluster.environment,
    cwd: cluster.directory,
  });
  if (!codes.includes(code ?? -1)) throw new Error(`${line}: exit code ${code}\n${stdout}${stderr}`);
  return `${stdout}${stderr}`.replaceAll(/\s+/g, ' ');
}

async function createKubeSystem(node: string, uid: string): Promise<void> {
  const pki = pathOf(node, 'pki');
  const flags = [
    `--endpoints=${cluster.member(node).clientUrl}`,
    `--cacert=${pki}/ca.crt`,
    `--cert=${pki}/peer.crt`,
    `--key=${pki}/peer.key`,
  ];
  const namespace = { apiVersion: 'v1', kind: 'Namespace', metadata: { name: 'kube-system', uid } };
  await run([
    join(etcdDirectory, 'etcdctl'),
    ...flags,
    'put',
    '/registry/namespaces/kube-system',
    JSON.stringify(namespace),
  ]);
}

beforeAll(async () => {
  const directory = temporaryFolder();
  etcdDirectory = dirname((await etcdBinaries('3.5')).binaries[0] ?? '');
  cluster = stack.use(await startLocalCluster({ directory, etcdDirectory, members: 2, tls: true, etcdTls: true }));
  const uid = '11111111-1111-4111-8111-111111111111';
  await createKubeSystem('n1', uid);
  const signal = AbortSignal.timeout(timeoutMs);
  const connection = {
    ...(await connectByAccessFile(cluster.socketAccessFile, signal)),
    cluster: { name: 'local', uid },
  };
  await enrollNodes({ connection, clusterName: 'local', apiServer: undefined, signal });
}, timeoutMs);

afterAll(() => stack.disposeAsync());

test("a member doesn't count as serving if another one answers at its URL", async () => {
  const [ca, certificate, key] = await Promise.all(
    ['ca.crt', 'peer.crt', 'peer.key'].map((file) => readFile(pathOf('n1', `pki/${file}`))),
  );
  const url = cluster.member('n1').clientUrl;
  const endpoint = { url, credentials: omitUndefined({ ca, certificate, key }) };
  expect(await whyNotServing(url, endpoint, { name: 'n1' })).toBeUndefined();
  expect(await whyNotServing(url, endpoint, { name: 'n2' })).toContain('answers there instead');
});

test(
  "another cluster's etcd at a dead member's address doesn't block the recovery",
  async () => {
    await cluster.powerOff('n2');
    await cluster.loseData('n2');
    makeEtcdPki([pathOf('n2', 'pki')]);
    const spec = JSON.parse(await readFile(pathOf('n2', 'etcd.json'), 'utf8')) as EtcdProcessSpec;
    const command = spec.command.map((word) => word.replace(/^--initial-cluster=.*,/, '--initial-cluster='));
    await writeFile(pathOf('n2', 'etcd.json'), JSON.stringify({ ...spec, command }));
    await cluster.launchDescribed('n2');
    await cluster.untilEtcdHealthy('n2');
    await createKubeSystem('n2', '22222222-2222-4222-8222-222222222222');
    expect(await plugin(`recover --dead n2 ${yes}`, 0)).toContain('left out and fenced');
    // Only a quorum accepts a write.
    await createKubeSystem('n1', '11111111-1111-4111-8111-111111111111');
  },
  timeoutMs,
);

test(
  "neither doctor, nor member fence, nor the machine's old agent stops that etcd",
  async () => {
    const pid = await describedProcess(pathOf('n2', 'etcd.json'));
    await cluster.restartAgent('n2');
    const hasDeclined = async () =>
      (await readFile(pathOf('n2', 'agent.log'), 'utf8')).includes('belongs to another cluster');
    await until('the fence arrives', async () => (await hasDeclined()) || 'not yet', { timeoutMs: 60_000 });
    const diagnosis = await plugin('doctor', 3);
    expect(diagnosis).toContain('n2 has the address of the former member n2, but belongs to another cluster');
    expect(diagnosis).not.toMatch(/member (?:fence|rejoin)|ca\.key/);
    await plugin(`doctor --fix --allow-data-loss ${yes}`, 0, 3);
    expect(await plugin(`member fence ${yes}`, 0)).toContain('No former member');
    expect(pid).toBeDefined();
    expect(await describedProcess(pathOf('n2', 'etcd.json'))).toBe(pid);
  },
  timeoutMs,
);
