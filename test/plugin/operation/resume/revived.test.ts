import { expect, test } from '@jest/globals';
import type { Plan } from '../../../../core/cluster/operation/plan.ts';
import { operationStateOf } from '../../../../core/cluster/operation/state.ts';
import { quorumLossRefusal, resumeRefusal, rollbackRefusal } from '../../../../plugin/operation/resume/refusals.ts';
import { planRestore } from '../../../../plugin/repairs/restore/plan-restore.ts';
import { journalsOf, planOf } from '../../../core/cluster/operation/plans.ts';
import { clusterWith } from '../../cluster/clusters.ts';
import { leftOver, raftOf } from '../../repairs/recover/facts.ts';
import { factsOf, nodeStateOf } from '../../repairs/restore/facts.ts';

const up = ['cp1', 'cp2', 'cp3'].map((node) =>
  nodeStateOf(node, { raft: raftOf(node, '5000/7.5000', { source: 'live' }) }),
);
const down = up.map(({ node }) => leftOver(node, '5000/7.5000'));
const { signal } = new AbortController();
const revived = { beganWithoutQuorum: true, touched: true, undoing: false, nodeStates: up };

test.each([
  ['refuses a rollback once all members are back', {}, 'would-lose-quorum'],
  [
    'refuses a rollback once a quorum is back',
    { nodeStates: [...up.slice(0, 2), ...down.slice(2)] },
    'would-lose-quorum',
  ],
  [
    'refuses a rollback if a member serves, but its cluster is unknown',
    { nodeStates: [nodeStateOf('cp1')] },
    'would-lose-quorum',
  ],
  ['allows a rollback while the cluster is still down', { nodeStates: down }, undefined],
  ['allows a rollback if the operation began with a quorum', { beganWithoutQuorum: false }, undefined],
  ['allows a rollback if nothing was touched', { touched: false }, undefined],
  ['allows finishing a rollback that has begun', { undoing: true }, undefined],
])('%s', async (_, change, reason) => {
  const { beganWithoutQuorum, nodeStates, ...progress } = { ...revived, ...change };
  const plan = { ...planRestore(factsOf(up)), beganWithoutQuorum };
  const state = { ...operationStateOf(plan, new Map()), ...progress };
  const inspect = () => Promise.resolve(clusterWith({ nodeStates, unreachableNodes: new Map() }));
  const refusal = await quorumLossRefusal({ plan, state }, inspect, signal);
  expect(refusal?.reason).toBe(reason);
});

test('waits for the end of an election', async () => {
  const electing = up.map(({ node }) => leftOver(node, raftOf(node, '5000/7.5000', { source: 'live' })));
  const answers = [electing, electing];
  const inspect = () =>
    Promise.resolve(clusterWith({ nodeStates: answers.shift() ?? up, unreachableNodes: new Map() }));
  const plan = { ...planRestore(factsOf(up)), beganWithoutQuorum: true };
  const state = { ...operationStateOf(plan, new Map()), touched: true };
  expect(await quorumLossRefusal({ plan, state }, inspect, signal)).toMatchObject({ reason: 'would-lose-quorum' });
});

function openOperation(plan: Plan, words: Record<string, string>) {
  const journals = journalsOf(words);
  const state = operationStateOf(plan, journals);
  return { plan, plans: new Map(), journals, open: true, state, nodesWithoutRecord: [], unreached: new Map() };
}

test('refuses to resume an operation that was abandoned on one node', () => {
  const refusalIf = (n2: string) => resumeRefusal(openOperation(planOf('stop!: n1 n2'), { n1: 'stop done', n2 }));
  expect(refusalIf('stop begun')).toBeUndefined();
  expect(refusalIf('closed abandoned')?.what).toContain('was abandoned on n2');
});

test('refuses to roll back a rejoin once the old member has left the cluster', () => {
  const steps = [{ id: 'remove.n1', node: 'n1', does: { kind: 'member-remove' } }];
  const plan = { ...planOf('remove!: n1'), kind: 'rejoin', phases: [{ name: 'remove', touches: true, steps }] };
  const refusalIf = (n1: string) => rollbackRefusal(openOperation(plan as Plan, { n1 }), { force: true });
  expect(refusalIf('remove failed')).toBeUndefined();
  expect(refusalIf('remove done')?.what).toContain('the old member has left');
});
