import { expect, test } from '@jest/globals';
import { Failure } from '../../../../core/base/errors/failure.ts';
import { operationStateOf } from '../../../../core/cluster/operation/state.ts';
import { describeOperationState } from '../../../../plugin/operation/resume/merged-operation.ts';
import { journalsOf, planOf } from '../../../core/cluster/operation/plans.ts';

const plan = planOf('stage: n1', 'build: n1 n2', 'stop!: n1 n2', 'serve!!: n1');
const built = 'stage done, build done';
const all = `${built}, stop done, serve done`;

test.each<[what: string, n1: string, n2: string | undefined, stands: string]>([
  ['was just opened', '', '', 'begun on n1'],
  ['is in its first phase', 'stage begun', '', 'begun on n1'],
  ['is in its second phase', 'stage done, build begun', '', 'stopped in build on n1, n2'],
  ['has failed on one node', built, 'build failed', 'stopped in build on n2'],
  ['needs an unreachable node', built, undefined, 'stopped in build on n2 (n2 not reached)'],
  [
    'got past a phase of an unreachable node',
    `${built}, stop done`,
    undefined,
    'stopped in stop on n2 (n2 not reached)',
  ],
  ['is in a phase that changes a node', `${built}, stop begun`, 'build done, stop done', 'stopped in stop on n1'],
  ['has finished but is still open', all, 'build done, stop done', 'done, not closed'],
  [
    'has finished and is closed on only one node',
    `${all}, closed done`,
    'build done, stop done',
    'done, not closed everywhere',
  ],
  ['is closed on all nodes', `${all}, closed done`, 'build done, stop done, closed done', 'done'],
  ['is closed on all reachable nodes', `${all}, closed done`, undefined, 'done'],
  [
    'is being rolled back',
    `${built}, stop done, stop undoing`,
    'build done, stop undone',
    'being rolled back on n1, n2',
  ],
  [
    'was rolled back on only one node',
    `${built}, stop done`,
    'build undone, closed rolled-back',
    'being rolled back on n1',
  ],
  ['was rolled back', 'stage undone, closed rolled-back', 'build undone, closed rolled-back', 'rolled-back'],
  ['was closed with different outcomes on two nodes', 'closed abandoned', 'closed withdrawn', 'abandoned, withdrawn'],
])('shows the state of an operation that %s', (_what, n1, n2, stands) => {
  const journals = journalsOf(n2 === undefined ? { n1 } : { n1, n2 });
  const away = new Failure({ reason: 'agent-unreachable', what: 'the agent does not answer', node: 'n2' });
  const open = [...journals.values()].some((journal) => !journal.some(({ event }) => event === 'closed'));
  expect(
    describeOperationState({
      plan,
      plans: new Map(),
      journals,
      open,
      state: operationStateOf(plan, journals),
      nodesWithoutRecord: [],
      unreached: new Map(n2 === undefined ? [['n2', away]] : []),
    }),
  ).toBe(stands);
});
