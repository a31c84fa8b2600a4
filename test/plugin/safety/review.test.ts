/** The parts of the review around the guards: start hazards, effects, consent and shared refusals. */
import { describe, expect, test } from '@jest/globals';
import type { ClusterView } from '../../../core/cluster/view/view.ts';
import { advise, type Failure, nothingTouched, refusalFailure } from '../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { Plan } from '../../../core/cluster/operation/plan.ts';
import { step as stepSchema, type Step, type StepKind } from '../../../core/cluster/operation/steps.ts';
import type { Cluster } from '../../../plugin/cluster/cluster.ts';
import { effectsOf, expectedEffects } from '../../../plugin/safety/effects.ts';
import { fixAdvertisedUrlsAdvice, unverifiedPeerUrlRefusals } from '../../../plugin/safety/peer-urls.ts';
import * as refusals from '../../../plugin/safety/refusals.ts';
import { type Consent, objectionsTo, reviewEffects, unsettledDoubts } from '../../../plugin/safety/review.ts';
import * as startGuard from '../../../plugin/safety/start-guard.ts';
import { upgradeEtcdStep } from '../../../plugin/safety/version-guards.ts';
import { planOf } from '../../core/cluster/operation/plans.ts';
import { copy, members } from '../repairs/nodes-with-data.ts';
import { podOf } from '../repairs/restore/facts.ts';
import {
  type Changes,
  up,
  down,
  clusterOf,
  viewOf,
  probed,
  detached,
  kubeletDown,
  asUnit,
  empty,
  unmounted,
  alone,
  expelling,
  unknown,
  describeObjection,
  unread,
  hangs,
  three,
  advertising,
  otherPort,
  otherHost,
  all,
  parted,
  divided,
  manifest,
  withEtcd,
} from './states.ts';

