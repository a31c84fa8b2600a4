import { expect, test } from '@jest/globals';
import { findRevertBlockers } from '../../../agent/control-plane/revert-blockers.ts';
import { changedLines, redactedDiffLines, undoLines } from '../../../agent/control-plane/changed-lines.ts';
import { exitReasonFromLog } from '../../../agent/control-plane/log-errors.ts';
import type { RevertBlocker, ComponentRole } from '../../../core/base/protocol/control-plane.ts';

test('shows the one flag that changed in a line of many', () => {
  expect(redactedDiffLines(changedLines('ARGS="--a=1 --b=2"', 'ARGS="--a=1 --b=2 --c=3"'))).toEqual(['+ --c=3']);
});

test.each([
  ['a new flag', '- --a=1\n', '- --v=2\n- --bad=0\n- --a=1\n', '--bad=0', '- --v=2\n- --a=1\n'],
  ['a new value', '- --a=1\n- --b=1\n', '- --b=2\n- --a=x\n', '--a=x', '- --b=2\n- --a=1\n'],
  ['a flag among others', 'A="--a=1"', 'A="--bad=0 --a=1 --v=2"', '--bad=0', 'A="--a=1 --v=2"'],
  ['a new key', 'a: 1\n', 'a: 2\nbad: 0\n', 'bad: 0', 'a: 2\n'],
  ['no misspelled flag', '- --mode=RBAC\n', '- --mdoe=RBAC\n', '--mdoe=RBAC', undefined],
  ['no flag with its value below', '- --a=1\n', '- --a=1\n- --bad\n- x\n', '--bad', undefined],
  ['no part of a structure', 'a: 1\n', 'a: 1\nb:\n  path: /x\n', 'path: /x', undefined],
  ['a key in its place', 'a:\n  path: /a\n', 'b: 1\na:\n  path: /x\n', 'path: /x', 'b: 1\na:\n  path: /a\n'],
  ["no key with another part's value", 'a:\n  path: /a\n', 'a:\n  path: /b\nv:\n  path: /x\n', 'path: /x', undefined],
  ['no key in another place', 'a:\n  path: /a\n', 'a:\nv:\n  path: /x\n', 'path: /x', undefined],
  ['no line that occurs twice', 'port: 1\nb: 1\nport: 2\n', 'port: 2\nb: 1\nport: 2\n', 'port: 2', undefined],
])('undoes by itself %s', (_, before, current, line, expected) => {
  expect(undoLines(before, current, [line])).toBe(expected);
});

test.each([
  '    - --oidc-client-secret=hunter2',
  '    - --token hunter2',
  '    - hunter2',
  '      value: hunter2',
  '  password = "hunter2"',
  '  auth = "hunter2"',
  '  authorization = "Basic hunter2"',
  'Environment=ANYTHING=hunter2',
  'HTTPS_PROXY=http://anna:hunter2@proxy',
  'env: [{name: A, value: hunter2}]',
  '    hunter2==',
])('hides the secret in %j', (line) => {
  const shown = redactedDiffLines(changedLines('', line));
  expect(shown).toHaveLength(1);
  expect(shown[0]).not.toContain('hunter2');
});

const api = 'kube-apiserver';
test.each<[ComponentRole, string, string, RevertBlocker[]]>([
  [api, '', '- --audit-policy-file=/a', []],
  [api, 'image: r/api:v1.33.0', 'image: typo:5000/api:v1.33.0', []],
  [api, 'image: r/api:v1.33.0', '\timage: r/api:v1.34.0', ['version']],
  [api, '', '- --encryption-provider-config=/e', ['encryption']],
  [api, '- --encryption-provider-config\n- /a', '- --encryption-provider-config\n- /b', ['encryption']],
  [api, '- --client-ca-file=/old', '- --client-ca-file=/new', ['credentials']],
  [api, '- --client-ca-file=/old', '- --client-ca-file=/typo', []],
  [api, '- --etcd-servers=https://127.0.0.1:2379', '- --etcd-servers=https://127.0.0.1:2397', []],
  [api, '- --etcd-servers=https://old:2379', '- --etcd-servers=https://new:2379', ['members']],
  ['etcd', '- --initial-cluster=a=1', '- --initial-cluster=a=1,b=2', ['members']],
  ['etcd', '- --force-new-cluster', '- --force-new-cluster\n- --typo', ['members']],
  ['etcd', '- --data-dir=/a', '- --data-dir=/b', ['data-directory']],
  ['etcd', 'path: /a', 'path: /b', ['data-directory']],
  ['etcd', '- hostPath: {path: /a}', '- hostPath: {path: /b}', ['data-directory']],
  ['etcd', 'ETCD_DATA_DIR=/a', 'ETCD_DATA_DIR=/b', ['data-directory']],
  ['etcd', '- name: ETCD_WAL_DIR\n  value: /a', '- name: ETCD_WAL_DIR\n  value: /b', ['data-directory']],
  ['etcd', 'name: data', 'name: restored\npath: /b\nname: restored', ['data-directory']],
  [api, '- --etcd-servers=https://127.0.0.1:2379', '- --etcd-servers=https://new:2379', ['members']],
  [api, '--encryption-provider-config=/e/f', '--encryption-provider-config=/e/f\nmountPath: /e', ['encryption']],
  ['runtime', '', 'root = "/data/containerd"', ['data-directory']],
])('%s: going back to %j from %j is barred by %j', (role, before, current, barriers) => {
  expect(findRevertBlockers({ role, before, current, missingFiles: ['/typo'] })).toEqual(barriers);
});

test.each([
  ['E1228 10:00:00.1       1 run.go:72] "command failed" err="plugin \\"X\\" is unknown"', 'plugin "X" is unknown'],
  ['F1228 10:00:00.1       1 instance.go:232] Error creating leases', 'Error creating leases'],
  ['Error: unknown flag: --port', 'unknown flag: --port'],
  ['E1228 10:00:00.1       1 reflector.go:205] "Failed to watch" err="refused"', undefined],
])('finds the reason for an exit in %j', (line, reason) => {
  expect(exitReasonFromLog([line, 'goroutine 1 [running]:'])).toBe(reason);
});

test.each([
  ['    - --cipher-suites="A,B"', '--cipher-suites="A,B"'],
  ['    - "--cipher-suites=A,B"', '--cipher-suites=A,B'],
  [`command: ['--cipher-suites="A"',`, '--cipher-suites="A"'],
])('keeps only the quotes that the program gets from %s', (line, flag) => {
  expect(changedLines('', line).added).toContain(flag);
});
