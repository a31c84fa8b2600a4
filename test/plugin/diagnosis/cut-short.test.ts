import { expect, test } from '@jest/globals';
import { factNames } from '../../../core/api/facts.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import type { InspectedNode } from '../../../plugin/cluster/cluster.ts';
import { isTooEarlyToTell } from '../../../plugin/diagnosis/checks.ts';
import { controlPlaneOf } from '../repairs/config-repair/control-planes.ts';
import { diagnose } from './checked.ts';
import { agentSilent, exits, inspected, rulesIn } from './inspections.ts';

const clusterWith = (node: Partial<InspectedNode>) => inspected([], { ofNodes: [node] });
const unansweredProbe = { controlPlane: controlPlaneOf({ 'kube-apiserver': { cutShort: 'its probe got no answer' } }) };
const kubernetesWith = (more: object) => ({ kubernetes: { writes: [], leaders: [], ...more } });

test.each(factNames.filter((fact) => fact !== 'details' && fact !== 'earlierData'))(
  'a healthy cluster is not green if the fact %s timed out',
  (fact) => {
    expect(diagnose(clusterWith({ unread: { [fact]: agentSilent } })).exit).toBe(3);
  },
);

test.each<[string, Partial<InspectedNode>]>([
  ['kube-apiserver', unansweredProbe],
  [
    'Kubernetes (logins)',
    kubernetesWith({ checks: [{ name: 'logins', problems: [], unchecked: 'late', isCutShort: true }] }),
  ],
  ["Kubernetes' webhooks and leases", kubernetesWith({ unchecked: 'late', isCutShort: true })],
  ['whether the members have the same data', { hashFailure: agentSilent }],
  ['whether all objects are readable', { unreadableObjects: { objects: [], count: 0, isComplete: false } }],
])('warns that it could not check %s', (subject, node) => {
  const { diagnosis, exit } = diagnose(clusterWith(node));
  expect([exit, diagnosis.controlPlaneWorks, diagnosis.findings[0]?.what]).toEqual([
    3,
    undefined,
    `doctor could not check ${subject} on cp1`,
  ]);
});

test.each<[string, Partial<InspectedNode>]>([
  ['the role may not read a fact', { unread: { stores: new Failure({ reason: 'role-forbids', what: 'no' }) } }],
  ['the node has no etcd to check', { unread: { inodes: new Failure({ reason: 'etcd-external', what: 'no' }) } }],
  ['a check does not apply', kubernetesWith({ checks: [{ name: 'node', problems: [], unchecked: 'not a Node' }] })],
])('stays green if %s', (_, node) => {
  expect(diagnose(clusterWith(node)).exit).toBe(0);
});

test('is not green if the report on the workers timed out', () => {
  const publicationFailure = new Failure({ reason: 'agent-silent', what: 'no answer', node: 'cp1' });
  expect(diagnose({ ...clusterWith({}), publicationFailure }).exit).toBe(3);
});

test('asks again before it gives up on a probe, and does not count the components as passed', () => {
  const cluster = clusterWith(unansweredProbe);
  const { findings, checks } = diagnose(cluster).diagnosis;
  expect(isTooEarlyToTell(cluster, findings)).toBe(true);
  expect(checks.find(({ name }) => name === 'components')?.why).toBe('cp1: kube-apiserver: its probe got no answer');
});

test('names the check beside another problem, unless that problem explains it', () => {
  const unread = { memberList: agentSilent };
  const rules = rulesIn(inspected([undefined, undefined, exits('killed')], { ofNodes: [{ unread }, {}, { unread }] }));
  expect(rules.filter((rule) => rule.includes('check-incomplete'))).toEqual(['info check-incomplete cp1']);
});
