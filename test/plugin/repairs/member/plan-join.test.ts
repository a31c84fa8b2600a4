/** Plans for adding a member on a new node, or replacing another node's member. */
import { describe, expect, test } from '@jest/globals';
import * as v from 'valibot';
import type { MemberHostState } from '../../../../core/cluster/operation/member-host.ts';
import { plan as planSchema, type Plan } from '../../../../core/cluster/operation/plan.ts';
import { checkRejoin } from '../../../../plugin/repairs/member/check-rejoin.ts';
import { planJoin } from '../../../../plugin/repairs/member/plan-join.ts';
import { findLeavingMember } from '../../../../plugin/repairs/member/plan-replace.ts';
import { formatJoinPlan } from '../../../../plugin/repairs/member/show-join-plan.ts';
import { asText } from '../../../support/local/as-text.ts';
import { clusterWith } from '../../cluster/clusters.ts';
import { podOf, nodeStateOf } from '../restore/facts.ts';
import { inspectionOf, memberOf, type ClusterSetup } from './inspections.ts';
import { complete, bare, type Case, truthful, added, replaced, common, shown, unlisted, on } from './join-plans.ts';
import type { Cluster } from '../../../../plugin/cluster/cluster.ts';
import { failureOf } from '../../../support/local/failures.ts';

