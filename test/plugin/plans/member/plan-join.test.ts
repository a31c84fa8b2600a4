/** How a member comes onto a node that has none, or takes another's place: tables of clusters, and the phases of their plans. */
import { describe, expect, test } from '@jest/globals';
import * as v from 'valibot';
import { Failure } from '../../../../core/failure.ts';
import type { MemberSite } from '../../../../core/operation/member-site.ts';
import { plan as planSchema } from '../../../../core/operation/plan.ts';
import type { Plan } from '../../../../core/operation/plan.ts';
import { checkRejoin } from '../../../../plugin/plans/member/check-rejoin.ts';
import type { MembersLook } from '../../../../plugin/plans/member/membership.ts';
import { planJoin } from '../../../../plugin/plans/member/plan-join.ts';
import { leavingMember } from '../../../../plugin/plans/member/plan-replace.ts';
import type { NodeSetup } from '../../../../plugin/plans/member/plan-setup.ts';
import { podOf, surveyOf } from '../restore/facts.ts';
import { lookOf, memberOf } from './looks.ts';
import type { Cluster } from './looks.ts';

const complete: NodeSetup = { pairs: [], exchanged: [] };
const files = { certFile: '/etc/kubernetes/pki/etcd/peer.crt', keyFile: '/etc/kubernetes/pki/etcd/peer.key' };
const profile = { commonName: 'cp3', organizations: [], dnsNames: [], ipAddresses: [], usages: [] };
const bare: NodeSetup = {
  draft: 'the manifest',
  fetch: { kind: 'fetch-authority', from: 'cp1', authorities: [] },
  pairs: [{ ...files, authority: files, profile }],
  exchanged: [{ ...files, hadCert: false, hadKey: false }],
};

interface Case extends Cluster {
  readonly furnishing?: NodeSetup;
  readonly parked?: MemberSite['parked'];
}

/** All manifests say who is there, unless a case says otherwise. */
function truthful(cluster: Cluster, count: number, initial = { state: 'existing' }): MembersLook {
  const look = lookOf(cluster);
  const cluster_ = Array.from({ length: count }, (_, at) => `cp${at + 1}=https://10.0.0.${at + 1}:2380`).join();
  const surveys = look.surveys.map((survey) =>
    survey.etcd === undefined
      ? survey
      : { ...survey, etcd: { ...survey.etcd, initial: { cluster: cluster_, forcesNewCluster: false, ...initial } } },
  );
  return { ...look, surveys };
}

function added({ furnishing = complete, parked = [], ...cluster }: Case, target = 'cp3', members = 3): Plan {
  const look = truthful(cluster, members);
  const may = checkRejoin(target, look, { replaces: 'none', site: { furnishing, parked } });
  return planJoin({ kind: 'member-add', leaving: undefined }, { ...common, may, look });
}

function replaced(cluster: Cluster, dead: readonly string[] = []): Plan {
  const look = truthful(cluster, 3);
  const leaving = leavingMember('cp3', look, dead);
  const may = checkRejoin('cp4', look, { replaces: leaving, site: { furnishing: complete, parked: [] } });
  return planJoin({ kind: 'replace', leaving }, { ...common, may, look });
}

const common = {
  id: 'a-23456',
  by: 'anna',
  cluster: { name: 'prod' },
  now: new Date('2026-11-27T08:00:00.000Z'),
  apart: [],
};

function shown(make: () => Plan): string {
  try {
    return make()
      .phases.map(({ name, steps }) => `${name}@${[...new Set(steps.map(({ node }) => node))].join('+')}`)
      .join(' ');
  } catch (thrown) {
    if (!(thrown instanceof Failure)) throw thrown;
    expect(thrown.exit).toBe(5);
    return thrown.reason;
  }
}

const unlisted: Cluster = { standings: { cp3: 'unlisted' } };
const on = (node: string, through = 'cp1') =>
  `add@${through} start-etcd@${node} catch-up@${node} promote@${through} start-control-plane@${node}`;

