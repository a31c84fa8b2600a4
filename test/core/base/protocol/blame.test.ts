import { expect, test } from '@jest/globals';
import { complaintOf, namedLines, namesFile } from '../../../../core/base/protocol/blame.ts';
import type { Component } from '../../../../core/base/protocol/control-plane.ts';
import { componentOf, edited } from '../../../plugin/repairs/config-repair/control-planes.ts';

const probe = { kind: 'liveness', target: 'https://127.0.0.1:10260/livez', allowsMs: 80_000, why: 'refused' } as const;
const portTaken = { error: 'kube-scheduler: listen tcp 10.0.0.1:10259: bind: address already in use' };
const refused = { error: 'Get "https://10.0.0.1:6443/version": dial tcp 10.0.0.1:6443: connection refused' };
const outOfMemory = { restartLoop: { restarts: 3, endedBy: 'memory', memoryLimit: '8Mi' } } as const;

function isBlamed(lines: string, trouble: Partial<Component>): boolean {
  const complaint = complaintOf(componentOf('kube-scheduler', trouble));
  const side = (sign: string) => lines.split('\n').flatMap((line) => (line.startsWith(sign) ? line.slice(2) : []));
  return (
    edited.changes.some(({ path }) => namesFile(complaint, path)) ||
    namedLines(complaint, { removed: side('-'), added: side('+') }).length > 0
  );
}

test.each<[string, Partial<Component>]>([
  ['+ --port=0', { error: 'unknown flag: --port' }],
  ['+ --v=x', { error: 'invalid argument "x" for "-v, --v" flag' }],
  ['- --etcd-servers=https://a:2379', { error: '--etcd-servers must be specified' }],
  ['- --plugins=Node\n+ --plugins=Node,PodSecurityPolicy', { error: 'plugin "PodSecurityPolicy" is unknown' }],
  ['+ --bind-address=10.9.9.9', { error: 'listen tcp 10.9.9.9:10259: bind: cannot assign requested address' }],
  ['+ --master=https://api.example:6443', { error: 'lookup api.example on 10.0.0.53:53: no such host' }],
  ['+ --secure-port=10259', portTaken],
  ['- mountPath: /etc/pki', { error: 'open /etc/pki/ca.crt: no such file or directory' }],
  ['+ anything: 1', { error: 'cannot parse /etc/kubernetes/manifests/some.yaml' }],
  ['+ image: a/b:v9', { faults: [{ kind: 'image-missing', image: 'a/b:v9' }] }],
  ['+ limits: {memory: 8Mi}', outOfMemory],
  ['+ port: 10260', { failingProbes: [{ ...probe, answersAt: 'https://127.0.0.1:10259/healthz' }] }],
])('blames %j', (lines, trouble) => {
  expect(isBlamed(lines, trouble)).toBe(true);
});

test.each<[string, Partial<Component>]>([
  ['+ --v=2', portTaken],
  ['+ --v=2', { error: 'unknown flag: --vmodul, exit code 2' }],
  ['+ app: kube-scheduler', portTaken],
  ['+ --bind-address=10.0.0.1', portTaken],
  ['+ --node-ip=10.0.0.1', refused],
  ['+ --listen-metrics-urls=http://10.0.0.1:2381', refused],
  ['- --plugins=NodeRestriction\n+ --plugins=NodeRestriction,Other', { error: 'NodeRestriction timed out' }],
  ['+ memory: 100Mi', outOfMemory],
  ['+ port: 10260', { failingProbes: [probe] }],
])('does not blame %j', (lines, trouble) => {
  expect(isBlamed(lines, trouble)).toBe(false);
});
