import { describe, expect, test } from '@jest/globals';
import { Failure } from '../../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../../core/cluster/operation/messages.ts';
import { allSteps } from '../../../../core/cluster/operation/plan.ts';
import type { Component, ComponentRole } from '../../../../core/base/protocol/control-plane.ts';
import { type RepairPlanInput, planRepair } from '../../../../plugin/repairs/config-repair/plan-repair.ts';
import { clusterWith } from '../../cluster/clusters.ts';
import { raftOf } from '../recover/facts.ts';
import { nodeStateOf } from '../restore/facts.ts';
import { controlPlaneOf, componentOf, edited } from './control-planes.ts';

const stopped: NodeState = { ...nodeStateOf('cp1'), status: undefined, raft: raftOf('cp1', '100/7.100') };

function planOf(
  role: ComponentRole,
  trouble: Partial<Component>,
  change: object = {},
  others: NodeState[] = [],
  more: Partial<RepairPlanInput> = {},
) {
  const targetState = { ...stopped, ...change };
  const made = { id: 'f-7kq2m', now: new Date(0), by: 'anna', cluster: { name: 'prod', uid: undefined } };
  return planRepair(
    clusterWith({
      unreachableNodes: new Map(),
      ...made,
      targetState,
      nodeStates: [targetState, ...others],
      report: controlPlaneOf({ [role]: trouble }),
      component: componentOf(role, trouble),
      ...more,
    }),
  );
}

test('puts files back before it starts the component, and says where the edit is', () => {
  const plan = planOf('kube-apiserver', { state: 'exiting', earlier: edited });
  expect(allSteps(plan).map(({ does }) => does.kind)).toEqual(['put-back-files', 'start-component']);
  expect(plan.beganWithoutQuorum).toBeUndefined();
  expect(plan.aftermath?.[0]?.what).toContain('/.kubectl-etcd/f-7kq2m/some.yaml.edited');
});

test.each<[string, Partial<Component>]>([
  ['the version has changed', { state: 'exiting', earlier: { ...edited, barriers: ['version'] } }],
  ['it is still starting', { state: 'starting', earlier: edited }],
  ['it has not been restarted', { state: 'unready', earlier: edited, startedAt: '2026-11-20T09:00:00Z' }],
  ['it is running', { state: 'unready' }],
  ['the image x is not on the node', { state: 'stopped', faults: [{ kind: 'image-missing', image: 'x' }] }],
])('refuses if %s', (why, trouble) => {
  expect(() => planOf('kube-apiserver', trouble)).toThrow(why);
});

test.each<[string, Partial<Component>, string[]]>([
  [
    'pauses an API server that hangs',
    { state: 'unready' },
    ['stop-api-server', 'put-back', 'start', 'start-api-server'],
  ],
  ['leaves an edited API server alone', { state: 'unready', hasPendingEdit: true }, ['put-back', 'start']],
  ['leaves a failing API server alone', { state: 'exiting' }, ['put-back', 'start']],
])('a repair of etcd %s', (_, server, phases) => {
  const etcd = { state: 'stopped', earlier: edited } as const;
  const report = controlPlaneOf({ etcd, 'kube-apiserver': server });
  const plan = planOf('etcd', etcd, { etcdServers: { list: 'https://127.0.0.1:2379' } }, [], { report });
  expect(plan.phases.map(({ name }) => name)).toEqual(phases);
});

test("doesn't start a kubelet that would apply an edit to the running etcd", () => {
  const report = controlPlaneOf({ kubelet: { state: 'stopped' }, etcd: { hasPendingEdit: true } });
  expect(() => planOf('kubelet', { state: 'stopped' }, nodeStateOf('cp1'), [], { report })).toThrow(
    'would restart or stop the running etcd',
  );
});

describe.each(['runtime', 'kubelet', 'etcd'] as const)('a repair of the %s starts etcd, so it', (role) => {
  test('checks the data again before each step', () => {
    const plan = planOf(role, { state: 'stopped', earlier: edited });
    const guarded = { does: { startsEtcdOn: '/var/lib/etcd' } };
    expect(allSteps(plan)).toMatchObject([guarded, guarded]);
  });

  test('records that there was no quorum, which guards its rollback', () => {
    expect(planOf(role, { state: 'stopped', earlier: edited }).beganWithoutQuorum).toBe(true);
  });

  test('is refused on forced data while other nodes are unreachable', () => {
    const { memberId, clusterId } = stopped.raft ?? {};
    const log = { from: 1, lastWrites: [], writeCount: 0, forcedAt: 90 };
    const members = [{ id: memberId, name: 'cp1', peerUrls: stopped.etcd?.peerUrls }];
    const data = { own: { memberId, clusterId, members, removed: [], newestRevision: 100, log }, peers: [] };
    const unreachableNodes = new Map([['cp2', new Failure({ reason: 'agent-silent', what: 'no answer' })]]);
    expect(() => planOf(role, { state: 'stopped' }, { data }, [], { unreachableNodes })).toThrow('cp2 would exit');
  });

  test('is refused while a wiped node serves a new cluster', () => {
    const other = nodeStateOf('cp2');
    const wiped = {
      ...other,
      raft: { ...raftOf('cp2', '1/2.4'), clusterId: 'e', memberId: 'f', revision: 1 },
      status: other.status && { ...other.status, revision: 1 },
      members: [{ id: 'f', name: 'cp2', peerUrls: [] }],
    };
    expect(() => planOf(role, { state: 'stopped' }, {}, [wiped])).toThrow('cp2 serves a separate cluster');
  });

  test("is refused on a copy of another node's data", () => {
    const other = nodeStateOf('cp2');
    const members = [{ id: stopped.raft?.memberId, name: '', peerUrls: other.etcd?.peerUrls }];
    expect(() => planOf(role, { state: 'stopped' }, { members }, [other])).toThrow('a copy of the data on cp2');
  });

  test.each([
    ['nothing is mounted at /data', { data: { missingMount: '/data' } }],
    ['its data cannot be read', { raft: undefined, places: undefined }],
    ['it has --force-new-cluster', { etcd: { ...stopped.etcd, initial: { forcesNewCluster: true } } }],
  ])('is refused if %s', (why, change) => {
    expect(() => planOf(role, { state: 'stopped' }, change)).toThrow(why);
  });
});

