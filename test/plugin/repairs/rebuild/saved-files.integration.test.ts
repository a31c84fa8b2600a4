/** Finds the cluster's keys in real archives and folders. */
import { beforeAll, expect, test } from '@jest/globals';
import { execSync } from 'node:child_process';
import { mkdirSync, mkdtempSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { completeClusterKeys, findClusterKeys } from '../../../../plugin/repairs/rebuild/cluster-keys.ts';
import { readFilesNearSnapshot, readSavedFiles } from '../../../../plugin/repairs/rebuild/saved-files.ts';
import { putFile } from '../../../support/local/put-file.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const [ours, theirs] = [completeClusterKeys(undefined).files, completeClusterKeys(undefined).files];
const published = String(ours.get('ca.crt'));
const options = { identities: [], signal: new AbortController().signal };
const work = temporaryFolder();
beforeAll(() => {
  for (const [folder, files] of Object.entries({ ours, theirs })) {
    for (const [name, bytes] of files) putFile(join(work, folder, name), bytes);
  }
});

/** Runs a script that saves the folder `pki` as `saved`. */
function save(script: string): string {
  const cwd = join(mkdtempSync(join(work, 'case-')), 'backups');
  mkdirSync(cwd);
  execSync(`set -e; cp -r ../../ours pki; cp -r ../../theirs staging; ${script}`, { cwd });
  return join(cwd, 'saved');
}
const search = async (script: string, now?: Date) =>
  findClusterKeys(await readSavedFiles(save(script), options), published, now);

test.each([
  ['the folder itself', 'mv pki saved'],
  ['a tar without a folder', 'tar -czf saved -C pki .'],
  ['a tar with absolute paths', 'tar -cPf saved "$PWD/pki"'],
  ['a tar in a tar', 'tar -czf inner.tgz pki; tar -czf saved inner.tgz'],
  ["a tar that also has another cluster's keys", 'tar -cf saved pki staging'],
  [
    'a folder with a broken link and a large file',
    'ln -s gone pki/link; head -c 3M /dev/urandom >pki/big; mv pki saved',
  ],
  ['files with Windows line endings', "sed -i 's/$/\\r/' pki/*.* pki/etcd/*; mv pki saved"],
  ['a key in UTF-16', 'iconv -t UTF-16 ../../ours/ca.key >pki/ca.key; mv pki saved'],
  ['a copy without the public halves', 'rm pki/ca.crt pki/sa.pub; mv pki saved'],
])('finds the keys in %s', async (_, script) => {
  expect(await search(script)).toMatchObject({ found: { files: ours } });
});

test.each([
  ["another cluster's PKI", 'mv staging saved', /another cluster/],
  ["a worker's PKI", 'mkdir saved; cp pki/ca.crt saved', /no usable ca.key/],
  ['a key that does not fit', 'cp staging/ca.key pki; mv pki saved', /no usable ca.key/],
  ['an empty folder', 'mkdir saved', /no ca.crt/],
])('says what is wrong with %s', async (_, script, why) => {
  expect(await search(script)).toMatchObject({ why: expect.stringMatching(why) });
});

test('rejects an expired CA and a truncated archive', async () => {
  expect(await search('mv pki saved', new Date(2200, 0))).toMatchObject({ why: expect.stringContaining('expired') });
  await expect(search('tar -cz pki | head -c 3000 >saved')).rejects.toMatchObject({ reason: 'pki-unusable' });
});

test('generates the missing keys instead of taking them from another folder', async () => {
  const result = await search('rm -r pki/sa.key pki/etcd; tar -cf saved pki staging');
  expect('found' in result && completeClusterKeys(result.found).generated).toEqual(['etcd/ca', 'sa']);
});

test('looks beside the snapshot, and reports an archive that it cannot read', async () => {
  const snapshot = save('touch saved; tar -czf files.tgz pki; head -c 900 files.tgz >certs.tgz');
  const seen: string[] = [];
  for await (const { source } of readFilesNearSnapshot(snapshot, {
    ...options,
    onSkipped: ({ what }) => seen.push(what),
  })) {
    seen.push(source);
  }
  const names = seen.map((each) => each.replace(`${dirname(snapshot)}/`, ''));
  expect(names).toEqual(['saved', 'pki', 'cannot read certs.tgz', 'files.tgz']);
});

test('says that an encrypted archive has to be decrypted, instead of finding no keys in it', async () => {
  const encrypted = search('tar -cz pki | openssl enc -aes-256-cbc -pbkdf2 -k secret >saved');
  await expect(encrypted).rejects.toMatchObject({ why: expect.stringContaining('decrypt it first') });
});