describe('adding a member', () => {
  test.each<[what: string, cluster: Case, phases: string]>([
    [
      'skips the setup phases on a node that is already configured',
      unlisted,
      `prepare@cp3 stop@cp3 set-aside@cp3 ${on('cp3')}`,
    ],
    [
      'issues certificates for a bare node before stopping anything',
      { ...unlisted, setup: bare },
      `prepare@cp3 authority@cp3 certificates@cp3 stop@cp3 set-aside@cp3 set-up@cp3 ${on('cp3')}`,
    ],
    [
      "doesn't stop workloads that are already set aside",
      {
        ...unlisted,
        parked: ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler'].map((each) =>
          podOf(each, 'cp3'),
        ),
      },
      `prepare@cp3 set-aside@cp3 ${on('cp3')}`,
    ],
    ['refuses a node that already has a member', {}, 'member-exists'],
    [
      'refuses while another member is down',
      { nodes: 4, standings: { cp3: 'unlisted', cp2: 'down' } },
      'another-member-down',
    ],
    ['refuses while there is a learner', { ...unlisted, more: [memberOf('cp4', 'unstarted')] }, 'learner-left'],
    ['refuses without a quorum', { standings: { cp3: 'unlisted', cp2: 'down' } }, 'no-quorum'],
    [
      'refuses a peer URL that is taken',
      { ...unlisted, nodeStates: { cp3: { etcd: { ...etcdOf('cp3'), peerUrls: ['https://10.0.0.1:2380'] } } } },
      'peer-url-taken',
    ],
    [
      'refuses a name that is taken',
      { ...unlisted, nodeStates: { cp3: { etcd: { ...etcdOf('cp3'), name: 'cp1' } } } },
      'member-name-taken',
    ],
  ])('%s', (_, cluster, phases) => {
    expect(shown(() => added(cluster))).toBe(phases);
  });

  test.each([
    [2, 'the other member is healthy, and keeps running'],
    [3, '2 of the 2 others are healthy, and keep running'],
  ])('the plan for member number %i says: %s', (nodes, line) => {
    const inspection = truthful({ nodes, standings: { [`cp${nodes}`]: 'unlisted' } }, nodes);
    const host = { setup: complete, parked: [] };
    const checkResult = checkRejoin(`cp${nodes}`, inspection, { replaces: 'none', host });
    const spec = { kind: 'member-add', leavingMember: undefined } as const;
    expect(formatJoinPlan(planJoin(spec, { ...common, checkResult, inspection }), spec, checkResult)).toContain(line);
  });

  test("starts etcd from a manifest that was set aside, and doesn't let a rollback start it", () => {
    const parked = [podOf('etcd', 'cp3')].map((each) => ({
      ...each,
      aside: '/etc/kubernetes/kubectl-etcd/m-1/etcd.yaml',
    }));
    const steps = added({ ...unlisted, parked }).phases.flatMap((phase) => phase.steps);
    const start = steps.find(({ id }) => id === 'start-etcd.cp3.start')?.does;
    expect(start?.kind === 'start' && start.workloads).toEqual(parked);
    const stopped = steps.flatMap(({ does }) => (does.kind === 'stop' ? does.workloads : []));
    expect(stopped.some(({ component }) => component === 'etcd')).toBe(false);
  });

  test.each([
    ['keeps the normal startup probe', 511, false],
    ['relaxes the startup probe until the new member has caught up', 512, true],
  ])('%s if the database has %d MiB', (_, mebibytes, isPatient) => {
    const inspection = truthful(unlisted, 3);
    const dbSizeBytes = mebibytes * 1024 * 1024;
    const memberLists = new Map(
      [...inspection.memberLists].map(([node, view]) => {
        const members = view.members.map((member) =>
          member.status === undefined ? member : { ...member, status: { ...member.status, dbSizeBytes } },
        );
        return [node, { ...view, members }];
      }),
    );
    const checkResult = checkRejoin('cp3', { ...inspection, memberLists }, { replaces: 'none' });
    const { phases } = planJoin(
      { kind: 'member-add', leavingMember: undefined },
      { ...common, checkResult, inspection },
    );
    const steps = phases.flatMap((phase) => phase.steps);
    expect(steps.find(({ id }) => id === 'start-etcd.cp3.start')?.does).toMatchObject(
      isPatient ? { copiesFirst: true } : {},
    );
    const order = phases
      .map(({ name }) => name)
      .filter((name) => ['catch-up', 'list-members', 'promote'].includes(name));
    expect(order).toEqual(isPatient ? ['catch-up', 'list-members', 'promote'] : ['catch-up', 'promote']);
  });

  test("starts etcd from a newly generated configuration without editing its flags, and doesn't let a rollback start that etcd", () => {
    const steps = added({ ...unlisted, setup: bare }).phases.flatMap((phase) => phase.steps);
    const start = steps.find(({ id }) => id === 'start-etcd.cp3.start')?.does;
    expect(start).not.toHaveProperty('etcdFlags');
    expect(steps.find(({ does }) => does.kind === 'rehearse')?.does).not.toHaveProperty('etcdFlags');
    const stops = steps.flatMap(({ does }) => (does.kind === 'stop' ? [does] : []));
    expect(stops.map(({ workloads, startsAgain }) => [workloads[0]?.component, startsAgain])).toEqual([
      ['kube-apiserver', true],
      ['etcd', false],
    ]);
  });

  test.each([
    ['learner', '3.4.23', '3.4.23', true],
    ['voter', '3.3.25', '3.3.25', false],
    // The member without learner support may be the leader.
    ['voter', '3.4.23', '3.3.25', false],
    ['learner', '3.6.4', '3.5.16', true],
    // This version fails to restart once a promoted member has left.
    ['voter', '3.6.3', '3.6.3', false],
    ['learner', '4.0.0', '4.0.0', true],
  ])('adds the new member as a %s if the other members run etcd %s and %s', (_, one, other, isLearner) => {
    const cluster = inspectionOf(unlisted);
    const versions = new Map([
      ['cp1', one],
      ['cp2', other],
    ]);
    const memberLists = new Map(
      [...cluster.memberLists].map(([node, view]) => [
        node,
        {
          ...view,
          members: view.members.map((member) =>
            member.status === undefined
              ? member
              : { ...member, status: { ...member.status, version: versions.get(member.name) ?? '' } },
          ),
        },
      ]),
    );
    const checkResult = checkRejoin('cp3', { ...cluster, memberLists }, { replaces: 'none' });
    const plan = planJoin(
      { kind: 'member-add', leavingMember: undefined },
      { ...common, checkResult, inspection: cluster },
    );
    const add = plan.phases.flatMap(({ steps }) => steps).find(({ does }) => does.kind === 'member-add')?.does;
    expect(add).toMatchObject({ asLearner: isLearner });
    // The promote phase exists even for a member that joins as a voter, because it also confirms the join.
    expect(plan.phases.map(({ name }) => name)).toContain('promote');
  });

  test('says where to change a peer URL that is already taken', () => {
    const etcd = { ...etcdOf('cp3'), peerUrls: ['https://10.0.0.1:2380'] };
    const at = '/etc/kubernetes/kubectl-etcd/m-1/etcd.yaml';
    const next = (more: Case) => failureOf(() => added({ ...unlisted, nodeStates: { cp3: { etcd } }, ...more })).next;
    expect(next({})).toMatch(/in \/etc\/kubernetes\/manifests\/etcd\.yaml$/);
    expect(next({ parked: [{ ...podOf('etcd', 'cp3'), aside: at } as MemberHostState['parked'][number]] })).toMatch(at);
    expect(next({ setup: bare })).toContain('--peer-url https://ADDRESS:2380');
  });

  test('warns about adding a fourth member', () => {
    const inspection = truthful({ nodes: 4, standings: { cp4: 'unlisted' } }, 4);
    expect(checkRejoin('cp4', inspection, { replaces: 'none' }).warnings).toEqual([
      'the resulting 4 members are no safer than 3: both tolerate 1 failure',
    ]);
  });
});

