/**
 * Tests the plan for resuming or rolling back a restore without a dead node, for each point at which the node may have
 * died.
 */
import { describe, expect, test } from '@jest/globals';
import * as v from 'valibot';
import { allSteps, plan as planSchema, type Plan } from '../../../../core/cluster/operation/plan.ts';
import { operationStateOf, type StepState } from '../../../../core/cluster/operation/state.ts';
import {
  mayHaveServedNewData,
  restrictPlanToNodes,
  planWithoutDeadNodes,
} from '../../../../plugin/operation/resume/without-dead.ts';
import { planRestore } from '../../../../plugin/repairs/restore/plan-restore.ts';
import { factsOf, snapshotWith, nodeStateOf } from '../../repairs/restore/facts.ts';

const cluster = (...nodes: string[]) => nodes.map((node) => nodeStateOf(node));
const three = planRestore(factsOf(cluster('cp1', 'cp2', 'cp3')));
const five = planRestore(factsOf(cluster('cp1', 'cp2', 'cp3', 'cp4', 'cp5')));
const phases = three.phases.map(({ name }) => name);

/** Marks every step up to and including phase `last` as done, except on the dead nodes. */
function doneUpTo(plan: Plan, last: string, dead: readonly string[]): Map<string, StepState> {
  const at = plan.phases.findIndex(({ name }) => name === last);
  const steps = plan.phases.slice(0, at + 1).flatMap((phase) => phase.steps);
  return new Map(steps.filter(({ node }) => !dead.includes(node)).map(({ id }) => [id, 'done'] as const));
}

const without = (plan: Plan, dead: readonly string[], last: string) =>
  planWithoutDeadNodes(plan, dead, doneUpTo(plan, last, dead));
const stepsIn = (plan: Plan, name: string) =>
  plan.phases.find((phase) => phase.name === name)?.steps.map(({ node, does }) => `${node} ${does.kind}`);

describe.each(['cp1', 'cp2', 'cp3'])('continuing a restore without the dead node %s', (dead) => {
  const living = ['cp1', 'cp2', 'cp3'].filter((node) => node !== dead);
  const first = living[0] ?? '';

  test.each(phases.slice(phases.indexOf('prepare')))(
    'builds a valid plan when the node dies after the phase %s',
    (last) => {
      const plan = without(three, [dead], last);
      expect(v.is(planSchema, plan)).toBe(true);
      expect(plan.nodes).toEqual(living);
      expect(plan.version).toBe(2);
      expect(plan.leftOut).toEqual([{ node: dead, declaredDead: true }]);
      expect(allSteps(plan).filter(({ node }) => node === dead)).toEqual([]);
      expect(new Set(allSteps(plan).map(({ id }) => id)).size).toBe(allSteps(plan).length);
      expect(stepsIn(plan, 'fence')).toEqual(living.map((node) => `${node} fence`));
      expect(stepsIn(plan, 'remove-members')).toEqual([`${first} member-remove`]);
      const order = plan.phases.map(({ name }) => name);
      expect(order.indexOf('fence')).toBeLessThan(order.indexOf('start-etcd'));
      expect(order.indexOf('start-etcd')).toBeLessThan(order.indexOf('remove-members'));
      const check = order.indexOf('check');
      if (check !== -1) expect(order.indexOf('remove-members')).toBeLessThan(check);
      // The survivors' steps stay in the plan, so that they can still be undone.
      const kept = new Set(allSteps(plan).map(({ id }) => id));
      for (const { id, node, does } of allSteps(three)) {
        if (node !== dead && !['check', 'defragment', 'disarm', 'write'].includes(does.kind)) {
          expect(kept).toContain(id);
        }
      }
    },
  );

  test("moves the dead node's cluster-wide steps to another node", () => {
    const plan = without(three, [dead], 'start-etcd');
    const [check] = allSteps(plan).filter(({ does }) => does.kind === 'check');
    expect(check?.node).toBe(first);
    if (check?.does.kind !== 'check') throw new Error('no check');
    expect(check.does.endpoints.map(({ name }) => name)).toEqual(living);
    expect(check.does.identity.members.map(({ name }) => name)).toEqual(living);
    expect(stepsIn(plan, 'start-api-server')).toEqual([`${first} start`]);
    expect(stepsIn(plan, 'start-control-plane')).toContain(`${first} canary`);
    expect(stepsIn(plan, 'record')).toEqual([`${first} record-settings`]);
  });
});

