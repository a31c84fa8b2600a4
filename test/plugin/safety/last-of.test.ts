/** Tests that no plan gives up the last API server or the last copy of a key, and that ordinary removals pass. */
import { describe, expect, test } from '@jest/globals';
import type { SharedKey } from '../../../core/base/protocol/inspection.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import { allSteps, type Plan } from '../../../core/cluster/operation/plan.ts';
import { checkRejoin } from '../../../plugin/repairs/member/check-rejoin.ts';
import { planJoin } from '../../../plugin/repairs/member/plan-join.ts';
import { checkRemove, planRemove } from '../../../plugin/repairs/member/plan-remove.ts';
import { findLeavingMember } from '../../../plugin/repairs/member/plan-replace.ts';
import { effectsOf, expectedEffects } from '../../../plugin/safety/effects.ts';
import { objectionsTo } from '../../../plugin/safety/review.ts';
import { asText } from '../../support/local/as-text.ts';
import { type ClusterSetup, inspectionOf } from '../repairs/member/inspections.ts';
import { common } from '../repairs/member/join-plans.ts';
import { podOf } from '../repairs/restore/facts.ts';
import { clusterOf, down } from './states.ts';

const reasonsAgainst = (...input: Parameters<typeof objectionsTo>) =>
  objectionsTo(...input).flatMap((objection) =>
    objection.level === 'refuse' && objection.failure.reason.startsWith('last-') ? objection.failure.reason : [],
  );

function removeCp3(setup: ClusterSetup) {
  const inspection = inspectionOf(setup);
  const plan = planRemove('cp3', { ...common, inspection, checkResult: checkRemove('cp3', inspection) });
  const reasonsFor = (phases: Plan['phases']) => reasonsAgainst(effectsOf({ ...plan, phases }, inspection), inspection);
  return { plan, reasons: reasonsFor(plan.phases), reasonsFor };
}

function replaceCp3(nodeStates: NonNullable<ClusterSetup['nodeStates']>) {
  const inspection = inspectionOf({ nodes: 4, standings: { cp4: 'unlisted' }, nodeStates });
  const leavingMember = findLeavingMember('cp3', inspection, []);
  const checkResult = checkRejoin('cp4', inspection, { replaces: leavingMember });
  const plan = planJoin({ kind: 'replace', leavingMember }, { ...common, checkResult, inspection });
  return { plan, reasons: reasonsAgainst(effectsOf(plan, inspection), inspection) };
}

describe('the last API server', () => {
  const onlyEtcd = (node: string) => ({ workloads: [podOf('etcd', node)] });
  const others = { cp1: onlyEtcd('cp1'), cp2: onlyEtcd('cp2') };
  const listing = (...members: number[]): Partial<NodeState> => ({
    etcdServers: {
      list: members.map((at) => `https://10.0.0.${at}:2379`).join(),
      workload: podOf('kube-apiserver', 'cp3'),
    },
  });

  test.each<[when: string, setup: ClusterSetup, reasons: string[]]>([
    ['it lists only its own member', { nodeStates: { ...others, cp3: listing(3) } }, ['last-api-server']],
    [
      'the only other one is fenced',
      { nodes: 4, nodeStates: { ...others, cp4: { fencedBy: 'r-12345' } } },
      ['last-api-server'],
    ],
    ['it lists other members', { nodeStates: { ...others, cp3: listing(1, 2, 3) } }, []],
    ['another node has one', { nodeStates: { cp1: onlyEtcd('cp1') } }, []],
    ['its machine is dead', { nodeStates: others, standings: { cp3: 'off' } }, []],
    ['no node has one', { nodeStates: { ...others, cp3: onlyEtcd('cp3') } }, []],
  ])('removing a member, if %s', (_, setup, reasons) => {
    expect(removeCp3(setup).reasons).toEqual(reasons);
  });

  test('keeps running with the remaining members', () => {
    const { plan } = removeCp3({ nodeStates: { ...others, cp3: listing(1, 2, 3) } });
    const steps = allSteps(plan).flatMap(({ does }) =>
      does.kind === 'stop' || does.kind === 'start'
        ? `${does.kind} ${does.workloads.map(({ component }) => component).join()}`
        : [],
    );
    expect(steps.slice(0, 3)).toEqual(['stop kube-apiserver', 'start kube-apiserver', 'stop etcd']);
    expect(JSON.stringify(asText(plan.aftermath))).not.toMatch(/kubeadm reset|delete node/);
  });

  test('is not restarted on a node that could not start it again', () => {
    const obstacles = [{ reason: 'kubelet-not-running', what: 'the kubelet is stopped' } as const];
    const { plan, reasons } = removeCp3({ nodeStates: { ...others, cp3: { ...listing(1, 2, 3), obstacles } } });
    expect([reasons, plan.phases.filter(({ name }) => name === 'api-server-cp3')]).toEqual([[], []]);
  });

  test.each<[when: string, nodeStates: Record<string, Partial<NodeState>>, reasons: string[]]>([
    ['the new node runs only etcd', { cp4: onlyEtcd('cp4') }, ['last-api-server']],
    ['the old one lists other members', { cp3: listing(1, 2, 3), cp4: onlyEtcd('cp4') }, []],
    ['the new node has one', {}, []],
  ])('replacing a member, if %s', (_, nodeStates, reasons) => {
    expect(replaceCp3({ ...others, ...nodeStates }).reasons).toEqual(reasons);
  });

  test('does not hold up a repair without a quorum', () => {
    const cluster = clusterOf([down(0), down(1, onlyEtcd('cp2')), down(2, onlyEtcd('cp3'))]);
    expect(reasonsAgainst(expectedEffects({ 'retire-api-server': ['cp1'] }), cluster)).toEqual([]);
  });

  test('a machine that runs only etcd gets no advice about kubeadm or Nodes', () => {
    expect(asText(removeCp3({ nodeStates: { cp3: onlyEtcd('cp3') } }).plan.aftermath?.[0])).toMatchObject({
      next: expect.stringMatching(/^power the node off/),
    });
  });
});

