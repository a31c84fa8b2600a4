/** Every operation against every hazard, for a typed command and for `doctor`. */
import { describe, expect, test } from '@jest/globals';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { Failure, catchFailure } from '../../../core/base/errors/failure.ts';
import type { NodeState } from '../../../core/cluster/operation/messages.ts';
import type { NodeData } from '../../../core/base/protocol/node-data.ts';
import { weighRemedy } from '../../../plugin/diagnosis/weigh-remedy.ts';
import { effectsOf } from '../../../plugin/safety/effects.ts';
import { assertDisksMounted } from '../../../plugin/safety/new-data-guards.ts';
import { type Consent, objectionsTo, reviewEffects, unsettledDoubts, review } from '../../../plugin/safety/review.ts';
import { clusterWith } from '../cluster/clusters.ts';
import { effectsOfRepair, because } from '../diagnosis/weighed.ts';
import { truthful } from '../repairs/member/join-plans.ts';
import { copy, inspectionOf, members, node, statesOf, withCaKey, type Node } from '../repairs/nodes-with-data.ts';
import { operations, type Operation } from './operations.ts';
import { reviewJoin, reviewOn } from './reviewed.ts';

/**
 * R: refused. C: needs --allow-data-loss. W: warns. A dot: the plan cures the hazard, or makes it no worse.
 * A restore gives up newer writes on purpose, and lists them itself.
 */
const table = `
                        restore salvage recover rejoin replace member-add member-remove member-start config-repair certs-renew config-set readdress defrag
nothing                 .       .       .       .      .       .          .             .            .             .           .          .         .
unmounted-disk          W       W       W       W      W       W          .             R            R             R           R          R         R
damaged-database        .       .       .       .      .       .          .             W            W             R           R          W         R
damaged-leader          .       .       .       R      R       R          .             .            .             R           R          .         R
all-damaged             .       .       W       R      R       R          .             W            W             R           R          W         R
force-flag              .       .       .       .      .       .          .             .            R             R           R          R         .
uneditable-force-flag   R       R       R       R      R       R          .             R            R             R           R          R         .
force-flag-on-leader    .       .       .       R      R       R          .             .            .             R           R          .         .
rejected-setting        R       R       R       R      R       R          .             .            .             .           R          .         R
dead-peer-url           R       R       R       R      R       R          .             .            .             .           .          .         .
leader-drops-writes     .       .       .       R      R       R          .             .            .             .           .          .         .
unread-data             W       W       W       W      W       W          W             .            .             .           .          .         .
newer-writes            .       .       .       C      C       C          C             R            R             R           R          R         R
kubeadm-running         R       R       R       R      R       R          R             R            R             R           R          R         R
detached-data           W       W       W       W      W       W          W             R            R             R           R          R         R
forced-data             .       W       .       W      W       W          W             R            R             R           R          R         R
`;

type Change = (given: Node) => Node;

const withState =
  (change: (state: NodeState) => Partial<NodeState>): Change =>
  ({ seen, state: before, data }) => {
    const state = { ...before, ...change(before) };
    return {
      state,
      data: state.data ?? data,
      seen: { ...seen, ...omitUndefined({ etcd: state.etcd, process: state.process }) },
    };
  };
const withData = (more: Partial<NodeData>) => withState(({ data }) => ({ data: data && { ...data, ...more } }));

const inStep = (at: number) => copy(at, { 2: 100 });
const stoppedThird = node(2, 'stopped', inStep(2));
const damage = withState(() => ({ damage: { foundAt: '2026-11-21T08:00:00Z', why: 'page 7 is torn' } }));
const force = withState(({ etcd }) => ({ etcd: etcd && { ...etcd, initial: { forcesNewCluster: true } } }));
const listedUrl = members[2]?.peerUrls[0] ?? '';
const deadUrl = listedUrl.replace(':2380', ':2390');

