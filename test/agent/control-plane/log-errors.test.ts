/** fatal-logs/ has the output of Kubernetes 1.34.3's programs. Every secret given to them matches `secrets`. */
import { readFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { exitReasonFromLog, errorForPod, quoteLastMessages } from '../../../agent/control-plane/log-errors.ts';
import { readLastLogLines } from '../../../agent/runtime/logs/log-file.ts';
import { containerLogDecoder } from '../../../agent/runtime/logs/log-lines.ts';
import { redactMessage } from '../../../core/base/text/redact.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const secrets = /hunter2|c2VjcmV0|SBzZWNy|104 117/;
const logOf = (name: string) =>
  readFileSync(`test/agent/control-plane/fatal-logs/${name}.txt`, 'utf8').trimEnd().split('\n');
const noKind = "Object 'Kind' is missing in (hidden)";

test.each([
  ['audit-level', 'rules[0].level: Unsupported value: "Meta": supported values: "None", "Metadata"'],
  ['doubled-key', 'unmarshal errors: line 10: key "secret" already set in map'],
  ['doubled-user', 'duplicate name "a" in list'],
  ['encryption-without-kind', `"enc.yaml": ${noKind}`],
  ['encryption-without-kind-json', `"enc.yaml": ${noKind}`],
  ['kubelet-without-kind', `kl.yaml, error failed to decode: ${noKind}`],
  ['missing-file-json', 'open /etc/kubernetes/pki/ca.crt: no such file or directory'],
  ['old-api-version', '"KubeSchedulerConfiguration" is registered for version "kubescheduler.config.k8s.io/v1beta1"'],
  ['panic', 'non-positive interval for NewTicker'],
  ['password-in-url', 'URL must not contain a username or password'],
  [
    'short-key',
    'keys[0].secret: Invalid value: "(hidden)": secret is not of the expected length, got 6, expected one of [16 24 32]',
  ],
  ['stray-argument', '"kube-apiserver" does not take any arguments'],
  ['token-file', "token file 't.csv' must have at least 3 columns"],
  ['two-providers', 'Invalid value: (hidden): more than one provider'],
  ['unknown-flag', 'unknown flag: --oidc-secret'],
  ['wrong-mode-json', 'authorization-mode "RBCA" is not a valid mode'],
  ['wrong-value', 'invalid argument "(hidden)" for "--secure-port" flag'],
])('%s: shows the cause and no secret', (name, cause) => {
  const lines = logOf(name);
  const reason = exitReasonFromLog(lines) ?? '';
  expect(reason).not.toMatch(secrets);
  // The plugin redacts it a second time.
  expect(redactMessage(reason)).toContain(cause);
  for (const from of lines.keys()) expect(quoteLastMessages(lines.slice(from), 50).join()).not.toMatch(secrets);
});

test('takes a JSON error for fatal only if nothing was logged after it', () => {
  const error = '{"ts":1,"msg":"Error creating leases"}';
  expect(exitReasonFromLog([error])).toBe('Error creating leases');
  expect(exitReasonFromLog([error, '{"ts":2,"msg":"Serving","v":0}'])).toBeUndefined();
  expect(exitReasonFromLog(['{"ts":1,"msg":"Failed to watch","err":"refused"}'])).toBeUndefined();
});

test.each([
  [
    [
      'E1230 04:33:26.7 1 file.go:187] "Could not process manifest file" err=<',
      '        bad',
      '        pod',
      ' > path="/m/etcd.yaml"',
    ],
  ],
  [['{"ts":1,"msg":"Could not process manifest file","path":"/m/etcd.yaml","err":"bad\\npod"}']],
])("finds the kubelet's complaint in %j", (lines) => {
  expect(errorForPod({ file: '/m/etcd.yaml', pod: 'etcd-cp1' }, lines)).toBe('bad pod');
});

const whole = (lines: readonly string[]) => lines.map((line) => `F ${line}`);
const repeated = (lines: readonly string[]) => Array.from({ length: 500 }, () => lines).flat();
const inParts =
  logOf('encryption-without-kind-json')
    .at(-1)
    ?.match(/.{1,50}/g)
    ?.map((part) => `P ${part}`) ?? [];

test.each([
  ['a line in parts', [...inParts, 'F '], noKind],
  ['a line whose last part is missing', inParts, noKind],
  ['a dump of all goroutines', whole([...logOf('panic'), ...repeated(logOf('panic').slice(1))]), 'NewTicker'],
  ['a long echoed file', whole(logOf('kubelet-without-kind').toSpliced(-2, 0, ...repeated(['\ta: b']))), noKind],
])("finds the reason in a container's log with %s", async (_, lines, cause) => {
  const folder = temporaryFolder();
  const file = join(folder, '0.log');
  await writeFile(file, lines.map((line) => `2026-12-30T04:33:26Z stderr ${line}\n`).join(''));
  const read = await readLastLogLines({ newest: () => Promise.resolve(file), decoder: containerLogDecoder });
  expect(exitReasonFromLog(read)).toContain(cause);
});
