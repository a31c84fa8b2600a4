import { chmodSync, writeFileSync } from 'node:fs';
import { expect, test } from '@jest/globals';
import { parseFlagsToMap } from '../../../agent/config-files/flags.ts';
import { readMemberConfiguration } from '../../../agent/config-files/options.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { findSecurityExposure, unauthenticatedListeners } from '../../../agent/inspect/exposure.ts';
import { insecureListenersRule, looseFilePermissionsRule } from '../../../plugin/diagnosis/rules/security.ts';
import { asText } from '../../support/local/as-text.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { inspected } from './inspections.ts';

test.each([
  ['--listen-client-urls=http://127.0.0.1:2379', []],
  ['--listen-client-urls=http://0.0.0.0:2379 --client-cert-auth', ['etcd-without-tls']],
  ['--listen-client-urls=https://10.0.0.1:2379 --trusted-ca-file=/ca', []],
  ['--listen-peer-urls=https://10.0.0.1:2380 --client-cert-auth', ['etcd-without-client-certificates']],
  ['--listen-peer-urls=https://10.0.0.1:2380 --peer-client-cert-auth=true', []],
])('for an etcd with the flags %s, reports the findings %j', (flags, rules) => {
  const exposure = { listeners: unauthenticatedListeners(parseFlagsToMap(flags.split(' '))), readable: [] };
  expect([insecureListenersRule(inspected([{ exposure }]))].flat().map(({ rule }) => rule)).toEqual(rules);
});

test.each([
  ['reports a world-readable key', 0o755, 0o644, 1],
  ['accepts a world-readable key in a private folder', 0o700, 0o644, 0],
  ['accepts a key that only its owner and group can read', 0o755, 0o640, 0],
])('%s', async (_, folderMode, fileMode, times) => {
  const folder = temporaryFolder();
  const key = `${folder}/server.key`;
  writeFileSync(key, '');
  chmodSync(key, fileMode);
  chmodSync(folder, folderMode);
  const member = readMemberConfiguration(new Map(), (path) => path);
  const found = { ...member, etcd: { ...member.etcd, host: 'process', source: '' } as const };
  const { readable } = await findSecurityExposure(found, [key], new HostFilesystem('/'));
  expect(readable).toHaveLength(times);
});

test('says who can read which files, and how to stop them', () => {
  const readable = [
    { path: '/wal', holds: 'data' as const },
    { path: '/a.key', holds: 'key' as const, group: 'staff' },
  ];
  expect(asText(looseFilePermissionsRule(inspected([{ exposure: { listeners: [], readable } }])))).toMatchObject([
    { what: "every user on cp1 can read etcd's data", commands: [{ run: 'chmod o-rwx /wal' }] },
    { what: "the group staff on cp1 can read etcd's private keys", commands: [{ run: 'chmod go-rwx /a.key' }] },
  ]);
});
