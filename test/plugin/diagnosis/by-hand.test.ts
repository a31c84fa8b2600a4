/** The states that a repair by hand leaves behind when it stops halfway. */
import { describe, expect, test } from '@jest/globals';
import { memberGroupOfNode } from '../../../core/cluster/view/view.ts';
import type { NodeData } from '../../../core/base/protocol/node-data.ts';
import { rejoinByChoice } from '../../../plugin/diagnosis/keep-copy.ts';
import { justifiedBy } from '../../../plugin/repairs/justification.ts';
import { repairArguments } from '../../../plugin/repairs/repair.ts';
import { controlPlaneOf, type Troubles } from '../repairs/config-repair/control-planes.ts';
import { copy, inspectionOf, members, node, type Copy } from '../repairs/nodes-with-data.ts';
import { details, exits, found, inDays, inspected, rulesIn } from './inspections.ts';

const serving = (at: number, more: Partial<Copy> = {}) => node(at, 'serves', { ...copy(at, { 2: 100 }), ...more });
const restoredLog = { from: 4, origin: 'restored' as const, lastWrites: [], writeCount: 0 };
const restored = (folder: string, more: Partial<Copy> = {}): Copy => ({
  ...copy(2, { 2: 50 }),
  folder,
  clusterId: 'beef',
  lastEntry: { term: 1, index: 3 },
  log: restoredLog,
  ...more,
});

/** Three serving members. The last `count` of them also report this about their data. */
function clusterWithData(
  data: Partial<NodeData>,
  { count = 1, own = {} }: { count?: number; own?: Partial<Copy> } = {},
) {
  const nodes = [0, 1, 2].map((at) => serving(at, own));
  return inspectionOf(nodes.map((node, at) => (at < 3 - count ? node : { ...node, data: { ...node.data, ...data } })));
}

const withComponents = (...troubles: Troubles[]) =>
  inspected([], { ofNodes: troubles.map((trouble) => ({ controlPlane: controlPlaneOf(trouble) })) });

describe('etcd runs on files that were moved or deleted', () => {
  test('a moved folder is put back first, and the restored data stays available', () => {
    const moveBack = { from: '/var/lib/etcd.old', to: '/var/lib/etcd', isOccupied: true };
    const detached = { pid: 7, folder: '/var/lib/etcd.old/member', moveBack, next: restored('/var/lib/etcd/member') };
    expect(found(clusterWithData({ detached }), 'data-detached')).toMatchObject({
      severity: 'critical',
      what: 'etcd on cp3 runs on /var/lib/etcd.old, but its next start uses /var/lib/etcd',
      advice: [
        {
          run: 'test -d /var/lib/etcd.old && mv -T /var/lib/etcd /var/lib/etcd.20261121T100000Z && mv -T /var/lib/etcd.old /var/lib/etcd',
        },
        { args: ['restore', 'node://cp3/var/lib/etcd.20261121T100000Z/member'] },
      ],
    });
  });

  test.each([
    [1, ['member']],
    [2, ['snapshot', 'restore']],
  ])('with deleted files on %d of 3 nodes, the commands are %j', (count, commands) => {
    const { advice } = found(clusterWithData({ detached: { pid: 7 } }, { count }), 'data-detached');
    expect(advice.map(({ args }) => args?.[0])).toEqual(commands);
  });
});

describe('a restore that has not taken effect', () => {
  const folder = '/var/lib/etcd-new/member';
  const secondAttempt = { count: 3, own: { log: restoredLog } };

  test.each([
    ['is a warning if it is recent', clusterWithData({ setAside: [restored(folder)] }), ['warning']],
    ['is a note after a day', clusterWithData({ setAside: [restored(folder, { writtenAt: inDays(-1) })] }), ['info']],
    ['is ignored once it is marked as unused', clusterWithData({ setAside: [restored(`${folder}.unused`)] }), []],
    [
      'is ignored if a later restore succeeded',
      clusterWithData({ setAside: [restored(folder)], ownSince: inDays(0.01) }, secondAttempt),
      [],
    ],
    [
      'is a warning if the cluster runs on an earlier restore',
      clusterWithData({ setAside: [restored(folder)], ownSince: inDays(-9) }, secondAttempt),
      ['warning'],
    ],
  ])('%s', (_, cluster, severities) => {
    const lines = rulesIn(cluster).filter((line) => /restore-unfinished|data-set-aside/.test(line));
    expect(lines.map((line) => line.split(' ')[0])).toEqual(severities);
  });

  test('on one of three nodes, it comes first and offers both sets of data', () => {
    const cluster = inspectionOf([serving(0), serving(1), node(2, 'stopped', restored('/var/lib/etcd/member'))]);
    expect(rulesIn(cluster)[0]).toBe('critical restore-unfinished cp3');
    expect(found(cluster, 'restore-unfinished').commands).toEqual([
      expect.stringMatching(/^if you want the old data.*member rejoin cp3/),
      expect.stringMatching(/^if you want the restored data.*salvage --node cp3 --restore/),
    ]);
  });

  test('is named even if an empty cluster has overtaken its revision', () => {
    const setAside = [restored('/var/lib/etcd/default.etcd/member', { uid: '91fe22b0' })];
    const cluster = clusterWithData({ setAside }, { own: { uid: 'new', createdAt: inDays(0) } });
    expect(found(cluster, 'cluster-started-empty').commands[0]).toContain(
      'restore node://cp3/var/lib/etcd/default.etcd/member',
    );
  });
});

