import { describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import * as v from 'valibot';
import type { NodeState } from '../../../../core/cluster/operation/messages.ts';
import { allSteps, plan as planSchema, type Plan } from '../../../../core/cluster/operation/plan.ts';
import { formatRecoveryPlan } from '../../../../plugin/repairs/recover/show-plan.ts';
import { planRecover } from '../../../../plugin/repairs/recover/plan-recover.ts';
import { checkRecoverable } from '../../../../plugin/repairs/recover/refusals.ts';
import { asText } from '../../../support/local/as-text.ts';
import { clusterWith } from '../../cluster/clusters.ts';
import { prod } from '../restore/facts.ts';
import { known, leftOver, raftOf, unread, wiped } from './facts.ts';

const live = (node: string) => leftOver(node, raftOf(node, '5000/7.5003', { source: 'live' }));

function planned(dead: readonly string[], nodeStates: readonly NodeState[]) {
  const may = checkRecoverable(
    { from: undefined, dead },
    clusterWith({ nodes: known, nodeStates, unreachableNodes: new Map() }),
  );
  const now = new Date('2026-11-21T08:00:00.000Z');
  return { may, plan: planRecover({ ...may, id: 'v-7kq2m', now, by: 'anna@laptop', cluster: prod }) };
}

const short = (component: string) => component.replace('kube-', '');

/**
 * Formats phases as `phase!: cp1 stop(etcd)`. `!` marks a phase that touches nodes, `!!` one that can't be rolled back.
 */
function lines({ phases }: Plan): string[] {
  return phases.map(({ name, steps, touches, servesNewData }) => {
    const does = steps.map(({ node, does: step }) => {
      const on = 'workloads' in step ? `(${step.workloads.map(({ component }) => short(component)).join(' ')})` : '';
      return `${node} ${step.kind}${on}`;
    });
    return `${name}${touches === true ? '!' : ''}${servesNewData === true ? '!' : ''}: ${does.join(', ')}`;
  });
}

const controlPlane = '(apiserver controller-manager scheduler)';
const alone = [
  `rehearse: cp1 rehearse(etcd apiserver controller-manager scheduler)`,
  `stop-control-plane!: cp1 stop${controlPlane}`,
  'stop-etcd!: cp1 stop(etcd)',
  'fence!: cp1 fence',
  'force-new-cluster!: cp1 force-new-cluster',
  'exchange!: cp1 exchange',
  'start-etcd!: cp1 start(etcd)',
  'check!: cp1 check, cp1 disarm, cp1 write',
  'start-api-server!!: cp1 start(apiserver)',
  'start-control-plane!!: cp1 start(controller-manager scheduler), cp1 canary',
  'record!!: cp1 record-settings',
];

describe('phases', () => {
  test('recovers a single member when two of three nodes are dead', () => {
    const { plan } = planned(['cp2', 'cp3'], [live('cp1')]);
    expect(lines(plan)).toEqual(alone);
    expect(plan).toMatchObject({ kind: 'recover', title: 'recover from cp1', nodes: ['cp1'] });
    expect(plan.leftOut).toEqual(['cp2', 'cp3'].map((node) => ({ node, declaredDead: true })));
    expect(asText(plan.aftermath?.map(({ what, next }) => next ?? what))).toEqual([
      expect.stringMatching(/switch cp2 on .* doctor --fix --ssh \S+@10\.0\.0\.1,\S+@10\.0\.0\.2$/),
      expect.stringMatching(/switch cp3 on .* doctor --fix --ssh \S+@10\.0\.0\.1,\S+@10\.0\.0\.3$/),
      expect.stringMatching(/^don't run the installer.* until cp2, cp3 have rejoined/),
      'to move cluster DNS now: kubectl -n kube-system rollout restart deployment coredns',
    ]);
  });

  test("releases the controllers' leases once the API server has started", () => {
    const { plan, may } = planned(['cp3'], [live('cp1'), wiped('cp2')]);
    const phases = v
      .parse(planSchema, plan)
      .phases.filter(({ steps }) => steps.some(({ does }) => 'releasesLeases' in does));
    expect(phases.map(({ name }) => name)).toEqual(['start-api-server']);
    expect(formatRecoveryPlan(plan, may)).toContain('leases are released');
  });

  test('stops all nodes first, and rejoins wiped ones one at a time once the API is served', () => {
    const found = lines(planned([], [live('cp1'), wiped('cp2'), wiped('cp3')]).plan);
    expect(found[1]).toBe(
      `stop-control-plane!: cp1 stop${controlPlane}, cp2 stop${controlPlane}, cp3 stop${controlPlane}`,
    );
    expect(found[2]).toBe('stop-etcd!: cp1 stop(etcd), cp2 stop(etcd), cp3 stop(etcd)');
    const served = found.indexOf('start-control-plane!!: cp1 start(controller-manager scheduler), cp1 canary');
    expect(found.slice(served + 1, -1)).toEqual(
      ['cp2', 'cp3'].flatMap((node) => [
        `stop-${node}!!: ${node} stop${controlPlane}, ${node} stop(etcd)`,
        `set-aside-${node}!!: ${node} set-aside`,
        `add-${node}!!: cp1 member-add`,
        `start-etcd-${node}!!: ${node} start(etcd)`,
        `catch-up-${node}!!: ${node} catch-up`,
        // With a 1 GiB database, each node gets a longer startup probe, so even the last node must restart to get its
        // original probe back.
        `list-members-${node}!!: ${node} list-members(etcd)`,
        `promote-${node}!!: cp1 member-promote`,
        `start-control-plane-${node}!!: ${node} start${controlPlane}`,
      ]),
    );
  });

  test('gives each etcd the member list for its stage of the recovery', () => {
    const { plan } = planned([], [live('cp1'), wiped('cp2'), wiped('cp3')]);
    const told = allSteps(plan).flatMap(({ node, does }) =>
      (does.kind === 'start' || does.kind === 'list-members') && does.etcdFlags !== undefined
        ? [[node, does.etcdFlags['initial-cluster']]]
        : [],
    );
    // A joining member's list must match the cluster's exactly. In the end, every list has all members.
    const all = 'cp1=https://10.0.0.1:2380,cp2=https://10.0.0.2:2380,cp3=https://10.0.0.3:2380';
    expect(told).toEqual([
      ['cp1', all],
      ['cp2', 'cp1=https://10.0.0.1:2380,cp2=https://10.0.0.2:2380'],
      ['cp2', all],
      ['cp3', all],
      ['cp3', all],
    ]);
  });

  test('omits left-out nodes from --initial-cluster', () => {
    const { plan } = planned(['cp2', 'cp3'], [live('cp1')]);
    const told = allSteps(plan).flatMap(({ does }) =>
      does.kind === 'start' && does.etcdFlags !== undefined ? [does.etcdFlags['initial-cluster']] : [],
    );
    expect(told).toEqual(['cp1=https://10.0.0.1:2380']);
  });

  test("keeps the survivor's identity, and requires its commit index and revision", () => {
    const { plan } = planned(['cp2', 'cp3'], [live('cp1')]);
    const step = allSteps(plan).find(({ does }) => does.kind === 'force-new-cluster');
    expect(step?.does).toMatchObject({
      clusterId: 'c0ffee',
      member: { id: 'a001', name: 'cp1' },
      clientUrls: ['https://10.0.0.1:2379'],
      commitAtLeast: 5000,
      revisionAtLeast: 2000,
      etcdVersion: '3.5.16',
    });
  });
});

test('for any mix of node states, builds a valid plan that never sets force-new-cluster and starts with the survivor', () => {
  const held = fc.constantFrom('live', 'disk', 'wiped', 'dead');
  fc.assert(
    fc.property(fc.tuple(held, held, held), (states) => {
      const names = ['cp1', 'cp2', 'cp3'];
      const nodeStates = names.flatMap((node, at) => {
        if (states[at] === 'dead') return [];
        if (states[at] === 'wiped') return [wiped(node)];
        return [states[at] === 'live' ? live(node) : leftOver(node, `${4000 + at}/7.5000`)];
      });
      fc.pre(nodeStates.some(({ raft }) => raft !== undefined));
      const { plan, may } = planned(
        names.filter((_, at) => states[at] === 'dead'),
        nodeStates,
      );
      expect(v.is(planSchema, plan)).toBe(true);
      expect(new Set(allSteps(plan).map(({ id }) => id)).size).toBe(allSteps(plan).length);
      expect(plan.nodes).toEqual(nodeStates.map(({ node }) => node));
      for (const { does } of allSteps(plan)) {
        if ('etcdFlags' in does) expect(does.etcdFlags?.['force-new-cluster'] ?? undefined).toBeUndefined();
      }
      const [first] = plan.phases.filter(({ servesNewData }) => servesNewData === true);
      expect(first?.steps.map(({ node }) => node)).toEqual([may.survivor.name]);
      expect(formatRecoveryPlan(plan, may)).toContain(`Recover ${prod.name} from ${may.survivor.name}`);
    }),
  );
});

test('describes the plan for the user', () => {
  const { plan, may } = planned(['cp3'], [live('cp1'), wiped('cp2')]);
  expect(formatRecoveryPlan(plan, may)).toMatch(
    new RegExp(
      [
        'Recover prod-eu1 from cp1: start a one-member cluster with its data \\(revision 2000\\), then bring back cp2',
        '[\\s\\S]*left out: cp3 \\(declared dead\\)',
        '[\\s\\S]*cp1 \\* +5000 +5003 of term 7 +2000 +from etcd',
        '[\\s\\S]*cp1 holds 3 entries in its log that may not be committed: they are kept',
      ].join(''),
    ),
  );
});

test("warns about nodes whose data wasn't compared", () => {
  const { plan, may } = planned([], [live('cp1'), wiped('cp2'), unread('cp3', 'wal-damaged')]);
  expect(formatRecoveryPlan(plan, may)).toContain(
    [
      '  warning: no data on cp2, in /var/lib/etcd',
      '  warning: could not read the data on cp3: it cannot be read: for a reason; it is left out of the comparison',
    ].join('\n'),
  );
});
