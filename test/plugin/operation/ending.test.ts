/**
 * The end of a repair, with prepared answers from the agents.
 * @jest-environment-options {"timeScale": 0.02}
 */
import { expect, jest, test } from '@jest/globals';
import type { Component } from '../../../core/base/protocol/control-plane.ts';
import { leaderRoles } from '../../../core/base/protocol/kubernetes-health.ts';
import type { Plan, Step } from '../../../core/cluster/operation/plan.ts';
import { clusterOf } from '../../../plugin/cluster/cluster.ts';
import * as inspection from '../../../plugin/cluster/inspect.ts';
import * as agents from '../../../plugin/connect/agent/ask-agents.ts';
import { details, member } from '../diagnosis/inspections.ts';
import { componentOf } from '../repairs/config-repair/control-planes.ts';
import { podOf } from '../repairs/restore/facts.ts';
import { openScreen } from '../report/screen.ts';

/** What cp1 reports at each look. The last one stays. */
let looks: {
  readonly scheduler?: Partial<Component>;
  readonly apiServer?: Partial<Component>;
  readonly isEtcdDown?: boolean;
  readonly isAgentDown?: boolean;
  readonly status?: Parameters<typeof member>[2];
  readonly silentSeconds?: number;
}[] = [];
let lookCount = 0;
const currentLook = () => looks[Math.min(lookCount, looks.length) - 1] ?? {};

const inspect: typeof inspection.inspect = (_, factsOf, { baseCluster }) => {
  if (baseCluster === undefined || typeof factsOf !== 'function') throw new Error('unexpected inspection');
  lookCount += 1;
  const { apiServer, scheduler, status, isEtcdDown = false, isAgentDown = false } = currentLook();
  if (isAgentDown) return Promise.resolve(baseCluster);
  const components = [componentOf('kube-apiserver', apiServer), componentOf('kube-scheduler', scheduler)];
  const nodeDetails = details(0, { member: isEtcdDown ? undefined : member(0, ['cp1'], status) });
  const facts = { details: nodeDetails, controlPlane: { components, fullDisks: [] } };
  const nodes = baseCluster.nodes.map((node) => (factsOf(node).length === 0 ? node : { ...node, ...facts }));
  return Promise.resolve(clusterOf({ ...baseCluster, nodes }));
};
const askAgent = () => {
  const { silentSeconds = 0 } = currentLook();
  return Promise.resolve({
    leaders: leaderRoles.map((role) => ({ role, state: 'renewed', holder: 'cp1', silentSeconds })),
  });
};
jest.unstable_mockModule('../../../plugin/cluster/inspect.ts', () => ({ ...inspection, inspect }));
jest.unstable_mockModule('../../../plugin/connect/agent/ask-agents.ts', () => ({ ...agents, askAgent }));
const { awaitWholeCluster, printEnding } = await import('../../../plugin/operation/ending.ts');

type Options = Pick<Plan, 'leftOut' | 'servedBefore' | 'beganWithoutQuorum'> & { readonly isUndone?: boolean };

async function end(steps: readonly Step[], { isUndone = false, ...fields }: Options = {}, nodes = ['cp1']) {
  lookCount = 0;
  const plan = { nodes: ['cp1'], phases: [{ steps: steps.map((does) => ({ node: 'cp1', does })) }], ...fields };
  const connection = {
    route: 'access-file',
    cluster: { name: 'prod' },
    nodes: nodes.map((name, at) => ({ name, addresses: [`10.0.0.1${at + 1}`] })),
  };
  const { terminal, written } = openScreen();
  const change = { done: 'Done', connection, [isUndone ? 'undonePlan' : 'plan']: plan } as never;
  const ending = await awaitWholeCluster(change, { terminal, signal: new AbortController().signal });
  printEnding(terminal, ending);
  return { ...ending, text: written.stderr };
}

const restart = (component: string): Step => ({ kind: 'start', workloads: [podOf(component, 'cp1')] });
const lostLease = { scheduler: { state: 'exiting', error: 'leaderelection lost' } } as const;
const badFlag = { scheduler: { state: 'exiting', error: 'unknown flag: --x' } } as const;

test('waits until a controller that lost its API server runs again, and renews its lease', async () => {
  looks = [lostLease, { scheduler: { state: 'starting' } }, { silentSeconds: 12 }, {}];
  const { text, isIncomplete } = await end([restart('kube-apiserver')]);
  expect({ lookCount, isIncomplete }).toEqual({ lookCount: 4, isIncomplete: false });
  expect(text).toMatch(/^Done, and the cluster is whole: .* controllers work\.\n$/);
});