test.each([
  ['before the running cluster began, counts as lost data', -0.021, true],
  ['after the running cluster began, does not count as lost data', 0, false],
])('a folder with a lower revision, last written %s', (_, days, isLost) => {
  const setAside = [
    { ...copy(2, { 2: 50 }), folder: '/var/lib/etcd-new/member', uid: 'other', writtenAt: inDays(days) },
  ];
  const cluster = clusterWithData({ setAside }, { own: { uid: '91fe22b0', createdAt: inDays(-0.02) } });
  expect(rulesIn(cluster).join().includes('cluster-started-empty')).toBe(isLost);
});

describe('an empty cluster that has overtaken the revision of the real one', () => {
  const real = { uid: '91fe22b0', createdAt: inDays(-0.02) };
  const empty = { uid: 'empty', createdAt: inDays(-0.01) };
  const larger = { ...copy(2, { 2: 900 }), uid: undefined };
  const abandoned = { ...larger, clusterId: 'beef', folder: '/var/lib/etcd-new/member', writtenAt: inDays(0) };

  test.each([
    ['its creation time is known', empty],
    ['an older agent reports no creation time', { uid: 'empty' }],
    ['it has no kube-system namespace', {}],
  ])('is only offered as the last choice if %s', (_, origin) => {
    const cluster = clusterWithData({ setAside: [{ ...abandoned, ...origin }] }, { own: real });
    expect(rulesIn(cluster).join()).not.toContain('critical');
    const { commands, remedies } = found(cluster, 'data-set-aside');
    expect(commands.slice(-2)).toEqual([
      expect.stringMatching(/^if you need none of that data/),
      expect.stringMatching(/^if you want that data instead.*--restore/),
    ]);
    expect(remedies).toBeUndefined();
  });

  test('comes after the real data if etcd has started empty once more', () => {
    const original = { ...copy(2, { 2: 200 }), ...real, folder: '/srv/old/member', writtenAt: empty.createdAt };
    const own = { uid: 'third', createdAt: inDays(0) };
    const cluster = clusterWithData({ setAside: [{ ...abandoned, ...empty }, original] }, { own });
    expect(found(cluster, 'cluster-started-empty').commands.slice(0, 2)).toEqual([
      expect.stringContaining('/srv/old/member'),
      expect.stringContaining('/var/lib/etcd-new/member'),
    ]);
  });
});

test('an empty etcd has lost its data if the agents know the UID of its cluster', () => {
  const cluster = clusterWithData({}, { own: { revision: 1, newestRevision: 1 } });
  expect(rulesIn(cluster)[0]).toBe('critical cluster-started-empty cp1,cp2,cp3');
});

test.each([
  ['is still reported days later', -3, true],
  ['is outdated if the new folder has been used since', -0.1, false],
])('after a change of the data path, the old folder %s', (_, days, isNamed) => {
  const { etcd } = details(2);
  const setAside = [{ ...copy(2, { 2: 100 }), writtenAt: inDays(-3) }];
  const seen = exits('no data', { etcd: etcd && { ...etcd, dataDir: '/var/lib/etcd-new' } });
  const cluster = inspected([{}, {}, seen], {
    ofNodes: [{}, {}, { data: { setAside, folderChangedAt: inDays(days), listenPeerUrls: [], peers: [] } }],
  });
  expect(rulesIn(cluster).includes('critical data-elsewhere cp3')).toBe(isNamed);
});

