import { describe, expect, test } from '@jest/globals';
import { createServer } from 'node:net';
import { findApiServer } from '../../../agent/api-server/api-server.ts';
import { findComponents } from '../../../agent/control-plane/components.ts';
import { createWorkloadControl } from '../../../agent/control/control.ts';
import { findWorkloadStopBlockers } from '../../../agent/control/stop-blockers.ts';
import { detectEtcd } from '../../../agent/setups/detect.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';
import { kubeadm120, podWith } from '../config-files/manifests.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';
import { service, setUps } from './setups.ts';

const manifest = '/etc/kubernetes/manifests/etcd.yaml';
const find = async (files: Readonly<Record<string, string>>, processDirectory?: string) => {
  await using scratch = await scratchRoot(files);
  return await (await detectEtcd({ root: scratch.root, node: 'cp1', processDirectory })).find();
};
const apiServer = (servers: string, caFile = '/etc/kubernetes/pki/etcd/ca.crt') =>
  JSON.stringify({
    kind: 'Pod',
    metadata: { name: 'kube-apiserver' },
    spec: {
      containers: [
        {
          name: 'kube-apiserver',
          command: [
            'kube-apiserver',
            `--etcd-servers=${servers}`,
            `--etcd-cafile=${caFile}`,
            '--etcd-certfile=/c',
            '--etcd-keyfile=/k',
          ],
        },
      ],
    },
  });

describe('detecting etcd as a static pod', () => {
  test.each([
    ["at kubeadm's default path", { [manifest]: kubeadm120 }, manifest],
    [
      'under any file name, ignoring hidden files',
      { '/etc/kubernetes/manifests/x.backup': kubeadm120, '/etc/kubernetes/manifests/.etcd.yaml': 'kind: Pod' },
      '/etc/kubernetes/manifests/x.backup',
    ],
    [
      'through a symlink to another directory',
      { [manifest]: '-> /srv/etcd.yaml', '/srv/etcd.yaml': kubeadm120 },
      manifest,
    ],
    [
      "in the staticPodPath of the kubelet's configuration",
      { '/var/lib/kubelet/config.yaml': 'staticPodPath: /opt/pods', '/opt/pods/e': kubeadm120 },
      '/opt/pods/e',
    ],
    [
      "in the kubelet's --pod-manifest-path, which overrides staticPodPath",
      {
        '/var/lib/kubelet/config.yaml': 'staticPodPath: /opt/pods',
        '/etc/default/kubelet': 'KUBELET_EXTRA_ARGS="--pod-manifest-path=/p"',
        '/p/e': kubeadm120,
      },
      '/p/e',
    ],
    [
      'in the staticPodPath of a kubelet drop-in, which overrides the main configuration',
      {
        '/var/lib/kubelet/config.yaml': 'staticPodPath: /opt/pods',
        '/etc/default/kubelet': 'KUBELET_EXTRA_ARGS=--config-dir=/etc/kubelet.d',
        '/etc/kubelet.d/10-pods.conf': 'staticPodPath: /p',
        '/p/e': kubeadm120,
      },
      '/p/e',
    ],
  ])('finds the manifest %s', async (_, files, source) => {
    const { etcd, warnings } = await find(files);
    expect(etcd).toMatchObject({
      host: 'static-pod',
      source,
      name: 'cp1',
      clientUrl: 'https://127.0.0.1:2379',
      dataDir: '/var/lib/etcd',
    });
    expect(warnings).toEqual([]);
  });

  test('reads a configuration file on a volume', async () => {
    const { etcd } = await find({
      [manifest]: podWith(
        {
          command: ['etcd', '--config-file=/config/e.yaml', '--name=ignored'],
          volumeMounts: [
            { name: 'c', mountPath: '/config' },
            { name: 'd', mountPath: '/data' },
          ],
        },
        [
          { name: 'c', hostPath: { path: '/srv' } },
          { name: 'd', hostPath: { path: '/mnt/d' } },
        ],
      ),
      '/srv/e.yaml': 'name: a\ndata-dir: /data/etcd',
    });
    expect(etcd).toMatchObject({ name: 'a', dataDir: '/mnt/d/etcd' });
  });

  test("warns about a data directory that isn't on a volume", async () => {
    const { warnings } = await find({ [manifest]: podWith({ command: ['etcd', '--data-dir=/data'] }) });
    expect(warnings).toEqual([expect.stringContaining('--data-dir /data')]);
  });

  test('warns about an equivalent second manifest, and fails on a conflicting one', async () => {
    const copy = `${manifest}.bak`;
    expect((await find({ [manifest]: kubeadm120, [copy]: `# old\n${kubeadm120}` })).warnings).toEqual([
      expect.stringContaining(copy),
    ]);
    await expect(
      find({ [manifest]: kubeadm120, [copy]: kubeadm120.replaceAll('/var/lib/etcd', '/var/lib/old') }),
    ).rejects.toMatchObject({ reason: 'two-etcd-manifests', why: expect.stringContaining(copy) });
  });

  test("finds the etcd that has the API server's CA, although their ports differ", async () => {
    const files = { [manifest]: kubeadm120, '/etc/kubernetes/manifests/a.yaml': apiServer('https://127.0.0.1:2397') };
    expect((await find(files)).etcd.source).toBe(manifest);
  });

  test("doesn't go by the CA if the API server's port may belong to a proxy", async () => {
    await using proxy = createServer((socket) => socket.destroy());
    const url = `https://127.0.0.1:${await listenLocally(proxy)}`;
    await expect(
      find({ [manifest]: kubeadm120, '/etc/kubernetes/manifests/a.yaml': apiServer(url) }),
    ).rejects.toMatchObject({ reason: 'etcd-not-found' });
  });

  test("reports a script that it can't analyse, without quoting it", async () => {
    await expect(
      find({ [manifest]: podWith({ command: ['sh', '-c', 'etcd --name=$(hostname)'] }) }),
    ).rejects.toMatchObject({ reason: 'etcd-command-unreadable', why: 'it runs etcd through a shell script' });
  });
});

