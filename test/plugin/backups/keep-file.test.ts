import { readdirSync, statSync, writeFileSync } from 'node:fs';
import * as os from 'node:os';
import { dirname, join } from 'node:path';
import { expect, jest, test } from '@jest/globals';
import { generateAgeIdentity } from '../../../core/backups/seal/new-identity.ts';
import { putFile } from '../../support/local/put-file.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { manifestOf } from '../repairs/restore/facts.ts';

const home = temporaryFolder();
let isNode = false;
jest.unstable_mockModule('node:os', () => ({ ...os, homedir: () => home }));
jest.unstable_mockModule('../../../plugin/deliver/machines/this-machine.ts', () => ({
  isControlPlaneNode: () => isNode,
}));
const { keepOldValue, keepSnapshot, planKeptFile } = await import('../../../plugin/backups/kept/keep-file.ts');
const { listKeptFiles } = await import('../../../plugin/backups/kept/kept-folder.ts');

const saveKey = (name: string, text: string) =>
  putFile(join(home, `.kube/kubectl-etcd/${name}.agekey`), text, { mode: 0o600 });
saveKey('prod', (await generateAgeIdentity()).text);
saveKey('locked', '-----BEGIN AGE ENCRYPTED FILE-----\n');

test.each([
  ["the cluster's key is here", 'prod', false, 'a.db.zst.age'],
  ["only other clusters' keys are here", 'staging', false, 'a.db'],
  ['the key needs a passphrase', 'locked', false, 'a.db'],
  ['this machine is a node', 'prod', true, 'a.db'],
])('if %s (%s, on a node: %s), a snapshot is kept as %s', async (_, name, onNode, file) => {
  isNode = onNode;
  const { path } = await planKeptFile({ name, uid: undefined }, 'a.db');
  isNode = false;
  expect(path).toBe(join(home, '.kube/kubectl-etcd/kept', name, file));
});

test("keeps the plain snapshot if it can't be encrypted", async () => {
  const cluster = { name: 'prod', uid: 'taken' };
  const planned = await planKeptFile(cluster, 'a.db');
  const save = (file: string) => {
    for (const path of [file, planned.path]) writeFileSync(path, 'data');
    return Promise.resolve({ manifest: manifestOf(cluster) });
  };
  const note = jest.fn();
  const { file } = await keepSnapshot(planned, save, { terminal: { note }, signal: new AbortController().signal });
  expect([file, statSync(file).size]).toEqual([planned.plainPath, 4]);
  expect(note).toHaveBeenCalledWith(expect.stringContaining('stays unencrypted'));
});

test.each(['..', 'https://10.0.0.1:6443/a@b'])(
  'the files of a cluster named %s stay in a private folder',
  async (name) => {
    const file = await keepOldValue(await planKeptFile({ name, uid: undefined }, 'key.7.value'), Buffer.from('red'));
    expect(await listKeptFiles()).toContainEqual(expect.objectContaining({ cluster: name, path: file, sizeBytes: 3 }));
    expect(readdirSync(dirname(file))).toEqual(['key.7.value']);
    if (process.platform !== 'win32') expect(statSync(dirname(file)).mode & 0o777).toBe(0o700);
  },
);

test("fails if the old value can't be saved", async () => {
  const path = join(import.meta.filename, 'colour.7.value');
  await expect(keepOldValue({ path, plainPath: path, encryptTo: [] }, Buffer.from('red'))).rejects.toMatchObject({
    reason: 'old-value-not-kept',
  });
});
