import { expect, test } from '@jest/globals';
import { preflightRequestFor } from '../../../../core/cluster/operation/needs-of.ts';
import type { Step } from '../../../../core/cluster/operation/steps.ts';
import { createPhase } from '../../../../plugin/operation/plan-parts.ts';
import { planOf } from './plans.ts';

const [one, two] = [
  { name: 'etcd1', url: 'https://10.0.0.1:2379' },
  { name: 'etcd2', url: 'https://10.0.0.2:2379' },
];
const identity = { clusterId: 'c1', members: [] };
const check: Step = { kind: 'check', identity, endpoints: [one, two], revisionAtLeast: 1 };
const settle: Step = { kind: 'settle', endpoints: [two] };
const renew: Step = { kind: 'exchange-certificates', pairs: [] };
const setAside: Step = { kind: 'set-aside', places: { dataDir: '/a', besideData: '/b' }, hadMember: true };

test.each<[string, Record<string, Step[]>, object[]]>([
  ['every member that it checks, once', { n1: [check, settle] }, [{ own: true, members: [one, two] }]],
  ["nothing for another node's steps", { n2: [check] }, []],
  ['only the members that it waits for', { n1: [settle] }, [{ own: false, members: [two], getsNewData: false }]],
  ['no member that a quorum can do without', { n1: [{ ...settle, quorum: { size: 1, including: [] } }] }, []],
  [
    'the member that it promotes',
    { n1: [{ kind: 'member-promote', name: 'etcd2', peerUrls: ['https://10.0.0.2:2380'] }] },
    [{ own: true, members: [{ name: 'etcd2' }] }],
  ],
  ["without today's users if it gets new data", { n1: [setAside, check] }, [{ getsNewData: true }]],
  [
    'its user before it changes the members',
    { n1: [{ kind: 'member-promote', name: 'etcd2', peerUrls: [] }] },
    [{ needsUser: true }],
  ],
  ['nothing if its certificates are replaced first', { n1: [renew, check] }, []],
  ['only its own member if another node gets new certificates', { n1: [check], n2: [renew] }, [{ members: [] }]],
])('n1 rehearses %s', (_, stepsByNode, expected) => {
  const steps = Object.entries(stepsByNode).flatMap(([node, list]) => list.map((does) => ({ node, does })));
  const plan = { ...planOf('a: n1 n2'), phases: [createPhase('all', 'everything', steps)] };
  expect(preflightRequestFor(plan, 'n1').needs.filter((need) => need.need === 'connections')).toMatchObject(expected);
});
