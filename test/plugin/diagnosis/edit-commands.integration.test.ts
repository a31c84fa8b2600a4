import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { removeFlagCommand, replacePathCommand } from '../../../plugin/diagnosis/edit-commands.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const work = temporaryFolder();
const file = join(work, 'my etcd.yaml');

function edit(command: string, line: string): string {
  writeFileSync(file, line);
  execFileSync('sh', ['-c', command]);
  return readFileSync(file, 'utf8');
}

test.each([
  ['- --data-dir=/etcd', '- --data-dir=/a&b'],
  ['path: "/etcd/"\r\n', 'path: "/a&b"\r\n'],
  ['path: /etcd-old', 'path: /etcd-old'],
  ['path: /etcd/wal', 'path: /etcd/wal'],
  ['path: /etc/kubernetes/pki/etcd', 'path: /etc/kubernetes/pki/etcd'],
  ['image: registry/etcd:3.5', 'image: registry/etcd:3.5'],
])('replaces only a whole path in %j', (line, expected) => {
  expect(edit(replacePathCommand(file, '/etcd', '/a&b'), line)).toBe(expected);
});

test.each([
  ['    - --force-new-cluster\n', ''],
  ['  - "--force-new-cluster=true"\r\n', ''],
  ['command: [etcd, --force-new-cluster]', 'command: [etcd, --force-new-cluster]'],
])('removes a flag only with its own line in %j', (line, expected) => {
  expect(edit(removeFlagCommand(file, 'force-new-cluster'), line)).toBe(expected);
});