describe('starting etcd', () => {
  const refounded = [up(0, {}, { ...copy(0, {}), members: alone }), down(1), down(2)];
  const asKept = (view: ClusterView) => ({ ...view, quorum: { ...view.quorum, state: 'kept' } }) as ClusterView;

  test.each<[what: string, states: NodeState[], started: string[], hazards: object, change?: typeof asKept]>([
    ['stopped members', [down(0), down(1), down(2)], all, {}],
    ['nodes without data', [unmounted(down(0)), empty(down(1)), unknown(2)], all, { cp1: 'unmounted', cp2: 'no-data' }],
    ['an etcd that already answers', [empty(up(0)), up(1), up(2)], all, {}],
    ['forced data', [down(0, {}, expelling), up(1), up(2)], all, { cp1: 'unfit-data' }],
    ['the cluster beside a second one', refounded, all, { cp2: 'second-cluster', cp3: 'second-cluster' }],
    [
      'the cluster beside a second one that has no quorum',
      refounded,
      all,
      {},
      (view) => ({ ...view, others: view.others.map((group) => ({ ...group, backedBy: 0 })) }),
    ],
    [
      'a member of a serving cluster beside a second one',
      [refounded[0] as NodeState, up(1), up(2), down(2, { node: 'cp4', data: undefined, raft: undefined })],
      ['cp4'],
      {},
    ],
    ['two clusters', divided, all, { cp1: 'divided', cp2: 'divided', cp3: 'divided' }],
    ['one of two clusters', divided, ['cp2', 'cp3'], {}],
    ['a node that belongs to neither of two clusters', [...divided, unknown(3)], ['cp1', 'cp4'], {}],
    [
      'two groups that are not known to be rivals',
      divided,
      all,
      {},
      (view) => ({ ...view, verdict: 'unknown' }) as ClusterView,
    ],
    ['parted logs', parted, all, { cp1: 'parted', cp2: 'parted', cp3: 'parted' }],
    ['parted logs under a leader', parted, all, {}, asKept],
    ['one of two parted histories', parted, ['cp2', 'cp3'], {}],
    [
      'parted logs, one of which stays stopped anyway',
      [unmounted(down(0)), ...parted.slice(1)],
      all,
      { cp1: 'unmounted' },
      () => viewOf(...parted),
    ],
  ])('finds the hazards of %s', (_, states, started, hazards, change = (view) => view) => {
    const found = startGuard.findStartHazards(
      states.filter(({ node }) => started.includes(node)),
      change(viewOf(...states)),
    );
    expect(Object.fromEntries([...found].map(([node, { kind }]) => [node, kind]))).toEqual(hazards);
  });

  test.each<[what: string, state: NodeState, staysStopped: boolean]>([
    ['detached data', up(0, detached), true],
    ['an empty directory, even if etcd ran on it', asUnit(probed(empty(down(0)), 'answers')), true],
    ['an empty directory that the kubelet starts etcd on anyway', empty(down(0)), false],
    ['unfit data that etcd ran on', asUnit(probed(down(0, {}, expelling), 'answers')), false],
    ['unfit data whose etcd was down', asUnit(probed(down(0, {}, expelling), 'closed')), true],
    [
      'unfit data without a log, which the kubelet starts etcd on anyway',
      down(0, {}, { ...expelling, log: undefined }),
      false,
    ],
  ])('a rollback decides on %s', (_, state, staysStopped) => {
    expect(startGuard.wouldSplitCluster(state, viewOf(state, up(1), up(2)))).toBe(staysStopped);
  });

  const held = (component: string) => ({ ...podOf(component, 'cp1'), isHeld: true as const });
  test.each<[when: string, more: Changes, expected: boolean]>([
    ['it runs', {}, true],
    ["only another component's pod is held", { workloads: [podOf('etcd', 'cp1'), held('kube-apiserver')] }, true],
    ["etcd's pod is held", { workloads: [podOf('etcd', 'cp1'), held('etcd')] }, false],
    ['it is stopped', kubeletDown, false],
    ['its runtime has no pods', { obstacles: [{ reason: 'runtime-without-pods', what: 'no pods' }] }, false],
    ['the workloads are unknown', { workloads: undefined }, false],
    ['the obstacles are unknown', { obstacles: undefined }, false],
    ["etcd's setup is unknown", { etcd: undefined }, false],
  ])('knows whether the kubelet restarts etcd if %s', (_, more, expected) => {
    expect(startGuard.isRestartedByKubelet(down(0, more))).toBe(expected);
  });

  test('counts an etcd as up if it reports its status', () => {
    expect([up(0), down(0)].map(startGuard.isEtcdUp)).toEqual([true, false]);
  });

  test('a group can serve only with the data of a quorum of its known members', () => {
    const canServe = (holders: string[], listed = members) =>
      startGuard.canServe({ holders, members: listed } as never);
    expect([canServe(['cp1', 'cp2']), canServe(['cp1']), canServe(all, [])]).toEqual([true, false, false]);
  });
});