describe("the other nodes' manifests", () => {
  const say = (count: number, initial?: { state: string }) => truthful(unlisted, count, initial);
  const manifests = (inspection: Cluster) => {
    const checkResult = checkRejoin('cp3', inspection, { replaces: 'none' });
    const { phases, aftermath } = planJoin(
      { kind: 'member-add', leavingMember: undefined },
      { ...common, checkResult, inspection },
    );
    return { phases: phases.filter(({ name }) => name.startsWith('manifest-')), aftermath };
  };

  test("are rewritten if outdated, the leader's last, with a wait for all members before and after each change", () => {
    const { phases } = manifests(say(2));
    expect(phases.map(({ name }) => name)).toEqual(['manifest-cp2', 'manifest-cp1']);
    expect(phases.map(({ steps }) => steps.map(({ does }) => does.kind))).toEqual(
      phases.map(() => ['settle', 'stop', 'start', 'start', 'settle']),
    );
    expect(phases.every(({ servesNewData }) => servesNewData === true)).toBe(true);
  });

  test('are changed only while the other members are serving, as checked from another node', () => {
    const [first, second] = manifests(say(2)).phases.map(({ assumes = [] }) => assumes);
    const serving = (...names: string[]) => ({ that: 'serving', endpoints: names.map((name) => ({ name })) });
    expect(first).toMatchObject([{ node: 'cp1', assumes: serving('cp1', 'cp3') }]);
    expect(second).toMatchObject([{ node: 'cp2', assumes: serving('cp2', 'cp3') }]);
  });

  test('are also rewritten if they would let etcd start a new cluster from an empty directory', () => {
    expect(manifests(say(3, { state: 'new' })).phases).toHaveLength(2);
    expect(manifests(say(3)).phases).toEqual([]);
  });

  test('are left to the user on a node that would restart with --force-new-cluster', () => {
    const inspection = say(2);
    const nodeStates = inspection.nodeStates.map(({ etcd, ...each }) => ({
      ...each,
      ...(etcd && { etcd: { ...etcd, initial: { ...etcd.initial, forcesNewCluster: each.node === 'cp1' } } }),
    }));
    const { phases, aftermath = [] } = manifests(clusterWith({ ...inspection, nodeStates }));
    expect(phases.map(({ name }) => name)).toEqual(['manifest-cp2']);
    expect(aftermath[0]?.what).toContain('--force-new-cluster');
  });

  test("are left to the user, with the correct flags, if they can't be edited", () => {
    const inspection = say(2);
    const etcdFlagsFixed = 'etcd reads the configuration file /etc/etcd.yaml';
    const nodeStates = inspection.nodeStates.map((nodeState) =>
      nodeState.node === 'cp1' ? { ...nodeState, etcdFlagsFixed } : nodeState,
    );
    const { phases, aftermath = [] } = manifests(clusterWith({ ...inspection, nodeStates }));
    expect(phases.map(({ name }) => name)).toEqual(['manifest-cp2']);
    expect(asText(aftermath)).toEqual([
      {
        what: expect.stringMatching(/on cp1 lists the wrong members.*; etcd reads the configuration file/) as unknown,
        next: expect.stringMatching(
          /^on cp1, .*--initial-cluster=cp1=\S+,cp3=\S+ --initial-cluster-state=existing$/,
        ) as unknown,
      },
    ]);
  });

  test('produce a valid plan when nodes have fully qualified names', () => {
    const inspection = say(2);
    const plan = planJoin(
      { kind: 'member-add', leavingMember: undefined },
      { ...common, inspection, checkResult: checkRejoin('cp3', inspection, { replaces: 'none' }) },
    );
    const named = JSON.stringify(plan).replaceAll(/\bcp(\d)\b/g, 'ip-10-0-0-$1.eu-central-1.compute.internal');
    expect(named).toContain('"manifest-ip-10-0-0-1.eu-central-1.compute.internal"');
    expect(v.safeParse(planSchema, JSON.parse(named)).issues).toBeUndefined();
  });

  test('are reported but not rewritten in a two-member cluster', () => {
    const inspection = truthful({ nodes: 2, standings: { cp2: 'unlisted' } }, 1);
    const checkResult = checkRejoin('cp2', inspection, { replaces: 'none' });
    const { phases, aftermath = [] } = planJoin(
      { kind: 'member-add', leavingMember: undefined },
      { ...common, checkResult, inspection },
    );
    expect(phases.filter(({ name }) => name.startsWith('manifest-'))).toEqual([]);
    expect(aftermath.map(({ what }) => what).join()).toContain('with 2 members each restart loses quorum');
  });
});