test.each([
  ['the machine has no static pod directory', {}, 'etcd-not-found', 'there is no static manifest directory'],
  ["the manifest can't be parsed", { [manifest]: 'kind: [' }, 'etcd-not-found', manifest],
  [
    'the API server uses an external etcd',
    { '/etc/kubernetes/manifests/a.yaml': apiServer('https://10.1.1.1:2379,https://10.1.1.2:2379') },
    'etcd-external',
    'https://10.1.1.1:2379, https://10.1.1.2:2379',
  ],
  [
    "the API server has neither etcd's port nor its CA",
    {
      [manifest]: kubeadm120,
      '/etc/kubernetes/manifests/a.yaml': apiServer('https://127.0.0.1:2397', '/other/ca.crt'),
    },
    'etcd-not-found',
    'etcd.yaml listens at https://127.0.0.1:2379',
  ],
  [
    "etcd's manifest was moved away",
    { '/etc/kubernetes/manifests/a.yaml': apiServer('https://127.0.0.1:2379') },
    'etcd-not-found',
    'expects etcd at https://127.0.0.1:2379',
  ],
])('explains why no etcd was found if %s', async (_, files: Readonly<Record<string, string>>, reason, why) => {
  await expect(find(files)).rejects.toMatchObject({ reason, exit: 1, why: expect.stringContaining(why) });
});

test.each([
  ['alone', { '/etc/kubernetes/manifests/a.yaml': apiServer('https://127.0.0.1:2379') }],
  ["with the API server's", {}],
])(
  "points to doctor first if etcd's manifest was moved away %s",
  async (_, files: Readonly<Record<string, string>>) => {
    const next = await find(files).catch((error: unknown) => (error instanceof Failure ? String(error.next) : ''));
    expect(next).toMatch(/^[^:]*: kubectl etcd doctor/);
  },
);

