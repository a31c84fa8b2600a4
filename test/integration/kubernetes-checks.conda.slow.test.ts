/** A node's checks against a real API server with RBAC, and the commands that doctor derives from them. */
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { compareCacheWithEtcd } from '../../agent/api-server/compare-cache.ts';
import { createKubernetesClient, type KubernetesClient } from '../../agent/api-server/kubernetes-client.ts';
import { findSilentKubelets } from '../../agent/api-server/kubelets.ts';
import { tryLogin } from '../../agent/api-server/logins.ts';
import { findStalledWork } from '../../agent/api-server/stalled-work.ts';
import { inspectKubernetes } from '../../agent/control-plane/kubernetes-health.ts';
import { MemberClient } from '../../core/cluster/etcd/member-client.ts';
import { HostFilesystem } from '../../agent/host/fs/root.ts';
import { kubeconfigText } from '../../core/cluster/certificates/kubeconfig.ts';
import { Failure } from '../../core/base/errors/failure.ts';
import { LocalKubernetes } from '../support/local/local-kubernetes.ts';
import { diagnose } from '../plugin/diagnosis/checked.ts';
import { inspected } from '../plugin/diagnosis/inspections.ts';
import { eventually } from '../support/local/until.ts';

let kubernetes: LocalKubernetes;
let root: HostFilesystem;
let url: string;
const { signal } = new AbortController();
const subjects = {
  admin: '/O=kubeadm:cluster-admins/CN=kubernetes-admin',
  'super-admin': '/O=system:masters/CN=kubernetes-super-admin',
  'controller-manager': '/CN=system:kube-controller-manager',
  scheduler: '/CN=system:kube-scheduler',
  'kubelet-client': '/CN=kube-apiserver-kubelet-client',
  'old-kubelet-client': '/O=system:masters/CN=kube-apiserver-kubelet-client',
  stranger: '/CN=stranger',
};
const read = (file: string) => readFileSync(join(kubernetes.directory, file), 'utf8');
const write = (file: string, text: string) => writeFileSync(join(kubernetes.directory, file), text);
const kubectl = (line: string) => kubernetes.kubectl(...line.split(' '));

function kubeconfigOf(name: string, changes: object = {}): string {
  const [authority, certificate, key] = [read('certs/apiserver.crt'), read(`${name}.crt`), read(`${name}.key`)];
  return kubeconfigText(name, { server: url, authority, certificate, key, ...changes });
}

function writeManifest(component: string, flags: readonly string[], version = 'v1.34.0'): void {
  const name = `kube-${component}`;
  const annotations = { 'kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint': url };
  const command = [name, `--kubeconfig=/etc/kubernetes/${component}.conf`, ...flags];
  const containers = [{ name, image: `${name}:${version}`, command, volumeMounts: [{ name, mountPath: '/etc' }] }];
  const spec = { containers, volumes: [{ name, hostPath: { path: '/etc' } }] };
  write(
    `etc/kubernetes/manifests/${name}.yaml`,
    JSON.stringify({ kind: 'Pod', metadata: { name, annotations }, spec }),
  );
}

async function findingsOf(wanted: string) {
  const none = () => Promise.reject(new Failure({ reason: 'etcd-external', what: 'etcd is external' }));
  const health = await inspectKubernetes({ root, node: 'cp1', etcd: { find: none, endpoint: none } }, signal);
  const { findings } = diagnose(inspected([], { ofNodes: [{ kubernetes: health }] })).diagnosis;
  return findings.filter(({ rule }) => rule === wanted);
}

