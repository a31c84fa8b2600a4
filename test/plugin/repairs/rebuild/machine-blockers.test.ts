import { expect, test } from '@jest/globals';
import { Failure } from '../../../../core/base/errors/failure.ts';
import type { RuntimeReport } from '../../../../core/base/protocol/new-machine.ts';
import { machineWarnings } from '../../../../plugin/repairs/rebuild/machine-warnings.ts';
import { parseMachineInspection, roleOfMachine, type Machine } from '../../../../plugin/repairs/rebuild/machine.ts';
import { machineBlockers } from '../../../../plugin/repairs/rebuild/machine-blockers.ts';
import { filesNeededOnMachines } from '../../../../plugin/repairs/rebuild/survey.ts';
import { lostCluster } from './lost-cluster.ts';
import { oldMachine } from './old-machine.ts';

const said = (name: string, address: string) => `name ${name}
time 1000
address ${address}
kubelet v1.30.2
kubeadm v1.30.1
runtime /run/containerd/containerd.sock
port 0016
free 99999999
endpoint 10.0.0.11
`;
const node = { isControlPlane: true, labels: {}, taints: [] };
const cluster = {
  kubeadm: { text: '', kubernetesVersion: 'v1.30.1', controlPlaneEndpoint: 'api:6443' },
  kubelet: undefined,
  nodes: [{ name: 'cp1', addresses: ['10.0.0.11'], ...node }],
};
const member = { name: 'cp1', peerUrls: '', hosts: [] };
const old = { ...oldMachine, address: '10.0.0.11', hosts: [], member, images: ['registry.example/etcd:1'] };
const containerd: RuntimeReport = {
  name: 'containerd',
  criVersion: 'v1',
  cgroupDriver: 'cgroupfs',
  announcesDriver: false,
  hasCgroupV2: true,
  missingImages: [],
};
const wanted = { cluster, oldNode: old, files: new Map<string, Buffer>(), endpoint: 'api:6443', sizeBytes: 1_000_000 };
const machine = (text: string, host = 'cp1') =>
  parseMachineInspection(text, { destination: `root@${host}`, host, nodes: cluster.nodes, nowMs: 1_000_000 });

test.each<[what: string, change: (text: string) => string, lacks: readonly RegExp[]]>([
  ['accepts a machine that meets all requirements', (text) => text, []],
  ['reports a missing kubelet and kubeadm', (text) => text.replace(/^kube.*\n/gm, ''), [/no kubelet/, /no kubeadm/]],
  [
    'reports a kubelet that is newer than the cluster',
    (text) => text.replace('v1.30.2', 'v1.31.0'),
    [/kubelet v1\.31\.0 is newer/],
  ],
  [
    'reports a kubeadm of another minor version',
    (text) => text.replace('kubeadm v1.30.1', 'kubeadm v1.29.9'),
    [/kubeadm is v1\.29\.9/],
  ],
  ['reports a missing container runtime', (text) => text.replace(/^runtime.*\n/m, ''), [/no container runtime/]],
  ["reports that the API server's port is in use", (text) => `${text}port 192B\n`, [/listens on port 6443/]],
  ['reports that swap is on', (text) => `${text}swap /dev/sda2\n`, [/swap is on \(\/dev\/sda2\)/]],
  ['reports a full disk', (text) => text.replace('99999999', '1000'), [/not enough space in \/var\/lib/]],
  ['reports a disk with too few free inodes', (text) => `${text}inodes 12\n`, [/not enough space in \/var\/lib/]],
  [
    "reports that etcd's own disk is too small",
    (text) => `${text}datafree 1000\n`,
    [/not enough space in \/var\/lib\/etcd/],
  ],
  ['reports a read-only mount', (text) => `${text}readonly /etc\n`, [/\/etc is read-only/]],
  [
    'reports leftover files of another control plane',
    (text) => `${text}left /etc/kubernetes/manifests/etcd.yaml\n`,
    [/files of a control plane/],
  ],
  [
    'accepts the leftovers of an interrupted rebuild',
    (text) => `${text}left /var/lib/etcd/member\nport 094B\nbegun half\n`,
    [],
  ],
  ['reports a wrong clock', (text) => text.replace('time 1000', 'time 2000'), [/1000 s ahead/]],
  [
    'reports a control-plane endpoint that cannot be resolved',
    (text) => text.replace(/^endpoint.*\n/m, ''),
    [/cannot resolve api:6443/],
  ],
])('the check before a rebuild %s', (_what, change, lacks) => {
  const found = machineBlockers([machine(change(said('cp1', '10.0.0.11')))], wanted);
  expect(found.map(({ what }) => what)).toEqual(lacks.map((lack) => expect.stringMatching(lack)));
});