describe('the effects of', () => {
  const etcdAndMore = { workloads: [podOf('etcd', 'cp1'), podOf('kube-apiserver', 'cp1')] };
  const onlyApiServer = { workloads: [podOf('kube-apiserver', 'cp1')] };
  const removeCp3 = { kind: 'member-remove', member: { id: 'a003', name: 'cp3' } };
  const effectsIn = (steps: readonly object[], more: Partial<Plan> = {}, states = three) => {
    const phases = [
      { name: 'a', what: 'a', steps: steps.map((does) => ({ id: 'a', node: 'cp1', does: does as Step })) },
    ];
    return effectsOf({ ...planOf(), phases, ...more }, clusterOf(states))
      .map(({ does, node }) => `${does} ${node}`)
      .join(', ');
  };
  const table: readonly (readonly [StepKind, fields: object, effects: string])[] = [
    ['stop', etcdAndMore, 'stop cp1, retire-api-server cp1'],
    ['stop', onlyApiServer, 'retire-api-server cp1'],
    ['start', etcdAndMore, 'start-on-own-data cp1, start-api-server cp1'],
    ['start', onlyApiServer, 'start-api-server cp1'],
    [
      'list-members',
      { ...etcdAndMore, etcdFlags: { 'force-new-cluster': null } },
      'correct-force-flag cp1, start-on-own-data cp1, start-api-server cp1',
    ],
    ['start-component', { startsEtcdOn: '/data' }, 'start-on-own-data cp1'],
    ['start-component', {}, ''],
    ['put-back-files', { component: 'etcd', startsEtcdOn: '/data' }, 'correct-settings cp1, start-on-own-data cp1'],
    ['put-back-files', { component: 'etcd' }, 'correct-settings cp1'],
    ['put-back-files', { component: 'kubelet' }, ''],
    ['draft-configuration', {}, 'correct-settings cp1'],
    ['replace-addresses', {}, 'correct-addresses cp1'],
    ['exchange-certificates', {}, 'correct-certificates cp1'],
    ['exchange-configuration', {}, 'correct-settings cp1, correct-addresses cp1, correct-certificates cp1'],
    ['exchange-files', {}, 'correct-certificates cp1'],
    ['issue-certificates', { pairs: [{}, { issuedOn: 'cp2' }] }, 'issue-certificates cp1, issue-certificates cp2'],
    ['issue-kubeconfigs', { kubeconfigs: [{}, { signedBy: {} }] }, 'issue-certificates cp1'],
    ['issue-kubeconfigs', { kubeconfigs: [{}] }, ''],
    ['exchange', {}, 'replace-data cp1'],
    ['catch-up', {}, 'replace-data cp1'],
    ['set-aside', {}, 'discard-data cp1'],
    ['force-new-cluster', {}, 'recover-from cp1'],
    ['defragment', {}, 'defragment cp1'],
    ['member-add', {}, 'change-members cp1, copy-from cp1'],
    ['kubeadm-join', { from: 'cp2' }, 'change-members cp2, copy-from cp2, start-api-server cp1'],
    ['fetch-authority', { from: 'cp2', authorities: [{ source: {} }] }, 'hand-over-key cp2'],
    ['member-remove', removeCp3, 'change-members cp1, discard-data cp3, leave cp3, retire-member cp3'],
    ['member-remove', { member: { id: 'a009', name: 'cp3' } }, 'change-members cp1'],
  ];

  test.each(table)('%s, case %#', (kind, fields, effects) => {
    expect(effectsIn([{ kind, ...fields }])).toBe(effects);
  });

  test('all other steps are none', () => {
    const others = stepSchema.options
      .map(({ entries }) => entries.kind.literal)
      .filter((kind) => !table.some(([listed]) => listed === kind));
    expect(effectsIn(others.map((kind) => ({ kind })))).toBe('');
  });

  test.each<[what: string, steps: object[], effects: string]>([
    [
      'a removal after a join',
      [{ kind: 'member-add' }, removeCp3],
      'change-members cp1, copy-from cp1, change-members cp1, discard-data cp3, retire-member cp3',
    ],
    ['a defragmentation of new data', [{ kind: 'catch-up' }, { kind: 'defragment' }], 'replace-data cp1'],
    ['a join of a new cluster', [{ kind: 'exchange' }, { kind: 'member-add' }], 'replace-data cp1, change-members cp1'],
  ])('%s', (_, steps, effects) => {
    expect(effectsIn(steps)).toBe(effects);
  });

  test('a removal reach a node whose member ID is unknown', () => {
    expect(effectsIn([removeCp3], {}, [unknown(0), down(2, { raft: undefined })])).toContain('discard-data cp3');
  });

  test('leaving nodes out concern only those that are declared dead', () => {
    const leftOut = [
      { node: 'cp2', declaredDead: false },
      { node: 'cp3', declaredDead: true },
    ];
    expect(effectsIn([], { leftOut })).toBe('declare-dead cp3');
  });
});