beforeAll(async () => {
  kubernetes = await LocalKubernetes.start(1, { withoutAgents: true });
  const { directory } = kubernetes;
  root = new HostFilesystem(directory);
  for (const [name, subject] of Object.entries(subjects)) {
    const request = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj ${subject} -keyout ${name}.key -out ${name}.crt`;
    execFileSync('openssl', request.split(' '), { cwd: directory, stdio: 'ignore' });
  }
  const trusted = Object.keys(subjects).filter((name) => name !== 'stranger');
  write('clients.crt', trusted.map((name) => read(`${name}.crt`)).join(''));
  await kubernetes.startApiServer(
    `--client-ca-file=${join(directory, 'clients.crt')}`,
    '--authorization-mode=Node,RBAC',
  );
  url = await kubectl('config view -o=jsonpath={.clusters[0].cluster.server}');
  mkdirSync(join(directory, 'etc/kubernetes/manifests'), { recursive: true });
  for (const name of trusted) write(`etc/kubernetes/${name}.conf`, kubeconfigOf(name));
  writeManifest('apiserver', [`--secure-port=${new URL(url).port}`]);
  writeManifest('controller-manager', ['--use-service-account-credentials']);
  writeManifest('scheduler', []);
  await kubectl(
    'create clusterrolebinding kubeadm:cluster-admins --clusterrole cluster-admin --group kubeadm:cluster-admins',
  );
}, 300_000);
afterAll(() => kubernetes[Symbol.asyncDispose]());

test.each([
  ['delete clusterrolebinding kubeadm:cluster-admins', 'kubeadm:cluster-admins is missing'],
  ['delete clusterrolebinding system:controller:replicaset-controller', 'replicaset-controller is missing'],
  ['patch clusterrolebinding system:kube-scheduler -p {"subjects":[]}', 'does not name system:kube-scheduler'],
])('after kubectl %s, the advised command brings the permissions back', async (damage, cause) => {
  await kubectl(damage);
  await eventually(async () => expect(await findingsOf('role-binding-missing')).toHaveLength(1), 5_000);
  const [finding] = await findingsOf('role-binding-missing');
  expect(finding?.advice.at(-1)).toMatchObject({ on: 'cp1', run: expect.stringContaining('admin.conf') });
  expect(finding?.evidence.join()).toContain(cause);
  await kubectl((finding?.advice.at(-1)?.run ?? '').replace('kubectl ', '').replace('/etc/', 'etc/'));
  await eventually(async () => expect(await findingsOf('role-binding-missing')).toEqual([]), 5_000);
});

test("only a kubelet client without a group needs kubeadm's binding, and the advised command creates it", async () => {
  const findingsWith = (name: string, mode: string) => {
    mkdirSync(join(kubernetes.directory, 'var/lib/kubelet'), { recursive: true });
    write('var/lib/kubelet/config.yaml', `authorization: {mode: ${mode}}`);
    write('etc/client.crt', read(`${name}.crt`));
    writeManifest('apiserver', [`--secure-port=${new URL(url).port}`, '--kubelet-client-certificate=/etc/client.crt']);
    return findingsOf('role-binding-missing');
  };
  expect(await findingsWith('old-kubelet-client', 'Webhook')).toEqual([]);
  expect(await findingsWith('kubelet-client', 'AlwaysAllow')).toEqual([]);
  const [finding] = await findingsWith('kubelet-client', 'Webhook');
  expect(finding?.evidence.join()).toContain('kubeadm:apiserver-kubelet-client is missing');
  await kubectl((finding?.advice.at(-1)?.run ?? '').replace('kubectl ', '').replace('/etc/', 'etc/'));
  await eventually(async () => expect(await findingsOf('role-binding-missing')).toEqual([]), 5_000);
});

test('accepts a binding under another name', async () => {
  await kubectl('create clusterrolebinding mine --clusterrole system:volume-scheduler --user system:kube-scheduler');
  await kubectl('delete clusterrolebinding system:volume-scheduler');
  expect(await findingsOf('role-binding-missing')).toEqual([]);
});

test.each([
  ['flag-wrong', [], 'v1.34.0', '--use-service-account-credentials'],
  ['flag-wrong', ['--use-service-account-credentials', '--controllers=*,-replicaset'], 'v1.34.0', 'include replicaset'],
  ['version-skew', ['--use-service-account-credentials'], 'v1.35.0', 'is v1.35.0'],
])('reports %s for a controller-manager with %j at %s', async (rule, flags, version, named) => {
  writeManifest('controller-manager', flags, version);
  const findings = await findingsOf(rule);
  writeManifest('controller-manager', ['--use-service-account-credentials']);
  expect(findings.map(({ what }) => what)).toEqual([expect.stringContaining(named)]);
  expect(await findingsOf(rule)).toEqual([]);
});

test.each([
  ['nothing wrong', () => kubeconfigOf('admin'), undefined],
  ['an untrusted certificate', () => kubeconfigOf('stranger'), 'rejected'],
  ['another CA', () => kubeconfigOf('admin', { authority: read('stranger.crt') }), 'rejected'],
  ['another key', () => kubeconfigOf('admin', { key: read('stranger.key') }), 'unusable'],
  ['a wrong kind', () => kubeconfigOf('admin').replace('kind: Config', 'kind: config'), 'unusable'],
  ['no kind', () => kubeconfigOf('admin').replace('kind: Config', ''), undefined],
  ['a truncated CA', () => kubeconfigOf('admin').replace(/(authority-data: .*)./, '$1'), 'unusable'],
  ['no CA', () => kubeconfigOf('admin').replace(/.*authority-data.*/, ''), 'rejected'],
  ['no current context', () => kubeconfigOf('admin').replace(/current-context.*/, ''), 'unusable'],
])('logs in with a kubeconfig that has %s', async (_, text, trouble) => {
  write('tried.conf', text());
  const { failure, unchecked } = await tryLogin('/tried.conf', { root, signal, isAdmin: true });
  expect(failure?.trouble ?? unchecked).toBe(trouble);
});

test('the cache matches etcd during writes and after a compaction, but does not match other data', async () => {
  const api = createKubernetesClient({ url }, { root, signal }, (what) => new Failure({ reason: 'api-error', what }));
  using etcd = new MemberClient({ url: kubernetes.cluster.member('n1').clientUrl, credentials: {} });
  const compare = (prefix = '/registry') =>
    compareCacheWithEtcd({ api, etcd, flags: new Map([['etcd-prefix', prefix]]) });
  const path = '/api/v1/namespaces/default/configmaps';
  const churn = async () => {
    for (let at = 0; at < 30; at++) {
      await api.create(path, { metadata: { name: `busy-${at}` } });
      await api.delete(`${path}/busy-${at - 1}`);
    }
  };
  const keepComparing = async () => {
    for (let round = 0; round < 15; round++) expect(await compare()).toBeUndefined();
  };
  await Promise.all([churn(), keepComparing()]);
  expect((await compare('/other'))?.differs?.names.length).toBeGreaterThan(0);
  await etcd.compact((await etcd.status(5_000)).header.revision, 5_000);
  expect(await compare()).toBeUndefined();
});

test('finds the work that the controllers, the scheduler and the kubelet have left undone', async () => {
  const api = createKubernetesClient({ url }, { root, signal }, (what) => new Failure({ reason: 'api-error', what }));
  await kubectl('create serviceaccount other');
  const spec = {
    serviceAccountName: 'other',
    automountServiceAccountToken: false,
    containers: [{ name: 'a', image: 'a' }],
  };
  await api.create('/api/v1/namespaces/default/pods', { metadata: { name: 'new' }, spec });
  await api.create('/api/v1/namespaces/default/pods', {
    metadata: { name: 'bound' },
    spec: { ...spec, nodeName: 'cp1' },
  });
  const stalled = async () => (await Array.fromAsync(findStalledWork(api, 'cp1'))).map(({ component }) => component);
  expect(await stalled()).not.toContain('kube-scheduler');
  using _later = jest.spyOn(Date, 'now').mockReturnValue(Date.now() + 60_000);
  expect(await stalled()).toEqual(['kube-controller-manager', 'kubelet', 'kube-scheduler']);
});

test('says which address the certificate lacks', async () => {
  write('tried.conf', kubeconfigOf('admin', { server: `https://[::ffff:127.0.0.1]:${new URL(url).port}` }));
  const { failure } = await tryLogin('/tried.conf', { root, signal, isAdmin: true });
  expect(failure?.uncovered).toEqual({ host: '::ffff:7f00:1', names: expect.arrayContaining(['kubernetes']) });
});

test.each([
  ['certs/apiserver.crt', false],
  ['stranger.crt', true],
])("%s lacks the Service's address: %s", async (file, lacks) => {
  writeManifest('apiserver', [`--secure-port=${new URL(url).port}`, `--tls-cert-file=/${file}`]);
  expect((await findingsOf('kubernetes-service')).some(({ what }) => what.includes(file))).toBe(lacks);
});

test('reports an APIService without a server, until the advised command removes it', async () => {
  const service = { namespace: 'kube-system', name: 'gone' };
  const spec = { group: 'a.example.com', version: 'v1', groupPriorityMinimum: 1, versionPriority: 1, service };
  const metadata = { name: 'v1.a.example.com' };
  write('api.json', JSON.stringify({ apiVersion: 'apiregistration.k8s.io/v1', kind: 'APIService', metadata, spec }));
  await kubectl('create --validate=false -f api.json');
  await eventually(async () => expect(await findingsOf('api-service-down')).toHaveLength(1), 5_000);
  const [finding] = await findingsOf('api-service-down');
  expect(finding?.evidence.join()).toContain('ServiceNotFound');
  await kubectl((finding?.advice.at(-1)?.run ?? '').replace('kubectl ', '').replace('/etc/', 'etc/'));
  expect(await findingsOf('api-service-down')).toEqual([]);
});

const client = () =>
  createKubernetesClient({ url }, { root, signal }, (what) => new Failure({ reason: 'api-error', what }));

test('a queue that is too long for one response has stalled only if no pod gets scheduled', async () => {
  const api = client();
  const path = '/api/v1/namespaces/default/pods';
  await api.create('/api/v1/namespaces/default/serviceaccounts', { metadata: { name: 'batch' } });
  const containers = [{ name: 'a', image: 'a', args: ['x'.repeat(36_000)] }];
  const spec = { serviceAccountName: 'batch', automountServiceAccountToken: false, containers };
  await Promise.all(
    Array.from({ length: 8 }, async (_, lane) => {
      for (let at = lane; at < 120; at += 8) await api.create(path, { metadata: { name: `task-${at}` }, spec });
    }),
  );
  using _later = jest.spyOn(Date, 'now').mockReturnValue(Date.now() + 60_000);
  /** Makes the change after the first look at the queue. */
  const stalledDespite = async (...changes: (() => Promise<unknown>)[]) => {
    const list: KubernetesClient['list'] = async (...request) => {
      const items = await api.list(...request);
      if (request[0].includes('/pods')) await changes.pop()?.();
      return items;
    };
    return (await Array.fromAsync(findStalledWork({ ...api, list }, 'cp1'))).map(({ component }) => component);
  };
  const binding = { metadata: { name: 'task-7' }, target: { name: 'w1' } };
  expect(await stalledDespite(() => api.create(`${path}/task-7/binding`, binding))).not.toContain('kube-scheduler');
  expect(await stalledDespite(() => api.delete(`${path}/task-8`))).toContain('kube-scheduler');
}, 60_000);

test("the controllers haven't stalled while they create service accounts for other namespaces", async () => {
  const laterMs = Date.now() + 60_000;
  await kubectl('create namespace waiting');
  // Only a write to etcd can set the creation time.
  const metadata = { name: 'default', namespace: 'other', uid: 'u', creationTimestamp: new Date(laterMs) };
  const account = JSON.stringify({ apiVersion: 'v1', kind: 'ServiceAccount', metadata });
  await kubernetes.etcdctl('put', '/registry/serviceaccounts/other/default', account);
  using _later = jest.spyOn(Date, 'now').mockReturnValue(laterMs);
  const stalled = await Array.fromAsync(findStalledWork(client(), 'cp1'));
  expect(stalled.map(({ component }) => component)).not.toContain('kube-controller-manager');
});

test('tells cordoned workers from others that are silent, and counts those that report', async () => {
  const api = client();
  for (const name of ['parked', 'broken', 'working']) {
    await api.create('/api/v1/nodes', { metadata: { name }, spec: { unschedulable: name === 'parked' } });
    const spec = { leaseDurationSeconds: name === 'working' ? 3_600 : 40 };
    await api.create('/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases', { metadata: { name }, spec });
  }
  using _later = jest.spyOn(Date, 'now').mockReturnValue(Date.now() + 60_000);
  expect(await findSilentKubelets(api)).toMatchObject({
    silentKubelets: [
      { node: 'broken', isCordoned: false },
      { node: 'parked', isCordoned: true },
    ],
    reportingKubelets: 1,
  });
});
