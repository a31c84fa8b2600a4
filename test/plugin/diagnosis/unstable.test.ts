import { expect, test } from '@jest/globals';
import type { Component } from '../../../core/base/protocol/control-plane.ts';
import { controlPlaneOf, edited, type Troubles } from '../repairs/config-repair/control-planes.ts';
import { diagnose } from './checked.ts';
import { exits, found, inspected, rulesIn, type Change } from './inspections.ts';
import { withWeighedRemedies } from './weighed.ts';

const loop = { restarts: 9, livedMs: 120_000, endedAt: '2026-11-21T09:59:00.000Z' };
const probe = { kind: 'startup', target: 'http://127.0.0.1:2382/readyz', allowsMs: 250_000 } as const;
const answersAt = 'http://127.0.0.1:2381/health';
const cgroupMismatch = { kubelet: 'systemd', runtime: 'cgroupfs', runtimeName: 'containerd' } as const;
const onFirst = (troubles: Troubles) =>
  inspected([], { ofNodes: [troubles, {}, {}].map((each) => ({ controlPlane: controlPlaneOf(each) })) });
const onAll = (troubles: Troubles, change?: Change) =>
  inspected([change, change, change], { ofNodes: [1, 2, 3].map(() => ({ controlPlane: controlPlaneOf(troubles) })) });

test.each<[RegExp, Partial<Component>]>([
  [/limit of 64Mi.*resources.limits.memory/, { restartLoop: { ...loop, endedBy: 'memory', memoryLimit: '64Mi' } }],
  [/log ends with.*last words/, { restartLoop: { ...loop, endedBy: 'itself' }, lastLines: ['last words'] }],
  [/another program.*journalctl --since @\d+/, { restartLoop: { ...loop, endedBy: 'signal' } }],
  [/startup probe.*failureThreshold/, { restartLoop: { ...loop, endedBy: 'probe', probe, startsSlowly: true } }],
  [/2382\/readyz: refused.*--listen-metrics-urls/, { failingProbes: [{ ...probe, why: 'refused', answersAt }] }],
  [/systemd cgroup driver.*SystemdCgroup = true/, { cgroupMismatch }],
])('says %s whether etcd is up or down, and offers no restart, recover or restore', (cause, etcd) => {
  expect(rulesIn(onFirst({ etcd }))).toEqual(['warning component-unstable cp1']);
  for (const inspection of [onAll({ etcd }), onAll({ etcd: { ...etcd, state: 'exiting' } }, exits('killed'))]) {
    const { findings, controlPlaneWorks } = diagnose(inspection).diagnosis;
    expect(controlPlaneWorks).toBeUndefined();
    expect(findings[0]?.severity).toBe('critical');
    const { evidence = [], lastError = [], commands = [] } = findings[0] ?? {};
    expect([...evidence, ...lastError, ...commands].join()).toMatch(cause);
    expect(findings.flatMap(({ commands }) => commands).join()).not.toMatch(/etcd (?:recover|restore)/);
    expect(findings.flatMap((finding) => withWeighedRemedies(finding, inspection).remedies)).toEqual([]);
  }
});

test.each<[string, Partial<Component>]>([
  ['is refused', { failingProbes: [{ ...probe, why: 'refused' }] }],
  ['has killed it', { restartLoop: { ...loop, endedBy: 'probe', probe } }],
])('does not blame a probe that %s, unless the component answers another request', (_, trouble) => {
  const { proof, commands, remedies } = found(onFirst({ 'kube-scheduler': trouble }), 'component-unstable');
  expect({ proof, remedies }).toEqual({ remedies: [] });
  expect(commands).toEqual([expect.stringContaining('kubectl etcd logs cp1 kube-scheduler')]);
});

test('names different cgroup drivers once for a node', () => {
  expect(rulesIn(onFirst({ etcd: { cgroupMismatch }, 'kube-scheduler': { cgroupMismatch } }))).toHaveLength(1);
});

test('a kubelet in a loop does not hide a component that is down', () => {
  const inspection = onFirst({
    kubelet: { restartLoop: { ...loop, endedBy: 'itself' } },
    'kube-scheduler': { state: 'exiting' },
  });
  expect(rulesIn(inspection)).toEqual(['warning component-unstable cp1', 'warning component-down cp1']);
});

test('offers to undo the edit that makes a probe fail', () => {
  const failingProbes = [{ ...probe, why: 'HTTP 401', status: 401 }];
  const earlier = {
    ...edited,
    isBlamed: true,
    changes: edited.changes.map((change) => ({ ...change, lines: ['+ --anonymous-auth=false'] })),
  };
  expect(found(onFirst({ 'kube-apiserver': { failingProbes, earlier } }), 'component-unstable')).toMatchObject({
    remedies: [{ kind: 'config-repair' }],
    commands: [expect.stringContaining('config repair'), expect.stringContaining('tcpSocket')],
  });
});

test('shows the log instead of advising recover if no member runs for an unknown reason', () => {
  const inspection = onAll({ etcd: { state: 'exiting', lastLines: ['last words'] } }, exits('killed'));
  const { evidence, commands } = found(inspection, 'quorum-lost');
  expect(evidence.join()).toMatch(/log ends with.*last words/);
  expect(commands.join()).not.toContain('etcd recover');
});

test('advises salvage and no restore if the damaged files are readable, even with a broken kubelet', () => {
  const noRaft = { reason: 'not-a-database', what: 'the database is damaged' } as const;
  const remains = { log: { clusterId: 'c0ffee', last: { term: 2, index: 900 } } };
  const damaged = { ...exits('invalid database'), state: { node: '', noRaft, remains, workloads: [], obstacles: [] } };
  const { commands } = found(onAll({ kubelet: { state: 'stopped' } }, damaged), 'quorum-lost');
  expect(commands).toEqual([
    expect.stringContaining('salvage the damaged files first'),
    expect.stringContaining('/s.db on cp3'),
  ]);
});

test('reports an unresponsive etcd in a restart loop once, and does not offer to start it', () => {
  const inspection = onAll(
    { etcd: { restartLoop: { ...loop, endedBy: 'probe', probe } } },
    exits('', { process: { state: 'running' } }),
  );
  const { findings } = diagnose(inspection).diagnosis;
  expect(findings.filter(({ causedBy, rule }) => causedBy === undefined && rule !== 'component-unstable')).toEqual([]);
  expect(findings.flatMap((finding) => withWeighedRemedies(finding, inspection).remedies)).toEqual([]);
});
