/** Rolls back on real agents with harmless steps. They have no etcd, so the test supplies the inspections. */
import { clusterOf } from '../../../../plugin/cluster/cluster.ts';
import { expect, jest, test } from '@jest/globals';
import { leftOver, raftOf } from '../../repairs/recover/facts.ts';
import { nodeStateOf } from '../../repairs/restore/facts.ts';

const up = ['cp1', 'cp2', 'cp3'].map((node) =>
  nodeStateOf(node, { raft: raftOf(node, '5000/7.5000', { source: 'live' }) }),
);
const answers = [up.map(({ node }) => leftOver(node, '5000/7.5000'))];
const inspect = () => Promise.resolve(clusterOf({ nodeStates: answers.shift() ?? up, unreached: new Map() }));
jest.unstable_mockModule('../../../../plugin/cluster/inspect-for-operation.ts', () => ({
  inspectForOperation: inspect,
  inspectNodesAndEtcdData: inspect,
}));
const { runRollback } = await import('../../../../plugin/operation/resume/run-rollback.ts');
const { journals, parts, plan, run, spoil } = await import('../gated-agents.ts');

test('refuses a rollback if the quorum comes back during the confirmation', async () => {
  spoil('n3 c');
  await expect(run({ ...plan, beganWithoutQuorum: true })).rejects.toMatchObject({ exit: 6 });
  await expect(runRollback(parts(plan.id))).rejects.toMatchObject({ reason: 'would-lose-quorum' });
  expect((await journals()).join()).not.toContain('turned back');
});
