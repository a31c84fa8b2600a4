/** `snapshot open`, `drill --api-server` and reading values through a scratch API server, all with a real kube-apiserver. */
import type { ChildProcess } from 'node:child_process';
import { existsSync, readdirSync, readFileSync, readlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { expectCode } from '../local/expect-code.ts';
import { eventually, LocalKubernetes } from '../local/local-kubernetes.ts';
import { openSnapshot } from '../local/open-snapshot.ts';
import { runPlugin } from '../local/run-plugin.ts';
import { testAll } from '../local/tier.ts';

const timeoutMs = 180_000;
let kubernetes: LocalKubernetes;
const file = (name: string) => join(kubernetes.directory, name);
const plugin = (argv: readonly string[], meanwhile: (child: ChildProcess) => void = () => undefined) =>
  runPlugin(argv, { environment: kubernetes.environment, cwd: kubernetes.directory, meanwhile });

function encryptWith(name: string): void {
  const keys = [{ name, secret: Buffer.alloc(32, name).toString('base64') }];
  const resources = [{ resources: ['secrets', 'widgets.example.com'], providers: [{ aesgcm: { keys } }] }];
  const configuration = { apiVersion: 'apiserver.config.k8s.io/v1', kind: 'EncryptionConfiguration', resources };
  writeFileSync(file('encryption.json'), JSON.stringify(configuration));
}

/** The scratch etcds and API servers of this cluster's agent, found by their working directory. */
function scratchProcesses(): { readonly pid: string; readonly folder: string }[] {
  return readdirSync('/proc').flatMap((pid) => {
    try {
      const folder = readlinkSync(`/proc/${pid}/cwd`);
      return folder.startsWith(kubernetes.directory) && folder.includes('/open/') ? [{ pid, folder }] : [];
    } catch {
      return [];
    }
  });
}

beforeAll(async () => {
  kubernetes = await LocalKubernetes.start();
  encryptWith('first');
  await kubernetes.startApiServer(`--encryption-provider-config=${file('encryption.json')}`);
  const schema = { openAPIV3Schema: { type: 'object', properties: { size: { type: 'integer' } } } };
  const versions = [{ name: 'v1', served: true, storage: true, schema }];
  await kubernetes.create('default', {
    apiVersion: 'apiextensions.k8s.io/v1',
    kind: 'CustomResourceDefinition',
    metadata: { name: 'widgets.example.com' },
    spec: { group: 'example.com', scope: 'Namespaced', names: { plural: 'widgets', kind: 'Widget' }, versions },
  });
  await kubernetes.kubectl('wait', '--for=condition=Established', 'crd', '--all');
  await kubernetes.create(
    'default',
    { apiVersion: 'v1', kind: 'Secret', metadata: { name: 'password' }, stringData: { word: 'sesame' } },
    { apiVersion: 'example.com/v1', kind: 'Widget', metadata: { name: 'blue' }, size: 3 },
  );
  // A lease that expires long before the scratch API server is ready.
  const lease = (await kubernetes.etcdctl('lease', 'grant', '2')).split(' ')[1] ?? '';
  const leased = { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name: 'leased', namespace: 'default' } };
  await kubernetes.etcdctl('put', `--lease=${lease}`, '/registry/configmaps/default/leased', JSON.stringify(leased));
  const keeping = kubernetes.etcdctl('lease', 'keep-alive', lease).catch(() => '');
  expectCode(await plugin(['snapshot', 'save', 'before.db']), 0);
  await kubernetes.etcdctl('lease', 'revoke', lease);
  await keeping;
  await kubernetes.kubectl('delete', 'secret/password', 'widget/blue');
}, timeoutMs);
afterAll(() => kubernetes[Symbol.asyncDispose]());