describe('replacing a member with another node', () => {
  const four = (standing: 'well' | 'down' | 'off', more: ClusterSetup = {}): ClusterSetup => ({
    nodes: 4,
    ...more,
    standings: { cp4: 'unlisted', cp3: standing },
  });
  const old = 'stop-cp3@cp3 set-aside-cp3@cp3';
  const fresh = 'prepare@cp4 stop@cp4 set-aside@cp4';
  // The manifests on cp1 and cp2 must be updated.
  const heard = 'manifest-cp2@cp2 manifest-cp1@cp1';

  test.each<[what: string, cluster: ClusterSetup, dead: string[], phases: string]>([
    [
      'keeps a healthy old member until the new member is a voter',
      four('well'),
      [],
      `${fresh} ${on('cp4')} remove@cp1 ${old} ${heard}`,
    ],
    [
      'replaces the leader through another node',
      four('well', { leader: 'cp3' }),
      [],
      `${fresh} ${on('cp4')} remove@cp1 ${old} manifest-cp1@cp1 manifest-cp2@cp2`,
    ],
    [
      'removes the old member first if it is down',
      four('down'),
      [],
      `prepare@cp4 settle@cp1 ${old} stop@cp4 set-aside@cp4 remove@cp1 ${on('cp4')} ${heard}`,
    ],
    ['refuses a silent node that is not declared dead', four('off'), [], 'node-not-reached'],
    [
      'replaces a node that is declared dead',
      four('off'),
      ['cp3'],
      `prepare@cp4 settle@cp1 stop@cp4 set-aside@cp4 remove@cp1 ${on('cp4')} fence@cp1 ${heard}`,
    ],
    [
      'refuses if the old node has no member',
      { nodes: 4, standings: { cp4: 'unlisted', cp3: 'unlisted' } },
      [],
      'no-member-here',
    ],
    ['refuses if the new node has a member', { nodes: 4 }, [], 'member-exists'],
    [
      'refuses if another member is down too',
      { nodes: 4, standings: { cp4: 'unlisted', cp3: 'down', cp2: 'down' } },
      [],
      'no-quorum',
    ],
  ])('%s', (_, cluster, dead, phases) => {
    expect(shown(() => replaced(cluster, dead))).toBe(phases);
  });

  test('lists the old member in --initial-cluster only if it is still a member', () => {
    const listed = (plan: Plan) => {
      const start = plan.phases.flatMap((phase) => phase.steps).find(({ id }) => id === 'start-etcd.cp4.start')?.does;
      return start?.kind === 'start' ? (start.etcdFlags?.['initial-cluster'] ?? '').split(',').length : 0;
    };
    expect([listed(replaced(four('well'))), listed(replaced(four('down')))]).toEqual([4, 3]);
  });
});

