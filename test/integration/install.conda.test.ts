/**
 * What `install` says before it creates anything, against a real API server. Its nodes are only objects: no pod runs.
 */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, jest } from '@jest/globals';
import { parseAllDocuments } from 'yaml';
import { inspect } from '../../plugin/cluster/inspect.ts';
import { clusterApiPauseAdvice, findClusterApiOwner } from '../../plugin/repairs/cluster-api.ts';
import { connectByAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { run } from '../lab/command.ts';
import { helmProgram } from '../lab/fetch-helm.ts';
import { checkout } from '../lab/where.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { LocalKubernetes } from '../support/local/local-kubernetes.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { everything, testAll } from '../support/local/tier.ts';
import { eventually } from '../support/local/until.ts';

jest.setTimeout(120_000);

let kubernetes: LocalKubernetes;
beforeAll(async () => {
  if (!everything) return;
  kubernetes = await LocalKubernetes.start();
  await kubernetes.startApiServer('--allow-privileged');
}, 300_000);
afterAll(async () => {
  if (everything) await kubernetes[Symbol.asyncDispose]();
});

const controlPlane = { 'node-role.kubernetes.io/control-plane': '' };

async function withOnlyNode(metadata: object, nodeInfo: object = {}): Promise<void> {
  await kubernetes.kubectl('delete', 'nodes', '--all');
  const status = { nodeInfo: { architecture: 'amd64', ...nodeInfo }, images: [{ names: ['example.com/pause:3.10'] }] };
  await kubernetes.create('default', { apiVersion: 'v1', kind: 'Node', metadata: { name: 'n1', ...metadata }, status });
}

async function expectNothingCreated(): Promise<void> {
  const label = 'app.kubernetes.io/name=kubectl-etcd-agent';
  expect(await kubernetes.kubectl('get', 'namespaces,clusterroles', '-l', label, '-o', 'name')).toBe('');
}

testAll(
  'refuses a name that is not safe in a file name, and creates nothing',
  async () => {
    await withOnlyNode({ labels: controlPlane });
    const { stdout, stderr } = expectCode(await kubernetes.plugin('install', '--name=../x'), 2);
    expect(stdout).toBe('');
    expect(stderr).toMatch(/not a valid cluster name[^]*next .*--name/);
    await expectNothingCreated();
  },
  60_000,
);

const k3s = { kubeletVersion: 'v1.33.4+k3s1' };
const external = { 'k3s.io/node-args': '["server","--datastore-endpoint","********"]' };
const unsupported: readonly (readonly [metadata: object, nodeInfo: object, says: RegExp])[] = [
  [{ labels: controlPlane }, k3s, /stores its data in SQLite[^]*--cluster-init/],
  [{ labels: controlPlane, annotations: external }, k3s, /external datastore[^]*install --ssh/],
  [{ labels: controlPlane }, { osImage: 'Talos (v1.11.2)' }, /run Talos[^]*talosctl -n IP etcd snapshot/],
  [{}, { kubeletVersion: 'v1.33.4+k0s' }, /k0s cluster whose controllers[^]*install --ssh/],
  [{}, { kubeletVersion: 'v1.33.4-eks-99d6cc0' }, /managed cluster \(Amazon EKS\)/],
  [{}, { kubeletVersion: 'v1.33.4-gke.1134000' }, /managed cluster \(Google GKE\)/],
  [{ labels: { 'kubernetes.azure.com/agentpool': 'system' } }, {}, /managed cluster \(Azure AKS\)/],
  [{}, { kubeletVersion: 'v1.33.4' }, /lists no control-plane nodes/],
];

testAll(
  'says what it found where agents would be of no use, and creates nothing',
  async () => {
    for (const [metadata, nodeInfo, says] of unsupported) {
      await withOnlyNode(metadata, nodeInfo);
      const ran = await kubernetes.plugin('install');
      expectCode(ran, 5);
      expect(ran.stderr).toMatch(says);
    }
    await expectNothingCreated();
    await withOnlyNode({ labels: { ...controlPlane, 'node-role.kubernetes.io/etcd': 'true' } }, k3s);
    expectCode(await kubernetes.plugin('install', '--dry-run'), 0);
  },
  180_000,
);

testAll('status and the overview say the same, and do not advise an install that would be refused', async () => {
  const options = { environment: { ...kubernetes.environment, KUBECTL_ETCD_ACCESS: '' } };
  for (const [metadata, nodeInfo, says] of unsupported.filter(([, , { source }]) => /SQLite|EKS/.test(source))) {
    await withOnlyNode(metadata, nodeInfo);
    const [status, overview] = await Promise.all([runPlugin(['status'], options), runPlugin([], options)]);
    for (const { stdout } of [expectCode(status, 1), expectCode(overview, 0)]) {
      expect(stdout).toMatch(says);
      expect(stdout).not.toMatch(/: kubectl etcd install$/m);
    }
  }
});

testAll('the advice to pause Cluster API names the cluster that the Nodes in etcd belong to', async () => {
  const signal = AbortSignal.timeout(60_000);
  const connection = await connectByAccessFile(kubernetes.cluster.accessFile, signal);
  const { nodeStates } = await inspect(connection, ['state'], { signal });
  const advice = async () => String(clusterApiPauseAdvice(await findClusterApiOwner(connection, nodeStates, signal)));
  await withOnlyNode({ labels: controlPlane });
  expect(await advice()).toBe('');
  const annotations = { 'cluster.x-k8s.io/cluster-name': 'prod', 'cluster.x-k8s.io/cluster-namespace': 'fleet' };
  await withOnlyNode({ labels: controlPlane, annotations });
  expect(await advice()).toContain(
    `kubectl -n fleet patch clusters.cluster.x-k8s.io prod --type merge -p '{"spec":{"paused":true}}'\n`,
  );
});

testAll('--dry-run creates nothing, and prints objects that the API server accepts', async () => {
  await withOnlyNode({ labels: controlPlane });
  const dryRun = async (...flags: string[]) => {
    const ran = await kubernetes.plugin('install', '--name', 'prod', '--dry-run', ...flags);
    expectCode(ran, 0);
    return ran.stdout;
  };
  expect(await dryRun()).toMatch(/^Would install the agents of prod on n1\n[^]*\nDaemonSet +kubectl-etcd /);
  const yaml = await dryRun('-o', 'yaml', '--port', '4711');
  expect(yaml).toMatch(/image: example.com\/pause:3.10[^]*value: "4711"/);
  const list = JSON.parse(await dryRun('-o', 'json')) as { items: { kind: string }[] };
  expect(list.items.map(({ kind }) => kind)).toEqual(parseAllDocuments(yaml).map((each) => each.get('kind')));
  expectCode(await kubernetes.plugin('install', '-o', 'yaml'), 2);
  expectCode(await kubernetes.plugin('install', '--dry-run', '--ssh', 'root@127.0.0.1'), 2);
  await expectNothingCreated();

  writeFileSync(join(kubernetes.directory, 'objects.yaml'), yaml);
  expect(await kubernetes.kubectl('apply', '-f', 'objects.yaml')).toContain('kubectl-etcd-agent created');
});

testAll('automatic enrollment is on until --no-auto-enroll, and its flags are refused with --ssh', async () => {
  await withOnlyNode({ labels: controlPlane });
  const objectsWith = async (...flags: string[]) =>
    expectCode(await kubernetes.plugin('install', '--name', 'prod', '--dry-run', '-o', 'yaml', ...flags), 0).stdout;
  const settingIn = (yaml: string) => /name: KUBECTL_ETCD_AUTO_ENROLL\s+value: "?(\w+)/.exec(yaml)?.[1];
  expect(settingIn(await objectsWith())).toBe('true');
  writeFileSync(join(kubernetes.directory, 'objects.yaml'), await objectsWith('--no-auto-enroll'));
  await kubernetes.kubectl('apply', '-f', 'objects.yaml');
  expect(settingIn(await objectsWith())).toBe('never');
  expect(settingIn(await objectsWith('--auto-enroll'))).toBe('true');
  const bySsh = await kubernetes.plugin('install', '--auto-enroll', '--ssh', 'root@127.0.0.1');
  expectCode(bySsh, 2);
  expect(bySsh.stderr).toContain('--auto-enroll cannot be combined with --ssh');
});

testAll(
  "the chart's test waits for a node that is up, and tolerates that node's other taints",
  async () => {
    await kubernetes.kubectl('delete', 'nodes', '--all');
    const addNode = (name: string, taints: readonly object[]) =>
      kubernetes.create('default', {
        apiVersion: 'v1',
        kind: 'Node',
        metadata: { name, labels: controlPlane },
        spec: { taints },
        status: { capacity: { cpu: '1', memory: '1Gi', pods: '10' } },
      });
    await addNode(
      'down',
      ['NoSchedule', 'NoExecute'].map((effect) => ({ key: 'node.kubernetes.io/unreachable', effect })),
    );
    const chart = [join(checkout, 'manifests/chart'), '--set', 'clusterName=prod,namespace.create=true'];
    const objects = await run([await helmProgram(), 'template', ...chart], { env: { HOME: kubernetes.directory } });
    writeFileSync(join(kubernetes.directory, 'objects.yaml'), objects);
    await kubernetes.kubectl('apply', '-f', 'objects.yaml');
    kubernetes.startScheduler();
    const podField = (path: string) =>
      kubernetes.kubectl('-n', 'kubectl-etcd', 'get', 'pod/kubectl-etcd-test', '-o', `jsonpath={${path}}`);
    await eventually(async () => expect(await podField('.status.conditions[0].reason')).toBe('Unschedulable'));
    await addNode('up', [
      { key: 'dedicated', value: 'etcd', effect: 'NoSchedule' },
      { key: 'CriticalAddonsOnly', value: 'true', effect: 'NoExecute' },
    ]);
    await eventually(async () => expect(await podField('.spec.nodeName')).toBe('up'));
  },
  180_000,
);