describe('a member is added', () => {
  test.each<[what: string, cluster: Case, phases: string]>([
    ['it has all that it needs', unlisted, `prepare@cp3 stop@cp3 set-aside@cp3 ${on('cp3')}`],
    [
      'it has nothing: what can fail fails before anything is stopped, and the rest before it joins',
      { ...unlisted, furnishing: bare },
      `prepare@cp3 authority@cp3 certificates@cp3 stop@cp3 set-aside@cp3 set-up@cp3 ${on('cp3')}`,
    ],
    [
      'what an earlier operation has put aside is not stopped once more',
      {
        ...unlisted,
        parked: ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler'].map((each) =>
          podOf(each, 'cp3'),
        ),
      },
      `prepare@cp3 set-aside@cp3 ${on('cp3')}`,
    ],
    ['it has a member', {}, 'member-exists'],
    ['another is down', { nodes: 4, standings: { cp3: 'unlisted', cp2: 'down' } }, 'another-member-down'],
    ['a learner is left', { ...unlisted, more: [memberOf('cp4', 'unstarted')] }, 'learner-left'],
    ['quorum is lost', { standings: { cp3: 'unlisted', cp2: 'down' } }, 'no-quorum'],
    [
      'its address is another’s',
      { ...unlisted, surveys: { cp3: { etcd: { ...etcdOf('cp3'), peerUrls: ['https://10.0.0.1:2380'] } } } },
      'peer-url-taken',
    ],
    [
      'its name is another’s',
      { ...unlisted, surveys: { cp3: { etcd: { ...etcdOf('cp3'), name: 'cp1' } } } },
      'member-name-taken',
    ],
  ])('%s', (_, cluster, phases) => {
    expect(shown(() => added(cluster))).toBe(phases);
  });

  test('what was put aside is started from where it is, and a rollback does not start it', () => {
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
    [511, false],
    [512, true],
  ])('with %d MiB to copy, the startup probe is patient: %s, and put back before it votes', (mebibytes, isPatient) => {
    const look = truthful(unlisted, 3);
    const dbSizeBytes = mebibytes * 1024 * 1024;
    const views = new Map(
      [...look.views].map(([node, view]) => {
        const members = view.members.map((member) =>
          member.status === undefined ? member : { ...member, status: { ...member.status, dbSizeBytes } },
        );
        return [node, { ...view, members }];
      }),
    );
    const may = checkRejoin('cp3', { ...look, views }, { replaces: 'none' });
    const { phases } = planJoin({ kind: 'member-add', leaving: undefined }, { ...common, may, look });
    const steps = phases.flatMap((phase) => phase.steps);
    expect(steps.find(({ id }) => id === 'start-etcd.cp3.start')?.does).toMatchObject(
      isPatient ? { copiesFirst: true } : {},
    );
    const order = phases
      .map(({ name }) => name)
      .filter((name) => ['catch-up', 'list-members', 'promote'].includes(name));
    expect(order).toEqual(isPatient ? ['catch-up', 'list-members', 'promote'] : ['catch-up', 'promote']);
  });

  test('a draft is started as it is, and etcd that never ran there is not started by a rollback', () => {
    const steps = added({ ...unlisted, furnishing: bare }).phases.flatMap((phase) => phase.steps);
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
    ['3.4.23', '3.4.23', true],
    ['3.3.25', '3.3.25', false],
    // The leader may be the one that does not know of them.
    ['3.4.23', '3.3.25', false],
    ['3.6.4', '3.5.16', true],
    // They would not start again once a promoted member has left.
    ['3.6.3', '3.6.3', false],
    ['4.0.0', '4.0.0', true],
  ])('beside etcd %s and %s it is a learner first: %s', (one, other, isLearner) => {
    const cluster = lookOf(unlisted);
    const versions = new Map([
      ['cp1', one],
      ['cp2', other],
    ]);
    const views = new Map(
      [...cluster.views].map(([node, view]) => [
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
    const may = checkRejoin('cp3', { ...cluster, views }, { replaces: 'none' });
    const plan = planJoin({ kind: 'member-add', leaving: undefined }, { ...common, may, look: cluster });
    const add = plan.phases.flatMap(({ steps }) => steps).find(({ does }) => does.kind === 'member-add')?.does;
    expect(add).toMatchObject({ asLearner: isLearner });
    // One that votes at once is seen to do so all the same.
    expect(plan.phases.map(({ name }) => name)).toContain('promote');
  });

  test('an address that is taken: where another is to be said', () => {
    const etcd = { ...etcdOf('cp3'), peerUrls: ['https://10.0.0.1:2380'] };
    const at = '/etc/kubernetes/kubectl-etcd/m-1/etcd.yaml';
    const next = (more: Case) => {
      try {
        added({ ...unlisted, surveys: { cp3: { etcd } }, ...more });
      } catch (thrown) {
        return thrown instanceof Failure ? thrown.next : undefined;
      }
      return undefined;
    };
    expect(next({})).toMatch(/in \/etc\/kubernetes\/manifests\/etcd\.yaml$/);
    expect(next({ parked: [{ ...podOf('etcd', 'cp3'), aside: at } as MemberSite['parked'][number]] })).toMatch(at);
    expect(next({ furnishing: bare })).toContain('--peer-url https://ADDRESS:2380');
  });

  test('the fourth is warned of', () => {
    const look = truthful({ nodes: 4, standings: { cp4: 'unlisted' } }, 4);
    expect(checkRejoin('cp4', look, { replaces: 'none' }).warnings).toEqual([
      'there will be 4 members: they tolerate no more losses than 3',
    ]);
  });
});

describe('the manifests of the others', () => {
  const say = (count: number, initial?: { state: string }) => truthful(unlisted, count, initial);
  const manifests = (look: MembersLook) => {
    const may = checkRejoin('cp3', look, { replaces: 'none' });
    const { phases, aftermath } = planJoin({ kind: 'member-add', leaving: undefined }, { ...common, may, look });
    return { phases: phases.filter(({ name }) => name.startsWith('manifest-')), aftermath };
  };

  test('those that say something else are written anew, the leader’s last, each when all serve, and until they do again', () => {
    const { phases } = manifests(say(2));
    expect(phases.map(({ name }) => name)).toEqual(['manifest-cp2', 'manifest-cp1']);
    expect(phases.map(({ steps }) => steps.map(({ does }) => does.kind))).toEqual(
      phases.map(() => ['settle', 'stop', 'start', 'start', 'settle']),
    );
    expect(phases.every(({ servesNewData }) => servesNewData === true)).toBe(true);
  });

  test('each is stopped only while the others serve, also when somebody resumes: asked from a node that is not', () => {
    const [first, second] = manifests(say(2)).phases.map(({ assumes = [] }) => assumes);
    const serving = (...names: string[]) => ({ that: 'serving', endpoints: names.map((name) => ({ name })) });
    expect(first).toMatchObject([{ node: 'cp1', assumes: serving('cp1', 'cp3') }]);
    expect(second).toMatchObject([{ node: 'cp2', assumes: serving('cp2', 'cp3') }]);
  });

  test('also those that would let an empty directory begin a cluster', () => {
    expect(manifests(say(3, { state: 'new' })).phases).toHaveLength(2);
    expect(manifests(say(3)).phases).toEqual([]);
  });

  test('one that only a person can change is not stopped for it, and said with what it is to be', () => {
    const look = say(2);
    const etcdFlagsFixed = 'etcd reads the configuration file /etc/etcd.yaml';
    const surveys = look.surveys.map((survey) => (survey.node === 'cp1' ? { ...survey, etcdFlagsFixed } : survey));
    const { phases, aftermath = [] } = manifests({ ...look, surveys });
    expect(phases.map(({ name }) => name)).toEqual(['manifest-cp2']);
    expect(aftermath).toEqual([
      {
        what: expect.stringMatching(/on cp1 lists the wrong members.*; etcd reads the configuration file/) as unknown,
        next: expect.stringMatching(
          /^on cp1, .*--initial-cluster=cp1=\S+,cp3=\S+ --initial-cluster-state=existing$/,
        ) as unknown,
      },
    ]);
  });

  test('agents read it, also where nodes are called by their domain names', () => {
    const look = say(2);
    const plan = planJoin(
      { kind: 'member-add', leaving: undefined },
      { ...common, look, may: checkRejoin('cp3', look, { replaces: 'none' }) },
    );
    const named = JSON.stringify(plan).replaceAll(/\bcp(\d)\b/g, 'ip-10-0-0-$1.eu-central-1.compute.internal');
    expect(named).toContain('"manifest-ip-10-0-0-1.eu-central-1.compute.internal"');
    expect(v.safeParse(planSchema, JSON.parse(named)).issues).toBeUndefined();
  });

  test('with two members it is left, and said', () => {
    const look = truthful({ nodes: 2, standings: { cp2: 'unlisted' } }, 1);
    const may = checkRejoin('cp2', look, { replaces: 'none' });
    const { phases, aftermath = [] } = planJoin({ kind: 'member-add', leaving: undefined }, { ...common, may, look });
    expect(phases.filter(({ name }) => name.startsWith('manifest-'))).toEqual([]);
    expect(aftermath.map(({ what }) => what).join()).toContain('with 2 members each restart loses quorum');
  });
});

describe('another node takes the place of one', () => {
  const four = (standing: 'well' | 'down' | 'off', more: Cluster = {}): Cluster => ({
    nodes: 4,
    ...more,
    standings: { cp4: 'unlisted', cp3: standing },
  });
  const old = 'stop-cp3@cp3 set-aside-cp3@cp3';
  const fresh = 'prepare@cp4 stop@cp4 set-aside@cp4';
  // cp1 and cp2 have to hear of it.
  const heard = 'manifest-cp2@cp2 manifest-cp1@cp1';

  test.each<[what: string, cluster: Cluster, dead: string[], phases: string]>([
    [
      'one that is well stays until the new one votes',
      four('well'),
      [],
      `${fresh} ${on('cp4')} remove@cp1 ${old} ${heard}`,
    ],
    [
      'the one that leads: through another',
      four('well', { leader: 'cp3' }),
      [],
      `${fresh} ${on('cp4')} remove@cp1 ${old} manifest-cp1@cp1 manifest-cp2@cp2`,
    ],
    [
      'one that is down goes first',
      four('down'),
      [],
      `prepare@cp4 settle@cp1 ${old} stop@cp4 set-aside@cp4 remove@cp1 ${on('cp4')} ${heard}`,
    ],
    ['one that is off, and nobody says that it is dead', four('off'), [], 'node-not-reached'],
    [
      'one that is off for good',
      four('off'),
      ['cp3'],
      `prepare@cp4 settle@cp1 stop@cp4 set-aside@cp4 remove@cp1 ${on('cp4')} ${heard}`,
    ],
    [
      'there is nothing to replace',
      { nodes: 4, standings: { cp4: 'unlisted', cp3: 'unlisted' } },
      [],
      'no-member-here',
    ],
    ['the new one has a member', { nodes: 4 }, [], 'member-exists'],
    ['another is down too', { nodes: 4, standings: { cp4: 'unlisted', cp3: 'down', cp2: 'down' } }, [], 'no-quorum'],
  ])('%s', (_, cluster, dead, phases) => {
    expect(shown(() => replaced(cluster, dead))).toBe(phases);
  });

  test('it joins with the old one in its list while that is there, and without it else', () => {
    const listed = (plan: Plan) => {
      const start = plan.phases.flatMap((phase) => phase.steps).find(({ id }) => id === 'start-etcd.cp4.start')?.does;
      return start?.kind === 'start' ? (start.etcdFlags?.['initial-cluster'] ?? '').split(',').length : 0;
    };
    expect([listed(replaced(four('well'))), listed(replaced(four('down')))]).toEqual([4, 3]);
  });
});

describe('a node whose own member is stopped', () => {
  const rejoined = (cluster: Cluster, nodes: number) => {
    const look = truthful(cluster, nodes);
    const may = checkRejoin('cp2', look, { replaces: 'own', site: { furnishing: complete, parked: [] } });
    return planJoin({ kind: 'rejoin', leaving: undefined }, { ...common, may, look });
  };
  const begins = (plan: Plan) => plan.phases.slice(0, 4).map(({ name }) => name);

  test('the others are asked for once more, while nothing is stopped', () => {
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

  test('it is stopped only while the members are the same, and the others serve', () => {
    const plan = rejoined({}, 3);
    expect(begins(plan)).toEqual(['prepare', 'settle', 'stop', 'set-aside']);
    const [prepare, , stop] = plan.phases;
    expect(prepare?.assumes).toBeUndefined();
    const endpoints = ['cp1', 'cp3'].map((name) => ({ name, url: `https://10.0.0.${name.slice(2)}:2379` }));
    expect(stop?.assumes).toContainEqual({ node: 'cp1', assumes: { that: 'serving', endpoints } });
  });

  test('it leaves first: whatever comes after that rests on the same cluster', () => {
    const raft = {
      clusterId: 'c0ffee',
      memberId: 'a001',
      revision: 20,
      source: 'live',
      commitIndex: 50,
      appliedIndex: 50,
    } as const;
    const { phases } = rejoined({ nodes: 2, surveys: { cp1: { raft } } }, 2);
    const restsOn = phases.map(({ name, assumes = [] }) => [name, ...assumes.map(({ assumes: { that } }) => that)]);
    const before = restsOn.slice(
      1,
      restsOn.findIndex(([name]) => name === 'add'),
    );
    expect(before.map(([name]) => name)).toEqual(['remove', 'stop', 'set-aside']);
    for (const each of before) expect(each).toContain('members');
    for (const each of restsOn.slice(before.length + 1)) expect(each.slice(1)).toEqual(['data']);
  });

  test('the only one: neither taken anew nor moved, as nobody has its data', () => {
    const { places } = surveyOf('cp2');
    const empty = { ...places, hasMember: false } as NonNullable<typeof places>;
    const look = lookOf({ nodes: 2, standings: { cp2: 'unlisted' }, surveys: { cp2: { places: empty } } });
    const only = expect.objectContaining({ reason: 'only-member', exit: 5 }) as unknown as Error;
    expect(() => checkRejoin('cp1', look)).toThrow(only);
    expect(() => leavingMember('cp1', look, [])).toThrow(only);
  });

  test('not where it leaves before it is stopped, or has no vote', () => {
    expect(begins(rejoined({ nodes: 2 }, 2))).toEqual(['prepare', 'remove', 'stop', 'set-aside']);
    expect(begins(rejoined({ standings: { cp2: 'learner' } }, 3))).toEqual(['prepare', 'stop', 'set-aside', 'remove']);
  });
});

function etcdOf(node: string) {
  const { etcd } = surveyOf(node);
  if (etcd === undefined) throw new Error('no etcd');
  return etcd;
}