describe('detecting etcd as a systemd unit', () => {
  const unit =
    '[Service]\nEnvironmentFile=-/etc/etcd/etcd.conf\nExecStart=/usr/bin/etcd --data-dir=${DATA} \\\n  $MORE\n';
  test('reads an environment file and a drop-in', async () => {
    const { etcd } = await find({
      '/usr/lib/systemd/system/etcd.service': unit,
      '/etc/systemd/system/etcd.service.d/10.conf':
        '[Service]\nEnvironment="DATA=/srv/etcd" ETCD_QUOTA_BACKEND_BYTES=1000\n',
      '/etc/etcd/etcd.conf':
        '# node\nETCD_NAME="etcd1"\nETCD_LISTEN_CLIENT_URLS=\'http://10.0.0.1:2379\'\nMORE=--wal-dir=/w --force-new-cluster\n',
    });
    expect(etcd).toMatchObject({
      host: 'systemd',
      source: '/usr/lib/systemd/system/etcd.service',
      name: 'etcd1',
      dataDir: '/srv/etcd',
      walDir: '/w',
      quotaBytes: 1000,
      clientUrl: 'http://10.0.0.1:2379',
    });
  });

  test.each<[string, string, Record<string, string>, string | undefined]>([
    [
      'picks the last environment file with an initial-cluster setting as the file to edit',
      '',
      { 'a.env': 'ETCD_INITIAL_CLUSTER=a=http://a:2380\n', 'b.env': 'ETCD_INITIAL_CLUSTER_STATE=new\n' },
      '/etc/b.env',
    ],
    [
      'picks no environment file to edit if none sets the initial cluster',
      '',
      { 'a.env': 'ETCD_NAME=a\n', 'b.env': '' },
      undefined,
    ],
    [
      'picks no environment file to edit if the command line also has an initial-cluster flag',
      ' --initial-cluster-state=new',
      { 'a.env': 'ETCD_INITIAL_CLUSTER=a=http://a:2380\n', 'b.env': '' },
      undefined,
    ],
    [
      'picks no environment file to edit if a variable expands to an initial-cluster flag',
      ' $MORE',
      { 'a.env': 'ETCD_INITIAL_CLUSTER=a=http://a:2380\nMORE=--initial-cluster=a=http://a:2380\n', 'b.env': '' },
      undefined,
    ],
  ])('%s', async (_, flags, files, expected) => {
    const { etcd } = await find({
      '/etc/systemd/system/etcd.service': `[Service]\nEnvironmentFile=/etc/a.env\nEnvironmentFile=-/etc/b.env\nExecStart=/usr/bin/etcd${flags}\n`,
      ...Object.fromEntries(Object.entries(files).map(([name, text]) => [`/etc/${name}`, text])),
    });
    expect(etcd.environmentFile).toBe(expected);
  });

  test("reports which options can't be changed by editing the environment file", async () => {
    const { overridden } = await find({
      '/etc/systemd/system/etcd.service':
        '[Service]\nEnvironmentFile=/etc/a.env\nEnvironmentFile=/etc/b.env\nExecStart=/usr/bin/etcd --log-level=warn\n',
      '/etc/a.env': 'ETCD_INITIAL_CLUSTER=a=http://a:2380\nETCD_ELECTION_TIMEOUT=2000\n',
      '/etc/b.env': 'ETCD_SNAPSHOT_COUNT=500\n',
    });
    expect([...(overridden?.keys() ?? [])]).toEqual(['snapshot-count', 'log-level']);
  });

  test.each([
    [
      'masked',
      { '/etc/systemd/system/etcd.service': '-> /dev/null', '/usr/lib/systemd/system/etcd.service': unit },
      'etcd-not-found',
    ],
    [
      'running another program',
      { '/etc/systemd/system/etcd.service': '[Service]\nExecStart=/usr/bin/docker run redis\n' },
      'etcd-command-unreadable',
    ],
  ])('rejects a unit that is %s', async (_, files: Readonly<Record<string, string>>, reason) => {
    await expect(find(files)).rejects.toMatchObject({ reason });
  });
});

