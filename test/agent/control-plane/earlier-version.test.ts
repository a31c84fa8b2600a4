/** Remembers, compares and puts back real files in a folder that stands for a node's disk. */
import { beforeEach, expect, test } from '@jest/globals';
import { chmod, mkdir, readdir, readFile, rename, rm, stat, utimes, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { findComponents } from '../../../agent/control-plane/components.ts';
import { findLastWorkingConfig } from '../../../agent/control-plane/earlier-version.ts';
import { saveKnownGoodConfig } from '../../../agent/control-plane/save-known-good.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { revertFilesStep } from '../../../agent/operation/steps/put-back-files.ts';
import { createLocalEtcdAccessor } from '../../../agent/setups/local-etcd.ts';
import type { StepOfKind } from '../../../core/cluster/operation/steps.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const file = '/etc/kubernetes/manifests/kube-apiserver.yaml';
const moved = '/etc/kubernetes/kube-apiserver.yaml';
const key = '/etc/kubernetes/pki/apiserver.key';
const encryption = '/etc/kubernetes/pki/encryption.yaml';
const manifest = (flag = '--v=1', version = 'v1.34.3', name = 'kube-apiserver') => `kind: Pod
metadata: {name: ${name}}
spec:
  volumes: [{name: pki, hostPath: {path: /etc/kubernetes/pki}}]
  containers:
  - name: ${name}
    image: ${name}:${version}
    volumeMounts: [{name: pki, mountPath: /etc/kubernetes/pki}]
    command:
    - ${name}
    - --tls-private-key-file=${key}
    - --encryption-provider-config=${encryption}
    - ${flag}
`;

let disk: string;
const at = (path: string) => join(disk, path);
const read = (path: string) => readFile(at(path), 'utf8');
const host = () => ({
  node: 'cp1',
  root: new HostFilesystem(disk),
  stateDirectory: at('state'),
  etcd: createLocalEtcdAccessor({ node: 'cp1', hostRoot: disk, processDirectory: undefined }),
  run: () => Promise.reject(new Error('a static pod needs no command')),
});

async function write(path: string, text: string): Promise<void> {
  await mkdir(dirname(at(path)), { recursive: true });
  await writeFile(at(path), text, { mode: 0o600 });
}

async function apiServer() {
  const found = (await findComponents(host())).find(({ role }) => role === 'kube-apiserver');
  if (found === undefined) throw new Error('no API server');
  return found;
}

const remember = async (startedMs = Date.now() + 1_000) => saveKnownGoodConfig(await apiServer(), startedMs, host());

async function earlier(error = 'unknown flag: --mistake') {
  const found = await apiServer();
  return await findLastWorkingConfig(
    { ...found, state: 'exiting', error, faults: found.fault ? [found.fault] : [] },
    host(),
  );
}

async function plannedStep(): Promise<StepOfKind<'put-back-files'>> {
  const files = ((await earlier())?.changes ?? []).map(({ path, now, before }) => ({
    path,
    aside: '/kept',
    sha256: now?.sha256,
    before,
  }));
  return { kind: 'put-back-files', component: 'kube-apiserver', files, reloadsUnits: false };
}

beforeEach(async () => {
  disk = temporaryFolder();
  await Promise.all([
    write(file, manifest()),
    write(key, 'hunter1'),
    write(encryption, 'kind: EncryptionConfiguration'),
  ]);
  await utimes(at(file), 1, 1);
});

test('puts the working version back, keeps the edit, and can repeat and undo that', async () => {
  await remember();
  await write(file, manifest('--mistake'));
  expect(await earlier()).toMatchObject({ barriers: [], changes: [{ lines: ['- --v=1', '+ --mistake'] }] });
  const step = await plannedStep();
  await revertFilesStep.apply(step, host());
  await revertFilesStep.apply(step, host());
  expect([await read(file), await read('/kept')]).toEqual([manifest(), manifest('--mistake')]);
  await revertFilesStep.undo(step, host());
  await revertFilesStep.undo(step, host());
  expect(await read(file)).toBe(manifest('--mistake'));
});

test.each([
  ['the saved version', remember],
  ['a backup', () => write('/root/kube-apiserver.yaml.bak', manifest())],
])('undoes only the flag that the error names, and keeps harmless edits since %s', async (_, save) => {
  await save();
  const harmless = manifest('--v=4').replace('spec:', 'spec:\n  priority: 1');
  await write(file, `${harmless}    - --mistake=1\n`);
  expect(await earlier()).toMatchObject({ isBlamed: true, barriers: [], changes: [{ lines: ['+ --mistake=1'] }] });
  await revertFilesStep.apply(await plannedStep(), host());
  expect(await read(file)).toBe(harmless);
});

test('neither the step nor its undo overwrites an edit made after planning', async () => {
  await remember();
  await rm(at(file));
  const step = await plannedStep();
  await write(file, 'newer');
  await expect(revertFilesStep.apply(step, host())).rejects.toMatchObject({ reason: 'cluster-changed' });
  await revertFilesStep.undo(step, host());
  expect(await read(file)).toBe('newer');
});

test('puts nothing back if etcd would start on a folder that has lost its data', async () => {
  await rename(at(file), at(moved));
  const step = { ...(await plannedStep()), startsEtcdOn: '/var/lib/etcd' };
  await expect(revertFilesStep.apply(step, host())).rejects.toThrow('etcd must not start');
  await expect(read(file)).rejects.toThrow('ENOENT');
});

test('refuses a copy that was edited after planning', async () => {
  await rename(at(file), at(moved));
  const step = await plannedStep();
  await write(moved, manifest('--other'));
  await expect(revertFilesStep.apply(step, host())).rejects.toMatchObject({ reason: 'cluster-changed' });
});

test('does not remember an edit that the running program has never read', async () => {
  await remember();
  await write(file, manifest('--mistake'));
  await remember(Date.now() - 60_000);
  expect((await earlier())?.changes[0]?.lines).toContain('- --v=1');
});

test('brings back the newest key, even if it was renewed without a restart', async () => {
  await remember();
  await write(key, 'hunter2');
  await remember(Date.now() - 60_000);
  await rm(at(key));
  await revertFilesStep.apply(await plannedStep(), host());
  expect([await read(key), (await stat(at(key))).mode & 0o777]).toEqual(['hunter2', 0o600]);
});

test.each([
  [key, 'credentials'],
  [encryption, 'encryption'],
])('a changed %s bars going back, and is not shown', async (path, barrier) => {
  await remember();
  await Promise.all([write(path, 'name: hunter2'), write(file, manifest('--mistake'))]);
  const found = await earlier('private key does not match');
  expect(found?.barriers).toEqual([barrier]);
  expect(JSON.stringify(found)).not.toContain('hunter');
});

test('notices an upgrade in a manifest that was moved away', async () => {
  await remember();
  await rm(at(file));
  await write(moved, manifest('--v=1', 'v1.35.0'));
  expect(await earlier()).toMatchObject({ movedTo: moved, barriers: ['version'] });
});

test('keeps three versions, which only their owner can read', async () => {
  for (const level of [1, 2, 3, 4, 5]) {
    await write(file, manifest(`--v=${level}`));
    await remember();
  }
  const folder = at('state/working/kube-apiserver');
  const modes = await Promise.all(
    (await readdir(folder)).map(async (name) => (await stat(join(folder, name))).mode & 0o777),
  );
  // Three manifests, the key, the encryption configuration and the index.
  expect(modes).toEqual(Array(6).fill(0o600));
});

test('without a memory, trusts a moved manifest unless the cluster was upgraded since', async () => {
  await rename(at(file), at(moved));
  expect((await earlier())?.barriers).toEqual([]);
  await write('/etc/kubernetes/manifests/kube-scheduler.yaml', manifest('--v=1', 'v1.35.0', 'kube-scheduler'));
  expect((await earlier())?.barriers).toEqual(['unproven']);
});

test.each([moved, '/etc/kubernetes/tmp/kubeadm-backup-manifests-1/kube-apiserver.yaml'])(
  'does not trust the backup %s in place of a deleted manifest',
  async (backup) => {
    await write(backup, manifest());
    await rm(at(file));
    expect(await earlier()).toMatchObject({ movedTo: backup, barriers: ['unproven'] });
  },
);

test('uses a backup only if the error points at the difference, and nobody else could write it', async () => {
  await Promise.all([write('/tmp/kube-apiserver.yaml', manifest()), write(file, manifest('--mistake'))]);
  expect((await earlier())?.barriers).toEqual([]);
  expect(await earlier('out of memory')).toBeUndefined();
  await chmod(at('/tmp/kube-apiserver.yaml'), 0o666);
  expect(await earlier()).toBeUndefined();
});

test('does not offer a backup of an older version for an image that is missing', async () => {
  await write(moved, manifest('--v=1', 'v1.33.0'));
  expect(await earlier('cannot pull kube-apiserver:v1.34.3')).toBeUndefined();
});

test('does not assume that a lost manifest was still the remembered one', async () => {
  await remember();
  await rm(at(file));
  expect((await earlier())?.barriers).toEqual(['unproven']);
});

test('does not go back to a backup that also lacks other settings', async () => {
  await Promise.all([write(moved, manifest()), write(file, manifest('--anonymous-auth=false\n\t- --mistake'))]);
  expect((await earlier())?.barriers).toEqual(['unproven']);
});

test('undoes a rejected flag, and leaves a key that was renewed meanwhile', async () => {
  await remember();
  await Promise.all([write(key, 'hunter2'), write(file, manifest('--mistake'))]);
  expect(await earlier()).toMatchObject({ barriers: [], changes: [{ path: file }] });
});

test('keeps what our own operations have edited since the manifest last worked', async () => {
  await remember();
  await write(file, manifest('--v=2\n    - --mistake'));
  const editsSince = () => Promise.resolve((_: string, text: string) => text.replace('--v=1', '--v=2'));
  const broken = { ...(await apiServer()), state: 'exiting', faults: [] } as const;
  const [change] = (await findLastWorkingConfig(broken, { ...host(), editsSince }))?.changes ?? [];
  expect(change?.lines).toEqual(['+ --mistake']);
  expect(await readFile(change?.before?.keptAt ?? '', 'utf8')).toBe(manifest('--v=2'));
});

const tokens = '/etc/kubernetes/pki/tokens.csv';
const tokenFlag = `--token-auth-file=${tokens}`;
test.each<[what: string, flagBefore: string, flagNow: string, content: string | undefined, barriers: string[]]>([
  ['a token file deleted with its flag', tokenFlag, '--mistake', undefined, ['credentials']],
  ['a deleted token file', tokenFlag, tokenFlag, undefined, ['credentials']],
  ['an emptied token file', tokenFlag, tokenFlag, '', ['credentials']],
  ['a removed token flag', tokenFlag, '--mistake', 'leaked', ['credentials']],
  ['a removed signing key', '--service-account-key-file=/old.pub', '--mistake', 'leaked', ['credentials']],
  ['a mistyped token flag', tokenFlag, `--token-auht-file=${tokens}`, 'leaked', []],
])('tells withdrawn credentials from a mistake: %s', async (_, flagBefore, flagNow, content, barriers) => {
  await Promise.all([write(tokens, 'leaked'), write(file, manifest(flagBefore))]);
  await remember();
  await Promise.all([content === undefined ? rm(at(tokens)) : write(tokens, content), write(file, manifest(flagNow))]);
  expect((await earlier())?.barriers).toEqual(barriers);
});

test.each([
  ['a few minutes', 2, ['- --v=1', '+ --v=9']],
  ['a day', 24 * 60, undefined],
])('a restart loop is blamed on a saved edit only if it is new: it has worked for %s', async (_, minutes, lines) => {
  await write(file, manifest());
  await remember();
  const then = new Date(Date.now() - minutes * 60_000);
  await utimes(at('state/working/kube-apiserver/versions.json'), then, then);
  await write(file, manifest('--v=9'));
  await remember();
  const restartLoop = { restarts: 2, endedBy: 'memory', livedMs: 60_000 } as const;
  const found = await findLastWorkingConfig(
    { ...(await apiServer()), state: 'working', faults: [], restartLoop },
    host(),
  );
  expect(found?.changes[0]?.lines).toEqual(lines);
});

test('a restart loop never brings back an edit that was undone', async () => {
  for (const text of [manifest(), manifest('--v=9'), manifest()]) {
    await write(file, text);
    await remember();
  }
  const restartLoop = { restarts: 2, endedBy: 'memory', livedMs: 60_000 } as const;
  const looping = { ...(await apiServer()), state: 'working', faults: [], restartLoop } as const;
  expect(await findLastWorkingConfig(looping, host())).toBeUndefined();
});
