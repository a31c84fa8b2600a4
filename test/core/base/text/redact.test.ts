import { createHash } from 'node:crypto';
import { expect, test } from '@jest/globals';
import * as v from 'valibot';
import { controlPlaneReport } from '../../../../core/base/protocol/control-plane.ts';
import { etcdProcess, failureRecord } from '../../../../core/base/protocol/messages.ts';
import { redactMessage, redactSetting } from '../../../../core/base/text/redact.ts';
import { lastWords } from '../../../plugin/diagnosis/last-words.ts';

test.each([
  'invalid value "swordfish" for flag -anything: parse error',
  'invalid value "my swordfish is long" for ETCD_ANYTHING',
  'invalid value "a\\"swordfish" for flag -x',
  "error verifying flags, 'swordfish' is not a valid flag",
  'cannot unmarshal !!str `swordfish` into int',
  'unrecognized environment variable ETCD_ANYTHING=swordfish',
  'bad flag syntax: ---anything=swordfish',
  'ran with --password swordfish',
  'etcdctl --user root:swordfish get x',
  'etcdctl --user=root:swordfish',
  'curl -uroot:swordfish',
  'ETCDCTL_USER root:swordfish',
  'PASSWORD swordfish',
  'bad line ETCD_ROOT_PASSWORD swordfish',
  'ran with -password swordfish',
  'DB_PASS swordfish',
  'Unresolved alias (the anchor must be set before the alias): swordfish',
  "unknown shorthand flag: 'p' in -pswordfish",
  'login as anna with password swordfish failed',
  'the passphrase is swordfish.',
  'invalid token swordfish: denied',
  'bad API key swordfish',
  'unknown command swordfish',
  'cannot use swordfish#7 here',
  'cannot use 1swordfish! here',
  'rejected code=swordfish, status=swordfish',
  'near token: swordfish',
  'near password = swordfish',
  'header Authorization: Bearer swordfish',
  'Post "https://hooks.example/services/swordfish": EOF',
  'Get https://example/api?sig=swordfish: EOF',
  'proxy http://anna:sword/fi@swordfish@proxy:3128 is down',
  'proxy http://anna:swordfish…',
  'cannot open anna:swordfish@tcp(db:3306)/kine',
  'invalid: []core.EnvVar{core.EnvVar{A swordfish',
  'headers map[X:[swordfish]] are wrong',
  'bad -----BEGIN PRIVATE KEY-----\nswordfish\n-----END PRIVATE KEY-----',
  'cannot decode apiVersion: v1\nusers:\n- other: swordfish',
  'error while parsing file … me:key1 swordfish}]}: more than one provider',
  'E1230 04:33:26.7 1 a.go:1] "Failed" err="got \\"swordfish\\"" other="swordfish"',
])('hides the secret in the message %j', (message) => {
  expect(redactMessage(message)).not.toContain('swordfish');
  expect(redactMessage(redactMessage(message))).toBe(redactMessage(message));
});

test.each(['base64', 'base64url', 'hex'] as const)('hides bare keys in %s', (encoding) => {
  for (let seed = 0; seed < 300; seed += 1) {
    const key = createHash('sha256').update(String(seed)).digest(encoding);
    expect(redactMessage(`cannot use ${key} here`)).toBe('cannot use (hidden) here');
  }
});

test.each([
  ...lastWords.map(([said]) => said),
  'invalid value "8GB" for flag -quota-backend-bytes: parse error',
  'enable-admission-plugins plugin "PodSecurityPolicy" is unknown',
  'failed to load private key: open /etc/kubernetes/pki/sa.key: no such file or directory',
  'rpc error: code = Unavailable desc = "transport: dial unix /run/containerd/containerd.sock: connect: connection refused"',
  'Get "https://10.0.0.1:6443/healthz?timeout=10s": x509: certificate has expired: current time 2026-12-30T04:33:26Z',
  '--initial-cluster has cp1=https://10.0.0.1:2380,cp2=https://[fd00::2]:2380 but missing',
  'kubelet cgroup driver: "cgroupfs" is different from docker cgroup driver: "systemd"',
  'unknown service runtime.v1alpha2.RuntimeService',
  'unexpected TLS cipher suite "TLS_RSA_WITH_AES_128_GCM_SHA257"',
  'PostStartHook "rbac/bootstrap-roles" failed',
  'it mounts the volume "audit", which it does not define',
  'kubelet.service: Main process exited, code=killed, status=9/KILL',
  'etcd.service: Main process exited, code=exited, status=203/EXEC',
  "kubelet.service: Failed with result 'exit-code'.",
  'invalid bearer token, service account token has expired',
  'the password is incorrect',
  'cannot read token file /etc/kubernetes/tokens.csv',
  '[-]etcd failed: reason withheld',
])('leaves the message %j as it is', (message) => {
  expect(redactMessage(message)).toBe(message);
});

