/** @jest-environment-options {"timeScale": 0.1} */
import { mkdir, readdir, readFile, rename, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, jest, test } from '@jest/globals';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { bytesByPath, type BundleSource } from '../../../agent/backup/collect-bundle.ts';
import { writeRecoveryBundle } from '../../../agent/backup/take.ts';
import { emptyRegistry } from '../../../core/cluster/access/register.ts';
import { deleteSnapshot } from '../../../agent/backup/retain.ts';
import { assessBackup } from '../../../core/backups/bundle/assess-backup.ts';
import { readBundle } from '../../../core/backups/bundle/bundle.ts';
import { listEtcdMachineBundles } from '../../../core/backups/bundle/etcd-machines.ts';
import type { Hold } from '../../../core/cluster/etcd/admission.ts';
import { DirectoryStore } from '../../../core/backups/store/directory/directory-store.ts';
import { bundleFiles } from '../../core/backups/bundle/bundle-files.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const node = { '/etc/kubernetes/pki/ca.crt': 'certificate', '/etc/kubernetes/pki/ca.key': 'the key of the cluster' };
const name = 'prod-20261121T101502Z.db.zst.age';
const signal = new AbortController().signal;
const noOperation = { openOperation: () => Promise.resolve(undefined), holds: () => Promise.resolve([]) };

async function* pieces(path: string): AsyncGenerator<Buffer> {
  yield await readFile(path);
}

test('stores a recovery bundle that the age key alone can open, and deletes it with its snapshot', async () => {
  await using scratch = await scratchRoot(node);
  const directory = temporaryFolder();
  const store = await DirectoryStore.open({ url: 'file://s', directory, locality: 'shared' });
  const identity = await generateIdentity();
  const encryptTo = [await identityToRecipient(identity)];
  await writeFile(join(directory, name), 'a snapshot');
  const { bundle: kept } = await writeRecoveryBundle({
    store,
    name,
    encryptTo,
    at: new Date(),
    source: { root: scratch.root, ...noOperation },
    node: 'cp1',
    signal,
  });
  const path = join(directory, 'prod-20261121T101502Z.pki.tar.zst.age');
  const bytes = await readFile(path);
  expect(kept).toMatchObject({ name: 'prod-20261121T101502Z.pki.tar.zst.age', sizeBytes: bytes.length });
  expect(bytes.includes('the key of the cluster')).toBe(false);
  const found = new Map<string, string>();
  for await (const file of readBundle(pieces(path), { identities: [identity] })) {
    found.set(file.path, file.bytes.toString());
  }
  expect(found.get('/etc/kubernetes/pki/ca.key')).toBe('the key of the cluster');
  await deleteSnapshot(store, name, signal);
  expect(await readdir(directory)).toEqual([]);
});

test('deletes a recovery bundle that the store has altered, and fails', async () => {
  await using scratch = await scratchRoot(node);
  const directory = temporaryFolder();
  const store = await DirectoryStore.open({ url: 'file://s', directory, locality: 'shared' });
  jest.spyOn(store, 'read').mockReturnValue(pieces(join(scratch.folder, '/etc/kubernetes/pki/ca.crt')));
  const encryptTo = [await identityToRecipient(await generateIdentity())];
  const source = { root: scratch.root, ...noOperation };
  const kept = writeRecoveryBundle({ store, name, encryptTo, at: new Date(), source, node: 'cp1', signal });
  await expect(kept).rejects.toMatchObject({ reason: 'backup-altered' });
  expect(await readdir(directory)).toEqual([]);
});

test.each([
  ['there are no encryption recipients', node, [], 'bundle-not-encrypted'],
  ['the node has no PKI files', { '/etc/passwd': 'root' }, undefined, 'bundle-incomplete'],
] as const)('fails and stores no recovery bundle if %s', async (_what, files, recipients, reason) => {
  await using scratch = await scratchRoot(files);
  const directory = temporaryFolder();
  const store = await DirectoryStore.open({ url: 'file://s', directory, locality: 'shared' });
  const encryptTo = recipients ?? [await identityToRecipient(await generateIdentity())];
  const kept = writeRecoveryBundle({
    store,
    name,
    encryptTo,
    at: new Date(),
    source: { root: scratch.root, ...noOperation },
    node: 'cp1',
    signal,
  });
  await expect(kept).rejects.toMatchObject({ reason });
  expect(await readdir(directory)).toEqual([]);
});

const manifests = '/etc/kubernetes/manifests';

