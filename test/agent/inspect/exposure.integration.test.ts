import { chmod, chown } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { readMemberConfiguration } from '../../../agent/config-files/options.ts';
import { findSecurityExposure } from '../../../agent/inspect/exposure.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';

const ids: Readonly<Record<string, number>> = { root: 0, staff: 50, db: 997, etcd: 998, 'kube-cert': 999, pki: 1000 };
const accounts = Object.entries(ids);
const [key, data, log] = ['/pki/server.key', '/data/member/snap/db', '/data/member/wal'];
const files = {
  '/etc/passwd': accounts.map(([name, id]) => `${name}:x:${id}:${id}::/:/bin/false\n`).join(''),
  '/etc/group': accounts.map(([name, id]) => `${name}:x:${id}:\n`).join(''),
  ...Object.fromEntries([key, data, `${log}/0.wal`, `${log}/1.wal`, '/fast/0.wal'].map((path) => [path, ''])),
};
const folders = ['/pki', '/data', '/data/member', '/data/member/snap', log, '/fast'];

/** @param changes `MODE USER:GROUP` by path. Other files are private, and other folders are open. */
async function readable(changes: Readonly<Record<string, string>>, options: Record<string, string> = {}) {
  await using scratch = await scratchRoot(files);
  for (const path of [...Object.keys(files), ...folders]) {
    const usual = folders.includes(path) ? '755 root:root' : '600 root:root';
    const [mode = '', user = '', group = ''] = (changes[path] ?? usual).split(/[ :]/);
    await chown(join(scratch.folder, path), ids[user] ?? Number(user), ids[group] ?? Number(group));
    await chmod(join(scratch.folder, path), mode);
  }
  const member = readMemberConfiguration(new Map(Object.entries({ 'data-dir': '/data', ...options })), (path) => path);
  const found = { ...member, etcd: { ...member.etcd, host: 'process', source: '' } as const };
  return (await findSecurityExposure(found, [key], scratch.root)).readable;
}

test.each<[string, Record<string, string>]>([
  ["kubeadm's modes", { '/data': '700 root:root' }],
  ["kubespray's etcd user", { '/data': '700 etcd:etcd', [key]: '640 etcd:root' }],
  ["kubespray's kube-cert group", { '/pki': '750 root:kube-cert', [key]: '640 root:kube-cert' }],
  ['the group etcd', { [key]: '640 root:etcd' }],
  ["the owner's group", { [key]: '640 pki:pki' }],
  ['the group of the user that owns the data', { '/data': '700 db:db', [key]: '640 root:db' }],
  ['an owner whose group is unknown', { [key]: '640 4000:4001' }],
  ['a group without read permission', { [key]: '600 root:staff' }],
  ["a group that can't enter the folder", { '/pki': '750 root:root', [key]: '640 root:staff' }],
  ['an open log in a private data directory', { '/data': '700 root:root', [`${log}/0.wal`]: '644 root:root' }],
])('accepts %s', async (_, changes) => {
  expect(await readable(changes)).toEqual([]);
});

test.each<[string, Record<string, string>, object]>([
  ['a key that another group can read', { [key]: '640 root:staff' }, { path: key, holds: 'key', group: 'staff' }],
  ['data that another group can read', { [data]: '640 etcd:staff' }, { path: data, holds: 'data', group: 'staff' }],
  [
    "an open key in another group's folder",
    { '/pki': '750 root:staff', [key]: '644 root:root' },
    { path: key, holds: 'key', group: 'staff' },
  ],
  ['a log with one world-readable file', { [`${log}/1.wal`]: '644 root:root' }, { path: log, holds: 'data' }],
])('reports %s', async (_, changes, expected) => {
  expect(await readable(changes)).toEqual([expected]);
});

test('checks the log in --wal-dir', async () => {
  const found = await readable({ '/fast/0.wal': '644 root:root' }, { 'wal-dir': '/fast' });
  expect(found).toEqual([{ path: '/fast', holds: 'data' }]);
});