describe('detecting etcd as a plain process', () => {
  test('resolves paths relative to the working directory', async () => {
    const description = {
      command: ['/opt/etcd', '--name=a', '--data-dir=data', '--listen-client-urls=http://127.0.0.1:1'],
      logFile: 'etcd.log',
    };
    const { etcd } = await find({ '/run/a/etcd.json': JSON.stringify(description) }, '/run/a');
    expect(etcd).toMatchObject({
      host: 'process',
      source: '/run/a/etcd.json',
      dataDir: '/run/a/data',
      clientUrl: 'http://127.0.0.1:1',
    });
  });

  test.each([
    ['is missing', {}, 'etcd-not-found'],
    ['is incomplete', { '/run/a/etcd.json': '{"command":' }, 'process-description-unreadable'],
    [
      'names another program',
      { '/run/a/etcd.json': '{"command":["sleep"],"logFile":"x"}' },
      'process-description-unreadable',
    ],
  ])('fails if the process description (etcd.json) %s', async (_, files: Readonly<Record<string, string>>, reason) => {
    await expect(find(files, '/run/a')).rejects.toMatchObject({ reason });
  });
});

test.each(Object.entries(setUps))('detects etcd %s', async (_, { files, etcd, certFile, obstacles = [] }) => {
  await using scratch = await scratchRoot(files);
  const found = await (await detectEtcd({ root: scratch.root, node: 'n7' })).find();
  const absent = Object.fromEntries(Object.keys(etcd).map((field) => [field, undefined]));
  expect({ ...absent, ...found.etcd }).toMatchObject(etcd);
  if (certFile !== undefined) expect(found.tls?.certFile).toBe(certFile);
  expect((found.obstacles ?? []).map(({ reason, exit }) => ({ reason, exit }))).toEqual(
    obstacles.map((reason) => ({ reason, exit: 5 })),
  );
});

const unit = (name: string) => ({
  [`/etc/systemd/system/snap.${name}.service`]: service(`ExecStart=/usr/bin/snap run ${name}`),
});
const units = { ...unit('k8s.etcd'), ...unit('k8s.kube-apiserver') };

test("reads a stopped etcd and API server from Canonical Kubernetes' argument files", async () => {
  await using scratch = await scratchRoot({
    ...units,
    '/var/snap/k8s/common/args/etcd': '--data-dir="$SNAP_COMMON/data"\n# a note\n--name="a"\n',
    '/var/snap/k8s/common/args/kube-apiserver': '--etcd-servers="http://localhost:2379"\n',
  });
  const on = { root: scratch.root, node: 'n1' };
  const { etcd } = await (await detectEtcd(on)).find();
  expect(etcd).toMatchObject({
    name: 'a',
    dataDir: '/var/snap/k8s/common/data',
    program: '/snap/k8s/current/bin/etcd',
  });
  expect((await findApiServer(undefined, on))?.etcdServers).toBe('http://localhost:2379');
  const components = await findComponents({ ...on, etcd: await detectEtcd(on) });
  expect(components.map(({ runsAs }) => runsAs)).toContainEqual({
    by: 'systemd',
    unit: 'snap.k8s.kube-apiserver.service',
  });
});

test('finds no etcd on a worker, which has the units but no arguments', async () => {
  await using scratch = await scratchRoot(units);
  await expect(detectEtcd({ root: scratch.root, node: 'n1' })).rejects.toMatchObject({ reason: 'etcd-not-found' });
});

test("finds another snap's etcd while it runs", async () => {
  await using scratch = await scratchRoot({
    ...unit('etcd.etcd'),
    '/sys/fs/cgroup/system.slice/snap.etcd.etcd.service/cgroup.procs': '42\n',
    '/proc/42/cmdline': '/snap/etcd/9/bin/etcd\0--name=b\0',
  });
  expect((await (await detectEtcd({ root: scratch.root, node: 'n1' })).find()).etcd.name).toBe('b');
});

test("refuses to stop a snap's service, even if a plan asks for it", async () => {
  await using scratch = await scratchRoot(units);
  const parts = {
    root: scratch.root,
    node: 'n1',
    processDirectory: undefined,
    run: () => Promise.reject(new Error('ran')),
  };
  const workload = { by: 'systemd', component: 'etcd', unit: 'snap.k8s.etcd.service' } as const;
  const options = { signal: new AbortController().signal, progress: () => undefined };
  const refusal = { reason: 'managed-elsewhere' };
  expect((await findWorkloadStopBlockers([workload], parts))[0]).toMatchObject(refusal);
  await expect(createWorkloadControl(workload, parts).stop(0, options)).rejects.toMatchObject(refusal);
});
