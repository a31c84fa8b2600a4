import { expect, test } from '@jest/globals';
import type { NodeState } from '../../../../core/operation/messages.ts';
import { allSteps } from '../../../../core/operation/plan.ts';
import { leftoverForce } from '../../../../plugin/operation/refusals.ts';
import { planStart } from '../../../../plugin/plans/member/plan-start.ts';
import { raftOf } from '../recover/facts.ts';
import { nodeStateOf } from '../restore/facts.ts';

function stopped(forcesNewCluster: boolean): NodeState {
  const { etcd, ...rest } = nodeStateOf('cp1');
  const initial = { ...etcd?.initial, forcesNewCluster };
  return { ...rest, status: undefined, raft: raftOf('cp1', '100/7.100'), etcd: { ...etcd, initial } } as NodeState;
}

test.each([
  ['starts etcd again if --force-new-cluster is not set', false],
  ['leaves etcd stopped if --force-new-cluster is set', true],
])('rolling back member start %s', (_, isForced) => {
  const own = stopped(isForced);
  const cluster = { name: 'prod', uid: undefined };
  const plan = planStart({ id: 's-7kq2m', now: new Date(0), by: 'anna', cluster, own, nodeStates: [own] });
  expect(allSteps(plan)[0]?.does).toMatchObject({ kind: 'stop', startsAgain: !isForced });
});

test('refuses other restarts while --force-new-cluster is set, unless the cluster has only one member', () => {
  const forced = stopped(true);
  const alone = { ...forced, members: forced.members?.slice(0, 1) };
  expect([forced, alone, stopped(false)].map((each) => leftoverForce(each).length)).toEqual([1, 0, 0]);
});
