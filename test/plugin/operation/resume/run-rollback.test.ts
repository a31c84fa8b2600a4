/** Resumes and rolls back on real agents with harmless steps. They have no etcd, so the test supplies the inspections. */
import { expect, jest, test } from '@jest/globals';
import { clusterWith } from '../../cluster/clusters.ts';
import { leftOver, raftOf } from '../../repairs/recover/facts.ts';
import { nodeStateOf } from '../../repairs/restore/facts.ts';

const up = ['cp1', 'cp2', 'cp3'].map((node) =>
  nodeStateOf(node, { raft: raftOf(node, '5000/7.5000', { source: 'live' }) }),
);
let answers: (typeof up)[] = [];
const inspect = () => Promise.resolve(clusterWith({ nodeStates: answers.shift() ?? up, unreachableNodes: new Map() }));
jest.unstable_mockModule('../../../../plugin/cluster/inspect.ts', () => ({
  busyAgentTimeoutMs: 0,
  inspect,
  inspectNodesAndEtcdData: inspect,
}));
const { runRollback } = await import('../../../../plugin/operation/resume/run-rollback.ts');
const { runResume } = await import('../../../../plugin/operation/resume/run-resume.ts');
const { journals, mend, parts, plan, run, spoil } = await import('../gated-agents.ts');

test('refuses a rollback if the quorum comes back during the confirmation', async () => {
  const down = up.map(({ node }) => leftOver(node, '5000/7.5000'));
  // One inspection looks for kubeadm, and one for the quorum.
  answers = [down, down];
  spoil('n3 c');
  await expect(run({ ...plan, beganWithoutQuorum: true })).rejects.toMatchObject({ exit: 6 });
  await expect(runRollback(parts(plan.id))).rejects.toMatchObject({ reason: 'would-lose-quorum' });
  expect((await journals()).join()).not.toContain('turned back');
});

const upgrading = [nodeStateOf('cp1', { kubeadm: { command: 'upgrade apply', pid: 42, ageSeconds: 5 } })];

test.each([
  ['a resume while kubeadm runs', runResume, [upgrading]],
  ['a rollback while kubeadm runs', runRollback, [upgrading]],
  ['a rollback if kubeadm starts during the confirmation', runRollback, [up, upgrading]],
])('refuses %s, and accepts it afterwards', async (_, command, inspections) => {
  spoil('n3 c');
  await expect(run()).rejects.toMatchObject({ exit: 6 });
  mend('n3 c');
  const before = await journals();
  answers = inspections;
  await expect(command(parts(plan.id))).rejects.toMatchObject({ reason: 'kubeadm-running', exit: 5 });
  expect(await journals()).toEqual(before);
  expect(await command(parts(plan.id))).toBe(0);
});