/** Saves a kubeadm node's bundle while `disturb` changes the node, and checks the stored bundle as `rebuild` does. */
async function saveDisturbed(disturb: (root: BundleSource['root']) => Promise<Partial<BundleSource>>) {
  await using scratch = await scratchRoot(
    Object.fromEntries([...bundleFiles()].map(([path, bytes]) => [path, bytes.toString()])),
  );
  const directory = await scratch.root.localPath('/store');
  await mkdir(directory);
  const store = await DirectoryStore.open({ url: 'file://s', directory, locality: 'shared' });
  const identity = await generateIdentity();
  const encryptTo = [await identityToRecipient(identity)];
  const source = { root: scratch.root, ...noOperation, ...(await disturb(scratch.root)) };
  const { bundle } = await writeRecoveryBundle({ store, name, encryptTo, at: new Date(), source, node: 'cp1', signal });
  const files = await Array.fromAsync(readBundle(pieces(join(directory, bundle.name)), { identities: [identity] }));
  return { whyIncomplete: bundle.whyIncomplete, blockers: assessBackup(bytesByPath(files)).defects };
}

const move = async (root: BundleSource['root'], from: string, to: string) =>
  await rename(await root.localPath(from), await root.localPath(to));

test.each<[string, Hold[]]>([
  ['a step is running', [{ on: 'member', why: 'operation c-1 is running here' }]],
  ['it is between two steps', []],
])('waits for an operation to put the manifests back, while %s', async (_, firstHolds) => {
  const saved = await saveDisturbed(async (root) => {
    await move(root, manifests, '/aside');
    let lookCount = 0;
    const holds = async () => {
      if ((lookCount += 1) === 1) return firstHolds;
      await move(root, '/aside', manifests);
      return [];
    };
    return { holds, openOperation: () => Promise.resolve(firstHolds.length === 0 ? 'c-1' : undefined) };
  });
  expect(saved).toEqual({ whyIncomplete: undefined, blockers: [] });
});

test('reads the files again if another program replaces a CA between its certificate and its key', async () => {
  const saved = await saveDisturbed((root) => {
    const newFiles = bundleFiles();
    const readFileOfHost = root.readFile.bind(root);
    let keyReadCount = 0;
    root.readFile = async (path, maxBytes) => {
      if (path === '/etc/kubernetes/pki/ca.key' && (keyReadCount += 1) <= 2) {
        const files = keyReadCount === 1 ? newFiles : bundleFiles();
        for (const file of [path, path.replace('.key', '.crt')]) {
          await writeFile(await root.localPath(file), files.get(file) ?? '');
        }
      }
      return await readFileOfHost(path, maxBytes);
    };
    return Promise.resolve({});
  });
  expect(saved).toEqual({ whyIncomplete: undefined, blockers: [] });
});

test('saves an incomplete bundle at once if no operation is open, and records why rebuild would refuse it', async () => {
  const { whyIncomplete, blockers } = await saveDisturbed(async (root) => {
    await move(root, manifests, '/aside');
    return {};
  });
  expect(whyIncomplete).toContain('kube-apiserver.yaml');
  expect(blockers).toEqual([whyIncomplete]);
});

test("includes the bundles of an external etcd's machines, and records that the backup isn't enough for a rebuild", async () => {
  const files = [...bundleFiles()].filter(([path]) => !/\/etcd[./]/.test(path));
  await using scratch = await scratchRoot(Object.fromEntries(files.map(([path, bytes]) => [path, bytes.toString()])));
  const directory = await scratch.root.localPath('/store');
  await mkdir(directory);
  const store = await DirectoryStore.open({ url: 'file://s', directory, locality: 'shared' });
  const identity = await generateIdentity();
  const replies = new Map<string, object>([
    ['etcd1', { bundle: { base64: btoa('encrypted') } }],
    ['etcd2', new Failure({ reason: 'agent-silent', what: 'the agent does not answer' })],
  ]);
  const { bundle } = await writeRecoveryBundle({
    store,
    name,
    encryptTo: [await identityToRecipient(identity)],
    at: new Date(),
    source: { root: scratch.root, ...noOperation },
    peers: { askEach: () => Promise.resolve(replies), register: () => emptyRegistry },
    node: 'cp1',
    signal,
  });
  expect(bundle.whyIncomplete).toBeUndefined();
  expect(bundle.scope).toEqual({
    canRebuild: false,
    why: [expect.stringContaining('external etcd'), expect.stringContaining('files of etcd2')],
    etcdMachines: ['etcd1'],
    missingEtcdMachines: ['etcd2'],
  });
  const saved = await Array.fromAsync(readBundle(pieces(join(directory, bundle.name)), { identities: [identity] }));
  expect(listEtcdMachineBundles(bytesByPath(saved)).map(String)).toEqual(['encrypted']);
});
