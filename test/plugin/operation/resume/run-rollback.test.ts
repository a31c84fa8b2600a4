/** Resumes and rolls back on real agents with harmless steps. They have no etcd, so the test supplies the inspections. */
import type { Writable } from 'node:stream';
import { expect, jest, test } from '@jest/globals';
import { allSteps } from '../../../../core/cluster/operation/plan.ts';
import * as inspecting from '../../../../plugin/cluster/inspect-cluster.ts';
import { planRestore } from '../../../../plugin/repairs/restore/plan-restore.ts';
import { clusterWith } from '../../cluster/clusters.ts';
import { leftOver, raftOf } from '../../repairs/recover/facts.ts';
import { factsOf, nodeStateOf } from '../../repairs/restore/facts.ts';
import { openScreen } from '../../report/screen.ts';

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
let members: { name: string; status?: object; otherCluster?: object }[] = [];
jest.unstable_mockModule('../../../../plugin/cluster/inspect-cluster.ts', () => ({
  ...inspecting,
  inspectCluster: () => Promise.resolve({ nodes: [{ memberList: { members } }] }),
}));
const { runRollback } = await import('../../../../plugin/operation/resume/run-rollback.ts');
const { runResume } = await import('../../../../plugin/operation/resume/run-resume.ts');
const gated = await import('../gated-agents.ts');
const { journals, mend, parts, plan, run, runUntilFailure, spoil, until } = gated;

test('refuses a rollback if the quorum comes back during the confirmation', async () => {
  const down = up.map(({ node }) => leftOver(node, '5000/7.5000'));
  // One inspection looks for kubeadm, and one for the quorum.
  answers = [down, down];
  spoil('n3 c');
  await expect(run({ ...plan, beganWithoutQuorum: true })).rejects.toMatchObject({ exit: 6 });
  await expect(runRollback(parts(plan.id))).rejects.toMatchObject({ reason: 'would-lose-quorum' });
  expect((await journals()).join()).not.toContain('turned back');
});

test("withdraws a prepared restore if the cluster is written to after the resume's first check", async () => {
  const atRevision = (revision: number) =>
    plan.nodes.map((node) => nodeStateOf(node, { raft: raftOf(node, '5000/7.5000', { revision }) }));
  await gated.takeUpAll(plan);
  const record = { step: 'a.n1', at: plan.createdAt, tookMs: 1, result: { revision: 7, clusterId: 'c0ffee' } };
  for (const event of ['begun', 'done'] as const) await gated.agents.store('n1').append(plan.id, { ...record, event });
  // The second inspection looks for kubeadm.
  answers = [atRevision(7), up, atRevision(8)];
  await expect(runResume({ ...parts(plan.id), flags: {} })).rejects.toMatchObject({ reason: 'cluster-changed' });
  expect((await journals()).join()).not.toContain('begun b');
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

test('refuses to continue without a node that was declared dead while its etcd still answers', async () => {
  const restore = planRestore(factsOf(plan.nodes.map((node) => nodeStateOf(node))));
  const steps = allSteps(restore).filter(({ does }) => does.kind === 'build');
  spoil('n2 b');
  const phases = [...plan.phases, { name: 'build', what: 'build', touches: true, steps }];
  await expect(run({ ...plan, phases })).rejects.toMatchObject({ exit: 6 });
  await gated.agents.stopOne('n3');
  const before = await journals();
  const without = { ...parts(plan.id), flags: { yes: true, clusterName: 'demo', dead: ['n3'] } };
  for (const [command, answer] of [
    [runResume, { status: {} }],
    [runRollback, { otherCluster: {} }],
  ] as const) {
    members = [{ name: 'n3', ...answer }];
    await expect(command(without)).rejects.toMatchObject({ reason: 'dead-node-answers', node: 'n3' });
  }
  expect(await journals()).toEqual(before);
  members = [{ name: 'n3' }];
  expect(await runRollback(without)).toBe(0);
});

test('--rollback-on-failure leaves an operation open that is too far along', async () => {
  spoil('n1 d');
  const { exit, next } = await runUntilFailure({ onFailure: 'roll-back' });
  expect({ exit, next }).toEqual({ exit: 6, next: expect.stringContaining('there is no way back') as unknown });
  expect((await journals()).join()).not.toContain('turned');
});

test.each([
  ['demo', 1, true],
  ['', 6, false],
  ['y', 6, false],
])('at a terminal, the answer "%s" to the offer ends with exit code %d', async (answer, exit, rollsBack) => {
  const { terminal, written } = openScreen({ terminals: ['stdin', 'stderr'] });
  spoil('n3 c');
  const ended = runUntilFailure({ terminal, onFailure: 'ask' });
  await until(() => written.stderr.includes('to roll back now'));
  expect(written.stderr).toMatch(/operation resume r-2222[^]*Roll back r-2222[^]*remove the preparations/);
  (terminal.input as unknown as Writable).write(`${answer}\n`);
  expect((await ended).exit).toBe(exit);
  expect((await journals()).join().includes('closed rolled-back')).toBe(rollsBack);
});
