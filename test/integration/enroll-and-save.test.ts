import { copyFileSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { emptyRegistry, upsertNodeRecord } from '../../core/cluster/access/register.ts';
import type { AccessRole } from '../../core/cluster/access/roles.ts';
import { accessApi } from '../../core/api/routes/access.ts';
import { checkSignature, signManifest } from '../../core/backups/seal/sign.ts';
import { loadSigningCredentials } from '../../plugin/backups/save/upload-to-store.ts';
import { connectByAccessFile, type NetworkAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { askAnyAgent } from '../../plugin/connect/agent/ask-agents.ts';
import type { CommandContext } from '../../plugin/connect/context.ts';
import { assertNoOtherInstallation } from '../../plugin/deliver/deploy-agents.ts';
import { enrollNodesAndSaveAccessFile, chooseAccessFilePath } from '../../plugin/deliver/enroll/enroll-and-save.ts';
import { issueAccessFile, termsOf } from '../../plugin/deliver/enroll/issue-access.ts';
import { findOldNodesThatAnswer } from '../../plugin/repairs/rebuild/prepare-rebuild.ts';
import { LoneAgent } from '../support/local/lone-agent.ts';
import { manifestOf } from '../plugin/repairs/restore/facts.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';

/** These tests repeatedly run the part of install that comes after the agents have started, against a real agent. */
let agent: LoneAgent;
const directory = temporaryFolder();
beforeAll(async () => {
  agent = await LoneAgent.start();
}, 30_000);
afterAll(() => agent[Symbol.asyncDispose]());

const apiServer = { url: 'https://10.0.0.11:6443', caFingerprint: 'a'.repeat(64) };
const reachOf = (uid: string) => ({ ...agent.connection, cluster: { name: 'prod', uid } });
const run = (uid = 'uid-1', clusterName = 'prod', coversAllNodes = true) =>
  enrollNodesAndSaveAccessFile({
    connection: reachOf(uid),
    clusterName,
    apiServer,
    lifeSeconds: 3_600,
    signal: AbortSignal.timeout(10_000),
    directory,
    coversAllNodes,
  });
const read = (path: string) => JSON.parse(readFileSync(path, 'utf8')) as NetworkAccessFile;

test('the first run enrols the node and writes a working access file', async () => {
  const { enrolledNodes, failures, file, wasWritten } = await run();
  expect({ enrolled: enrolledNodes, written: wasWritten, failures: [...failures] }).toEqual({
    enrolled: ['cp1'],
    written: true,
    failures: [],
  });
  expect(file.path).toBe(join(directory, 'prod.json'));
  expect(statSync(file.path).mode & 0o777).toBe(0o600);
  expect(read(file.path).cluster).toEqual({ name: 'prod', uid: 'uid-1', apiServers: [apiServer] });
  const straight = await connectByAccessFile(file.path, AbortSignal.timeout(5_000));
  expect(straight.nodes.map(({ name }) => name)).toEqual(['cp1']);
});

test('signs manifests through an agent when there is no access file', async () => {
  const signal = AbortSignal.timeout(10_000);
  const context = { environment: {}, signal } as unknown as CommandContext;
  const nowhere = { kubeconfig: join(directory, 'none') };
  const signer = await loadSigningCredentials({
    flags: nowhere,
    context,
    open: () => Promise.resolve(agent.connection),
  });
  if (signer === undefined) throw new Error('nobody signs');
  const { authority } = await askAnyAgent(agent.connection, accessApi.state.request(), signal);
  const signed = signManifest(manifestOf({ name: 'prod' }), signer);
  expect(checkSignature(signed, [authority?.certificate ?? ''])).toMatchObject({ by: 'root@cp1' });
  const silent = { flags: nowhere, context, open: () => Promise.reject(new Error('no cluster')) };
  expect(await loadSigningCredentials(silent)).toBeUndefined();
});

test('a second install changes nothing', async () => {
  const before = read(join(directory, 'prod.json'));
  expect(await run()).toMatchObject({ enrolledNodes: ['cp1'], wasWritten: false });
  expect(read(join(directory, 'prod.json'))).toEqual(before);
});

test('refuses an SSH install that lists only new nodes if the cluster already has agents, and suggests the right command', async () => {
  const refuse = (caFingerprint: string) =>
    assertNoOtherInstallation(
      { machines: ['root@cp2'], apiServer: { url: 'https://127.0.0.1:6443', caFingerprint } },
      AbortSignal.timeout(10_000),
      directory,
    );
  await expect(refuse(apiServer.caFingerprint)).rejects.toMatchObject({
    reason: 'other-agents',
    exit: 5,
    next: expect.stringMatching(/install --ssh root@\S+,root@cp2$/) as unknown,
  });
  await expect(refuse('b'.repeat(64))).resolves.toBeUndefined();
});

test("a rebuild notices the cluster's agents that still answer, unless they are on its own machines", async () => {
  const folder = join(directory, 'behind-nat');
  const natAddress = '127.0.2.15';
  const access = read(join(directory, 'prod.json'));
  const nodes = access.nodes.map((node) => ({ ...node, addresses: [...node.addresses, natAddress] }));
  mkdirSync(folder, { mode: 0o700 });
  writeFileSync(join(folder, 'prod.json'), JSON.stringify({ ...access, nodes }), { mode: 0o600 });
  const find = (clusterUid: string, address: string) => {
    const machines = [{ address, addresses: [address, natAddress] }];
    return findOldNodesThatAnswer({ clusterUid, machines }, AbortSignal.timeout(10_000), folder);
  };
  expect(await find('uid-1', '10.0.0.21')).toEqual(['cp1']);
  expect(await find('uid-1', nodes[0]?.addresses[0] ?? '')).toEqual([]);
  expect(await find('uid-2', '10.0.0.21')).toEqual([]);
});

test('an SSH install on some nodes keeps the others enrolled', async () => {
  const body = upsertNodeRecord(emptyRegistry, { name: 'cp2', addresses: ['127.0.0.1'], port: 1, removed: false });
  const request = accessApi.mergeRegister.request({ body });
  await askAnyAgent(agent.connection, request, AbortSignal.timeout(5_000));
  expect((await run('uid-1', 'prod', false)).enrolledNodes).toEqual(['cp1', 'cp2']);
  expect((await run()).enrolledNodes).toEqual(['cp1']);
});

test("updates the access file after the agents' port and the API server's address change", async () => {
  const path = join(directory, 'prod.json');
  const before = read(path);
  const outer = { url: 'https://api.example:6443' };
  const nodes = before.nodes.map((node) => ({ ...node, port: 1 }));
  writeFileSync(path, JSON.stringify({ ...before, nodes, cluster: { ...before.cluster, apiServers: [outer] } }));
  expect(await run()).toMatchObject({ wasWritten: false, file: { path } });
  expect(statSync(path).mode & 0o777).toBe(0o600);
  expect(read(path)).toEqual({ ...before, cluster: { ...before.cluster, apiServers: [outer, apiServer] } });
});

test('renaming the cluster updates the access file of whoever ran install, and other access files get the new name from the agents', async () => {
  const path = join(directory, 'prod.json');
  const older = join(directory, 'of-a-colleague');
  copyFileSync(path, older);
  await run('uid-1', 'prod-eu1');
  expect(read(path).cluster.name).toBe('prod-eu1');
  expect((await connectByAccessFile(older, AbortSignal.timeout(5_000))).cluster.name).toBe('prod-eu1');
  await run();
  expect(read(path).cluster.name).toBe('prod');
});

test('replaces an access file that is two thirds through its lifetime', async () => {
  const path = join(directory, 'prod.json');
  const before = read(path);
  writeFileSync(path, JSON.stringify({ ...before, issuedAt: new Date(Date.now() - 3 * 3_600_000).toISOString() }));
  expect(await run()).toMatchObject({ wasWritten: true, file: { path } });
  expect(read(path).certificate).not.toBe(before.certificate);
});

test('a renewal keeps the owner and the lifetime, and never replaces a file with a limited role', async () => {
  const common = { connection: reachOf('uid-1'), apiServer, signal: AbortSignal.timeout(10_000) };
  const renewAfter = async (role: AccessRole) => {
    const folder = temporaryFolder();
    const { access } = await issueAccessFile({ ...common, holder: 'on-call', role, lifeSeconds: 600 });
    const expired = { ...access, issuedAt: '2026-01-01T00:00:00.000Z', expiresAt: '2026-01-02T00:00:00.000Z' };
    writeFileSync(join(folder, 'prod.json'), JSON.stringify(expired), { mode: 0o600 });
    const { file } = await enrollNodesAndSaveAccessFile({ ...common, clusterName: 'prod', directory: folder });
    return { name: basename(file.path), first: termsOf(read(join(folder, 'prod.json'))) };
  };
  const terms = { holder: 'on-call', lifeSeconds: 86_400 };
  expect(await renewAfter('admin')).toEqual({ name: 'prod.json', first: { ...terms, role: 'admin' } });
  expect(await renewAfter('backup')).toEqual({ name: 'prod-uid-1.json', first: { ...terms, role: 'backup' } });
});

test('replaces a revoked access file', async () => {
  const path = join(directory, 'prod.json');
  const { holder } = read(path);
  await askAnyAgent(agent.connection, accessApi.revoke.request({ body: { name: holder } }), AbortSignal.timeout(5_000));
  expect(await run()).toMatchObject({ wasWritten: true, file: { path } });
});

test("does not overwrite another cluster's file of the same name", async () => {
  const path = join(directory, 'prod.json');
  const other = read(path);
  const foreign = { ...other, authority: other.certificate, cluster: { ...other.cluster, uid: 'uid-of-another' } };
  writeFileSync(path, JSON.stringify(foreign));
  expect(await run()).toMatchObject({ wasWritten: true, file: { path: join(directory, 'prod-uid-1.json') } });
  expect(read(path)).toEqual(foreign);
});

test('gives each cluster of the same name its own file, even if their UIDs are unknown', () => {
  const path = join(directory, 'prod.json');
  const withCa = (authority: string) => ({ ...read(path), authority, cluster: { name: 'prod', apiServers: [] } });
  const paths = ['first', 'second', 'third'].map((ca) =>
    chooseAccessFilePath(withCa(ca), [{ path, access: withCa('first') }], directory),
  );
  expect(paths[0]).toBe(path);
  expect(new Set(paths).size).toBe(3);
});

test('does not overwrite files that it cannot parse', async () => {
  const paths = ['prod.json', 'prod-uid-1.json'].map((name) => join(directory, name));
  for (const path of paths) writeFileSync(path, '{ "a typo"');
  expect(await run()).toMatchObject({ wasWritten: true, file: { path: join(directory, 'prod-uid-1-2.json') } });
  for (const path of paths) expect(readFileSync(path, 'utf8')).toBe('{ "a typo"');
});
