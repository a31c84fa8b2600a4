import { expect, test } from '@jest/globals';
import {
  emptyRegistry,
  activeNodeRecords,
  activeFences,
  upsertNodeRecord,
} from '../../../../core/cluster/access/register.ts';
import { stagedManifestsFolder } from '../../../../core/cluster/operation/paths.ts';
import {
  draftEtcdManifest,
  filesForMachine,
  rebuildAgentRegistry,
} from '../../../../plugin/repairs/rebuild/machine-files.ts';
import { MachineSettings } from '../../../../plugin/repairs/rebuild/machine-settings.ts';
import { readBackedUpNode } from '../../../../plugin/repairs/rebuild/old-node.ts';
import { bundleFiles } from '../../../core/backups/bundle/bundle-files.ts';

const files = bundleFiles();
const cluster = {
  kubeadm: {
    text: 'apiVersion: kubeadm.k8s.io/v1beta3\ncontrolPlaneEndpoint: api.example:6443\nkind: ClusterConfiguration\n',
    kubernetesVersion: 'v1.30.1',
    controlPlaneEndpoint: 'api.example:6443',
  },
  kubelet: 'kind: KubeletConfiguration\n',
  nodes: [],
};
const old = readBackedUpNode(files, cluster);
const machines = [
  { name: 'new1', address: '10.1.0.1' },
  { name: 'new2', address: '10.1.0.2' },
];
const [first = { name: '', address: '' }] = machines;
const target = { files, cluster, oldNode: old, machines, endpoint: 'new.example:6443' };

test("reads the old node's settings from its manifests", () => {
  expect(old).toMatchObject({ name: 'cp1', address: '10.99.0.11', port: 6443, endpoint: 'api.example:6443' });
  expect(old.images).toContain('registry.example/etcd:v1.30.1');
});

test('gives a new machine the shared files and its own manifests, but no files that kubeadm generates', () => {
  const made = filesForMachine(first, target);
  expect(made.files[0]?.path).toBe(`${stagedManifestsFolder}/kube-apiserver.yaml`);
  const texts = new Map(made.files.map(({ path, bytes }) => [path, bytes.toString()]));
  expect([...texts.keys()].sort()).toEqual(
    [
      ...['', 'ca.crt', 'ca.key'].filter(Boolean).map((name) => `/etc/kubernetes/pki/${name}`),
      ...['ca.crt', 'ca.key'].map((name) => `/etc/kubernetes/pki/etcd/${name}`),
      ...['front-proxy-ca.crt', 'front-proxy-ca.key', 'sa.key', 'sa.pub'].map((name) => `/etc/kubernetes/pki/${name}`),
      ...['ca.crt', 'ca.key', 'register.json'].map((name) => `/var/lib/kubectl-etcd/access/${name}`),
      ...['kube-apiserver', 'kube-controller-manager', 'kube-scheduler', 'kubeadm'].map(
        (name) => `${stagedManifestsFolder}/${name}.yaml`,
      ),
      '/srv/enc/config.yaml',
    ].sort(),
  );
  const readableByAll = made.files.filter(({ mode }) => (mode & 0o077) !== 0).map(({ path }) => path);
  expect(readableByAll.filter((path) => !/\.(?:crt|pub)$/.test(path))).toEqual([]);
  const kubeadm = texts.get(`${stagedManifestsFolder}/kubeadm.yaml`) ?? '';
  expect(kubeadm).toContain('localAPIEndpoint: {advertiseAddress: "10.1.0.1", bindPort: 6443}');
  expect(kubeadm).toContain('\ncontrolPlaneEndpoint: new.example:6443\n');
  expect(kubeadm.split('---\n')).toHaveLength(3);
  expect(filesForMachine(first, target).digest).toBe(made.digest);
});

test("keeps the kubelet's flags, other kubeconfigs and the modes of scripts", () => {
  const script = '/etc/keepalived/check.sh';
  const more = {
    '/etc/default/kubelet': 'KUBELET_EXTRA_ARGS=--node-ip=10.99.0.11',
    '/var/lib/kubelet/kubeadm-flags.env': 'KUBELET_KUBEADM_ARGS="--hostname-override=cp1 --max-pods=200"',
    '/etc/kubernetes/konnectivity-server.conf': 'kind: Config',
    [script]: 'exit 0',
    '/kubectl-etcd-bundle.json': JSON.stringify({ files: [{ path: script, mode: '0755' }] }),
  };
  const all = new Map([...files, ...Object.entries(more).map(([path, text]) => [path, Buffer.from(text)] as const)]);
  const made = new Map(
    filesForMachine(first, { ...target, files: all, endpoint: '[fd00::1]:6443' }).files.map((file) => [
      file.path,
      file,
    ]),
  );
  expect(made.get('/etc/default/kubelet')?.bytes.toString()).toBe('KUBELET_EXTRA_ARGS=--node-ip=10.1.0.1');
  expect(made.has('/etc/kubernetes/konnectivity-server.conf')).toBe(true);
  expect(made.get(script)?.mode).toBe(0o755);
  const kubeadm = made.get(`${stagedManifestsFolder}/kubeadm.yaml`)?.bytes.toString();
  expect(kubeadm).toContain('"kubeletExtraArgs":{"max-pods":"200","node-ip":"10.1.0.1"}');
  expect(kubeadm).toContain('controlPlaneEndpoint: "[fd00::1]:6443"');
});

test("drafts etcd's manifest with the new name and address, and keeps custom flags", () => {
  const made = draftEtcdManifest(first, target)?.text;
  expect(made).not.toContain('10.99.0.11');
  for (const flag of [
    'name=new1',
    'quota-backend-bytes=8589934592',
    'listen-client-urls=https://127.0.0.1:2379,https://10.1.0.1:2379',
  ]) {
    expect(made).toContain(`    - --${flag}\n`);
  }
});

test.each([
  ['https://127.0.0.1:2379', 'https://127.0.0.1:2379'],
  ['https://10.99.0.11:2379,https://10.99.0.12:2379', 'https://10.1.0.1:2379,https://10.1.0.2:2379'],
])('rewrites --etcd-servers from %s to %s', (before, after) => {
  const text = `    - --advertise-address=10.99.0.11\n    - --etcd-servers=${before}\n    host: 10.99.0.110\n`;
  const made = new MachineSettings(first, target).adapt('', text, 'kube-apiserver');
  expect(made).toBe(`    - --advertise-address=10.1.0.1\n    - --etcd-servers=${after}\n    host: 10.99.0.110\n`);
});

test("removes the old machines from the agents' node register and lifts their fences", () => {
  const place = { addresses: ['10.99.0.11'], port: 2378 };
  const fences = [{ node: 'new1', operation: 'r-abcde', at: '2026-01-01T00:00:00Z', by: 'anna' }];
  const known = upsertNodeRecord(upsertNodeRecord({ ...emptyRegistry, fences }, { name: 'cp1', ...place }), {
    name: 'new1',
    ...place,
  });
  const made = rebuildAgentRegistry(known, machines);
  expect(activeNodeRecords(made).map(({ name, addresses }) => [name, ...addresses])).toEqual([
    ['new1', '10.1.0.1'],
    ['new2', '10.1.0.2'],
  ]);
  expect(activeFences(made)).toEqual([]);
});
