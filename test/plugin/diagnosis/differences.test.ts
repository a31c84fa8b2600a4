/** From real files, in a folder that stands for a node's disk, to doctor's words. The node has no kubeadm to run. */
import { beforeEach, expect, test } from '@jest/globals';
import { existsSync } from 'node:fs';
import { mkdir, readdir, readFile, rename, rm, utimes, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import * as v from 'valibot';
import { stringify } from 'yaml';
import { findComponents } from '../../../agent/control-plane/components.ts';
import { saveKnownGoodConfig } from '../../../agent/control-plane/save-known-good.ts';
import { compareConfiguration } from '../../../agent/control-plane/references/compare-files.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { createLocalEtcdAccessor } from '../../../agent/setups/local-etcd.ts';
import { type ConfigurationReport, configurationReport } from '../../../core/base/protocol/configuration.ts';
import { withDifferences } from '../../../plugin/diagnosis/differences.ts';
import type { Finding } from '../../../plugin/diagnosis/finding.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { controlPlaneOf, type Troubles } from '../repairs/config-repair/control-planes.ts';
import { diagnose } from './checked.ts';
import { certificates, inspected, found } from './inspections.ts';
import {
  manifest,
  backup,
  kubelet,
  unit,
  kubeconfig,
  runtime,
  encryption,
  longAgo,
  pod,
  files,
  outputs,
} from './untouched-node.ts';

const schedulerExits: Troubles = { 'kube-scheduler': { state: 'exiting' } };
const apiServerSays = (error: string): Troubles => ({ 'kube-apiserver': { state: 'exiting', error } });

let disk: string;

async function write(path: string, content: string | Buffer): Promise<void> {
  await mkdir(dirname(join(disk, path)), { recursive: true });
  await writeFile(join(disk, path), content, { mode: 0o600 });
}

async function edit(path: string, from: string | RegExp, to: string): Promise<void> {
  await write(path, (await readFile(join(disk, path), 'utf8')).replace(from, to));
}

async function ageAllFiles(): Promise<void> {
  const time = new Date(longAgo.getTime() + 1_000);
  for (const path of await readdir(disk, { recursive: true })) await utimes(join(disk, path), time, time);
}

const host = (): Parameters<typeof compareConfiguration>[0] => ({
  node: 'cp1',
  root: new HostFilesystem(disk),
  stateDirectory: join(disk, 'state'),
  etcd: createLocalEtcdAccessor({ node: 'cp1', hostRoot: disk, processDirectory: undefined }),
  retiredManifests: () => Promise.resolve([]),
  run: (argv) => Promise.resolve(Object.entries(outputs).find(([words]) => argv.join(' ').includes(words))?.[1] ?? ''),
});

async function collect(): Promise<ConfigurationReport> {
  const report = await compareConfiguration(host());
  expect(JSON.stringify(report)).not.toContain('hunter');
  return v.parse(configurationReport, report);
}

async function doctor(troubles: Troubles = { 'kube-apiserver': { state: 'exiting' } }, other?: ConfigurationReport) {
  const ofNodes = [
    { controlPlane: controlPlaneOf(troubles), configuration: await collect() },
    { controlPlane: controlPlaneOf(), configuration: other },
  ];
  const { findings } = diagnose(inspected([{ answeredAt: new Date().toISOString() }], { ofNodes })).diagnosis;
  const evidence = findings.flatMap(({ evidence, observations = [] }) => [...evidence, ...observations]);
  return {
    lines: evidence.filter((line) => /^[+-] /.test(line)),
    evidence: evidence.join('\n'),
    steps: findings.flatMap(({ commands }) => commands).join('\n'),
  };
}

beforeEach(async () => {
  disk = temporaryFolder();
  for (const [path, content] of Object.entries(files)) await write(path, content);
  await ageAllFiles();
});

test('shows nothing about untouched files, and leaves nothing on the node', async () => {
  expect((await doctor()).evidence).not.toMatch(/differs|changed|missing/);
  expect(await readdir(join(disk, 'run'))).toEqual(['present']);
});

test.each([
  [manifest, 'add --secure-port=6443', /.*--secure-port.*\n/, '', '--secure-port is required'],
  [
    manifest,
    'set command to kube-apiserver',
    '- kube-apiserver',
    '- kube-apiserve',
    'exec: "kube-apiserve": not found',
  ],
  [manifest, 'set env WORD as in the last mirror pod that was ready', 'hunter1', 'hunter2', 'WORD is wrong'],
  [manifest, 'mount the volume certs at /etc/certs', '/etc/certs', '/etc/cert', 'open /etc/certs/ca.crt: no such file'],
  [manifest, 'add --secure-port=6443, and remove --secure-prot', '-port', '-prot', 'unknown flag: --secure-prot'],
  [kubelet, 'set failSwapOn to false', 'failSwapOn: false', '', 'set failSwapOn'],
  [unit, `add --config=${kubelet}`, / --config=\S+/, '', 'pass --config'],
  [
    kubeconfig,
    'set clusters.cluster.server to https://10.0.0.1:6443',
    '6443',
    '6444',
    'dial tcp 10.0.0.1:6444: refused',
  ],
  [kubeconfig, 'set current-context to own', 'current-context: own', '', 'current-context must exist'],
  [runtime, 'set plugins.io.containerd.grpc.v1.cri.sandbox_image to pause:3.2', /sandbox.*/, '', 'needs pause:3.2'],
])('undoes an edit of %s only if the error names it: %s', async (path, step, from, to, error) => {
  await edit(path, from, to);
  await write('/etc/hosts', '127.0.0.1 localhost other');
  const role = { [manifest]: 'kube-apiserver', [kubeconfig]: 'kube-scheduler' }[path] ?? 'kubelet';
  expect((await doctor({ [role]: { state: 'exiting', error } })).steps).toContain(`in ${path}, ${step}\n`);
  const unnamed = await doctor({ [role]: { state: 'exiting', error: 'timed out' } });
  expect(unnamed.steps).not.toContain(`in ${path},`);
  expect(unnamed.evidence).toContain(`${path} changed at`);
  expect((await doctor({})).lines).toEqual([]);
});

test.each([
  ['/etc/certs/lost.crt', ['renew']],
  ['/etc/certs/typo.crt', []],
])('renews the missing %s only if no edit has mistyped its path', async (file, remedies) => {
  await edit(manifest, '--v=1', '--v=1\n        - --etcd-certfile=/etc/certs/typo.crt');
  const problem = { reason: 'host-file-missing', what: 'missing' } as const;
  const node = {
    answeredAt: new Date().toISOString(),
    certificates: certificates({ role: 'apiserver-etcd-client', file, problem }),
  };
  const cluster = inspected([node], { ofNodes: [{ configuration: await collect() }] });
  const finding = diagnose(cluster).diagnosis.findings.find(({ rule }) => rule === 'certificate-missing');
  expect(finding?.remedies?.map(({ kind }) => kind)).toEqual(remedies);
});

test('lists the newest edit first, and undoes only the one that the error names', async () => {
  await edit(manifest, '--v=1', '--v=4\n        - --port=0');
  await utimes(join(disk, manifest), new Date(), new Date(Date.now() - 60_000));
  await utimes(dirname(join(disk, manifest)), new Date(), new Date(Date.now() - 60_000));
  await edit(kubelet, '110', '250');
  const { lines, steps } = await doctor(apiServerSays('unknown flag: --port'));
  expect(lines).toEqual(['+ --port=0', '- maxPods: 110', '+ maxPods: 250', '- --v=1', '+ --v=4']);
  expect(steps).toContain(`in ${manifest}, remove --port\n`);
  expect(steps).not.toMatch(/--v|maxPods/);
});

test('blames an emptied unit, although its component is no longer found', () => {
  const path = '/lib/systemd/system/containerd.service';
  const changedAt = new Date().toISOString();
  const file = { path, components: ['containerd'], comparisons: [], changedAt, problem: 'empty' as const };
  const ofNodes = [
    { controlPlane: controlPlaneOf({ kubelet: { state: 'exiting' } }), configuration: { files: [file] } },
  ];
  const { commands } = found(inspected([{ answeredAt: changedAt }], { ofNodes }), 'component-down');
  expect(commands[0]).toContain(`put ${path} back`);
});

test('names a missing file, and a new drop-in', async () => {
  await write(`${unit}.d/proxy.conf`, '[Service]\nEnvironment=HTTPS_PROXY=http://me:hunter1@proxy');
  expect((await doctor()).evidence).toMatch(/proxy.conf changed at .* sets env HTTPS_PROXY/);
  await rm(join(disk, kubeconfig));
  expect((await doctor(schedulerExits)).evidence).toContain(`${kubeconfig} is missing`);
});

test("shows an old difference only for the component that is down, and doesn't advise undoing it", async () => {
  await edit(kubelet, '110', '250');
  await ageAllFiles();
  expect((await doctor()).lines).toEqual([]);
  const { lines, steps } = await doctor({ kubelet: { state: 'exiting' } });
  expect(lines).toEqual(['- maxPods: 110', '+ maxPods: 250']);
  expect(steps).not.toContain('maxPods');
});

test('shows a few of many differences, starting with the one that the error names', async () => {
  await edit(kubelet, /$/, Array.from({ length: 20 }, (_, at) => `\nsetting${at + 10}: true`).join(''));
  const { lines, steps } = await doctor({ kubelet: { state: 'exiting', error: 'invalid setting27' } });
  expect(lines).toHaveLength(6);
  expect(lines[0]).toBe('+ setting27: true');
  expect(steps).toContain(`in ${kubelet}, remove setting27\n`);
});

test('advises adding the flag that an upgrade has dropped, but no downgrade', async () => {
  await write(backup, stringify(pod).replace('--v=1', encryption).replace('1.34', '1.33'));
  await edit(manifest, '', '');
  const { evidence, steps } = await doctor(apiServerSays('kube-apiserver:v1.34.3 needs --encryption-provider-config'));
  expect(evidence).toContain(`differs from the copy ${backup}`);
  expect(steps).toContain(`add ${encryption}`);
  expect(steps).not.toContain('1.33');
});

test.each([
  ['encryption, or its volume', /--v=1([^]*)\/etc\/certs/, `--v=1\n        - ${encryption}$1/etc`],
  ['a higher quota', '--v=1', '--v=1\n        - --quota-backend-bytes=8000000000'],
  ['a patch release', '1.34.3', '1.34.4'],
  ['an image of unknown version', ':v1.34.3', `@sha256:${'a'.repeat(64)}`],
])('shows, but does not advise undoing, %s', async (_, from, to) => {
  await edit(manifest, from, to);
  const error = '--encryption-provider-config --quota-backend-bytes /etc/certs kube-apiserver:v1.34.3';
  const { lines, steps } = await doctor(apiServerSays(error));
  expect(lines).not.toEqual([]);
  expect(steps).not.toContain(`in ${manifest},`);
});

test('for a finding with its own cause, undoes only an edit that it names, and after the snapshot', async () => {
  await edit(manifest, 'port=6443', 'port=6444');
  const ofNodes = [{ controlPlane: controlPlaneOf(), configuration: await collect() }];
  const cluster = inspected([{ answeredAt: new Date().toISOString() }], { ofNodes });
  const save = { args: ['snapshot', 'save'] };
  const finding: Finding = {
    severity: 'critical',
    rule: 'certificate-names',
    what: '',
    where: [],
    evidence: [],
    commands: [save],
  };
  expect(withDifferences([finding], cluster)[0]?.commands).toEqual([save]);
  expect(withDifferences([{ ...finding, what: 'bad --secure-port' }], cluster)[0]?.commands).toMatchObject([
    save,
    { on: 'cp1' },
  ]);
});

test('gives kubeadm a configuration that it can find only inside its temporary root', async () => {
  await write('/kubeadm.yaml', 'kind: ClusterConfiguration');
  const found: boolean[][] = [];
  const run = (argv: readonly string[]) => {
    const [root = '', file = ''] = ['--rootfs', '--config'].map((flag) => argv[argv.indexOf(flag) + 1]);
    if (argv.includes('init')) found.push([root, '/'].map((folder) => existsSync(join(disk, folder, file))));
    return Promise.resolve('');
  };
  await compareConfiguration({ ...host(), run });
  expect(found).toEqual([
    [true, false],
    [true, false],
  ]);
});

test('looks for kubeadm beside the kubelet, as on minikube', async () => {
  await edit(unit, '=kubelet', '=/var/lib/minikube/binaries/v1.34.0/kubelet');
  const commands: string[] = [];
  await compareConfiguration({ ...host(), run: (argv) => Promise.resolve(String(commands.push(argv.join(' ')))) });
  expect(commands.join()).toContain(':/var/lib/minikube/binaries/v1.34.0 kubeadm init');
});

test('compares with another node, allowing for its address', async () => {
  const other = JSON.stringify(await collect()).replaceAll('10.0.0.1', '10.0.0.2');
  await rm(join(disk, 'var/lib/etcd'), { recursive: true });
  await edit(manifest, '--v=1', '--v=x');
  const { evidence, lines } = await doctor(undefined, v.parse(configurationReport, JSON.parse(other)));
  expect(evidence).toContain('differs from the same file on cp2');
  expect(lines).toEqual(['- --v=1', '+ --v=x']);
});

test('compares with the version before an edit, even if the edited component has been seen working', async () => {
  const remember = async () => {
    for (const component of await findComponents(host())) {
      await saveKnownGoodConfig(component, Date.now() + 1_000, host());
    }
  };
  await remember();
  await edit(unit, '$MORE', '--node-ip=10.0.0.9 $MORE');
  // File times are too coarse to order the edit and the next look.
  await utimes(join(disk, unit), new Date(), new Date(Date.now() - 1_000));
  await remember();
  expect((await doctor()).evidence).toContain('differs from the version that last worked:\n+ --node-ip=10.0.0.9');
});

test("compares with a package manager's leftover", async () => {
  await write(`${runtime}.dpkg-old`, `${files[runtime]}\nsystemd_cgroup = true`);
  await edit(runtime, '', '');
  expect((await doctor()).evidence).toMatch(/copy \S+dpkg-old:\n- \S+systemd_cgroup: true/);
});

test('offers the general steps as the alternative to undoing an edit, with one restart', async () => {
  await edit(kubelet, '110', 'x');
  const runsAs = { by: 'systemd', unit: 'kubelet.service' } as const;
  const { steps } = await doctor({ kubelet: { state: 'exiting', error: 'invalid value for maxPods', runsAs } });
  expect(steps).toMatch(
    /^unless .* maxPods to 110\notherwise, .* fix the cause.*\n.*reset-failed kubelet; .*restart kubelet\n.*doctor --fix$/m,
  );
});

test("does not repeat a finding's own step", async () => {
  await edit(manifest, 'port=6443', 'port=6444');
  const ofNodes = [{ controlPlane: controlPlaneOf(), configuration: await collect() }];
  const cluster = inspected([{ answeredAt: new Date().toISOString() }], { ofNodes });
  const commands = [{ subject: '--secure-port', note: 'use the usual port' }];
  const finding: Finding = {
    severity: 'critical',
    rule: 'api-server-not-ready',
    what: 'bad --secure-port',
    where: [],
    evidence: [],
    commands,
  };
  expect(withDifferences([finding], cluster)[0]?.commands).toEqual(commands);
});

test("says how to get kubeadm's configuration while the API server is down", async () => {
  const faults = [{ kind: 'manifest-missing', file: manifest } as const];
  const { steps } = await doctor({ 'kube-apiserver': { state: 'stopped', faults } });
  expect(steps).toMatch(/snapshot get \/var\/lib\/etcd .* > (\S+)\n.*"10.0.0.1".* >> \1\n.* apiserver --config \1\n/);
});

test("says where a kubeconfig's CA comes from, and restarts only after the edit", async () => {
  await write('/etc/kubernetes/pki/ca.crt', 'the CA');
  await ageAllFiles();
  await edit(kubeconfig, 'server:', 'certificate-authority-data: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0t\n      server:');
  const { steps } = await doctor({ 'kube-scheduler': { state: 'exiting', error: 'bad certificate-authority-data' } });
  expect(steps).toMatch(/base64 -w0 .*\nkubectl etcd config repair/);
});

test("does not blame another component's flag of the same name", async () => {
  await edit(manifest, '--v=1', '--v=1\n        - --audit-log-path=/audit.log');
  const { steps } = await doctor({ 'kube-scheduler': { state: 'exiting', error: 'unknown flag: --audit-log-path' } });
  expect(steps).not.toContain(manifest);
});

test('does not mistake a move for an edit, even without a reference', async () => {
  await rm(join(disk, 'var/lib/etcd'), { recursive: true });
  await rename(join(disk, manifest), join(disk, 'held'));
  await rename(join(disk, 'held'), join(disk, manifest));
  expect((await doctor({ 'kube-apiserver': { state: 'exiting', error: 'dial 10.0.0.1' } })).evidence).not.toContain(
    manifest,
  );
});

test("does not suspect an operation's edit, but still sees a later one in the same file", async () => {
  const move = (_: string, text: string) => text.replaceAll('10.0.0.1', '10.0.0.9');
  const compare = async () => {
    const editsSince = () => Promise.resolve(move);
    const stepTimes = () => Promise.resolve([{ fromMs: Date.now() - 60_000, toMs: Date.now() + 60_000 }]);
    const file = (await compareConfiguration({ ...host(), editsSince, stepTimes })).files.find(
      ({ path }) => path === manifest,
    );
    return [
      file?.changedAt !== undefined,
      file?.comparisons.flatMap(({ differences }) => differences.map(({ name }) => name)),
    ];
  };
  await write(manifest, move(manifest, files[manifest]));
  expect(await compare()).toEqual([false, []]);
  await edit(manifest, '--v=1', '--v=x');
  expect(await compare()).toEqual([true, ['--v']]);
});

test('does not report a file that an operation wrote last, even if it differs from an old copy', async () => {
  await write(backup, files[manifest].replace('--v=1', '--v=0'));
  await ageAllFiles();
  await edit(manifest, '', '');
  const changedAt = async (toMs: number) => {
    const stepTimes = () => Promise.resolve([{ fromMs: toMs - 60_000, toMs, files: ['/held/kube-apiserver.yaml'] }]);
    const report = await compareConfiguration({ ...host(), stepTimes });
    return report.files.find(({ path }) => path === manifest)?.changedAt;
  };
  expect(await changedAt(Date.now() + 1_000)).toBeUndefined();
  expect(await changedAt(Date.now() - 5_000)).toBeDefined();
});

test('advises correcting a mistyped key path before restoring the file', async () => {
  const [right, wrong] = ['/pki/sa.key', '/pki/sa.kex'];
  const withKey = (path: string) => files[manifest].replace('--v=1', `--service-account-signing-key-file=${path}`);
  await rm(join(disk, 'var/lib/etcd'), { recursive: true });
  await write(backup, withKey(right));
  await write(manifest, withKey(wrong));
  const sharedKeys = [
    { role: 'service-account' as const, certFile: '/pki/sa.pub', keyFile: wrong, missing: [wrong], publicKeys: [] },
  ];
  const ofNodes = [{ controlPlane: controlPlaneOf(), configuration: await collect() }];
  const cluster = inspected([{ answeredAt: new Date().toISOString(), sharedKeys }], { ofNodes });
  expect(found(cluster, 'shared-keys-lost').commands[0]).toContain(
    `set --service-account-signing-key-file to ${right}`,
  );
});

test('leaves the choice of data to the finding about an unmounted data directory', async () => {
  await edit(manifest, '/etc/certs', '/var/lib/restored');
  const report = await collect();
  const configuration = { ...report, files: report.files.map((file) => ({ ...file, components: ['etcd'] })) };
  const controlPlane = controlPlaneOf({ etcd: { faults: [{ kind: 'data-not-mounted', folder: '/var/lib/etcd' }] } });
  const cluster = inspected([{ answeredAt: new Date().toISOString() }], { ofNodes: [{ controlPlane, configuration }] });
  const { observations, advice } = found(cluster, 'component-down');
  expect(observations?.join()).toContain('/var/lib/restored');
  expect(advice.map(({ intent }) => intent)).not.toContain('undo-edit');
});

test('blames no setting of a kubelet that was switched off after the manifests were moved', async () => {
  await rm(join(disk, '/var/lib/etcd'), { recursive: true });
  await write(kubelet, 'staticPodPath: /etc/kubernetes/manifests');
  const faults = [{ kind: 'manifest-missing', file: manifest } as const];
  const { steps } = await doctor({ kubelet: { state: 'stopped' }, 'kube-apiserver': { state: 'stopped', faults } });
  expect(steps).toMatch(/^kubectl etcd config repair cp1 kubelet$/m);
  expect(steps).not.toContain(kubelet);
});
