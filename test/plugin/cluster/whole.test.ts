import { expect, test } from '@jest/globals';
import type { Component, ComponentRole } from '../../../core/base/protocol/control-plane.ts';
import { type Leader, leaderRoles } from '../../../core/base/protocol/kubernetes-health.ts';
import type { Cluster } from '../../../plugin/cluster/cluster.ts';
import { assessWholeness, findGaps } from '../../../plugin/cluster/whole.ts';
import { agentSilent, type Change, exits, inspected, member } from '../diagnosis/inspections.ts';
import { componentOf } from '../repairs/config-repair/control-planes.ts';

type Troubles = Partial<Record<ComponentRole, Partial<Component>>>;

/** Three nodes, with these troubles on cp1. */
function clusterWith(troubles: Troubles, changes: readonly (Change | undefined)[] = []): Cluster {
  const reportOf = (own: Troubles) => ({
    controlPlane: {
      components: (['kube-apiserver', ...leaderRoles] as const).map((role) => componentOf(role, own[role])),
      fullDisks: [],
    },
  });
  return inspected(changes, { ofNodes: [reportOf(troubles), reportOf({}), reportOf({})] });
}

const renewed: Leader[] = leaderRoles.map((role) => ({ role, state: 'renewed' }));
const expired: Leader[] = [{ role: 'kube-scheduler', state: 'expired' }];
const lostLease = { state: 'exiting', error: 'leaderelection lost' } as const;
const two = ['cp1', 'cp2'];
const leaderless = { member: member(0, undefined, { leader: '0', readMs: undefined }) };

test.each<[what: string, cluster: Cluster, leaders: Leader[], gaps: string[]]>([
  ['a healthy cluster', clusterWith({}), renewed, []],
  ['a node that is off', clusterWith({}, [{}, {}, agentSilent]), renewed, ['cp3 does not answer']],
  ['a member that is down', clusterWith({}, [{}, {}, exits('panic')]), renewed, ['cp3 does not vote']],
  [
    'a node that was left out',
    clusterWith({}, [{ member: member(0, two) }, { member: member(1, two) }, exits('stopped')]),
    renewed,
    ['cp3 has no member'],
  ],
  [
    'an alarm',
    clusterWith({}, [{ member: member(0, undefined, { errors: ['memberID:1 alarm:NOSPACE '] }) }]),
    renewed,
    ['etcd has a NOSPACE alarm'],
  ],
  [
    'a lost quorum, but not its consequences',
    clusterWith({ 'kube-apiserver': { state: 'starting' } }, [leaderless, exits('panic'), exits('panic')]),
    expired,
    ['etcd has no quorum', 'cp1, cp2, cp3 do not vote'],
  ],
  [
    'an API server that is starting, but not its controllers',
    clusterWith({ 'kube-apiserver': { state: 'starting' }, 'kube-scheduler': lostLease }),
    renewed,
    ['wait: the API server on cp1 does not work'],
  ],
  [
    'a controller that has lost its lease',
    clusterWith({ 'kube-controller-manager': lostLease }),
    renewed,
    ['wait: the controller-manager on cp1 does not work'],
  ],
  [
    'a controller that rejects a flag',
    clusterWith({ 'kube-scheduler': { state: 'exiting', error: 'unknown flag: --leader-elcet' } }),
    renewed,
    ['the scheduler on cp1 does not work'],
  ],
  [
    'a controller that rejects a flag of its election',
    clusterWith({ 'kube-scheduler': { state: 'exiting', error: 'invalid argument "x" for "--leader-elect" flag' } }),
    renewed,
    ['the scheduler on cp1 does not work'],
  ],
  ['a lease that nobody renews', clusterWith({}), expired, ['wait: the scheduler has no leader']],
  ['a lease that only one node takes for expired', clusterWith({}), [...expired, ...renewed], []],
])('the gaps of %s', (_, cluster, leaders, gaps) => {
  expect(findGaps(cluster, leaders).map(({ text, mayClose }) => (mayClose ? `wait: ${text}` : text))).toEqual(gaps);
});

test('says that the controllers work only if their leases were read', () => {
  expect(assessWholeness(clusterWith({}), renewed).summary).toMatch(/^all 3 members vote, .*controllers work$/);
  expect(assessWholeness(inspected())).toEqual({ gaps: [], summary: 'all 3 members vote' });
});
