import { expect, test } from '@jest/globals';
import { emptyRegistry, upsertNodeRecord } from '../../../core/cluster/access/register.ts';
import type { AgentReport } from '../../../core/base/protocol/messages.ts';
import { fencedNodeProblems } from '../../../plugin/status/fenced-nodes.ts';
import { assessed, inspected, membersOf, nodesNamed } from './cluster.ts';

test.each([
  ['reports a fenced node', false, ['etcd3', null]],
  ['leaves out a fenced node that has been retired', true, []],
])('status %s', (_what, removed, reported) => {
  const fences = [{ node: 'etcd3', operation: 'v-1', at: '2026-11-21T10:00:00Z', by: 'anna' }];
  const register = upsertNodeRecord(
    { ...emptyRegistry, fences },
    { name: 'etcd3', addresses: [], port: 2378, removed },
  );
  const problems = fencedNodeProblems({ state: { node: 'etcd1', listening: true, register } }, new Map());
  expect(problems.map(({ node }) => node)).toEqual(reported);
});

test('status says that nothing stops a node without an agent, until a new machine has replaced it', () => {
  const fences = [{ node: 'cp3', operation: 'v-1', at: '2026-11-21T10:00:00Z', by: 'anna' }];
  const state = { node: 'cp1', listening: true, register: { ...emptyRegistry, fences } };
  expect(fencedNodeProblems({ state }, new Map())[0]?.what).toContain('nothing will stop etcd');
  expect(fencedNodeProblems({ state }, new Map(), [{ node: 'cp3', name: 'cp3' }])).toEqual([]);
});

const keptStopped = { reason: 'node-fenced', what: 'fenced' } as const;

test.each<[string, string[], Partial<AgentReport> | undefined, string]>([
  ['is off', ['cp3'], undefined, 'when it returns and reaches another agent'],
  ['is off, and was never reached', [], undefined, 'not known to reach cp3 over the network'],
  ["is back, but doesn't know of its fence", ['cp3'], {}, 'nothing keeps its old etcd stopped'],
  ['still runs etcd', ['cp3'], { keptStopped, process: { state: 'running' } }, 'its etcd has not stopped'],
  ['has stopped', [], { keptStopped }, 'its agent keeps etcd and the API server stopped'],
])('status tells the truth about a fenced node that %s', (_what, reached, report, what) => {
  const fences = [{ node: 'cp3', operation: 'v-1', at: '2026-11-21T10:00:00Z', by: 'anna' }];
  const register = upsertNodeRecord({ ...emptyRegistry, fences }, { name: 'cp3', addresses: [], port: 2378 });
  const reports = new Map(report === undefined ? [] : [['cp3', report as AgentReport]]);
  expect(fencedNodeProblems({ state: { node: 'cp1', listening: true, register, reached } }, reports)).toMatchObject([
    { what: expect.stringContaining(what) },
    { node: null, what: expect.not.stringContaining('Kubespray') },
  ]);
});

test('gives only the advice of the fence for a left-out node that has no agent', () => {
  const nodes = [...nodesNamed(['cp1']), { name: 'cp2', addresses: [] }];
  const at = '2026-11-21T00:00:00.000Z';
  const register = {
    nodes: [{ name: 'cp1', version: 1, addresses: [], port: 2378 }],
    certificates: [],
    revocations: [],
    fences: [{ node: 'cp2', operation: 'r-2345', at, by: 'anna' }],
  };
  const authority = { certificate: '', fingerprint: '', expiresAt: '2099-01-01T00:00:00.000Z' };
  const { document } = assessed({
    ...inspected(membersOf(['cp1 leader']), nodes),
    access: { state: { node: 'cp1', listening: true, authority, register }, file: undefined },
  });
  expect(document).toMatchObject({ agents: { missing: ['cp2'] }, access: { notEnrolled: ['cp2'] } });
  expect(document.problems.filter(({ node }) => node === 'cp2').map(({ next }) => String(next))).toEqual([
    expect.stringContaining('--ssh'),
  ]);
});
