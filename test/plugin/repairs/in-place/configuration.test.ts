/** Which manifests, kubelet settings and address a node gets in a rebuild in place. */
import { describe, expect, test } from '@jest/globals';
import { stringify } from 'yaml';
import { findFlags } from '../../../../core/base/files/settings.ts';
import { kubeletSettings } from '../../../../plugin/repairs/in-place/kubelet-files.ts';
import { listCandidates, manifestPathOf, type ManifestSources } from '../../../../plugin/repairs/in-place/manifests.ts';
import { findLostPods } from '../../../../plugin/repairs/in-place/node-configuration.ts';
import { chooseAddress, type Remains } from '../../../../plugin/repairs/in-place/remains.ts';

function pod(name: string, flags: readonly string[], folders = ['/etc/kubernetes/pki']): string {
  const volumeMounts = folders.map((mountPath) => ({ name: mountPath.replaceAll('/', ''), mountPath }));
  const volumes = volumeMounts.map((mount) => ({ name: mount.name, hostPath: { path: mount.mountPath } }));
  const containers = [{ name, image: name, command: [name, ...flags], volumeMounts }];
  return stringify({ kind: 'Pod', metadata: { name }, spec: { containers, volumes } });
}
const apiServer = (...flags: string[]) => pod('kube-apiserver', ['--advertise-address=10.0.0.1', ...flags]);
const path = manifestPathOf('kube-apiserver');
const filesOf = (files: Record<string, string>) =>
  new Map(Object.entries(files).map(([name, text]) => [name, Buffer.from(text)]));
const mirror = (manifest: string, name = 'kube-apiserver') => [{ node: 'cp1', name, manifest, wasReady: true }];
const standardFlags = { config: '/var/lib/kubelet/config.yaml', kubeconfig: '/etc/kubernetes/kubelet.conf' };
const kubelet = {
  works: false,
  acceptsConfig: false,
  isActive: true,
  program: '/usr/bin/kubelet',
  flags: standardFlags,
  rejectedFlags: [],
};

function remainsWith(changes: Partial<Remains>): Remains {
  return {
    node: 'cp1',
    hostName: 'cp1',
    address: '10.0.0.1',
    oldAddress: '10.0.0.1',
    port: 6443,
    addresses: [],
    files: new Map(),
    lastWorking: new Map(),
    keyCopies: new Map(),
    manifests: [],
    mirrorPods: [],
    volatileFolders: ['/tmp'],
    hasSwap: false,
    runtimeSocket: '/run/cri.sock',
    kubelet,
    runtime: {
      name: 'containerd',
      criVersion: 'v1',
      cgroupDriver: 'systemd',
      announcesDriver: false,
      hasCgroupV2: true,
      missingImages: [],
    },
    ...changes,
  };
}

function sourcesWith(changes: Partial<Remains>, more: Partial<ManifestSources> = {}): ManifestSources {
  const remains = remainsWith(changes);
  const kubeadmFiles = filesOf({
    [path]: apiServer(),
    [manifestPathOf('etcd')]: pod('etcd', ['--data-dir=/var/lib/etcd'], ['/var/lib/etcd']),
  });
  return {
    remains,
    allRemains: [remains],
    kubeadmFiles,
    suppliedFiles: new Map(),
    encryptionFile: undefined,
    isFromBackup: false,
    hasOtherCluster: false,
    ...more,
  };
}

const flagsToTry = (sources: ManifestSources) =>
  listCandidates('kube-apiserver', sources).map(({ manifest }) =>
    [...findFlags(manifest).keys()].filter((flag) => flag !== 'advertise-address').join(),
  );