test.each([
  ['its unit', { 'fail-swap-on': 'false' }, 0],
  ['its configuration file', { config: '/kubelet.yaml' }, 0],
  ['a file that it does not use', {}, 1],
])('checks the swap setting of a kubelet that was set up by hand, in %s', (_where, flags, count) => {
  const units = [{ component: 'kubelet', name: 'kubelet.service', program: '/usr/bin/kubelet', flags, files: [] }];
  const files = new Map([['/kubelet.yaml', Buffer.from('failSwapOn: false\n')]]);
  const swapping = machine(`${said('cp1', '10.0.0.11')}swap /dev/sda2\n`);
  const found = machineBlockers([swapping], { ...wanted, files, oldNode: { ...old, units } });
  expect(found.filter(({ what }) => what.startsWith('swap is on'))).toHaveLength(count);
});

test("refuses machines that would all use their NAT's address", () => {
  const machines = ['cp1', 'cp2'].map((name) => machine(said(name, '10.0.2.15'), name));
  expect(machineBlockers(machines, wanted).filter(({ what }) => what.includes('also has the address'))).toHaveLength(2);
});

test('refuses an endpoint that points to a lost machine', () => {
  const [lack] = machineBlockers([machine(said('new1', '10.0.0.99'))], wanted);
  expect(lack).toMatchObject({
    what: expect.stringContaining('points to a lost machine'),
    next: expect.stringContaining('--endpoint'),
  });
});

test('warns about a load balancer and images to pull', () => {
  const text = said('new1', '10.0.0.99').replace('endpoint 10.0.0.11', 'endpoint 10.0.0.5');
  expect(machineBlockers([machine(text)], wanted)).toEqual([]);
  const runtime = { ...containerd, missingImages: ['registry.example/etcd:1'] };
  expect(machineWarnings([{ ...machine(text), runtime }], wanted)).toEqual([
    'root@cp1 has to pull registry.example/etcd:1',
    expect.stringMatching(/^api:6443 resolves to 10\.0\.0\.5: /),
  ]);
});

test.each([
  ['the address used to log in', '10.0.0.2', '10.0.0.2'],
  ['the address that the old node had', 'cp1', '10.0.0.11'],
])('on a machine with several addresses, picks %s', (_what, host, address) => {
  const text = `name cp1\naddress 172.17.0.1\naddress 10.0.0.11\naddress 10.0.0.2\n`;
  expect(machine(text, host).address).toBe(address);
});

const bare = machine(said('cp1', '10.0.0.11'));
const joined = { node: 'worker1', isForeign: false, isServed: false };

test.each<[string, Partial<Machine>, string]>([
  ['a bare machine', { name: 'new1' }, 'control-plane'],
  ['a worker whose host name is not its node name', { name: 'host7', joined }, 'worker'],
  ['a reinstalled worker', { name: 'worker1' }, 'worker'],
  ['a worker that joined after the snapshot', { joined: { ...joined, node: 'worker2' } }, 'worker'],
  ['an old control-plane node that has only its kubelet left', { joined: { ...joined, node: 'cp1' } }, 'control-plane'],
  ['a machine that an interrupted rebuild has set up', { name: 'worker1', setupMarker: 'half' }, 'control-plane'],
])('finds the role of %s', (_, facts, role) => {
  const nodes = [...cluster.nodes, { ...node, name: 'worker1', addresses: [], isControlPlane: false }];
  expect(roleOfMachine({ ...bare, ...facts }, { ...cluster, nodes }, old)).toBe(role);
});

test.each([
  ['a worker of another cluster', [bare], { isForeign: true }, /another cluster/],
  ['a worker whose control plane still runs', [bare], { isServed: true }, /still answers/],
  ['workers alone', [], {}, /stays one/],
])('refuses %s', (_, machines, facts, what) => {
  const workers = [{ ...bare, joined: { ...joined, ...facts } }];
  expect(machineBlockers(machines, { ...wanted, workers }).map((failure) => failure.what)).toEqual([
    expect.stringMatching(what),
  ]);
});

test('asks for a file that the backup lacks, unless every machine has it', () => {
  const needs = { ...wanted, missing: [{ path: '/etc/audit.yaml', pod: 'kube-apiserver' }] };
  const without = machine(`${said('cp2', '10.0.0.12')}nofile /etc/audit.yaml\n`);
  expect(machineBlockers([bare], needs)).toEqual([]);
  expect(machineBlockers([bare, without], needs)[0]?.next).toContain('--supply /etc/audit.yaml=FILE');
});

test("warns if the disk for etcd's data is not mounted", () => {
  const text = `${said('cp1', '10.0.0.11')}\ndatadir /var/lib/etcd\nfstab disk /var/lib/etcd type auto\nmount 1 0 8:1 / /`;
  expect(machineWarnings([machine(text)], wanted)).toEqual([
    expect.stringContaining('nothing is mounted at /var/lib/etcd'),
  ]);
  expect(machineWarnings([machine(`${text}\nmount 2 1 8:2 / /var/lib/etcd`)], wanted)).toEqual([]);
});

