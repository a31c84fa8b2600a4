/** Whom API servers are told of when the members change: tables of lists, and where it comes in the plans. */
import { describe, expect, test } from '@jest/globals';
import type { NodeSurvey } from '../../../../core/operation/messages.ts';
import type { Plan } from '../../../../core/operation/plan.ts';
import { checkRejoin } from '../../../../plugin/plans/member/check-rejoin.ts';
import { checkRemove } from '../../../../plugin/plans/member/check-remove.ts';
import { planJoin } from '../../../../plugin/plans/member/plan-join.ts';
import { planRemove } from '../../../../plugin/plans/member/plan-remove.ts';
import { leavingMember } from '../../../../plugin/plans/member/plan-replace.ts';
import { updatedServers } from '../../../../plugin/plans/member/update-etcd-servers.ts';
import { podOf, surveyOf } from '../restore/facts.ts';
import { lookOf, memberOf } from './looks.ts';
import type { Cluster } from './looks.ts';

const own = 'https://127.0.0.1:2379';
const url = (at: number) => `https://10.0.0.${at}:2379`;
const list = (...members: number[]) => members.map(url).join();
const told = (node: string, servers: string, fixed?: string): Partial<NodeSurvey> => ({
  etcdServers: { list: servers, workload: podOf('kube-apiserver', node), ...(fixed === undefined ? {} : { fixed }) },
});
const members = (...numbers: number[]) =>
  numbers.map((at) => ({ ...memberOf(`cp${at}`), node: `cp${at}`, isWell: true }));

describe('what the API server of cp1 is told', () => {
  test.each<[what: string, before: string, from: number[], to: number[], after: string | undefined]>([
    ['its own member alone, as kubeadm has it', own, [1, 2, 3], [1, 2], undefined],
    ['its own member by its address', list(1), [1, 2, 3], [1, 2, 3, 4], undefined],
    ['all, and one leaves', list(1, 2, 3), [1, 2, 3], [1, 2], list(1, 2)],
    ['all, and one joins', list(1, 2, 3), [1, 2, 3], [1, 2, 3, 4], list(1, 2, 3, 4)],
    ['all, and one takes the place of another', list(1, 2, 3), [1, 2, 3], [1, 2, 4], list(1, 2, 4)],
    ['all, and one begins anew where it was', list(1, 2, 3), [1, 2, 3], [1, 2, 3], undefined],
    ['its own by the loopback address, and others', `${own},${url(2)}`, [1, 2, 3], [1, 3], `${own},${url(3)}`],
    ['another’s alone, which leaves', list(3), [1, 2, 3], [1, 2], list(1, 2)],
    ['a name: what it leads to is not known', 'https://etcd.example.com:2379', [1, 2, 3], [1, 2], undefined],
    [
      'a name beside them stays',
      `https://etcd:2379,${list(2, 3)}`,
      [1, 2, 3],
      [1, 2],
      `https://etcd:2379,${list(2, 1)}`,
    ],
    ['nothing', '', [1, 2, 3], [1, 2], undefined],
  ])('%s', (_, before, from, to, after) => {
    const survey = surveyOf('cp1', told('cp1', before));
    expect(updatedServers(survey, { before: members(...from), after: members(...to) })?.to).toBe(after);
  });
});

const common = { id: 'a-23456', by: 'anna', cluster: { name: 'prod' }, now: new Date(0), apart: [] };
const explicit = (servers: string, nodes: number): Cluster['surveys'] =>
  Object.fromEntries(Array.from({ length: nodes }, (_, at) => [`cp${at + 1}`, told(`cp${at + 1}`, servers)]));
/** But for those that are there without it. */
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

describe('when they hear of it', () => {
  const remove = (surveys: Cluster['surveys']) => {
    const look = lookOf({ surveys: surveys ?? {} });
    return planRemove('cp3', { ...common, look, may: checkRemove('cp3', look) });
  };

  test('a member leaves: before that, one after the other, so that none asks for it, and all of it can be taken back', () => {
    const plan = remove(explicit(list(1, 2, 3), 3));
    expect(order(plan)).toEqual(['api-server-cp1', 'api-server-cp2', 'stop', 'remove']);
    expect(lists(plan)).toEqual(['cp1', 'cp2'].map((node) => [node, list(1, 2)]));
    const [first] = plan.phases;
    expect(first?.steps.map(({ does }) => does.kind)).toEqual(['stop', 'start']);
    expect(first).toMatchObject({ touches: true });
    expect(first).not.toHaveProperty('servesNewData');
  });

  test('a member joins: when it votes; the API server beside it when it is started anyway', () => {
    const look = lookOf({ standings: { cp3: 'unlisted' }, surveys: explicit(list(1, 2), 3) ?? {} });
    const may = checkRejoin('cp3', look, { replaces: 'none' });
    const plan = planJoin({ kind: 'member-add', leaving: undefined }, { ...common, may, look });
    expect(order(plan).slice(0, 5)).toEqual([
      'stop',
      'promote',
      'start-control-plane',
      'api-server-cp1',
      'api-server-cp2',
    ]);
    expect(lists(plan)).toEqual(['cp3', 'cp1', 'cp2'].map((node) => [node, list(1, 2, 3)]));
  });

  test('one takes the place of another that is well: between the two', () => {
    const look = lookOf({ nodes: 4, standings: { cp4: 'unlisted' }, surveys: explicit(list(1, 2, 3), 4) ?? {} });
    const leaving = leavingMember('cp3', look, []);
    const may = checkRejoin('cp4', look, { replaces: leaving });
    const plan = planJoin({ kind: 'replace', leaving }, { ...common, may, look });
    expect(order(plan).slice(2, 6)).toEqual(['start-control-plane', 'api-server-cp1', 'api-server-cp2', 'remove']);
    expect(lists(plan)).toEqual(['cp4', 'cp1', 'cp2'].map((node) => [node, list(1, 2, 4)]));
  });

  test('what only a person can change is said; where nothing would be left to ask, nothing is begun', () => {
    const plan = remove({ cp1: told('cp1', list(1, 2, 3), 'a package has it') });
    expect(order(plan)).toEqual(['stop', 'remove']);
    expect(plan.aftermath).toContainEqual({
      what: 'the API server on cp1 is configured with the wrong members: a package has it',
      next: `on cp1: --etcd-servers=${list(1, 2)}`,
    });
    expect(() => remove({ cp1: told('cp1', list(3), 'a package has it') })).toThrow(
      expect.objectContaining({ reason: 'etcd-servers-not-editable', exit: 5 }),
    );
  });
});
