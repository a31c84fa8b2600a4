import { expect, test } from '@jest/globals';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { Step } from '../../../core/cluster/operation/plan.ts';
import { isApiServer, isEtcd } from '../../../core/cluster/operation/workload.ts';
import { createPhase, withGuardRecorded } from '../../../plugin/operation/plan-parts.ts';
import { planOf } from '../../core/cluster/operation/plans.ts';
import { nodeStateOf, without } from '../repairs/restore/facts.ts';

const [cp1, cp2] = [nodeStateOf('cp1'), nodeStateOf('cp2')];
const [etcd, apiServer] = [cp1.workloads.filter(isEtcd), cp1.workloads.filter(isApiServer)];
const setGuard: Step = { kind: 'start', workloads: etcd, etcdFlags: { 'initial-cluster-state': 'existing' } };
const stopApiServer: Step = { kind: 'stop', workloads: apiServer, graceSeconds: 2, startsAgain: true };
const startApiServer: Step = { kind: 'start', workloads: apiServer };

test.each<[when: string, recordedOn: string | undefined, stepsOnCp2: Step[], states: NodeState[]]>([
  ['it sets the guard', 'cp1', [setGuard], [cp1, cp2]],
  ['it also starts an API server', 'cp2', [stopApiServer, setGuard, startApiServer], [cp1, cp2]],
  ['it leaves an API server stopped', 'cp1', [stopApiServer, setGuard], [cp2, cp1]],
  ['no node has an API server', undefined, [setGuard], [without(cp2, 'apiServer')]],
  ["it doesn't set the guard", undefined, [{ kind: 'start', workloads: etcd }], [cp1, cp2]],
])('if %s, a plan updates kubeadm-config on %s', (_, recordedOn, steps, states) => {
  const phase = createPhase(
    'change',
    '',
    steps.map((does) => ({ node: 'cp2', does })),
  );
  const { phases } = withGuardRecorded({ ...planOf('change: cp1 cp2'), phases: [phase] }, states);
  expect(phases[1]?.steps.map(({ node }) => node).join()).toBe(recordedOn);
});