test.each([
  ['is joined again if --ssh names it', {}, 'root@cp3', /^kubectl etcd member replace cp3 --ssh \S+,\S+,/, true],
  [
    'is only reported otherwise',
    {},
    undefined,
    /^kubectl etcd member replace cp3\n.*retire.*member remove cp3$/,
    false,
  ],
  [
    'must be reset after a failed join',
    { hasFailedJoin: true },
    'root@cp3',
    /^.*kubeadm reset --skip-phases=remove-etcd-member.*\n.*member replace/,
    false,
  ],
])('a reinstalled node %s', (_, facts, sshDestination, advice, isAutomatic) => {
  const noEtcd = { reason: 'etcd-not-found', what: 'found no etcd' } as const;
  const bare = { member: undefined, etcd: undefined, process: undefined, apiServer: undefined, noEtcd };
  const controlPlane = { components: [], fullDisks: [], wasReset: true, ...facts };
  const cluster = inspected([{}, {}, bare], {
    ofNodes: [{}, {}, { controlPlane, ...(sshDestination && { sshDestination }) }],
  });
  expect(found(cluster, 'member-down').causedBy?.rule).toBe('node-reset');
  const { commands, remedies = [] } = found(cluster, 'node-reset');
  expect(commands.join('\n')).toMatch(advice);
  expect(remedies.map(({ kind }) => kind)).toEqual(isAutomatic ? ['replace'] : []);
});

test.each([
  ['cp3', 'node-reset'],
  ['front', undefined],
])("a reinstalled node explains the cluster's silent address only if it is its own (%s)", (host, cause) => {
  const noEtcd = { reason: 'etcd-not-found', what: 'found no etcd' } as const;
  const bare = { member: undefined, etcd: undefined, process: undefined, apiServer: undefined, noEtcd };
  const survivor = { controlPlane: controlPlaneOf({}, { endpoint: { url: `https://${host}:6443`, why: 'refused' } }) };
  const reinstalled = { controlPlane: { components: [], fullDisks: [], wasReset: true }, sshDestination: 'root@cp3' };
  const cluster = inspected([{}, {}, bare], { ofNodes: [survivor, survivor, reinstalled] });
  expect(found(cluster, 'endpoint-down').causedBy?.rule).toBe(cause);
});

test("--fix doesn't take a machine for the node only because it has the node's name", () => {
  const noEtcd = { reason: 'etcd-not-found', what: 'found no etcd' } as const;
  const details = { member: undefined, etcd: undefined, process: undefined, noEtcd, bare: { addresses: ['10.0.0.9'] } };
  const node = { controlPlane: { components: [], fullDisks: [], wasReset: true }, sshDestination: 'root@cp3' };
  expect(found(inspected([{}, {}, details], { ofNodes: [{}, {}, node] }), 'node-reset').remedies ?? []).toEqual([]);
});

test('a disabled kubelet is reported, but not a disabled runtime', () => {
  const cluster = withComponents({ kubelet: { isDisabled: true } }, { runtime: { isDisabled: true } });
  expect(rulesIn(cluster).filter((line) => line.includes('at-boot'))).toEqual(['warning disabled-at-boot cp1']);
});

describe('an unfinished upgrade', () => {
  const versions = (apiServer: string, scheduler = apiServer): Troubles => ({
    'kube-apiserver': { version: apiServer },
    'kube-scheduler': { version: scheduler },
  });

  test.each([
    ['within a node', [versions('v1.33.10', 'v1.33.9')], 'warning', 'kubeadm upgrade apply v1.33.10'],
    ['between nodes', [versions('v1.34.1'), versions('v1.33.9')], 'info', 'kubeadm upgrade node'],
  ])('%s', (_, nodes, severity, run) => {
    expect(found(withComponents(...nodes), 'upgrade-unfinished')).toMatchObject({ severity, advice: [{ run }] });
  });

  test.each([
    ['v1.33.9', 'v1.34.1', 'kubeadm upgrade apply v1.34.1'],
    ['v1.34.1', 'v1.33.9', 'kubeadm upgrade node'],
  ])('with %s in kubeadm-config and a scheduler at %s needs %s', (configuredVersion, scheduler, run) => {
    const controlPlane = controlPlaneOf(versions('v1.34.1', scheduler));
    const kubernetes = { writes: [], leaders: [], configuredVersion };
    const cluster = inspected([], { ofNodes: [{ controlPlane, kubernetes }] });
    expect(found(cluster, 'upgrade-unfinished').advice).toMatchObject([{ run }]);
  });

  test.each(['v1.34.1', 'v1.43.1'])('is not reported for an API server with %s beside v1.34.1', (tag) => {
    expect(rulesIn(withComponents(versions(tag, 'v1.34.1'), versions('v1.34.1'))).join()).not.toContain(
      'upgrade-unfinished',
    );
  });
});

