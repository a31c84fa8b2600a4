/** Which nodes an operation needs to go on, or back, when some of them are silent: tables of journals. */
import { describe, expect, test } from '@jest/globals';
import { Failure } from '../../../core/failure.ts';
import { stateOf } from '../../../core/operation/state.ts';
import type { Plan } from '../../../core/operation/plan.ts';
import { unneededSilentNodes, neededToRollBack, neededToResume } from '../../../plugin/operation/needed-nodes.ts';
import { assertReached } from '../../../plugin/operation/find-operation.ts';
import { withoutDead } from '../../../plugin/operation/without-dead.ts';
import { journalsOf, planOf } from '../../core/operation/plans.ts';

/** As when one member is changed: n4 is only kept from beginning anything else. */
const rejoin: Plan = {
  ...planOf('prepare: n1', 'stop!: n1', 'remove!!: n2', 'restart!!: n3'),
  id: 'j-7kq2m',
  kind: 'rejoin',
  nodes: ['n1', 'n2', 'n3', 'n4'],
};

function known(journals: Readonly<Record<string, string>>) {
  const answered = journalsOf(journals);
  const silent = rejoin.nodes.filter((node) => !answered.has(node));
  const away = (node: string) => new Failure({ reason: 'agent-silent', what: 'its agent does not answer', node });
  return {
    plan: rejoin,
    state: stateOf(rejoin, answered),
    unreached: new Map(silent.map((node) => [node, away(node)])),
  };
}

describe('silent nodes', () => {
  const stopped = { n1: 'prepare done, stop done', n2: 'remove failed' };
  test.each<[what: string, journals: Readonly<Record<string, string>>, on: string, back: string]>([
    ['all answer', { ...stopped, n3: '', n4: '' }, '', ''],
    ['one that does nothing', { ...stopped, n3: '' }, '', ''],
    ['one that is to do something later', { ...stopped, n4: '' }, 'n3', ''],
    ['one that may have begun', { n1: 'prepare done, stop done', n3: '', n4: '' }, 'n2', 'n2'],
    ['one that had begun, and others since', { n2: 'remove done', n3: 'restart done', n4: '' }, 'n1', 'n1'],
    ['all that came before is done', { n1: 'prepare done, stop done', n2: 'remove done', n4: '' }, 'n3', 'n3'],
    ['nothing was done yet', { n1: 'prepare begun', n2: '' }, 'n3', ''],
    [
      'a rollback was interrupted: what was undone had been done',
      { n1: 'prepare done, prepare undone, stop done, stop undone', n2: 'remove done, remove undone', n4: '' },
      'n3',
      'n3',
    ],
  ])('%s', (_, journals, on, back) => {
    expect([...neededToResume(known(journals))].join()).toBe(on);
    expect([...neededToRollBack(known(journals))].join()).toBe(back);
  });

  test('who is not needed keeps nobody from going on, and is told later', () => {
    const found = known({ ...stopped, n3: '' });
    const needs = { dead: [], needed: neededToResume(found), nextWithout: () => '' };
    expect(() => assertReached(found, needs)).not.toThrow();
    expect(unneededSilentNodes(found, needs.needed, [])).toEqual(['n4']);
    expect(unneededSilentNodes(found, needs.needed, ['n4'])).toEqual([]);
  });

  test('who is needed is named, with what is left to do without it', () => {
    const found = known({ ...stopped, n4: '' });
    const needs = { dead: [], needed: neededToResume(found), nextWithout: (nodes: readonly string[]) => nodes.join() };
    expect(() => assertReached(found, needs)).toThrow(
      expect.objectContaining({
        reason: 'node-not-reached',
        node: 'n3',
        next: 'if it is gone for good and powered off: n3',
      }),
    );
  });
});

test('what goes on without nobody can always be closed as it stands', () => {
  expect(() => withoutDead(rejoin, ['n3'], new Map())).toThrow(
    expect.objectContaining({
      reason: 'all-nodes-needed',
      next: expect.stringMatching(/operation rollback j-7kq2m --dead n3\n.*operation abandon j-7kq2m/) as unknown,
    }),
  );
});
