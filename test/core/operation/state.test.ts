import { describe, expect, test } from '@jest/globals';
import { stateOf } from '../../../core/operation/state.ts';
import { journalsOf, planOf } from './plans.ts';

const plan = planOf('stage: n1', 'build: n1 n2', 'stop!: n1 n2', 'serve!!: n1');
const built = 'stage begun, stage done, build begun, build done';
const servedOnN1 = `${built}, stop begun, stop done, serve begun`;

describe("an operation's state", () => {
  test.each<[what: string, n1: string, n2: string | undefined, stands: string]>([
    ['opened, with no step begun', '', '', 'in stage'],
    ['the first step has begun', 'stage begun', '', 'in stage'],
    ['a phase is done', 'stage begun, stage done', '', 'in build'],
    ['a phase is done on one node only', built, '', 'in build'],
    ["an unreachable node's steps count as open", built, undefined, 'in build'],
    ['a step has failed', 'stage begun, stage failed', '', 'in stage'],
    ['a failed step succeeded on retry', 'stage begun, stage failed, stage begun, stage done', '', 'in build'],
    ['stopping has begun', `${built}, stop begun`, 'build begun, build done', 'in stop, touched'],
    ['stopping has failed', `${built}, stop begun, stop failed`, 'build begun, build done', 'in stop, touched'],
    ['stopping has begun only on the other node', built, 'build begun, build done, stop begun', 'in stop, touched'],
    ['an API server may have started', servedOnN1, 'build done, stop done', 'in serve, touched, served'],
    [
      'an API server that failed to start may still have served',
      `${servedOnN1}, serve failed`,
      'build done, stop done',
      'in serve, touched, served',
    ],
    ['all done', `${servedOnN1}, serve done`, 'build done, stop done', 'in nothing, touched, served'],
    [
      'closed',
      `${servedOnN1}, serve done, closed done`,
      'build done, stop done, closed done',
      'in nothing, touched, served, closed n1 done n2 done',
    ],
    ['closed on one node', 'stage done, closed withdrawn', '', 'in build, closed n1 withdrawn'],
    ['being undone', `${built}, stop begun, stop done, stop undoing`, 'build done', 'in stop, touched, undoing'],
    [
      'a step whose undo failed is still in effect',
      `${built}, stop begun, stop undoing, stop undo-failed`,
      'build done',
      'in stop, touched, undoing',
    ],
    [
      'undone: nothing is stopped any more',
      `${built}, stop begun, stop undoing, stop undone`,
      'build done',
      'in stop, undoing',
    ],
    ['undone on one node', `${built}, stop done, stop undone`, 'build done, stop done', 'in stop, touched, undoing'],
  ])('is derived from the journals: %s', (_what, n1, n2, stands) => {
    const state = stateOf(plan, journalsOf(n2 === undefined ? { n1 } : { n1, n2 }));
    const closed = [...state.closed].map(([node, outcome]) => `${node} ${outcome}`);
    const words = [
      `in ${state.phase?.name ?? 'nothing'}`,
      ...(state.touched ? ['touched'] : []),
      ...(state.served ? ['served'] : []),
      ...(state.undoing ? ['undoing'] : []),
      ...(closed.length === 0 ? [] : [`closed ${closed.join(' ')}`]),
    ];
    expect(words.join(', ')).toBe(stands);
  });
});
