/** Tests how --etcd-servers changes with the membership, and when plans apply the change. */
import { describe, expect, test } from '@jest/globals';
import type { NodeState } from '../../../../core/cluster/operation/messages.ts';
import { allSteps, type Plan } from '../../../../core/cluster/operation/plan.ts';
import { isControlPlane } from '../../../../core/cluster/operation/workload.ts';
import { checkRejoin } from '../../../../plugin/repairs/member/check-rejoin.ts';
import { planJoin } from '../../../../plugin/repairs/member/plan-join.ts';
import { checkRemove, planRemove } from '../../../../plugin/repairs/member/plan-remove.ts';
import { findLeavingMember } from '../../../../plugin/repairs/member/plan-replace.ts';
import { updatedEtcdServers } from '../../../../plugin/repairs/member/update-etcd-servers.ts';
import { asText } from '../../../support/local/as-text.ts';
import { podOf, nodeStateOf } from '../restore/facts.ts';
import { inspectionOf, memberOf, raftOf, type ClusterSetup } from './inspections.ts';

const own = 'https://127.0.0.1:2379';
const url = (at: number) => `https://10.0.0.${at}:2379`;
const list = (...members: number[]) => members.map(url).join();
const told = (node: string, servers: string, fixed?: string): Partial<NodeState> => ({
  etcdServers: { list: servers, workload: podOf('kube-apiserver', node), ...(fixed === undefined ? {} : { fixed }) },
});
const members = (...numbers: number[]) =>
  numbers.map((at) => ({ ...memberOf(`cp${at}`), node: `cp${at}`, isHealthy: true }));

describe('the --etcd-servers list of an API server', () => {
  test.each<[what: string, before: string, from: number[], to: number[], after: string | undefined]>([
    ['is unchanged if it lists only its own member, as with kubeadm', own, [1, 2, 3], [1, 2], undefined],
    ['is unchanged if it lists only its own member, by address', list(1), [1, 2, 3], [1, 2, 3, 4], undefined],
    ['drops a member that leaves', list(1, 2, 3), [1, 2, 3], [1, 2], list(1, 2)],
    ['adds a member that joins', list(1, 2, 3), [1, 2, 3], [1, 2, 3, 4], list(1, 2, 3, 4)],
    ['is unchanged by a second member, since a quorum needs the first', list(2), [2], [2, 3], undefined],
    ['adds the second member together with the third', list(2), [2, 3], [2, 3, 4], list(2, 3, 4)],
    ['swaps a replaced member', list(1, 2, 3), [1, 2, 3], [1, 2, 4], list(1, 2, 4)],
    ['is unchanged by a rejoin', list(1, 2, 3), [1, 2, 3], [1, 2, 3], undefined],
    ['keeps the loopback address of its own member', `${own},${url(2)}`, [1, 2, 3], [1, 3], `${own},${url(3)}`],
    ['lists the remaining members if its only member leaves', list(3), [1, 2, 3], [1, 2], list(1, 2)],
    [
      'is unchanged if it lists only an unknown host name',
      'https://etcd.example.com:2379',
      [1, 2, 3],
      [1, 2],
      undefined,
    ],
    [
      'keeps an unknown host name',
      `https://etcd:2379,${list(2, 3)}`,
      [1, 2, 3],
      [1, 2],
      `https://etcd:2379,${list(2, 1)}`,
    ],
    ['is unchanged if empty', '', [1, 2, 3], [1, 2], undefined],
  ])('%s', (_, before, from, to, after) => {
    const nodeState = nodeStateOf('cp1', told('cp1', before));
    expect(updatedEtcdServers(nodeState, { before: members(...from), after: members(...to) })?.to).toBe(after);
  });
});

const common = { id: 'a-23456', by: 'anna', cluster: { name: 'prod' }, now: new Date(0), divergenceWarnings: [] };
const explicit = (servers: string, nodes: number): ClusterSetup['nodeStates'] =>
  Object.fromEntries(Array.from({ length: nodes }, (_, at) => [`cp${at + 1}`, told(`cp${at + 1}`, servers)]));
/** The names of the phases whose order matters here. */
const order = (plan: Plan) =>
  plan.phases
    .map(({ name }) => name)
    .filter((name) => /^(api-server-|start-control-plane|promote|remove|stop|manifest)/.test(name));
const lists = (plan: Plan) =>
  plan.phases.flatMap(({ steps }) =>
    steps.flatMap(({ node, does }) =>
      does.kind === 'start' && does.etcdServers !== undefined ? [[node, does.etcdServers.to]] : [],
    ),
  );