test.each([
  ['lost its API server, and never comes back', 'kube-apiserver', lostLease, true],
  ['fails after its own restart', 'kube-scheduler', badFlag, true],
  ['has a fault that the repair has nothing to do with', 'kube-apiserver', badFlag, false],
])('decides whether a repair is incomplete if a controller %s', async (_, restarted, look, isIncomplete) => {
  looks = [look];
  expect(await end([restart(restarted)])).toMatchObject({
    isIncomplete,
    text: expect.stringMatching(
      /not whole: the scheduler on cp1 does not work\.\nNext: kubectl etcd doctor --fix\n$/,
    ) as unknown,
  });
  expect(lookCount > 1).toBe(look === lostLease);
});

const etcdDown = { isEtcdDown: true };
const apiServerDown = { apiServer: badFlag.scheduler };
const stop: Step = { kind: 'stop', workloads: [podOf('kube-apiserver', 'cp1')], graceSeconds: 0, startsAgain: true };
const undone = { isUndone: true, servedBefore: true };

test.each<[string, Step, Options, typeof looks, boolean]>([
  ['etcd falls over after the last step', restart('etcd'), {}, [etcdDown], true],
  ['a start had no quorum to wait for', restart('etcd'), { beganWithoutQuorum: true }, [etcdDown], false],
  ["etcd doesn't come back after a rollback", stop, undone, [etcdDown], true],
  ['etcd finds no leader after a rollback', stop, undone, [{ status: { leader: '0', readMs: undefined } }], true],
  ["the API server doesn't come back after a rollback", stop, undone, [apiServerDown], true],
  ['both come back late after a rollback', stop, undone, [etcdDown, apiServerDown, {}], false],
  ['a rollback brings back the earlier outage', stop, { isUndone: true }, [etcdDown], false],
])('decides whether a change is incomplete if %s', async (_, step, options, allLooks, isIncomplete) => {
  looks = allLooks;
  const ending = await end([step], options);
  expect([ending.isIncomplete, ending.text.includes('not whole')]).toEqual([isIncomplete, allLooks.length === 1]);
});

test('waits for an agent that restarts just after the last step', async () => {
  looks = [{ isAgentDown: true }, {}];
  expect((await end([])).wholeness.gaps).toEqual([]);
});

test('reports an agent that stays silent after the last step', async () => {
  looks = [{ isAgentDown: true }];
  expect((await end([])).wholeness.gaps).toContain('cp1 does not answer');
});

test('names a machine that was left out, even if it never had an agent', async () => {
  looks = [{}];
  const watch = [{ node: 'cp2', name: 'cp2', peerUrls: ['https://10.0.0.12:2380'] }];
  const leftOut = [{ node: 'cp2', declaredDead: true }];
  const { text, isIncomplete } = await end([{ kind: 'fence', nodes: [], by: 'anna', watch }], { leftOut });
  expect(text).toMatch(
    /not whole: cp2 does not answer\.\nNext: once cp2 is back or reinstalled: .* --ssh \w+@10.0.0.11,\w+@10.0.0.12\n$/,
  );
  expect(isIncomplete).toBe(false);
});

test("doesn't miss a node whose member the plan has removed", async () => {
  looks = [{}];
  const removal: Step = { kind: 'member-remove', member: { id: 'a002', name: 'cp2', peerUrls: [] } };
  expect((await end([removal], {}, ['cp1', 'cp2'])).wholeness.gaps).toEqual([]);
});

test('still checks a node after an unstarted member at its address is removed', async () => {
  looks = [{}];
  const leftOver = { id: 'a002', name: '', peerUrls: ['https://10.0.0.11:2381'] };
  expect((await end([{ kind: 'member-remove', member: leftOver }])).wholeness.gaps).toEqual([]);
});

test("doesn't report a retired node as missing, even if its member never started", async () => {
  looks = [{}];
  const leftOver = { id: 'a002', name: '', peerUrls: ['https://10.0.0.12:2380'] };
  const steps = [
    { node: 'cp1', does: { kind: 'member-remove', member: leftOver } },
    { node: 'cp2', does: { kind: 'set-aside' } },
  ];
  const { wholeness } = await end([], { phases: [{ steps }] } as Options, ['cp1', 'cp2']);
  expect(wholeness.gaps).toEqual([]);
});