test.each([
  ['--nobody-listed-this=swordfish', '--nobody-listed-this=(hidden)'],
  ['--nobody-listed-this=12345678', '--nobody-listed-this=(hidden)'],
  ['--license-code=swordfish', '--license-code=(hidden)'],
  ['--token-auth-file=swordfish', '--token-auth-file=(hidden)'],
  ['VAULT_ROLE_NAME=swordfish', 'VAULT_ROLE_NAME=(hidden)'],
  ['--cipher-suites="TLS_AES_128_GCM_SHA256,TLS_AES_256', '--cipher-suites="TLS_AES_128_GCM_SHA256,TLS_AES_256'],
  ['--cipher-suites="TLS_SWORDFISH', '--cipher-suites=(hidden)'],
  ['--hsm-pin=1234', '--hsm-pin=(hidden)'],
  ['value: "1234"', 'value: "(hidden)"'],
  ['LICENSE=/swordfish', 'LICENSE=(hidden)'],
  ['name: a, value: swordfish', 'name: (hidden)'],
  ['maxPods: 200 # swordfish', 'maxPods: 200'],
  ['--discovery=https://a:b@example/swordfish', '--discovery=https://(hidden)@example/(hidden)'],
  ['env: {name: a, value: swordfish}', 'env: (hidden)'],
  ['limits: {memory: 8Mi, other: {a: 1, b: swordfish}}', 'limits: (hidden)'],
  ...[
    'port: probe-port',
    'memory: 8Mi',
    'limits: {memory: 8Mi}',
    'resources: { limits: { cpu: 100m, memory: 8Mi } }',
    '--enable-admission-plugins=NodeRestriction,PodSecurityPolicy',
    '--feature-gates=A=true,KMSv1=false',
    '--quota-backend-bytes=8589934592',
    '--initial-cluster=cp1=https://10.0.0.1:2380,cp2=https://10.0.0.2:2380',
    '--anonymous-auth=false',
    '--tls-private-key-file=/pki/a.key',
    '--network-plugin=cni',
    'image: registry.k8s.io/etcd:3.5.16-0',
    'disabled_plugins = ["io.containerd.grpc.v1.cri"]',
    'cgroupDriver: cgroupfs',
  ].map((line) => [line, line]),
])('shows the setting %j as %j', (line, shown) => {
  expect([redactSetting(line), redactSetting(shown)]).toEqual([shown, shown]);
});

test('redacts what an older agent sends', () => {
  const error = 'invalid argument "swordfish"';
  const component = {
    name: 'kubelet',
    role: 'kubelet',
    runsAs: { by: 'systemd', unit: 'kubelet.service' },
    state: 'exiting',
    error,
    flags: [],
    faults: [{ kind: 'file-invalid', file: '/a', why: error }],
    earlier: { barriers: [], changes: [{ path: '/a', lines: ['+ --other=swordfish', '+ (3 more lines)'] }] },
  };
  const decoded = JSON.stringify([
    v.parse(controlPlaneReport, { components: [component], fullDisks: [] }),
    v.parse(etcdProcess, { state: 'exited', lastError: error }),
    v.parse(failureRecord, { reason: 'not-started', what: 'it exits', why: error }),
  ]);
  expect(decoded).not.toContain('swordfish');
  expect(decoded).toContain('"+ --other=(hidden)","+ (3 more lines)"');
});