test.each([
  ["the old node's subnet, whatever the login", '192.168.56.11', 'login 10.0.2.15', '192.168.56.21'],
  ['the address that a host name has led to', '172.16.0.1', 'login 192.168.56.21\ngateway eth0', '192.168.56.21'],
  ["the default route's interface, behind a proxy", '172.16.0.1', 'login 127.0.0.1\ngateway eth1', '192.168.56.21'],
  ['no container bridge', '172.17.0.40', 'address 172.17.0.1/16 docker0', '10.0.2.15'],
  ["the old node's address family", 'fd01::11', 'login 10.0.2.15', 'fd02::21'],
])('of several addresses, chooses %s', (_, oldAddress, facts, expected) => {
  const text = `address 10.0.2.15/24 eth0\naddress 192.168.56.21/24 eth1\naddress fd02::21/64 eth1\n${facts}`;
  const given = { destination: 'ubuntu@new1', host: 'new1', nodes: [], oldAddress, nowMs: 0 };
  expect(parseMachineInspection(text, given).address).toBe(expected);
});

test.each<[string, Partial<Machine>, RegExp[]]>([
  [
    'refuses a runtime without CRI',
    { runtime: new Failure({ reason: 'runtime-unavailable', what: '' }) },
    [/does not serve CRI/],
  ],
  ['accepts a runtime that could not be asked', { runtime: new Failure({ reason: 'unknown-request', what: '' }) }, []],
  ['refuses cgroupfs on cgroup v2', { runtime: containerd }, [/cgroup driver cgroupfs/]],
  ['accepts cgroupfs on cgroup v1', { runtime: { ...containerd, hasCgroupV2: false } }, []],
  ['refuses an outdated CRI', { runtime: { ...containerd, criVersion: 'v1alpha2' } }, [/only CRI v1alpha2/]],
  [
    'refuses cgroup v1 since 1.35',
    { kubelet: 'v1.35.0', runtime: { ...containerd, hasCgroupV2: false } },
    [/is newer/, /cgroup v1/],
  ],
  [
    'refuses kernel settings that the kubelet may not change',
    { unsetSysctls: ['kernel.panic=10'] },
    [/protectKernelDefaults/],
  ],
  ['accepts the same driver', { runtime: { ...containerd, cgroupDriver: 'systemd' } }, []],
  [
    'refuses a driver that the kubelet is too old to follow',
    { runtime: { ...containerd, announcesDriver: true } },
    [/cgroup driver/],
  ],
])('for kubelets on the systemd driver, %s', (_, facts, lacks) => {
  const found = machineBlockers([{ ...bare, ...facts }], {
    ...wanted,
    cluster: { ...cluster, kubelet: 'cgroupDriver: systemd\nprotectKernelDefaults: true' },
  });
  expect(found.map(({ what }) => what)).toEqual(lacks.map((lack) => expect.stringMatching(lack)));
});

test.each([
  ['forwarding4 0', 'kube-flannel-ds', [/net\.ipv4\.ip_forward/, /br_netfilter/]],
  ['forwarding4 1\nforwarding6 0\nbridgefilter 1', 'kube-flannel-ds', []],
  ['forwarding4 1', undefined, []],
])('checks the kernel settings %j for the network plugin %s', (facts, needsBridgeFilter, lacks) => {
  const network = { nodes: [], daemonSets: [], blockers: [], needsBridgeFilter };
  const found = machineBlockers([machine(said('cp1', '10.0.0.11') + facts)], {
    ...wanted,
    cluster: { ...cluster, network },
  });
  expect(found.map(({ what }) => what)).toEqual(lacks.map((lack) => expect.stringMatching(lack)));
});

test('checks the addresses and paths that the new files name', () => {
  const { target } = lostCluster();
  const spec = {
    containers: [{ command: ['kube-scheduler', '--bind-address=192.0.2.7'] }],
    volumes: ['File', 'FileOrCreate'].map((type) => ({ name: type, hostPath: { path: `/site/${type}`, type } })),
  };
  const files = new Map(target.files)
    .set('/etc/kubernetes/manifests/kube-scheduler.yaml', Buffer.from(JSON.stringify({ spec })))
    .set('/var/lib/kubelet/config.yaml', Buffer.from('resolvConf: /site/resolv.conf\n'));
  const paths = filesNeededOnMachines({ ...target, files }, target.oldNode).map(({ path }) => path);
  expect(paths.filter((path) => path.startsWith('/site'))).toEqual(['/site/File', '/site/resolv.conf']);
  const found = machineBlockers([bare], { ...target, files, sizeBytes: 0 });
  expect(found.flatMap(({ what }) => /listen on (\S+)/.exec(what)?.[1] ?? [])).toEqual(['192.0.2.7']);
});