describe('the manifests', () => {
  const edited = { files: filesOf({ [path]: apiServer('--edited=1') }), mirrorPods: mirror(apiServer('--ran=1')) };

  test("start with what has worked, and end with kubeadm's", () => {
    const lastWorking = filesOf({ [path]: apiServer('--worked=1') });
    expect(flagsToTry(sourcesWith({ ...edited, lastWorking }))).toEqual(['worked', 'ran', 'ran', 'edited', '']);
  });

  test("prefer today's settings to those in a backup", () => {
    expect(flagsToTry(sourcesWith(edited, { isFromBackup: true }))).toEqual(['edited', 'ran', 'ran', '']);
  });

  test("name the owner's flags that they drop, but not an edit that never worked", () => {
    const dropped = listCandidates('kube-apiserver', sourcesWith(edited)).map(({ droppedFlags }) =>
      droppedFlags.join(),
    );
    expect(dropped).toEqual(['', '', 'ran', 'ran']);
  });

  test("take another node's settings and files, but not its address", () => {
    const manifest = pod(
      'kube-apiserver',
      ['--advertise-address=10.0.0.2', '--audit-policy-file=/etc/audit/policy.yaml'],
      ['/etc/audit'],
    );
    const other = remainsWith({ node: 'cp2', files: filesOf({ [path]: manifest, '/etc/audit/policy.yaml': 'rules' }) });
    const sources = sourcesWith({});
    const [first] = listCandidates('kube-apiserver', { ...sources, allRemains: [sources.remains, other] });
    expect(findFlags(first?.manifest ?? '').get('advertise-address')).toBe('10.0.0.1');
    expect(first?.files).toEqual(filesOf({ '/etc/audit/policy.yaml': 'rules' }));
  });

  test('all have the encryption keys that the data needs', () => {
    const flag = '--encryption-provider-config=/etc/kubernetes/pki/keys.yaml';
    const remains = {
      mirrorPods: mirror(apiServer(flag)),
      files: filesOf({ [path]: apiServer(), '/etc/kubernetes/pki/keys.yaml': 'wrong' }),
    };
    const candidates = listCandidates('kube-apiserver', sourcesWith(remains, { encryptionFile: 'right' }));
    expect(candidates.map(({ files }) => [...files.values()].join())).toEqual(['right', 'right', 'right']);
  });

  test("never put etcd's data where a reboot erases it", () => {
    const mirrorPods = mirror(pod('etcd', ['--data-dir=/tmp/etcd'], ['/tmp/etcd']), 'etcd');
    const dataDirs = listCandidates('etcd', sourcesWith({ mirrorPods })).map(({ manifest }) =>
      findFlags(manifest).get('data-dir'),
    );
    expect(new Set(dataDirs)).toEqual(new Set(['/var/lib/etcd']));
  });
});

test('a lost static pod is put back only if it ran in kube-system', () => {
  const addOn = (name: string, namespace: string, wasReady: boolean) => ({
    node: 'cp1',
    name,
    manifest: stringify({ metadata: { name, namespace } }),
    wasReady,
  });
  const mirrorPods = [
    addOn('kube-vip', 'kube-system', true),
    addOn('faked', 'kube-system', false),
    addOn('shop', 'default', true),
  ];
  const files = filesOf({ '/etc/kubernetes/manifests/.kubelet-keep': '' });
  expect(findLostPods(remainsWith({ files, mirrorPods }), true).map(({ name }) => name)).toEqual(['kube-vip']);
});

describe('the kubelet', () => {
  const cluster = { storedConfig: 'maxPods: 77\ncgroupDriver: cgroupfs\n', moves: [], pki: '/etc/kubernetes/pki' };
  const textOf = (changes: Partial<Remains>, file: string) => {
    const content = kubeletSettings(remainsWith(changes), cluster).get(file);
    return content !== undefined && 'base64' in content ? atob(content.base64) : undefined;
  };

  test('keeps its settings if it works', () => {
    const files = filesOf({ [standardFlags.config]: 'maxPods: 300\n' });
    expect(textOf({ files, kubelet: { ...kubelet, works: true } }, standardFlags.config)).toBe('maxPods: 300\n');
  });

  test('keeps them too if it is down for another reason', () => {
    const files = filesOf({ [standardFlags.config]: 'maxPods: 300\n' });
    expect(textOf({ files, kubelet: { ...kubelet, acceptsConfig: true } }, standardFlags.config)).toContain(
      'maxPods: 300',
    );
  });

  test("otherwise gets the cluster's settings, fitted to the machine", () => {
    const text = textOf({ files: filesOf({ [standardFlags.config]: '[' }), hasSwap: true }, standardFlags.config);
    expect(text).toMatch(/maxPods: 77\ncgroupDriver: systemd\n[^]*failSwapOn: false/);
  });

  test.each([false, true])('has its checkpoints set aside, unless it works: %s', (works) => {
    const checkpoint = '/var/lib/kubelet/allocated_pods_state';
    const remains = remainsWith({ files: filesOf({ [checkpoint]: '{' }), kubelet: { ...kubelet, works } });
    const changes = kubeletSettings(remains, cluster);
    expect([changes.has(checkpoint), changes.get(checkpoint)]).toEqual([!works, undefined]);
  });

  test('loses only the flags that it rejects', () => {
    const files = filesOf({ '/etc/default/kubelet': 'KUBELET_EXTRA_ARGS="--network-plugin=cni --v=2"\n' });
    const text = textOf({ files, kubelet: { ...kubelet, rejectedFlags: ['network-plugin'] } }, '/etc/default/kubelet');
    expect([...findFlags(text ?? '').keys()]).toEqual(['v']);
  });
});

test.each([
  ['the old one, if the machine has it', ['10.0.0.9'], '10.0.0.9'],
  ["one in the old one's network", ['192.168.1.77'], '192.168.1.5'],
  ['the one at which we reach the machine', ['172.16.0.1'], '10.0.0.9'],
])("a node's address is %s", (_, oldAddresses, expected) => {
  const addresses = ['127.0.0.1', '192.168.1.5', '10.0.0.9'].map((address) => ({ address, cidr: `${address}/24` }));
  expect(chooseAddress(addresses, oldAddresses, ['10.0.0.9'])).toBe(expected);
});