describe('the review', () => {
  const discarding = expectedEffects({ 'discard-data': ['cp3', 'cp9'], 'change-members': ['cp1'] });
  const ahead = clusterOf([up(0), up(1), down(2, {}, copy(2, { 2: 130 }))]);
  const unchecked = clusterOf([up(0), up(1, hangs), down(2)]);

  test.each<[what: string, cluster: Cluster, consent: Consent, isRefused: boolean]>([
    ['newer writes', ahead, {}, true],
    ['newer writes of a cluster that was given up before', ahead, { abandonedClusterIds: ['c0ffee'] }, false],
    ['newer writes, if another cluster was given up before', ahead, { abandonedClusterIds: ['beef'] }, true],
    [
      'unchecked data, if a cluster was given up before',
      unchecked,
      { isStrict: true, abandonedClusterIds: ['c0ffee'] },
      true,
    ],
    [
      'unchecked data that doctor may lose',
      unchecked,
      { isStrict: true, isAutomatic: true, allowDataLoss: true },
      false,
    ],
    ['a warning without a loss', clusterOf([up(0), up(1), unread]), { isStrict: true }, false],
  ])('decides on %s', (_, cluster, consent, isRefused) => {
    const review = () => reviewEffects(discarding, cluster, consent);
    if (isRefused) {
      expect(review).toThrow(
        expect.objectContaining({
          reason: 'would-lose-writes',
          overrule: expect.objectContaining({ flags: ['--allow-data-loss'] }),
        }),
      );
    } else expect(review()).toHaveLength(1);
  });

  const recovering = expectedEffects({ 'recover-from': ['cp1'] });
  const behind = clusterOf([down(0), down(1, {}, copy(1, { 2: 130 })), down(2)]);
  const wentOnAlone = clusterOf([
    up(0),
    up(1),
    down(2, {}, { ...copy(2, { 2: 50 }), clusterId: 'beef', members: members.slice(2) }),
  ]);

  test.each<[what: string, isRefused: boolean, cluster: Cluster, consent: Consent, effects: typeof recovering]>([
    ["a recovery that loses another member's writes", true, behind, {}, recovering],
    ['that recovery with --allow-data-loss', false, behind, { allowDataLoss: true }, recovering],
    ['that recovery, if doctor has announced the loss', false, behind, { hasAcceptedLoss: true }, recovering],
    ['that recovery, if a person confirms it after all', false, behind, { isUnattended: false }, recovering],
    ['a recovery among equal members', false, clusterOf([down(0), down(1), down(2)]), {}, recovering],
    ['the rejoin of a member that took writes on its own', true, wentOnAlone, {}, discarding],
    ['a rejoin beside data that could not be checked', false, unchecked, {}, discarding],
  ])('with --yes, refuses %s: %s', (_, isRefused, cluster, consent, effects) => {
    const review = () => reviewEffects(effects, cluster, { isUnattended: true, ...consent });
    if (isRefused) expect(review).toThrow(expect.objectContaining({ reason: 'would-lose-writes', exit: 5 }));
    else expect(review).not.toThrow();
  });

  test('refuses every change until a left-out node has been fenced', () => {
    const register = { fences: [{ node: 'cp3', operation: 'r-2345' }], formerMembers: [{ id: 'a003', node: 'cp3' }] };
    const cluster = clusterOf([up(0, { members: members.slice(0, 2) }), up(2)]);
    const nodes = cluster.nodes.map((node) => ({ ...node, access: { register } }));
    const waiting = { ...cluster, nodes } as unknown as Cluster;
    expect(objectionsTo([{ does: 'stop', node: 'cp1' }], waiting).map(describeObjection)).toEqual([
      expect.stringMatching(/^refuse left-out-node-answers: cp3/),
    ]);
    expect(objectionsTo([], waiting)).toEqual([]);
  });

  test('refuses even a resume while kubeadm is running', () => {
    const cluster = clusterOf([up(0, { kubeadm: { command: 'upgrade apply', pid: 7, ageSeconds: 20 } })]);
    expect(() => reviewEffects([], cluster)).toThrow(expect.objectContaining({ reason: 'kubeadm-running' }));
  });

  test('with --yes, leaves only doubts unsettled', () => {
    const objections = objectionsTo(
      expectedEffects({ 'replace-data': ['cp1'] }),
      clusterOf([advertising(otherHost), up(1, hangs)]),
    );
    expect(objections).toHaveLength(2);
    expect(unsettledDoubts(objections, { isUnattended: true })).toMatchObject([
      { ifUnsettled: { warning: expect.anything() } },
    ]);
  });
});

