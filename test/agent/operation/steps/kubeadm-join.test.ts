/** What the join does around kubeadm. test/e2e/reinstalled-node.test.ts runs the real one. */
import { expect, test } from '@jest/globals';
import { once } from 'node:events';
import { mkdir } from 'node:fs/promises';
import { createServer } from 'node:net';
import { dirname } from 'node:path';
import { checkJoinable, joinMarkerOf } from '../../../../agent/inspect/needs/joinable.ts';
import { etcdFlagsOfUser, pathsInEtcdFlags } from '../../../../agent/operation/join-template.ts';
import { closeJoin, kubeadmJoinStep } from '../../../../agent/operation/steps/kubeadm-join.ts';
import type { ConnectedStepContext } from '../../../../agent/operation/steps/step.ts';
import { exampleJoin } from '../../../core/cluster/operation/example-join.ts';
import { scratchRoot } from '../../host/fs/scratch-root.ts';

const files = { '/etc/kubernetes/pki/ca.key': 'the key', '/etc/site/encryption.yaml': 'ours' };

/** @returns the failure, the commands that were run, and the machine's files afterwards. */
async function attempt(
  existing: Readonly<Record<string, string>>,
  way: 'apply' | 'undo' = 'apply',
  step = exampleJoin,
) {
  await using host = await scratchRoot(existing);
  const { root } = host;
  const folder = await root.localPath('/state');
  await mkdir(folder);
  const commands: string[] = [];
  const context = {
    root,
    folder,
    stateDirectory: folder,
    node: 'cp1',
    operation: 'p-23456',
    progress: () => undefined,
    run: (argv: string[]) => Promise.resolve(String(commands.push(argv.join(' ')))),
    fetchJoinFiles: () =>
      Promise.resolve(Object.entries(files).map(([path, text]) => ({ path, mode: 0o600, base64: btoa(text) }))),
  } as unknown as ConnectedStepContext;
  const failure: unknown = await kubeadmJoinStep[way](step, context).catch((error: unknown) => error);
  const left: Record<string, string> = {};
  for (const path of Object.keys({ ...files, ...existing })) {
    const text = await root.readTextIfExists(path);
    if (text !== undefined) left[path] = text;
  }
  return { failure, commands, left };
}

test.each([
  '/var/lib/etcd/member/snap/db',
  '/etc/kubernetes/kubelet.conf',
  '/etc/kubernetes/pki/ca.crt',
  '/var/lib/kubelet/pods/1/volumes/data',
  '/etc/kubernetes/manifests/kube-apiserver.yaml',
])('leaves a machine alone that has %s', async (path) => {
  const untouched = { commands: [], left: { [path]: 'theirs' } };
  expect(await attempt({ [path]: 'theirs' })).toEqual({
    failure: expect.objectContaining({ reason: 'machine-not-ready' }),
    ...untouched,
  });
  expect(await attempt({ [path]: 'theirs' }, 'undo')).toEqual(untouched);
});

test("a failed attempt takes back the keys, and keeps the user's files", async () => {
  const existing = {
    '/etc/site/encryption.yaml': 'another key',
    '/var/lib/kubelet/seccomp/audit.json': '{}',
    '/var/lib/etcd/lost+found/1': 'x',
    '/etc/kubernetes/manifests/.kubelet-keep': '',
  };
  const { failure, commands, left } = await attempt(existing);
  expect(commands.join()).not.toContain('reset');
  expect(failure).toMatchObject({ what: expect.stringContaining('encryption.yaml differs from the file on cp2') });
  expect(left).toEqual(existing);
});

