import { describe, expect, test } from '@jest/globals';
import type { Plan, Step } from '../../../../core/cluster/operation/plan.ts';
import { operationStateOf, shouldRollBackUnattended } from '../../../../core/cluster/operation/state.ts';
import { journalsOf, planOf } from './plans.ts';

const plan = planOf('stage: n1', 'build: n1 n2', 'stop!: n1 n2', 'serve!!: n1');
const built = 'stage begun, stage done, build begun, build done';
const servedOnN1 = `${built}, stop begun, stop done, serve begun`;

describe("an operation's state, derived from the nodes' journals,", () => {
  test.each<[what: string, n1: string, n2: string | undefined, stands: string]>([
    ['is in the first phase before any step has begun', '', '', 'in stage'],
    ['stays in the first phase while its step runs', 'stage begun', '', 'in stage'],
    ['moves to the next phase when a phase is done', 'stage begun, stage done', '', 'in build'],
    ['stays in a phase that only one of two nodes has finished', built, '', 'in build'],
    ["counts an unreachable node's steps as not begun", built, undefined, 'in build'],
    ['stays in a phase whose step has failed', 'stage begun, stage failed', '', 'in stage'],
    [
      'moves to the next phase when a failed step succeeds on retry',
      'stage begun, stage failed, stage begun, stage done',
      '',
      'in build',
    ],
    [
      'shows that components may be stopped once a stop step has begun',
      `${built}, stop begun`,
      'build begun, build done',
      'in stop, touched',
    ],
    [
      'shows that components may be stopped even if the stop step failed',
      `${built}, stop begun, stop failed`,
      'build begun, build done',
      'in stop, touched',
    ],
    [
      'shows that components may be stopped if only the second node has begun its stop step',
      built,
      'build begun, build done, stop begun',
      'in stop, touched',
    ],
    [
      'shows that the new data may have been served once an API server is being started',
      servedOnN1,
      'build done, stop done',
      'in serve, touched, served',
    ],
    [
      'shows that the new data may have been served even if the API server failed to start',
      `${servedOnN1}, serve failed`,
      'build done, stop done',
      'in serve, touched, served',
    ],
    [
      'has no current phase when all steps are done',
      `${servedOnN1}, serve done`,
      'build done, stop done',
      'in nothing, touched, served',
    ],
    [
      'shows the outcome on each node that has closed the operation',
      `${servedOnN1}, serve done, closed done`,
      'build done, stop done, closed done',
      'in nothing, touched, served, closed n1 done n2 done',
    ],
    [
      'shows that only one node has closed the operation',
      'stage done, closed withdrawn',
      '',
      'in build, closed n1 withdrawn',
    ],
    [
      'shows a rollback while a step is being undone',
      `${built}, stop begun, stop done, stop undoing`,
      'build done',
      'in stop, touched, undoing',
    ],
    [
      'shows that components may still be stopped if undoing the stop step failed',
      `${built}, stop begun, stop undoing, stop undo-failed`,
      'build done',
      'in stop, touched, undoing',
    ],
    [
      'shows that nothing is stopped once the stop step is undone',
      `${built}, stop begun, stop undoing, stop undone`,
      'build done',
      'in stop, undoing',
    ],
    [
      'shows that components may still be stopped if only one node has undone its stop step',
      `${built}, stop done, stop undone`,
      'build done, stop done',
      'in stop, touched, undoing',
    ],
  ])('%s', (_what, n1, n2, stands) => {
    const state = operationStateOf(plan, journalsOf(n2 === undefined ? { n1 } : { n1, n2 }));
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

describe('an unattended restore that has failed', () => {
  const workloadsOf = (...components: string[]) => components.map((component) => ({ component }));
  const restoreWith = (steps: Readonly<Record<string, object>> = {}): Plan => {
    const stepByPhase: Record<string, object> = {
      stop: { kind: 'stop', workloads: workloadsOf('etcd', 'kube-apiserver') },
      exchange: { kind: 'exchange', hadMember: true },
      start: { kind: 'start', workloads: workloadsOf('etcd') },
      serve: { kind: 'start', workloads: workloadsOf('kube-apiserver') },
      ...steps,
    };
    const restore = planOf('stop!: n1', 'exchange!: n1', 'start!: n1', 'serve!!: n1');
    const phases = restore.phases.map((phase) => ({
      ...phase,
      steps: phase.steps.map((step) => ({ ...step, does: stepByPhase[phase.name] as Step })),
    }));
    return { ...restore, phases, servedBefore: true };
  };
  const onlyEtcd = restoreWith({ stop: { kind: 'stop', workloads: workloadsOf('etcd', 'kube-scheduler') } });
  const exchanged = 'stop done, exchange done';

  test.each<[when: string, rollsBack: boolean, journal: string, plan?: Plan]>([
    ['everything is down', true, 'stop done, exchange failed'],
    ['etcd runs on the new data, but no API server does', true, `${exchanged}, start done`],
    ['an API server may have used the new data', false, `${exchanged}, start done, serve failed`],
    ["etcd doesn't start, and has other clients", true, `${exchanged}, start failed`, onlyEtcd],
    ['other clients may have used the new data', false, `${exchanged}, start done`, onlyEtcd],
    ['other clients may be about to use the new data', false, `${exchanged}, start begun`, onlyEtcd],
    ['the cluster was down before', false, exchanged, { ...restoreWith(), servedBefore: undefined }],
    ['no node had data', false, exchanged, restoreWith({ exchange: { kind: 'exchange', hadMember: false } })],
    [
      'a member may have left',
      false,
      'stop done, exchange failed',
      restoreWith({ exchange: { kind: 'member-remove' } }),
    ],
    ['it keeps nothing down', false, exchanged, restoreWith({ stop: { kind: 'write' } })],
    ['somebody else is rolling back', false, `${exchanged}, exchange undoing`],
  ])('is rolled back if %s: %s', (_, rollsBack, n1, restore = restoreWith()) => {
    expect(shouldRollBackUnattended(restore, operationStateOf(restore, journalsOf({ n1 })))).toBe(rollsBack);
  });
});
