/** Compares doctor's idea of the manifest that kubeadm would write with what the real kubeadm writes. */
import { expect, jest } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import { mkdir, mkdtempDisposable, readFile, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { parse, stringify } from 'yaml';
import { readKubeadmConfig } from '../../agent/control-plane/kubeadm-config.ts';
import { HostFilesystem } from '../../agent/host/fs/root.ts';
import { withExtraArgs } from '../../agent/operation/steps/record-settings.ts';
import { diagnose } from '../../plugin/diagnosis/diagnose.ts';
import { kubernetesBinaries, minorOf } from '../lab/kubernetes-build.ts';
import { details, inspected } from '../plugin/diagnosis/inspections.ts';
import { testAll } from '../support/local/tier.ts';

jest.setTimeout(300_000);

interface Manifest {
  readonly dataDir: string;
  readonly values: Record<string, string>;
}

async function createNode() {
  const binaries = await kubernetesBinaries();
  const minor = minorOf(binaries);
  const olderVersion = minor >= 22 ? 'v1beta3' : 'v1beta2';
  const apiVersion = `kubeadm.k8s.io/${minor >= 31 ? 'v1beta4' : olderVersion}`;
  const root = await mkdtempDisposable('/tmp/kubeadm-');
  const write = async (path: string, text: string) => {
    await mkdir(dirname(join(root.path, path)), { recursive: true });
    await writeFile(join(root.path, path), text);
  };
  const configurationWith = (local: object = {}) =>
    stringify({ apiVersion, kind: 'ClusterConfiguration', kubernetesVersion: `v1.${minor}.0`, etcd: { local } });

  const runKubeadm = async (configuration: string, patchFolder?: string): Promise<Manifest> => {
    const init = { apiVersion, kind: 'InitConfiguration', localAPIEndpoint: { advertiseAddress: '10.0.0.1' } };
    const patches = patchFolder !== undefined && minor >= 22 ? { directory: patchFolder } : undefined;
    await write('init.yaml', `${configuration}---\n${stringify({ ...init, patches })}`);
    const patchFlags = patchFolder !== undefined && minor < 22 ? [`--experimental-patches=${patchFolder}`] : [];
    const args = ['init', 'phase', 'etcd', 'local', '--config=/init.yaml', `--rootfs=${root.path}`, ...patchFlags];
    const kubeadm = join(binaries.nodeLayer, 'usr/local/bin/kubeadm');
    // Give kubeadm its own PID namespace. Otherwise, agents in other tests would see it and refuse to act.
    execFileSync('unshare', ['--pid', '--fork', kubeadm, ...args], { stdio: 'pipe' });
    const { spec } = parse(await readFile(join(root.path, 'etc/kubernetes/manifests/etcd.yaml'), 'utf8')) as {
      spec: { containers: [{ command: string[] }]; volumes: { name: string; hostPath: { path: string } }[] };
    };
    return {
      dataDir: spec.volumes.find(({ name }) => name === 'etcd-data')?.hostPath.path ?? '',
      values: Object.fromEntries(
        spec.containers[0].command.map((word) => /^--(.*?)=(.*)/.exec(word)?.slice(1) ?? ['', '']),
      ) as Manifest['values'],
    };
  };

  /** The findings for a cluster in which only the first node has this manifest. */
  const findingsFor = async ({ dataDir, values }: Manifest, ClusterConfiguration: string) => {
    const api = { get: () => Promise.resolve({ data: { ClusterConfiguration } }) };
    const kubernetes = { writes: [], leaders: [], ...(await readKubeadmConfig(api, new HostFilesystem(root.path))) };
    expect(kubernetes.kubeadmEtcd).toBeDefined();
    const { etcd } = details(0);
    const node = { etcd: etcd && { ...etcd, dataDir }, settings: { values, fixed: {} } };
    const { findings } = diagnose(inspected([node], { ofNodes: [{ kubernetes }] })).diagnosis;
    return findings.filter(({ rule }) => rule.startsWith('kubeadm-'));
  };
  return { ...root, write, configurationWith, runKubeadm, findingsFor };
}

const quota = { 'quota-backend-bytes': '4294967296' };

testAll('a manifest that kubeadm has written is not reported, with or without extra flags and patches', async () => {
  await using node = await createNode();
  const usual = node.configurationWith();
  for (const configuration of [usual, withExtraArgs(node.configurationWith({ dataDir: '/data/etcd' }), quota)]) {
    expect(await node.findingsFor(await node.runKubeadm(configuration), configuration)).toEqual([]);
  }
  const patch = [
    { op: 'add', path: '/spec/containers/0/command/-', value: '--quota-backend-bytes=4294967296' },
    { op: 'replace', path: '/spec/volumes/1/hostPath/path', value: '/data/etcd' },
  ];
  await node.write('srv/patches/etcd0+json.json', JSON.stringify(patch));
  const patched = await node.runKubeadm(usual, '/srv/patches');
  expect(await node.findingsFor(patched, usual)).toHaveLength(2);
  await node.write('etc/kubernetes/kubeadm-config.yaml', stringify({ patches: { directory: '/srv/patches' } }));
  expect(await node.findingsFor(patched, usual)).toEqual([]);
});

testAll("after the advised steps, kubeadm keeps etcd's data directory and quota", async () => {
  await using node = await createNode();
  const usual = node.configurationWith();
  const edited = { dataDir: '/data/etcd', values: { ...(await node.runKubeadm(usual)).values, ...quota } };
  const [dataDirFinding, settingsFinding] = await node.findingsFor(edited, usual);
  expect(settingsFinding?.commands[0]).toContain('config set quota-backend-bytes=4294967296');
  const recorded = withExtraArgs(usual, quota);
  const patchCommand = dataDirFinding?.advice[0]?.run ?? '';
  execFileSync('sh', ['-c', patchCommand.replaceAll('/etc/kubernetes', `${node.path}/etc/kubernetes`)]);
  expect(await node.runKubeadm(recorded, '/etc/kubernetes/patches')).toEqual(edited);
  expect(await node.findingsFor(edited, recorded)).toEqual([]);
});