test.each([
  ['deletes the keys of a join that was cut off', {}, undefined],
  ['keeps the keys of a node that has etcd', { '/etc/kubernetes/manifests/etcd.yaml': '' }, 'key'],
])('closing the operation %s', async (_, more, expected) => {
  await using host = await scratchRoot({ '/etc/kubernetes/admin.conf': 'key', ...more });
  const folder = await host.root.localPath('/state');
  const context = { root: host.root, folder, stateDirectory: folder, operation: 'p-23456' };
  await mkdir(joinMarkerOf(context), { recursive: true });
  await closeJoin(exampleJoin, context);
  expect(await host.root.readTextIfExists('/etc/kubernetes/admin.conf')).toBe(expected);
});

test("the files in etcd's flags are copied, unless kubeadm's pod couldn't see them", () => {
  const flags = {
    'auth-token': 'jwt,priv-key=/etc/kubernetes/pki/etcd/jwt.key,sign-method=RS256',
    'log-outputs': '/dev/stderr,/var/lib/etcd/log',
    'wal-dir': '/var/lib/etcd-wal',
    'quota-backend-bytes': '1',
  };
  expect(pathsInEtcdFlags(Object.entries(flags), exampleJoin.template)).toEqual({
    files: ['/etc/kubernetes/pki/etcd/jwt.key'],
    unmounted: ['/var/lib/etcd-wal'],
  });
});

test.each([
  ['snapshot-count', '10000', false],
  ['snapshot-count', '5000', true],
  ['feature-gates', 'InitialCorruptCheck=true,CompactHashCheck=true', true],
  ['listen-metrics-urls', 'http://127.0.0.1:2381', false],
  ['listen-metrics-urls', 'http://0.0.0.0:2381', true],
  ['listen-metrics-urls', 'http://10.0.0.2:2381,http://127.0.0.1:2381', true],
  ['listen-metrics-urls', 'http://10.0.0.2:2381', false],
  ['listen-peer-urls', 'https://10.0.0.2:2380', false],
])("etcd's --%s=%s is passed on: %s", (name, value, expected) => {
  expect(etcdFlagsOfUser([[name, value]])).toHaveLength(Number(expected));
});

test("a member that would vote at once isn't added if etcd's image can't be pulled", async () => {
  const template = { ...exampleJoin.template, addsVoter: true, etcdImage: 'etcd:3.5.9', socket: '/run/gone.sock' };
  const { failure, commands, left } = await attempt({}, 'apply', { ...exampleJoin, template });
  expect(failure).toMatchObject({ reason: 'machine-not-set-up', what: expect.stringContaining('runtime') });
  expect([commands.filter((command) => command.includes('kubeadm join')), left]).toEqual([[], {}]);
});

const [containerd, crio] = ['/run/containerd/containerd.sock', '/run/crio/crio.sock'];

test.each<[string, sockets: string[], wanted: string | undefined, paths: string[], refusal: RegExp]>([
  ["the survivor's runtime beside another", [containerd, crio], crio, [], /^$/],
  ['only another runtime', [containerd], crio, [], /^$/],
  ['two other runtimes', [containerd, crio], '/run/cri-dockerd.sock', [], /several container runtimes/],
  ['no runtime', [], crio, [], /no container runtime/],
  ['no file for a flag of its kubelet', [crio], crio, ['/etc/login.yaml'], /lacks \/etc\/login.yaml/],
])('checks a machine with %s', async (_, sockets, socket, kubeletPaths, refusal) => {
  await using host = await scratchRoot({});
  await using servers = new AsyncDisposableStack();
  for (const path of await Promise.all(sockets.map((each) => host.root.localPath(each)))) {
    await mkdir(dirname(path), { recursive: true });
    await once(servers.use(createServer((client) => client.destroy()).listen(path)), 'listening');
  }
  const need = { ...exampleJoin.template, need: 'joinable', address: '', operation: 'p-23456' } as const;
  const context = { root: host.root, node: 'cp1', stateDirectory: '/none', run: () => Promise.resolve('v1.34.3') };
  const refusals = await checkJoinable({ ...need, socket, kubeletPaths }, context);
  expect(refusals.map(({ what }) => what).join()).toMatch(refusal);
});