/** What each hazard changes on which nodes, and the words by which an objection names it. */
const hazards: Readonly<Record<string, { on: readonly number[]; change: Change; says: RegExp }>> = {
  nothing: { on: [], change: (given) => given, says: /^$/ },
  'unmounted-disk': {
    on: [2],
    change: () => withData({ missingMount: '/var/lib/etcd' })(stoppedThird),
    says: /nothing is mounted/,
  },
  'damaged-database': { on: [2], change: damage, says: /is damaged/ },
  'damaged-leader': { on: [0], change: damage, says: /is damaged/ },
  'all-damaged': { on: [0, 1, 2], change: damage, says: /is damaged/ },
  'force-flag': { on: [2], change: force, says: /--force-new-cluster/ },
  'uneditable-force-flag': {
    on: [2],
    change: (given) => withState(() => ({ etcdFlagsFixed: 'a script passes --force-new-cluster' }))(force(given)),
    says: /--force-new-cluster/,
  },
  'force-flag-on-leader': { on: [0], change: force, says: /--force-new-cluster/ },
  'rejected-setting': {
    on: [2],
    change: () =>
      withState(() => ({ process: { state: 'exited', lastError: 'flag provided but not defined: -x' } }))(stoppedThird),
    says: /rejects one of its settings/,
  },
  'dead-peer-url': {
    on: [2],
    change: withState(({ etcd, data }) => ({
      etcd: etcd && { ...etcd, peerUrls: [deadUrl] },
      data: data && { ...data, listenPeerUrls: [listedUrl], peers: [{ url: deadUrl, result: 'closed' }] },
    })),
    says: /where etcd does not listen/,
  },
  'leader-drops-writes': { on: [0], change: withData({ writes: 'dropped' }), says: /drops every write/ },
  'unread-data': {
    on: [2],
    change: withState(() => ({ noData: { what: 'the disk hangs' } })),
    says: /could not be checked/,
  },
  'newer-writes': { on: [2], change: () => node(2, 'stopped', copy(2, { 2: 130 })), says: /writes that/ },
  'kubeadm-running': {
    on: [0],
    change: withState(() => ({ kubeadm: { command: 'upgrade apply', pid: 7, ageSeconds: 20 } })),
    says: /kubeadm upgrade apply is running/,
  },
  'detached-data': {
    on: [2],
    change: withState(() => ({ detached: { pid: 7, folder: '/var/lib/etcd.old/member' } })),
    says: /runs on \/var\/lib\/etcd.old/,
  },
  'forced-data': {
    on: [2],
    change: () => node(2, 'stopped', { ...inStep(2), members: members.slice(2), removed: ['a001', 'a002'] }),
    says: /as removed|writes that only cp3/,
  },
};

function nodesWith(hazard: string, { stopped }: Operation): Node[] {
  const { on = [], change } = hazards[hazard] ?? {};
  return [0, 1, 2].map((at) => {
    const sound = node(at, at < 3 - stopped ? 'serves' : 'stopped', inStep(at));
    const { seen, ...rest } = on.includes(at) && change !== undefined ? change(sound) : sound;
    return { ...rest, seen: { ...seen, certificates: withCaKey, settings: { values: {}, fixed: {} } } };
  });
}

async function typed(operation: Operation, nodes: readonly Node[], consent?: Consent) {
  const plan = await operation.plan(nodes);
  if (plan === undefined) throw new Error('there is nothing to do');
  return reviewOn(statesOf(nodes), plan, consent);
}

const [columns = [], ...rows] = table
  .trim()
  .split('\n')
  .map((line) => line.trim().split(/ +/));

test('the table has every operation and every hazard', () => {
  expect(columns).toEqual(Object.keys(operations));
  expect(rows.map(([hazard]) => hazard)).toEqual(Object.keys(hazards));
});

describe.each(rows.map(([hazard = '', ...cells]) => ({ hazard, cells })))('$hazard', ({ hazard, cells }) => {
  const cases = Object.entries(operations).map(([kind, operation], at) => ({ kind, operation, expected: cells[at] }));

  test.each(cases)('$kind: $expected', async ({ operation, expected }) => {
    const nodes = nodesWith(hazard, operation);
    const outcome = await catchFailure(typed(operation, nodes));
    const withConsent = await catchFailure(typed(operation, nodes, { allowDataLoss: true }));
    const said = outcome instanceof Failure ? outcome.message : outcome.warnings.join('\n');
    let verdict = said === '' ? '.' : 'W';
    if (withConsent instanceof Failure) verdict = 'R';
    else if (outcome instanceof Failure) verdict = 'C';
    // `config set` and `defrag` refuse a stopped member, whatever the cause.
    const words = expected === '.' ? '$' : `[^]*(${hazards[hazard]?.says.source}|cp3 does not answer)`;
    expect(`${verdict} ${said}`).toMatch(new RegExp(`^[${expected}] ${words}`));
  });

  test.each(
    cases.flatMap(({ kind, operation }) => (operation.repair ? { kind, operation, repair: operation.repair } : [])),
  )('doctor has the same objections to $kind as the command', async ({ operation, repair }) => {
    const nodes = nodesWith(hazard, operation);
    const [plan, inspection] = [await operation.plan(nodes), inspectionOf(nodes)];
    const cluster = clusterWith({ nodeStates: statesOf(nodes), unreachableNodes: new Map() });
    const ofDoctor = objectionsTo(effectsOfRepair(repair, inspection), inspection);
    expect(ofDoctor).toEqual(plan && objectionsTo(effectsOf(plan, cluster), cluster));
  });
});

test('a renewal restarts a damaged member if its certificates keep the damage from being repaired', async () => {
  const renew = operations['certs-renew'];
  const expire = withState(() => ({ obstacles: [{ reason: 'certificate-expired', what: 'peer.crt has expired' }] }));
  const { warnings } = await typed(renew, nodesWith('damaged-database', renew).map(expire));
  expect(warnings).toEqual(['cp3: its database is damaged, so etcd may not start again']);
});