describe('shared refusals', () => {
  const summaryOf = (failures: readonly (Failure | undefined)[]) =>
    failures.map((failure) => failure && `${failure.reason} ${failure.node} ${failure.exit}`);

  test.each<[what: string, failures: readonly (Failure | undefined)[], expected: (string | undefined)[]]>([
    [
      'an obstacle',
      refusals.obstaclesToRefusals('cp1', [undefined, { reason: 'no-room', what: 'the disk is full' }]),
      ['no-room cp1 5'],
    ],
    ['an unknown version', [refusals.unknownVersionRefusal('cp1')], ['etcd-version-unknown cp1 5']],
    [
      'an open operation',
      [up(0), up(1, { openOperation: 'r-2345' })].flatMap(refusals.openOperationRefusals),
      ['operation-open cp2 5'],
    ],
    [
      "an agent that isn't enrolled",
      [up(0), up(1, { enrolled: false }), up(2, { enrolled: true })].flatMap(refusals.cannotFenceRefusals),
      ['not-enrolled cp2 5'],
    ],
    [
      'an etcd that requires a user',
      [{ reason: 'etcd-wants-user' }, { reason: 'etcd-silent' }].map((silent) =>
        refusals.etcdAuthRefusal([up(0), { node: 'cp2', silent } as NodeState]),
      ),
      ['etcd-wants-user cp2 5', undefined],
    ],
    [
      'a peer URL where nothing was seen to listen',
      unverifiedPeerUrlRefusals(all, viewOf(advertising(otherPort), probed(up(1), 'answers'), up(2))),
      ['peer-url-dead cp3 5'],
    ],
  ])('name %s', (_, failures, expected) => {
    expect(summaryOf(failures)).toEqual(expected);
  });

  test('say which operation to look at, and which flags to edit', () => {
    expect(refusals.openOperationRefusals(up(0, { openOperation: 'r-2345' }))[0]?.next).toContain(
      'kubectl etcd operation show r-2345',
    );
    expect(fixAdvertisedUrlsAdvice('cp1', [], { source: manifest } as never)).toMatchObject({
      intent: 'edit-etcd-flags',
      on: 'cp1',
    });
  });

  test.each([
    ['one of them', advise`${nothingTouched}; do b`, ['do a', 'nothing was touched', 'do b']],
    ['none of them', advise`do b`, ['nothing was touched', 'do a', 'do b']],
  ])('are combined, and say once that nothing was touched, if %s says so', (_, next, steps) => {
    const overrule = { when: 'if it is lost', flags: ['--lost-disk'] };
    const combined = refusals.combineRefusals('it is not safe', [
      refusalFailure({ reason: 'no-room', what: 'a', next: 'do a' }),
      refusalFailure({ reason: 'disk-not-mounted', what: 'b', next, overrule }),
    ]);
    expect(combined).toMatchObject({ reason: 'no-room', why: 'a\nb', overrule });
    expect(combined.next?.split(/; |\n/)).toEqual(steps);
  });
});

const unit: Changes = {
  workloads: [{ by: 'systemd', component: 'etcd', unit: 'etcd.service' }] as NodeState['workloads'],
};
test.each<[what: string, state: NodeState, note: RegExp]>([
  [
    'a manifest in its place',
    down(0, {
      configuration: [
        { path: '/other', sha256: '' },
        { path: manifest, sha256: '' },
      ],
    }),
    /in \/etc\/kubernetes\/manifests\/etcd.yaml to an image of etcd 3.6.1$/,
  ],
  [
    'a manifest that was set aside',
    down(0, { configuration: [{ path: '/other', sha256: '' }] }),
    /in \/etc\/kubernetes\/kubectl-etcd\/etcd.yaml /,
  ],
  ['a container that a unit runs', withEtcd(down(0, unit), { source: '/etcd.service' }), /in \/etcd.service /],
  ['an unknown setup', unknown(0), /in its manifest /],
  ['a stopped program', withEtcd(down(0), { program: '/bin/etcd' }), /those of etcd 3.6.1$/],
  ['a running program', withEtcd(up(0), { program: '/bin/etcd' }), /and restart etcd$/],
])('the advice to upgrade etcd fits %s', (_, state, note) => {
  const peers = ['3.7.0', '3.6.1', '3.5.0'].map((etcdVersion) => ({ node: 'cp2', etcdVersion }));
  expect(upgradeEtcdStep(state, { dataVersion: '3.6', peers })).toMatchObject({ note: expect.stringMatching(note) });
});