describe("updating the API servers' --etcd-servers", () => {
  const remove = (nodeStates: ClusterSetup['nodeStates']) => {
    const inspection = inspectionOf({ nodeStates: nodeStates ?? {} });
    return planRemove('cp3', { ...common, inspection, checkResult: checkRemove('cp3', inspection) });
  };

  test('updates API servers one at a time before a member leaves, while rollback is still possible', () => {
    const plan = remove(explicit(list(1, 2, 3), 3));
    expect(order(plan)).toEqual(['api-server-cp1', 'api-server-cp2', 'api-server-cp3', 'stop', 'remove']);
    expect(lists(plan)).toEqual(['cp1', 'cp2', 'cp3'].map((node) => [node, list(1, 2)]));
    const [first] = plan.phases;
    expect(first?.steps.map(({ does }) => does.kind)).toEqual(['stop', 'start']);
    expect(first).toMatchObject({ touches: true });
    expect(first).not.toHaveProperty('servesNewData');
  });

  test("updates the existing API servers once the new member votes, and the new node's API server at startup", () => {
    const inspection = inspectionOf({ standings: { cp3: 'unlisted' }, nodeStates: explicit(list(1, 2), 3) ?? {} });
    const checkResult = checkRejoin('cp3', inspection, { replaces: 'none' });
    const plan = planJoin({ kind: 'member-add', leavingMember: undefined }, { ...common, checkResult, inspection });
    expect(order(plan).slice(0, 5)).toEqual([
      'stop',
      'promote',
      'start-control-plane',
      'api-server-cp1',
      'api-server-cp2',
    ]);
    expect(lists(plan)).toEqual(['cp3', 'cp1', 'cp2'].map((node) => [node, list(1, 2, 3)]));
    // A manifest that the operation has edited can't be set aside again.
    const restart = plan.phases.find(({ name }) => name === 'manifest-cp1');
    const stopped = restart?.steps.flatMap(({ does }) => (does.kind === 'stop' ? does.workloads : []));
    expect(stopped?.map(({ component }) => component)).toEqual(['etcd']);
  });

  test('updates API servers between adding the new member and removing a healthy old one', () => {
    const inspection = inspectionOf({
      nodes: 4,
      standings: { cp4: 'unlisted' },
      nodeStates: explicit(list(1, 2, 3), 4) ?? {},
    });
    const leavingMember = findLeavingMember('cp3', inspection, []);
    const checkResult = checkRejoin('cp4', inspection, { replaces: leavingMember });
    const plan = planJoin({ kind: 'replace', leavingMember }, { ...common, checkResult, inspection });
    expect(order(plan).slice(2, 7)).toEqual([
      'start-control-plane',
      'api-server-cp1',
      'api-server-cp2',
      'api-server-cp3',
      'remove',
    ]);
    expect(lists(plan)).toEqual(['cp4', 'cp1', 'cp2', 'cp3'].map((node) => [node, list(1, 2, 4)]));
  });

  test("reports a list that can't be edited, and refuses if that list would be left with no member", () => {
    const plan = remove({ cp1: told('cp1', list(1, 2, 3), 'a package has it') });
    expect(order(plan)).toEqual(['stop', 'remove']);
    expect(asText(plan.aftermath)).toContainEqual({
      what: 'the API server on cp1 is configured with the wrong members: a package has it',
      next: `on cp1, set the API server's flag --etcd-servers=${list(1, 2)}`,
    });
    expect(() => remove({ cp1: told('cp1', list(3), 'a package has it') })).toThrow(
      expect.objectContaining({ reason: 'etcd-servers-not-editable', exit: 5 }),
    );
  });
});

test.each<[what: string, stops: boolean, nodeState: Partial<NodeState>]>([
  ['also uses healthy members', false, told('cp3', list(1, 2, 3))],
  ['uses only its own member', true, told('cp3', `${own},${url(3)}`)],
  ['needs a new list', true, told('cp3', list(2, 3))],
  ['is fenced', true, { ...told('cp3', list(1, 2, 3)), fencedBy: 'r-12345' }],
  [
    "may have cached another cluster's data",
    true,
    { ...told('cp3', list(1, 2, 3)), raft: { ...raftOf('cp3'), clusterId: 'bad' } },
  ],
])('a rejoin restarts an API server that %s: %s', (_, stops, cp3) => {
  const inspection = inspectionOf({ standings: { cp3: 'down' }, nodeStates: { cp3 } });
  const checkResult = checkRejoin('cp3', inspection);
  const plan = planJoin({ kind: 'rejoin', leavingMember: undefined }, { ...common, checkResult, inspection });
  const touched = plan.phases.flatMap(({ steps }) =>
    steps.flatMap(({ does }) => ('workloads' in does ? does.workloads : [])),
  );
  expect(touched.some(isControlPlane)).toBe(stops);
});

test.each([
  ['the same data', false, {}],
  ['different data', true, { hasDifferentData: true }],
  ['writes of its own', true, { divergenceWarnings: ['cp3 has 2 writes that the others lack'] }],
])('a rejoin of a running member with %s restarts its API server: %s', (_, stops, found) => {
  const inspection = inspectionOf({ nodeStates: { cp3: told('cp3', list(1, 2, 3)) } });
  const checkResult = checkRejoin('cp3', inspection);
  const plan = planJoin({ kind: 'rejoin', leavingMember: undefined }, { ...common, checkResult, inspection, ...found });
  expect(allSteps(plan).some(({ does }) => does.kind === 'stop' && does.workloads.some(isControlPlane))).toBe(stops);
});