describe("the last copy of a CA's key", () => {
  const files = { certFile: '/ca.crt', keyFile: '/ca.key', fingerprint: 'f'.repeat(64) };
  const keyed = (more: Partial<SharedKey>) => ({
    sharedKeys: [{ role: 'etcd-ca', ...files, missing: [], publicKeys: ['a', 'a'], ...more }],
  });
  const [has, lacks, wrong] = [
    keyed({}),
    keyed({ missing: ['/ca.key'], publicKeys: ['a'] }),
    keyed({ publicKeys: ['a', 'b'] }),
  ];
  const otherCa = keyed({ publicKeys: ['b', 'b'] });
  const copies = (plan: Plan) =>
    allSteps(plan).flatMap(({ node, does }) => (does.kind === 'fetch-authority' ? `${does.from} to ${node}` : []));

  test.each<[when: string, setup: ClusterSetup, copied: string[], reasons: string[]]>([
    ['only the leaving node has it', { nodeStates: { cp1: lacks, cp2: lacks, cp3: has } }, ['cp3 to cp1'], []],
    ['one node has a wrong key', { nodeStates: { cp1: wrong, cp2: lacks, cp3: has } }, ['cp3 to cp2'], []],
    ['no node can take it', { nodeStates: { cp1: wrong, cp2: otherCa, cp3: has } }, [], ['last-key']],
    ['another node has it', { nodeStates: { cp1: lacks, cp2: has, cp3: has } }, [], []],
    ['no node has it', { nodeStates: { cp1: lacks, cp2: lacks, cp3: lacks } }, [], []],
    ['its machine is dead', { nodeStates: { cp1: lacks, cp2: lacks, cp3: has }, standings: { cp3: 'off' } }, [], []],
  ])('removing a member, if %s', (_, setup, copied, reasons) => {
    const result = removeCp3(setup);
    expect([copies(result.plan), result.reasons]).toEqual([copied, reasons]);
  });

  test.each(['etcd-ca', 'kubernetes-ca'])('the review refuses a plan that does not hand over the key of %s', (role) => {
    const { plan, reasonsFor } = removeCp3({
      nodeStates: { cp1: keyed({ ...lacks.sharedKeys[0], role }), cp3: keyed({ role }) },
    });
    expect(plan.phases[0]?.name).toBe('hand-over');
    expect(reasonsFor(plan.phases.slice(1))).toEqual(['last-key']);
  });

  test('is handed over when its machine is replaced', () => {
    const { plan, reasons } = replaceCp3({ cp1: lacks, cp2: lacks, cp3: has, cp4: lacks });
    expect([copies(plan), reasons]).toEqual([['cp3 to cp1'], []]);
  });
});