test('a rejoin that doctor has called lossless is refused if the data can no longer be read', async () => {
  const rejoin = typed(operations.rejoin, nodesWith('unread-data', operations.rejoin), { isStrict: true });
  await expect(rejoin).rejects.toMatchObject({ reason: 'would-lose-writes', exit: 5 });
});

test('a fenced node, which reports no data, does not count as a loss', async () => {
  const fence = withState(({ noData }) => (noData === undefined ? {} : { fencedBy: 'c-7kq2m' }));
  const nodes = nodesWith('unread-data', operations.rejoin).map(fence);
  expect((await typed(operations.rejoin, nodes, { isStrict: true })).warnings).toEqual([]);
});

test('a rejoin says so if an older agent reports nothing about the data that it sets aside', () => {
  const { warnings } = reviewJoin('cp3', truthful({ standings: { cp3: 'down' } }, 3));
  expect(warnings).toEqual(['the data on cp3 could not be read, and is set aside without a comparison']);
});

test("doctor --fix never sets aside data that is ahead of the cluster's, even with --allow-data-loss", async () => {
  const consent = { allowDataLoss: true, isAutomatic: true };
  const rejoin = typed(operations.rejoin, nodesWith('newer-writes', operations.rejoin), consent);
  await expect(rejoin).rejects.toMatchObject({ reason: 'would-lose-writes', exit: 5 });
});

test('a salvage warns of the writes of a member whose history differs', async () => {
  const nodes = [node(0, 'stopped', copy(0, { 2: 90, 3: 100 })), node(1, 'stopped', inStep(1)), stoppedThird];
  const { warnings } = await typed(operations.salvage, nodes);
  expect(warnings).toContainEqual(expect.stringContaining('this loses the writes that only cp2 has'));
});

describe('with --yes', () => {
  const isUnattended = true;

  test.each(['restore', 'salvage', 'recover', 'rejoin', 'replace', 'member-add'] as const)(
    '%s writes below an unmounted disk only if that disk is declared lost',
    async (kind) => {
      const run = (...lostDisk: string[]) =>
        typed(operations[kind], nodesWith('unmounted-disk', operations[kind]), {
          isUnattended,
          allowDataLoss: true,
          lostDisk,
        });
      const refusal = { reason: 'disk-not-mounted', exit: 5, next: expect.stringContaining('--lost-disk cp3') };
      await expect(run()).rejects.toMatchObject(refusal);
      await expect(run('cp1')).rejects.toMatchObject(refusal);
      expect((await run('cp3')).warnings).toEqual([expect.stringContaining('nothing is mounted')]);
    },
  );

  test('a rebuild does the same', () => {
    const machines = [{ destination: 'root@a' }, { destination: 'root@b', missingMount: '/data' }];
    expect(() => assertDisksMounted(machines, ['root@a'])).toThrow('nothing is mounted at /data');
    expect(() => assertDisksMounted(machines, ['root@b'])).not.toThrow();
  });

  test('a doubtful peer URL does not stop a restore, but stays unsettled without its flag', () => {
    const cluster = inspectionOf(nodesWith('dead-peer-url', operations.restore));
    const effects = [{ does: 'replace-data', node: 'cp3' }] as const;
    const unsettled = (consent: Consent) => unsettledDoubts(objectionsTo(effects, cluster), consent);
    expect(reviewEffects(effects, cluster, { isUnattended })).toHaveLength(1);
    expect(unsettled({ isUnattended, lostDisk: ['cp3'] })).toMatchObject([{ node: 'cp3' }]);
    expect(unsettled({ isUnattended, trustPeerUrl: ['cp3'] })).toEqual([]);
    expect(unsettled({})).toEqual([]);
  });
});

test.each([
  ['restore', [1, 1, 1], /^$/],
  ['restore', [1, 1, 2], /^the members' values differ \(cp1, cp2 against cp3.*only correct copy of a value$/],
  ['recover', [1, 1, 2], /^$/],
  ['recover', [2, 1, 1], /keeps only those on cp1/],
  ['rejoin', [1, 1, 2], /^$/],
  ['rejoin', [2, 1, 1], /sets aside those on cp3/],
  ['member-remove', [1, 2, 3], /sets aside those on cp3/],
] as const)('%s with the hashes %j warns: %s', async (kind, hashes, says) => {
  const sound = nodesWith('nothing', operations[kind]);
  const [plan, cluster] = [await operations[kind].plan(sound), inspectionOf(sound)];
  const nodes = cluster.nodes.map((node, at) => ({
    ...node,
    hash: { revision: 91, compactRevision: -1, hash: hashes[at] ?? 0 },
  }));
  expect(plan && review(plan, { ...cluster, nodes }).warnings.join('\n')).toMatch(says);
});

test('doctor does not recover beside an unmounted disk, even if the plan leaves that node out', () => {
  const cluster = inspectionOf(nodesWith('unmounted-disk', operations.recover));
  expect(weighRemedy({ kind: 'recover', because }, [{ does: 'recover-from', node: 'cp1' }], cluster)).toBeUndefined();
});