test.each([
  ['an empty database as missing data', 1, 'it has no data, only an empty database'],
  ['a used database as damage', 90, 'there is no write-ahead log'],
])('without a log, reports %s', (_, revision, expected) => {
  const { seen, state, data } = node(2, 'damaged', copy(2, {}));
  const own = { folder: '/var/lib/etcd/member', members: [], removed: [], revision, newestRevision: revision };
  const noRaft = { reason: 'wal-missing' as const, what: 'there is no write-ahead log', exit: 1 };
  const wiped = { seen, state: { ...state, noRaft }, data: { ...data, own } };
  expect(found(inspectionOf([serving(0), serving(1), wiped]), 'member-down').what).toContain(expected);
});

test('a restore by hand comes before a controller that lost its lease meanwhile', () => {
  const restartLoop = {
    endedBy: 'itself' as const,
    restarts: 9,
    livedMs: 120_000,
    endedAt: '2026-11-21T09:59:00.000Z',
  };
  const controlPlane = controlPlaneOf({
    'kube-scheduler': { state: 'starting', error: 'Leaderelection lost', restartLoop },
  });
  const cluster = clusterWithData({ setAside: [restored('/var/lib/etcd-restored/member')] }, { count: 3 });
  const nodes = cluster.nodes.map((inspectedNode) => ({ ...inspectedNode, controlPlane }));
  expect(rulesIn({ ...cluster, nodes }).slice(0, 2)).toEqual([
    expect.stringContaining('restore-unfinished'),
    'warning component-down cp1',
  ]);
});

test('blames lost quorum on two wrong volume mounts, and offers a choice of the restored or the old data', () => {
  const [folder, formerData] = ['/var/lib/etcd-restored', '/var/lib/etcd'];
  const fault = { kind: 'data-not-mounted' as const, folder, mountedData: folder, mountPath: formerData, formerData };
  const controlPlane = controlPlaneOf({ etcd: { state: 'exiting', faults: [fault] } });
  const cluster = inspectionOf(
    [0, 1, 2].map((at) => node(at, at === 0 ? 'leaderless' : 'stopped', copy(at, { 2: 100 }))),
  );
  const nodes = cluster.nodes.map((inspectedNode, at) =>
    at === 0 ? inspectedNode : { ...inspectedNode, controlPlane },
  );
  expect(found({ ...cluster, nodes }, 'quorum-lost').causedBy?.rule).toBe('component-down');
  expect(found({ ...cluster, nodes }, 'component-down').commands.join('\n')).toMatch(
    /^to use the data in \/var\/lib\/etcd-restored.*\nor, to go back to \/var\/lib\/etcd /,
  );
});

test.each([
  ['gives up the larger cluster', members, ' --drop-cluster c0ffee'],
  ['needs no such flag if no cluster is larger', members.slice(0, 1), ''],
])('after two separate restores, the rejoin %s', (_, oldMembers, flags) => {
  const alone = (at: number, clusterId: string) =>
    restored('/var/lib/etcd/member', {
      clusterId,
      memberId: members[at]?.id ?? '',
      members: members.slice(at, at + 1),
    });
  const oldNode = node(0, 'stopped', { ...copy(0, { 2: 50 }), members: oldMembers });
  const cluster = inspectionOf([oldNode, node(1, 'stopped', alone(1, 'beef')), node(2, 'stopped', alone(2, 'cafe'))]);
  const main = memberGroupOfNode('cp2', cluster.view);
  const rejoin = rejoinByChoice('cp3', { ...cluster, main }, justifiedBy('data-differs', 'it was restored'));
  expect(repairArguments(rejoin).join(' ')).toBe(`member rejoin cp3${flags}`);
});

test('without data or a backup, says where copies may be, and then how to start again', () => {
  const cluster = clusterWithData({}, { own: { revision: 1, newestRevision: 1 } });
  expect(found(cluster, 'cluster-started-empty').commands.slice(0, 3)).toEqual([
    expect.stringContaining('restore SNAPSHOT'),
    expect.stringMatching(/^if you have no snapshot.*snapshot of the disk.*kubeadm's upgrade backups.*deleted file/),
    expect.stringMatching(/^only if there is no copy.*new, empty cluster.*loses all objects.*kubectl etcd install$/),
  ]);
});

test('warns against running the installer while a node is fenced', () => {
  const { cautions } = found(inspected([{}, {}, exits('fenced', { fencedBy: 'v-1' })]), 'fenced');
  expect(cautions).toEqual([expect.stringMatching(/^don't run the installer.* until cp3 has rejoined/)]);
});