test("doesn't repeat the dead node's check once a later phase has begun", () => {
  const plan = without(three, ['cp1'], 'start-control-plane');
  expect(plan.phases.map(({ name }) => name)).not.toContain('check');
  expect(plan.phases.map(({ name }) => name)).not.toContain('start-api-server');
  expect(stepsIn(plan, 'remove-members')).toEqual(['cp2 member-remove']);
});

test('can drop a second dead node from an already reduced plan', () => {
  const once = without(five, ['cp5'], 'start-etcd');
  const twice = without(once, ['cp1'], 'start-etcd');
  expect(twice).toMatchObject({ version: 3, nodes: ['cp2', 'cp3', 'cp4'] });
  expect(twice.leftOut?.map(({ node }) => node)).toEqual(['cp5', 'cp1']);
  const fences = allSteps(twice).flatMap(({ node, does }) =>
    does.kind === 'fence' ? [`${node} ${does.nodes.join()}`] : [],
  );
  expect(fences.sort()).toEqual(['cp2 cp1', 'cp2 cp5', 'cp3 cp1', 'cp3 cp5', 'cp4 cp1', 'cp4 cp5']);
  // We can't tell whether cp1 removed cp5, so that removal is repeated.
  expect(stepsIn(twice, 'remove-members')).toEqual(['cp2 member-remove', 'cp2 member-remove']);
  expect(new Set(allSteps(twice).map(({ id }) => id)).size).toBe(allSteps(twice).length);
});

test("moves the record-cluster step to another node when restoring another cluster's snapshot", () => {
  const uid = 'cccccccc-0000-4000-8000-000000000003';
  const other = planRestore(factsOf(cluster('cp1', 'cp2', 'cp3'), { snapshot: snapshotWith({ clusterUid: uid }) }));
  expect(stepsIn(other, 'start-control-plane')).toContain('cp1 record-cluster');
  expect(stepsIn(without(other, ['cp1'], 'check'), 'start-control-plane')).toContain('cp2 record-cluster');
});

test.each<[string, Plan, string[], string, string, RegExp]>([
  ['a node dies before anything was stopped', three, ['cp3'], 'stage', 'not-prepared', /rollback r-7kq2m --dead cp3/],
  [
    'two of three nodes are dead',
    three,
    ['cp2', 'cp3'],
    'exchange',
    'no-quorum-left',
    /rollback r-7kq2m --dead cp2,cp3\nthen restore again, with --nodes cp1/,
  ],
  ['three of five nodes are dead', five, ['cp1', 'cp2', 'cp3'], 'exchange', 'no-quorum-left', /--nodes cp4,cp5/],
])('refuses to continue a restore if %s', (_, plan, dead, last, reason, next) => {
  expect(() => without(plan, dead, last)).toThrow(
    expect.objectContaining({ reason, exit: 5, next: expect.stringMatching(next) as unknown }),
  );
});

describe('rollback', () => {
  test.each<[string, string, string[], boolean]>([
    ['may have been served', 'check', ['cp1'], true],
    ['may have been served', 'start-etcd', ['cp1'], true],
    ['cannot have been served', 'exchange', ['cp1'], false],
    ['cannot have been served', 'check', ['cp3'], false],
    ['may have been served', 'start-api-server', ['cp3'], true],
  ])('concludes that the new data %s if the phase %s is done and %s is dead', (_, last, dead, expected) => {
    const states = doneUpTo(three, last, dead);
    const served = [...states.keys()].some((id) => id.startsWith('start-api-server'));
    expect(mayHaveServedNewData(three, dead, { ...operationStateOf(three, new Map()), steps: states, served })).toBe(
      expected,
    );
  });

  test('covers only the surviving nodes', () => {
    const part = restrictPlanToNodes(three, ['cp1', 'cp2']);
    expect(new Set(allSteps(part).map(({ node }) => node))).toEqual(new Set(['cp1', 'cp2']));
    expect(part.phases.map(({ name }) => name)).toEqual(phases);
  });
});