describe.each([
  ['there is no data', { raft: undefined, places: { ...stopped.places, hasMember: false } }],
  ['the log is gone', { raft: undefined, noRaft: { reason: 'wal-missing', what: 'the log is gone' } }],
])('if %s', (why, change) => {
  const down = { state: 'stopped' } as const;
  const report = controlPlaneOf({ etcd: down });
  const hold = { does: { kind: 'stop', workloads: [{ component: 'etcd' }], startsAgain: false } };

  test('etcd is held back before the kubelet starts', () => {
    expect(allSteps(planOf('kubelet', down, change, [], { report }))).toMatchObject([
      hold,
      { does: { kind: 'start-component' } },
    ]);
  });

  test("etcd's manifest is corrected outside the kubelet's folder", () => {
    const changes = edited.changes.map((change) => ({ ...change, path: '/etc/kubernetes/manifests/etcd.yaml' }));
    const files = [{ path: '/etc/kubernetes/kubectl-etcd/f-7kq2m/etcd.yaml' }];
    expect(allSteps(planOf('etcd', { ...down, earlier: { ...edited, changes } }, change))).toMatchObject([
      hold,
      { does: { files } },
    ]);
  });

  test("a manifest that was moved away does not return to the kubelet's folder", () => {
    const file = '/etc/kubernetes/manifests/etcd.yaml';
    const changes = edited.changes.map((change) => ({ ...change, path: file, now: undefined }));
    const moved = { ...down, faults: [{ kind: 'manifest-missing', file } as const], earlier: { ...edited, changes } };
    const files = [{ path: '/etc/kubernetes/kubectl-etcd/f-7kq2m/etcd.yaml' }];
    expect(allSteps(planOf('etcd', moved, change))).toMatchObject([hold, { does: { files } }]);
    expect(() => planOf('etcd', moved, { ...change, workloads: [] })).toThrow(why);
  });

  test('etcd is held back before the runtime starts', () => {
    expect(allSteps(planOf('runtime', down, change, [], { report }))).toMatchObject([
      { does: { ...hold.does, withoutRuntime: true } },
      { does: { kind: 'start-component' } },
    ]);
  });

  test.each(['runtime', 'kubelet'] as const)(
    "a copy of etcd's manifest is held back too before the %s starts",
    (role) => {
      const files = ['etcd.yaml', 'etcd.yaml.bak'].map((name) => ({ file: `/etc/kubernetes/manifests/${name}` }));
      const workloads = files.map((file) => ({ ...stopped.workloads[0], ...file }));
      const [first] = allSteps(planOf(role, down, { ...change, workloads }, [], { report }));
      expect(first?.does).toMatchObject({ kind: 'stop', workloads: files });
    },
  );

  test('the repair is refused if etcd still runs', () => {
    expect(() => planOf('kubelet', down, change)).toThrow(why);
    expect(() => planOf('runtime', down, change)).toThrow(why);
  });
});

test("lengthens etcd's startup probe only while etcd doesn't answer, because the edit restarts it", () => {
  const restartLoop = { restarts: 3, endedBy: 'probe', startsSlowly: true } as const;
  const slow = { restartLoop, proposedEdit: edited.changes[0] };
  expect(allSteps(planOf('etcd', slow)).map(({ does }) => does.kind)).toEqual(['put-back-files', 'start-component']);
  expect(() => planOf('etcd', slow, nodeStateOf('cp1'))).toThrow('it has finished starting');
});

test('only puts the files back while something below the component is down', () => {
  const plan = planOf('kube-apiserver', { state: 'exiting', earlier: edited }, {}, [], { isBlocked: true });
  expect(allSteps(plan).map(({ does }) => does.kind)).toEqual(['put-back-files']);
});

test("doesn't blame an edit for the exit of an etcd whose database is damaged", () => {
  const damaged = { raft: undefined, noRaft: { reason: 'not-a-database', what: 'damaged' } };
  expect(() => planOf('etcd', { state: 'exiting', earlier: edited }, damaged)).toThrow('must be repaired first');
});

test('runs during an open operation only if that has stalled on this node', () => {
  const open = { openOperation: 'r-23456' };
  const during = (stalledOperation: string | undefined) =>
    planOf('kube-apiserver', { state: 'exiting' }, open, [{ ...nodeStateOf('cp2'), ...open }], {
      report: controlPlaneOf({}, { stalledOperation }),
    });
  expect(during('r-23456').nodes).toEqual(['cp1']);
  expect(() => during(undefined)).toThrow('r-23456 is not finished');
});

test('restarts an API server with an outdated cache, then the controllers, unless that would apply an edit', () => {
  const faults = [{ kind: 'cache-ahead', cached: 9, revision: 5 } as const];
  expect(allSteps(planOf('kube-apiserver', { faults })).map(({ does }) => does)).toMatchObject(
    ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler'].map((container) => ({
      kind: 'start-component',
      isRunning: true,
      runsAs: { container },
    })),
  );
  expect(() => planOf('kube-apiserver', { faults, hasPendingEdit: true })).toThrow('cannot be repaired');
});
