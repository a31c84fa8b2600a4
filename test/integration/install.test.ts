/** What `install` says before it creates anything, against a real API server. Its nodes are only objects: no pod runs. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect } from '@jest/globals';
import { parseAllDocuments } from 'yaml';
import { expectCode } from '../local/expect-code.ts';
import { LocalKubernetes } from '../local/local-kubernetes.ts';
import { everything, testAll } from '../local/tier.ts';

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
  '--dry-run creates nothing, and prints objects that the API server accepts',
  async () => {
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
  },
  120_000,
);
