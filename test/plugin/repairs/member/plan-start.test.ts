import { expect, test } from '@jest/globals';
import type { NodeState } from '../../../../core/cluster/operation/messages.ts';
import { allSteps } from '../../../../core/cluster/operation/plan.ts';
import { isApiServer } from '../../../../core/cluster/operation/workload.ts';
import { planStart } from '../../../../plugin/repairs/member/plan-start.ts';
import { forceNewClusterRefusals } from '../../../../plugin/safety/refusals.ts';
import { clusterWith } from '../../cluster/clusters.ts';
import { reviewOn } from '../../safety/reviewed.ts';
import { raftOf } from '../recover/facts.ts';
import { nodeStateOf } from '../restore/facts.ts';

function stopped(forcesNewCluster: boolean): NodeState {
  const { etcd, ...rest } = nodeStateOf('cp1');
  const initial = { ...etcd?.initial, forcesNewCluster };
  return { ...rest, status: undefined, raft: raftOf('cp1', '100/7.100'), etcd: { ...etcd, initial } } as NodeState;
}

function planOf(targetState: NodeState, ...others: readonly NodeState[]) {
  const cluster = { name: 'prod', uid: undefined };
  return planStart(
    clusterWith({
      unreachableNodes: new Map(),
      id: 's-7kq2m',
      now: new Date(0),
      by: 'anna',
      cluster,
      targetState,
      nodeStates: [targetState, ...others],
    }),
  );
}

test.each([
  ['starts etcd again if --force-new-cluster is not set', false],
  ['leaves etcd stopped if --force-new-cluster is set', true],
])('rolling back member start %s', (_, isForced) => {
  expect(allSteps(planOf(stopped(isForced)))[0]?.does).toMatchObject({ kind: 'stop', startsAgain: !isForced });
});

test.each([
  ['restarts an API server that uses only this member', 'https://127.0.0.1:2379', 4],
  ['leaves an API server running if it has other members', 'https://127.0.0.1:2379,https://10.0.0.2:2379', 2],
])('member start %s', (_, list, phases) => {
  const own = stopped(false);
  const workload = own.workloads.find(isApiServer);
  expect(planOf({ ...own, etcdServers: workload && { list, workload } }).phases).toHaveLength(phases);
});

test("refuses to start a copy of another node's data, even if the member list has no names", () => {
  const [own, other] = [stopped(false), nodeStateOf('cp2')];
  const members = [{ id: own.raft?.memberId ?? '', name: '', peerUrls: other.etcd?.peerUrls ?? [] }];
  const copy = { ...own, members };
  expect(() => reviewOn([copy, other], planOf(copy, other))).toThrow('its data is a copy of the data on cp2');
});

test('refuses other restarts while --force-new-cluster is set, unless the cluster has only one member', () => {
  const forced = stopped(true);
  const alone = { ...forced, members: forced.members?.slice(0, 1) };
  expect([forced, alone, stopped(false)].map((state) => forceNewClusterRefusals(state).length)).toEqual([1, 0, 0]);
});
