import { expect, test } from '@jest/globals';
import { catchFailure } from '../../../../core/base/errors/failure.ts';
import type { Plan } from '../../../../core/cluster/operation/plan.ts';
import { operationStateOf } from '../../../../core/cluster/operation/state.ts';
import {
  assertCanResume,
  assertCanRollBack,
  assertRollbackKeepsQuorum,
} from '../../../../plugin/operation/resume/ways.ts';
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
  const refusal = await catchFailure(assertRollbackKeepsQuorum({ plan, state }, inspect, signal).then(() => undefined));
  expect(refusal?.reason).toBe(reason);
});

test('waits for the end of an election', async () => {
  const electing = up.map(({ node }) => leftOver(node, raftOf(node, '5000/7.5000', { source: 'live' })));
  const answers = [electing, electing];
  const inspect = () =>
    Promise.resolve(clusterWith({ nodeStates: answers.shift() ?? up, unreachableNodes: new Map() }));
  const plan = { ...planRestore(factsOf(up)), beganWithoutQuorum: true };
  const state = { ...operationStateOf(plan, new Map()), touched: true };
  await expect(assertRollbackKeepsQuorum({ plan, state }, inspect, signal)).rejects.toMatchObject({
    reason: 'would-lose-quorum',
  });
});

function openOperation(plan: Plan, words: Record<string, string>) {
  const journals = journalsOf(words);
  const state = operationStateOf(plan, journals);
  return { plan, plans: new Map(), journals, open: true, state, nodesWithoutRecord: [], unreached: new Map() };
}

test('refuses to resume an operation that was abandoned on one node', () => {
  const resume = (n2: string) => () =>
    assertCanResume(openOperation(planOf('stop!: n1 n2'), { n1: 'stop done', n2 }), []);
  expect(resume('stop begun')).not.toThrow();
  expect(resume('closed abandoned')).toThrow('was abandoned on n2');
});

test('refuses to roll back a rejoin once the old member has left the cluster', () => {
  const steps = [{ id: 'remove.n1', node: 'n1', does: { kind: 'member-remove' } }];
  const plan = { ...planOf('remove!: n1'), kind: 'rejoin', phases: [{ name: 'remove', touches: true, steps }] };
  const rollBack = (n1: string) => () => assertCanRollBack(openOperation(plan as Plan, { n1 }), { force: true }, []);
  expect(rollBack('remove failed')).not.toThrow();
  expect(rollBack('remove done')).toThrow('the old member has left');
});
