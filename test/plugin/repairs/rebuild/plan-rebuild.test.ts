import { expect, test } from '@jest/globals';
import * as v from 'valibot';
import { allSteps, hadNoData, plan as planSchema } from '../../../../core/cluster/operation/plan.ts';
import { planRebuild } from '../../../../plugin/repairs/rebuild/plan-rebuild.ts';
import { factsOf, nodeStateOf, without } from '../restore/facts.ts';
import { oldMachine as old } from './old-machine.ts';

const role = 'node-role.kubernetes.io/control-plane';
const oldNode = (name: string) => ({
  name,
  addresses: [],
  isControlPlane: true,
  labels: { [role]: '' },
  taints: [{ key: role, effect: 'NoSchedule' }],
});
/** The agents find only etcd's draft, because the other control-plane manifests are parked. */
const nodeStates = ['cp1', 'new2'].map((node) => {
  const nodeState = nodeStateOf(node);
  return without(
    { ...nodeState, workloads: nodeState.workloads.filter(({ component }) => component === 'etcd') },
    'apiServer',
  );
});
const restore = factsOf(nodeStates);
const facts = {
  ...restore,
  nodes: restore.nodes.map((node) => ({ ...node, places: { ...node.places, hasMember: false } })),
  drafts: new Map(nodeStates.map(({ node }) => [node, `manifest of ${node}`])),
  machines: [
    { name: 'new2', address: '10.0.0.2' },
    { name: 'cp1', address: '10.0.0.1' },
  ],
  snapshotCluster: { kubelet: undefined, nodes: [oldNode('cp1'), oldNode('cp9')] },
  oldNode: old,
  endpoint: 'api:6443',
};

test('checks the data before starting an API server, and updates records last', () => {
  const plan = planRebuild(facts);
  expect(v.is(planSchema, plan)).toBe(true);
  expect(plan.phases.map(({ name }) => name)).toEqual([
    'stage',
    'prepare',
    'exchange',
    'start-etcd',
    'check',
    'start-api-server',
    'start-control-plane',
    'update-records',
    'save-old-data',
    'record',
  ]);
  expect(new Set(allSteps(plan).map(({ id }) => id)).size).toBe(allSteps(plan).length);
});

test("writes each machine's etcd manifest before the rehearsal, where the start finds it", () => {
  const steps = allSteps(planRebuild(facts)).flatMap(({ node, does }) => (node === 'new2' ? [does] : []));
  const [etcd] = steps.find((step) => step.kind === 'start')?.workloads ?? [];
  expect(steps.filter(({ kind }) => kind === 'draft-configuration' || kind === 'rehearse')).toEqual([
    { kind: 'draft-configuration', workload: etcd, text: 'manifest of new2' },
    expect.objectContaining({ kind: 'rehearse' }),
  ]);
});

test('has nothing to roll back to', () => {
  expect(hadNoData(planRebuild(facts))).toBe(true);
});

test('stops the empty etcd on machines that an earlier version has set up', () => {
  const plan = planRebuild({ ...facts, nodes: restore.nodes, drafts: new Map() });
  expect(plan.phases.map(({ name }) => name)).toContain('stop-etcd');
  expect(allSteps(plan).map(({ does }) => does.kind)).not.toContain('draft-configuration');
});

test("starts one API server first, and each machine's controllers after its API server", () => {
  const started = (name: string) =>
    planRebuild(facts)
      .phases.find((phase) => phase.name === name)
      ?.steps.flatMap(({ node, does }) =>
        does.kind === 'start' ? [`${node} ${does.workloads.map(({ component }) => component).join()}`] : [],
      );
  expect(started('start-api-server')).toEqual(['cp1 kube-apiserver']);
  expect(started('start-control-plane')).toEqual([
    'new2 kube-apiserver',
    'cp1 kube-controller-manager,kube-scheduler',
    'new2 kube-controller-manager,kube-scheduler',
  ]);
});

test('never stops units that are blocked from starting, because a rollback would start them on the empty etcd', () => {
  const component = 'kube-apiserver';
  const held = { by: 'systemd', component, unit: `${component}.service` } as const;
  const nodes = facts.nodes.map((node) => ({
    ...node,
    nodeState: { ...node.nodeState, workloads: [...node.nodeState.workloads, held] },
  }));
  const units = [{ component, name: held.unit, program: `/usr/bin/${component}`, flags: {}, files: [] }];
  const steps = allSteps(planRebuild({ ...facts, nodes, oldNode: { ...old, units } })).map(({ does }) => does);
  const kinds = steps.filter((step) => JSON.stringify(step).includes(held.unit)).map(({ kind }) => kind);
  expect(kinds.filter((kind) => kind !== 'rehearse')).toEqual(['start', 'start']);
});

test.each([
  ['records no endpoint change if the endpoint stays the same', 'api:6443', undefined],
  ['records the old and the new endpoint if the endpoint changes', 'new:6443', { from: 'api:6443', to: 'new:6443' }],
])('%s', (_, endpoint, moved) => {
  const step = allSteps(planRebuild({ ...facts, endpoint })).find(({ does }) => does.kind === 'update-records')?.does;
  expect(step).toMatchObject({ gone: ['cp9'], joined: ['new2'], labels: { [role]: '' } });
  expect(step?.kind === 'update-records' ? step.endpoint : 'no step').toEqual(moved);
});

test("recreates a Node that has a lost machine's provider ID before the controllers start, with its own labels", () => {
  const nodes = [{ ...oldNode('cp1'), providerId: 'aws:///a/i-1', labels: { ingress: 'true' } }, oldNode('cp9')];
  const { phases } = planRebuild({ ...facts, snapshotCluster: { kubelet: undefined, nodes } });
  expect(phases.slice(-6, -2)).toMatchObject([
    { steps: [{ does: { gone: ['cp1'], joined: [] } }] },
    { steps: [{ node: 'cp1', does: { kind: 'restart-kubelet' } }] },
    { name: 'start-control-plane' },
    {
      steps: [
        { does: { gone: ['cp9'], joined: ['cp1', 'new2'], nodes: [{ marks: { labels: { ingress: 'true' } } }, {}] } },
      ],
    },
  ]);
});

test('watches the old addresses that no new machine has taken, but not from a copy', () => {
  const members = [1, 9].map((at) => ({
    id: `a${at}`,
    name: `cp${at}`,
    learner: false,
    peerUrls: [`https://10.0.0.${at}:2380`],
    clientUrls: [],
  }));
  const fenceIn = (more: object) =>
    allSteps(planRebuild({ ...facts, snapshot: { ...facts.snapshot, members }, ...more })).find(
      ({ does }) => does.kind === 'fence',
    );
  expect(fenceIn({})?.does).toMatchObject({ nodes: [], watch: [{ node: 'cp9', id: 'a9' }] });
  expect(fenceIn({ isRehearsal: true })).toBeUndefined();
  expect(fenceIn({ isOriginalRunning: true })).toBeUndefined();
});