describe('stopping the member that runs on the joining node', () => {
  const rejoined = (cluster: ClusterSetup, nodes: number) => {
    const inspection = truthful(cluster, nodes);
    const checkResult = checkRejoin('cp2', inspection, { replaces: 'own', host: { setup: complete, parked: [] } });
    return planJoin({ kind: 'rejoin', leavingMember: undefined }, { ...common, checkResult, inspection });
  };
  const begins = (plan: Plan) => plan.phases.slice(0, 4).map(({ name }) => name);

  test('rechecks the other members before stopping anything', () => {
    const plan = rejoined({}, 3);
    expect(begins(plan)).toEqual(['prepare', 'settle', 'stop', 'set-aside']);
    const [, settle] = plan.phases;
    expect(settle?.touches).toBeUndefined();
    expect(settle?.steps.map(({ node, does }) => [node, does])).toEqual([
      [
        'cp1',
        {
          kind: 'settle',
          endpoints: ['cp1', 'cp3'].map((name) => ({ name, url: `https://10.0.0.${name.slice(2)}:2379` })),
        },
      ],
    ]);
  });

  test('requires an unchanged member list and that the other members are serving', () => {
    const plan = rejoined({}, 3);
    expect(begins(plan)).toEqual(['prepare', 'settle', 'stop', 'set-aside']);
    const [prepare, , stop] = plan.phases;
    expect(prepare?.assumes).toBeUndefined();
    const endpoints = ['cp1', 'cp3'].map((name) => ({ name, url: `https://10.0.0.${name.slice(2)}:2379` }));
    expect(stop?.assumes).toContainEqual({ node: 'cp1', assumes: { that: 'serving', endpoints } });
  });

  test('if the old member is removed first, requires an unchanged member list until the new member is added, and the same cluster afterwards', () => {
    const raft = {
      clusterId: 'c0ffee',
      memberId: 'a001',
      revision: 20,
      source: 'live',
      commitIndex: 50,
      appliedIndex: 50,
    } as const;
    const { phases } = rejoined({ nodes: 2, nodeStates: { cp1: { raft } } }, 2);
    const restsOn = phases.map(({ name, assumes = [] }) => [name, ...assumes.map(({ assumes: { that } }) => that)]);
    const before = restsOn.slice(
      1,
      restsOn.findIndex(([name]) => name === 'add'),
    );
    expect(before.map(([name]) => name)).toEqual(['remove', 'stop', 'set-aside']);
    for (const each of before) expect(each).toContain('members');
    for (const each of restsOn.slice(before.length + 1)) expect(each.slice(1)).toEqual(['data']);
  });

  test('refuses to rejoin or replace the only member', () => {
    const { places } = nodeStateOf('cp2');
    const empty = { ...places, hasMember: false } as NonNullable<typeof places>;
    const inspection = inspectionOf({
      nodes: 2,
      standings: { cp2: 'unlisted' },
      nodeStates: { cp2: { places: empty } },
    });
    const only = expect.objectContaining({ reason: 'only-member', exit: 5 }) as unknown as Error;
    expect(() => checkRejoin('cp1', inspection)).toThrow(only);
    expect(() => findLeavingMember('cp1', inspection, [])).toThrow(only);
  });

  test('skips the quorum recheck if the member is removed first or is a learner', () => {
    expect(begins(rejoined({ nodes: 2 }, 2))).toEqual(['prepare', 'remove', 'stop', 'set-aside']);
    expect(begins(rejoined({ standings: { cp2: 'learner' } }, 3))).toEqual(['prepare', 'stop', 'set-aside', 'remove']);
  });
});

function etcdOf(node: string) {
  const { etcd } = nodeStateOf(node);
  if (etcd === undefined) throw new Error('no etcd');
  return etcd;
}
