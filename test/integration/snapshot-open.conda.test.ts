/**
 * Tests `snapshot open`, `drill --api-server` and reading values through a scratch API server, all with a real
 * kube-apiserver.
 */
import { execFile, type ChildProcess } from 'node:child_process';
import { existsSync, readdirSync, readFileSync, readlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { protobufMagic } from '../../core/data/kubernetes/object.ts';
import { ProtobufWriter } from '../bench/protobuf-writer.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { pluginProgram } from '../support/local/local-cluster.ts';
import { LocalKubernetes } from '../support/local/local-kubernetes.ts';
import { openSnapshot } from '../support/local/open-snapshot.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { testAll, testRows } from '../support/local/tier.ts';
import { eventually } from '../support/local/until.ts';

type Content = (message: ProtobufWriter) => unknown;

const timeoutMs = 180_000;
let kubernetes: LocalKubernetes;
const file = (name: string) => join(kubernetes.directory, name);
const plugin = (argv: readonly string[], meanwhile: (child: ChildProcess) => void = () => undefined) =>
  runPlugin(argv, { environment: kubernetes.environment, cwd: kubernetes.directory, meanwhile });

const encryptWith = (name: string) => kubernetes.encryptWith(name, ['secrets', 'widgets.example.com']);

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
  await kubernetes.startApiServer(encryptWith('first'));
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

testAll(
  'serves a stored backup that the node has fetched',
  async () => {
    const store = `node://${file('store')}`;
    const { stdout } = expectCode(
      await plugin(['snapshot', 'import', 'before.db', store, '--no-encryption', '-o', 'name']),
      0,
    );
    const name = stdout.trim().replace('snapshot/', '');
    await using opened = await openSnapshot(plugin, [name, '--store', store, '--allow-unsigned']);
    expect(await kubernetes.kubectl(`--kubeconfig=${opened.kubeconfig}`, 'get', 'widgets', '-o=name')).toContain(
      'blue',
    );
    expect((await opened.interrupt()).stderr).not.toMatch(/through the agent|sending it/);
  },
  timeoutMs,
);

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

    // Make the same requests as k9s: discover all resources, ask for the user's permissions, and watch.
    expect(await kubectl('api-resources', '--verbs=watch', '-o=name')).toContain('widgets.example.com\n');
    const watch = '--raw=/api/v1/namespaces/default/secrets?watch=true&timeoutSeconds=1';
    expect(await kubectl('get', watch)).toMatch(/^\{"type":"ADDED".*"name":"password"/);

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
  'reads the encrypted custom resources that an undeleted ConfigMap may have owned',
  async () => {
    await kubernetes.kubectl('get', 'widget/blue');
    await kubernetes.kubectl('create', 'configmap', 'owner');
    await kubernetes.kubectl('delete', 'configmap/owner');
    expect(expectCode(await plugin(['undelete', 'configmap/owner']), 0).stderr).not.toContain('cannot be read');
  },
  timeoutMs,
);

testAll(
  'reads a value with an unknown field through the scratch API server',
  async () => {
    const type: Content = (writer) => writer.text(1, 'v1').text(2, 'ConfigMap');
    const metadata: Content = (writer) => writer.text(1, 'newer').text(3, 'default');
    const content: Content = (writer) => writer.message(1, metadata).text(50, 'from a newer Kubernetes');
    const value = Buffer.concat([protobufMagic, new ProtobufWriter().message(1, type).message(2, content).take()]);
    const body = JSON.stringify({ key: btoa('/registry/configmaps/default/newer'), value: value.toString('base64') });
    await fetch(`${kubernetes.cluster.member('n1').clientUrl}/v3/kv/put`, { method: 'POST', body });
    await kubernetes.kubectl('delete', 'configmap/newer');
    const undeleting = plugin(['undelete', 'configmap/newer']);
    await eventually(() => expect(scratchProcesses()).toHaveLength(2));
    expect(expectCode(await undeleting, 0).stdout).toBe('configmaps/newer created\n');
    expect(await kubernetes.kubectl('get', 'configmap/newer', '-o=name')).toBe('configmap/newer\n');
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
  "gives a shell the snapshot's kubeconfig even if the shell's startup files set another, and closes when the shell exits",
  async () => {
    writeFileSync(file('.bashrc'), `export KUBECONFIG=${file('kubeconfig')}\n`);
    const environment = { ...kubernetes.environment, SHELL: '/bin/bash', HOME: kubernetes.directory };
    // Only an interactive shell reads its startup files, so `script` provides a terminal.
    const command = `${pluginProgram} snapshot open ${file('before.db')} --shell`;
    const running = promisify(execFile)('script', ['-qec', command, '/dev/null'], { env: environment });
    running.child.stdin?.write(
      `grep current-context "$KUBECONFIG"; KUBECTL_ETCD_ACCESS= ${pluginProgram} status; exit 0\n`,
    );
    expect((await running).stdout).toMatch(/current-context: snapshot[^]*this shell uses a snapshot/);
    await eventually(() => expect(scratchProcesses()).toEqual([]));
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

testRows({
  usual: [[['before.db', '--node', 'n9'], 2, /no control-plane node "n9"/]],
  others: [
    [['before.db', '--idle', 'soon'], 2, /--idle takes a duration/],
    [['before.db', '--shell', '-o', 'json'], 2, /--shell cannot be used with --output/],
    [['missing.db'], 1, /missing\.db/],
  ],
})('snapshot open rejects the arguments %j', async (argv, code, message) => {
  const ran = await plugin(['snapshot', 'open', ...argv]);
  expectCode(ran, code);
  expect(ran.stderr).toMatch(message);
});
