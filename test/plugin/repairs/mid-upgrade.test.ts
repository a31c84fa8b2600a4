/** The repairs' decisions about etcd versions. test/integration/mid-upgrade.slow.test.ts follows them with real etcds. */
import { describe, expect, test } from '@jest/globals';
import { adviceText } from '../../../core/base/errors/advice.ts';
import { catchFailure, Failure } from '../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import { rankSurvivors } from '../../../plugin/cluster/survivors/rank.ts';
import { weighRemedy } from '../../../plugin/diagnosis/weigh-remedy.ts';
import { planRecover } from '../../../plugin/repairs/recover/plan-recover.ts';
import { adjustForRestoreMethod, checkRecoverable } from '../../../plugin/repairs/recover/refusals.ts';
import { formatRecoveryPlan } from '../../../plugin/repairs/recover/show-plan.ts';
import { upgradeEtcdStep } from '../../../plugin/safety/version-guards.ts';
import { because } from '../diagnosis/weighed.ts';
import { reviewJoin, reviewOn } from '../safety/reviewed.ts';
import { copy, facts, inspectionOf, node, type Node, statesOf } from './nodes-with-data.ts';
import { nodeStateOf } from './restore/facts.ts';

/** @param versions for each node, its etcd's version, and after a slash that of its data, if it is known. */
function nodesWith(versions: string, states: string): Node[] {
  return versions.split(' ').map((text, at) => {
    const [etcdVersion = '', dataVersion] = text.split('/');
    const how = states.split(' ')[at] as Parameters<typeof node>[1];
    const { state, seen, data } = node(at, how, copy(at, { 2: 100 }));
    const { status, etcd } = state;
    const running = status && { status: { ...status, version: etcdVersion } };
    return {
      data,
      seen: { ...seen, ...(seen.member && running && { member: { ...seen.member, ...running } }) },
      state: {
        ...state,
        ...running,
        etcdVersion,
        dataVersion,
        etcd: etcd && { ...etcd, image: `etcd:${etcdVersion}` },
      },
    };
  });
}

const refusalOf = async (action: () => unknown) => {
  const result = await catchFailure(Promise.resolve().then(action));
  return result instanceof Failure ? result.reason : undefined;
};

describe('a rejoin of cp3', () => {
  test.each([
    ['3.5.30 3.5.30 3.5.16', undefined],
    ['3.5.30 3.5.30 3.6.5', undefined],
    ['3.6.5 3.5.30 3.5.30', undefined],
    ['3.6.5 3.6.5 3.5.30', 'etcd-too-old'],
  ])('with etcd %s is refused as %s', async (versions, reason) => {
    const nodes = nodesWith(versions, 'serves serves damaged');
    expect(await refusalOf(() => reviewJoin('cp3', inspectionOf(nodes)))).toBe(reason);
    const remedy = weighRemedy({ kind: 'rejoin', node: 'cp3', because }, undefined, inspectionOf(nodes));
    expect(remedy !== undefined).toBe(reason === undefined);
  });
});

describe('a recovery', () => {
  const recover = (nodes: readonly Node[], from?: string) =>
    checkRecoverable({ from, dead: [] }, inspectionOf(nodes), [], facts.now);

  test.each([
    ['the oldest etcd', '3.6.5/3.5.0 3.5.30/3.5.0 3.6.5/3.5.0', 'stopped stopped stopped', 'cp2'],
    ['the oldest etcd that runs', '3.6.5 3.5.30 3.5.30', 'stopped stopped leaderless', 'cp3'],
    ['no etcd that is older than any copy of the data', '3.5.30/3.5.0 3.6.5/3.6.0', 'stopped stopped', 'cp2'],
    ['the newest etcd, if the data may be as new', '3.5.30 3.6.5', 'stopped stopped', 'cp2'],
  ])('prefers, among equal logs, %s', (_, versions, states, expected) => {
    const candidates = statesOf(nodesWith(versions, states)).flatMap((nodeState) =>
      nodeState.raft === undefined ? [] : { node: nodeState.node, raft: nodeState.raft, nodeState },
    );
    expect(rankSurvivors(candidates)[0]?.node).toBe(expected);
  });

  test('from the older etcd brings back all members, without a warning', () => {
    const recovery = recover(nodesWith('3.6.5/3.5.0 3.5.30/3.5.0 3.6.5', 'stopped stopped damaged'));
    expect([recovery.survivor.name, recovery.blockedNodes.size]).toEqual(['cp2', 0]);
    expect(formatRecoveryPlan(planRecover({ ...recovery, ...facts }), recovery)).not.toContain('becomes');
  });

  test('from the newer etcd leaves the older members stopped, and says which file to edit before and after', () => {
    const recovery = recover(nodesWith('3.6.5/3.5.0 3.5.30 3.6.5', 'stopped damaged damaged'));
    const plan = planRecover({ ...recovery, ...facts });
    expect([...recovery.blockedNodes.keys()]).toEqual(['cp2']);
    const text = formatRecoveryPlan(plan, recovery);
    expect(text).toContain('cp1 runs etcd 3.6.5, so the data becomes 3.6 data');
    expect(text).toContain("on cp2: set etcd's image in /etc/kubernetes/manifests/etcd.yaml to etcd:3.6.5");
    expect(text).not.toContain('--method restore');
    expect(String(plan.aftermath?.[0]?.next)).toContain(`/kubectl-etcd/${facts.id}/etcd.yaml to etcd:3.6.5`);
  });

  test.each([
    ['3.6.5/3.5.0 3.5.30 3.5.30', 'leaderless', undefined],
    ['3.6.5/3.6.0 3.5.30 3.5.30', 'leaderless', 'etcd-too-old'],
    // To save a stopped member's data, its etcd must run alone on a copy.
    ['3.6.5/3.5.0 3.5.30 3.5.30', 'stopped', 'etcd-too-old'],
  ])('by restore, with etcd %s and a %s survivor, is refused as %s', async (versions, state, reason) => {
    const recovery = recover(nodesWith(versions, `${state} damaged damaged`));
    expect(await refusalOf(() => expect(adjustForRestoreMethod(recovery).blockedNodes.size).toBe(0))).toBe(reason);
  });

  test("is refused if the survivor's etcd was set back behind its data", async () => {
    const nodes = nodesWith('3.5.30/3.6.0 3.5.30 3.5.30', 'stopped damaged damaged');
    const plan = planRecover({ ...recover(nodes), ...facts });
    expect(await refusalOf(() => reviewOn(statesOf(nodes), plan))).toBe('etcd-too-old');
  });
});

describe('the advice to upgrade etcd', () => {
  const state = nodeStateOf('cp1');
  const advice = (more: Partial<NodeState>) =>
    adviceText(upgradeEtcdStep({ ...state, ...more }, { dataVersion: '3.6.0', peers: [state] }));

  test('names the manifest where it is, even if an operation has set it aside', () => {
    expect(advice({ configuration: [] })).toMatch(
      /image in \/etc\/kubernetes\/kubectl-etcd\/etcd.yaml to an image of etcd 3.6$/,
    );
  });

  test('names the program of a service, and asks for a restart if it is running', () => {
    expect(advice({ etcd: state.etcd && { ...state.etcd, host: 'systemd', program: '/opt/bin/etcd' } })).toBe(
      'on cp1: replace /opt/bin/etcd and the tools beside it with those of etcd 3.6, and restart etcd',
    );
  });
});