test(
  'serves a snapshot read-only in a network of its own, and leaves nothing behind after Ctrl-C',
  async () => {
    await using opened = await openSnapshot(plugin, ['before.db']);
    const kubectl = (...argv: string[]) => kubernetes.kubectl(`--kubeconfig=${opened.kubeconfig}`, ...argv);
    expect(atob(await kubectl('get', 'secret/password', '-o=jsonpath={.data.word}'))).toBe('sesame');
    expect(await kubectl('get', 'widget/blue', '-o=jsonpath={.size}')).toBe('3');
    expect(await kubectl('auth', 'can-i', 'list', 'pods')).toBe('yes\n');
    await expect(kubectl('delete', 'secret/password')).rejects.toThrow(/Forbidden/);
    await expect(kubectl('create', 'namespace', 'new')).rejects.toThrow(/Forbidden/);
    await expect(kubectl('--token=wrong', 'get', '--raw=/api/v1/secrets')).rejects.toThrow(/logged in/);
    expect(await kubectl('get', 'configmap/leased', '-o=name')).toBe('configmap/leased\n');

    const processes = scratchProcesses();
    expect(processes).toHaveLength(2);
    for (const { pid } of processes) {
      expect(readlinkSync(`/proc/${pid}/ns/net`)).not.toBe(readlinkSync('/proc/self/ns/net'));
      expect(readFileSync(`/proc/${pid}/net/route`, 'utf8').trim().split('\n').slice(1)).toEqual([]);
      expect(readFileSync(`/proc/${pid}/oom_score_adj`, 'utf8')).toBe('900\n');
    }
    expectCode(await opened.interrupt(), 0);
    expect(existsSync(opened.kubeconfig)).toBe(false);
    await eventually(() => expect(processes.filter(({ folder }) => existsSync(folder))).toEqual([]));
    expect(scratchProcesses()).toEqual([]);
  },
  timeoutMs,
);

test(
  'puts back an encrypted Secret',
  async () => {
    expectCode(await plugin(['snapshot', 'put-back', 'secret/password', '--snapshot', 'before.db']), 0);
    expect(atob(await kubernetes.kubectl('get', 'secret/password', '-o=jsonpath={.data.word}'))).toBe('sesame');
  },
  timeoutMs,
);

testAll(
  'puts back an encrypted custom resource',
  async () => {
    expectCode(await plugin(['snapshot', 'put-back', 'widgets.example.com/blue', '--snapshot', 'before.db']), 0);
    expect(await kubernetes.kubectl('get', 'widget/blue', '-o=jsonpath={.size}')).toBe('3');
  },
  timeoutMs,
);

testAll(
  'closes by itself when no client connects',
  async () => {
    const ran = await plugin(['snapshot', 'open', 'before.db', '--idle', '1s']);
    expectCode(ran, 0);
    expect(ran.stdout).toMatch(/^export KUBECONFIG=\S+\n$/);
    expect(ran.stderr).toContain('no client was connected for 1s');
    expect(scratchProcesses()).toEqual([]);
  },
  timeoutMs,
);

testAll(
  'opens a shell with the kubeconfig, and closes the snapshot when the shell exits',
  async () => {
    writeFileSync(file('shell'), '#!/bin/sh\ngrep current-context "$KUBECONFIG"\n', { mode: 0o755 });
    const environment = { ...kubernetes.environment, SHELL: file('shell') };
    const ran = await runPlugin(['snapshot', 'open', file('before.db'), '--shell'], { environment });
    expectCode(ran, 0);
    expect(ran.stdout).toBe('current-context: snapshot\n');
  },
  timeoutMs,
);

testAll(
  "a drill lists every resource, and fails once a Secret's encryption key is missing",
  async () => {
    const ran = await plugin(['drill', 'before.db', '--api-server', '-o', 'json']);
    expectCode(ran, 0);
    expect(JSON.parse(ran.stdout)).toMatchObject({ listed: { secrets: 1, unchecked: [] } });
    encryptWith('second');
    const again = await plugin(['drill', 'before.db', '--api-server']);
    expectCode(again, 1);
    expect(again.stderr).toMatch(/cannot list 2 of its resources[^]*secrets: /);
  },
  timeoutMs,
);

test.each([
  [['before.db', '--idle', 'soon'], 2, /--idle takes a duration/],
  [['before.db', '--shell', '-o', 'json'], 2, /--shell needs standard input/],
  [['before.db', '--node', 'n9'], 2, /no control-plane node "n9"/],
  [['missing.db'], 1, /missing\.db/],
])('rejects %j', async (argv, code, message) => {
  const ran = await plugin(['snapshot', 'open', ...argv]);
  expectCode(ran, code);
  expect(ran.stderr).toMatch(message);
});
