/** Whether the cluster serves the best copy of its data. */
import { describe, expect, test } from '@jest/globals';
import type { NodeData } from '../../../core/base/protocol/node-data.ts';
import { clusterOf } from '../../../plugin/cluster/cluster.ts';
import { rankCopies } from '../../../plugin/diagnosis/copies.ts';
import { checkRecoverable } from '../../../plugin/repairs/recover/refusals.ts';
import { controlPlaneOf } from '../repairs/config-repair/control-planes.ts';
import { copy, inspectionOf, node, remediesFor, type Copy } from '../repairs/nodes-with-data.ts';
import { found, inDays, rulesIn } from './inspections.ts';

const uid = '91fe22b0';

/** Data that shares term 2 with every other copy, and has its own term 3 from entry 101 on. */
function branch(firstRequest: number, lastIndex: number, more: Partial<Copy> = {}, at = 0): Copy {
  const base = copy(at, { 2: 100, 3: lastIndex });
  const termStarts = [
    { term: 2, index: 4, firstRequest: 1 },
    { term: 3, index: 101, firstRequest },
  ];
  return { ...base, uid, log: base.log && { ...base.log, termStarts }, ...more };
}

function restored(revision: number, writeCount: number): Partial<Copy> {
  const lastEntry = { term: 2, index: writeCount + 4 };
  const log = {
    from: 4,
    origin: 'restored' as const,
    lastWrites: [lastEntry],
    lastCommittedWrite: lastEntry,
    writeCount,
  };
  return { clusterId: 'beef', revision, newestRevision: revision, lastEntry, log };
}

/** Three members that serve the same data. The first also reports `data`. */
function clusterWith(data: Partial<NodeData>, lastIndex = 150, own: Partial<Copy> = {}) {
  const nodes = [0, 1, 2].map((at) => node(at, 'serves', branch(7, lastIndex, own, at)));
  return inspectionOf(nodes.map((each, at) => (at === 0 ? { ...each, data: { ...each.data, ...data } } : each)));
}

const other = { folder: '/data/etcd/member', isLeftInPlace: true };

describe('a data directory that is newer than the served one', () => {
  test.each<[string, Copy, number, boolean]>([
    ['is ahead', branch(8, 160, other), 150, true],
    ['has been overtaken by the stale data', branch(8, 400, other), 900, true],
    ['was restored, and then in service', branch(8, 0, { ...other, ...restored(500, 450) }), 900, true],
    ['has only writes that the cluster has too', branch(7, 400, other), 900, false],
    ['was only started to look at a copy', branch(8, 140, other), 900, false],
    ['was only started to test a restore with a bump', branch(8, 0, { ...other, ...restored(1e9, 40) }), 900, false],
    ['belongs to another cluster', branch(8, 400, { ...other, uid: 'other', clusterId: 'beef' }), 150, false],
    ['belongs to an etcd for events', branch(8, 400, { ...other, uid: undefined, clusterId: 'beef' }), 150, false],
  ])('%s', (_, folder, servedIndex, isReported) => {
    const rules = rulesIn(clusterWith({ laterFolders: [folder] }, servedIndex));
    expect(rules.filter((line) => !line.startsWith('info'))).toEqual(isReported ? ['critical data-stale cp1'] : []);
  });

  test.each([
    ['before', inDays(-2), ['critical data-stale cp1']],
    ['after', inDays(0), []],
  ])('was last written %s the served etcd started', (_, writtenAt, rules) => {
    const cluster = clusterWith({ laterFolders: [branch(8, 400, { ...other, writtenAt })] });
    const process = { state: 'running', startedAt: inDays(-1) } as const;
    const nodes = cluster.nodes.map((each) => ({ ...each, details: each.details && { ...each.details, process } }));
    expect(rulesIn({ ...cluster, nodes }).filter((line) => !line.startsWith('info'))).toEqual(rules);
  });

  test('is reported once, says what going back loses, and can be dismissed without deleting anything', () => {
    const folder = branch(8, 400, other);
    const cluster = clusterWith({ laterFolders: [folder], setAside: [folder] });
    expect(rulesIn(cluster).join()).not.toContain('data-set-aside');
    const { cautions, commands, remedies } = found(cluster, 'data-stale');
    expect(cautions?.join()).toContain('which going back loses');
    expect(commands).toEqual([
      expect.stringContaining('snapshot save'),
      expect.stringContaining('salvage node://cp1/data/etcd/member --restore'),
      expect.stringContaining('mv -T /data/etcd/member /data/etcd/member.unused'),
    ]);
    // Nothing has shown yet that only root can write to the folder.
    expect(remedies).toEqual([]);
  });

  test.each([
    ['an hour ago', inDays(-1 / 24), false, ['salvage']],
    ['13 hours ago', inDays(-13 / 24), false, []],
    ['an hour ago, and others can write to it', inDays(-1 / 24), true, []],
  ])('is restored by --fix only if it is recent and private: written %s', (_, writtenAt, isOpenToOthers, kinds) => {
    const cluster = clusterWith({ laterFolders: [branch(8, 400, { ...other, writtenAt })] });
    const backup = {
      kind: 'data-directory' as const,
      path: other.folder,
      sizeBytes: 1,
      modifiedAt: writtenAt,
      verdict: { state: 'intact' as const, revision: 400, clusterUid: uid },
      identity: { contents: 'cluster' as const, revision: 400, clusterUid: uid },
      isOpenToOthers,
    };
    const foundBackups = { nodes: [{ node: 'cp1', backups: [backup] }], clusterUids: [uid] };
    const { remedies = [] } = found({ ...cluster, foundBackups }, 'data-stale');
    expect(remedies.map(({ kind }) => kind)).toEqual(kinds);
  });
});

test.each([
  ['left in place by a restore into a new folder is only a note', true, 'info'],
  ['moved aside is a warning', false, 'warning'],
])('newer data that was %s', (_, isLeftInPlace, severity) => {
  const setAside = [branch(8, 400, { ...other, isLeftInPlace, writtenAt: inDays(0) })];
  const cluster = clusterWith({ setAside }, 150, restored(90, 20));
  expect(found(cluster, 'data-set-aside').severity).toBe(severity);
  expect(rankCopies(cluster)).toEqual([]);
});

describe('an empty cluster on two members that has overtaken the third', () => {
  const withNamespaces = [
    { uid, createdAt: inDays(-9) },
    { uid: 'new', createdAt: inDays(-0.1) },
  ] as const;
  const withoutNamespaces = [
    { firstRanAt: inDays(-9), writtenAt: inDays(-0.11) },
    { firstRanAt: inDays(-0.1) },
  ] as const;

  function nodesOf(how: Parameters<typeof node>[1], [oldOrigin, newOrigin]: readonly Partial<Copy>[]) {
    const founded = (own: Copy, firstRequest: number) => ({ ...own, log: own.log && { ...own.log, firstRequest } });
    return [
      ...[0, 1].map((at) => node(at, how, founded({ ...copy(at, { 2: 900 }), ...newOrigin }, 8))),
      node(2, 'stopped', founded({ ...copy(2, { 2: 100 }), ...oldOrigin }, 7)),
    ];
  }

  test.each([
    ['serves', 'with', withNamespaces, 'recover --node cp3'],
    ['serves', 'without', withoutNamespaces, 'recover --node cp3'],
    // The members may still elect a leader, so doctor waits.
    ['leaderless', 'with', withNamespaces, ''],
    ['stopped', 'with', withNamespaces, 'recover'],
    ['stopped', 'without', withoutNamespaces, 'recover'],
  ] as const)('%s, %s kube-system', (how, _, origins, command) => {
    const nodes = nodesOf(how, origins);
    expect(
      remediesFor(nodes)
        .map(({ args }) => args.join(' '))
        .join(),
    ).toBe(command);
    const { survivor, revisionBump } = checkRecoverable({ from: undefined, dead: [] }, inspectionOf(nodes));
    expect(survivor.name).toBe('cp3');
    expect(revisionBump.why).toContain('the data on cp1, cp2 is unknown');
  });

  test('is left to the user if the agents were installed for it', () => {
    const nodes = nodesOf('serves', [
      { ...withNamespaces[0], uid: 'earlier' },
      { ...withNamespaces[1], uid },
    ]);
    expect(remediesFor(nodes)).toEqual([]);
    expect(found(inspectionOf(nodes), 'cluster-started-empty').commands[0]).toContain('salvage --node cp3 --restore');
    expect(() => checkRecoverable({ from: undefined, dead: [] }, inspectionOf(nodes))).toThrow('unclear which to use');
  });

  function withUnknownUid(oldOrigin: Partial<Copy>) {
    const cluster = inspectionOf(nodesOf('serves', [{ ...withNamespaces[0], ...oldOrigin }, withNamespaces[1]]));
    return clusterOf({ ...cluster, identity: { ...cluster.identity, uid: undefined } });
  }

  test("is replaced without a known UID if the third member's data was in use until then", () => {
    const cluster = withUnknownUid({ writtenAt: inDays(-0.11) });
    expect(found(cluster, 'cluster-started-empty').remedies).toMatchObject([{ kind: 'recover', node: 'cp3' }]);
    expect(checkRecoverable({ from: undefined, dead: [] }, cluster).survivor.name).toBe('cp3');
  });

  test.each<[string, Partial<Copy>]>([
    ['was last written days earlier', { writtenAt: inDays(-8) }],
    ['is as old, with a higher revision', { writtenAt: inDays(-8), revision: 5_000, newestRevision: 5_000 }],
    ['has no date of its last write', { writtenAt: undefined }],
  ])("is left to the user without a known UID if the third member's data %s", (_, oldOrigin) => {
    const cluster = withUnknownUid(oldOrigin);
    expect(found(cluster, 'cluster-started-empty').remedies).toEqual([]);
    expect(() => checkRecoverable({ from: undefined, dead: [] }, cluster)).toThrow('unclear which to use');
    expect(checkRecoverable({ from: 'cp3', dead: [] }, cluster).survivor.name).toBe('cp3');
  });

  test("is not replaced with a backup of a leftover member's cluster", () => {
    const verdict = { state: 'intact' as const, revision: 5_000, clusterUid: uid };
    const backup = {
      kind: 'file' as const,
      path: '/old.db',
      identity: { contents: 'cluster' as const, revision: 5_000, clusterUid: uid },
      sizeBytes: 1,
      modifiedAt: inDays(-7),
      verdict,
      isOpenToOthers: false,
    };
    const foundBackups = { nodes: [{ node: 'cp3', backups: [backup] }], clusterUids: [uid] };
    const cluster = { ...withUnknownUid({ writtenAt: inDays(-8) }), foundBackups };
    const { commands, remedies } = found(cluster, 'cluster-started-empty');
    expect(commands[0]).toContain('restore node://cp3/old.db');
    expect(remedies).toEqual([]);
  });

  test('is not ahead of the real cluster if that still serves', () => {
    const [oldOrigin, newOrigin] = withNamespaces;
    const nodes = [
      ...[0, 1].map((at) => node(at, 'serves', { ...copy(at, { 2: 100 }), ...oldOrigin })),
      node(2, 'stopped', { ...copy(2, { 2: 900 }), ...newOrigin }),
    ];
    expect(rankCopies(inspectionOf(nodes))).toEqual([]);
    expect(remediesFor(nodes).map(({ args }) => args.slice(0, 3).join(' '))).toEqual(['member rejoin cp3']);
  });
});

describe('a mass deletion', () => {
  const deletion = {
    revision: 130,
    folders: ['namespaces', 'minions', 'clusterroles'],
    keysBefore: 342,
    keysNow: 3,
    uid,
  };

  test('is not mistaken for a new cluster, and the history is saved first', () => {
    const cluster = clusterWith({ deletion }, 150, { uid: 'recreated', createdAt: inDays(0) });
    expect(rulesIn(cluster).filter((line) => !line.startsWith('info'))).toEqual(['critical keys-deleted cp1,cp2,cp3']);
    expect(found(cluster, 'keys-deleted')).toMatchObject({
      what: 'all namespaces, nodes and clusterroles were deleted directly in etcd, at revision 130',
      commands: [
        expect.stringContaining('snapshot save --node cp1 deleted-20261121T100000Z.db'),
        expect.stringContaining('salvage deleted-20261121T100000Z.db --restore --revision 129'),
        expect.stringContaining('on purpose'),
      ],
    });
  });

  test.each([
    [uid, [{ kind: 'salvage', node: 'cp1', revision: '129', loses: 'everything written since revision 129' }]],
    ['another', []],
  ])("is undone automatically only if the cluster's UID is the same: %s", (uidNow, remedies) => {
    const cluster = clusterWith({ deletion });
    const identity = { ...cluster.identity, uid: uidNow };
    expect(found({ ...cluster, identity }, 'keys-deleted').remedies).toMatchObject(remedies);
  });

  test.each([
    [deletion.folders, 'keys-deleted'],
    [['secrets'], undefined],
  ])('of %j explains a forbidden probe only if the roles are gone', (folders, cause) => {
    const failingProbes = [
      { kind: 'liveness' as const, target: 'https://10.0.0.11:6443/livez', allowsMs: 80_000, status: 403, why: 'x' },
    ];
    const controlPlane = controlPlaneOf({ 'kube-apiserver': { failingProbes } });
    const cluster = clusterWith({ deletion: { ...deletion, folders } });
    const nodes = cluster.nodes.map((each, at) => (at === 0 ? { ...each, controlPlane } : each));
    const { causedBy, commands } = found({ ...cluster, nodes }, 'component-unstable');
    expect(causedBy?.rule).toBe(cause);
    expect(commands.join().includes('fails its health check')).toBe(cause === undefined);
  });

  const backupWith = (revision: number, objects: number, clusterUid = uid) => ({
    kind: 'file' as const,
    path: `/var/backups/${revision}.db`,
    sizeBytes: 1,
    modifiedAt: inDays(revision / 1_000 - 1),
    verdict: { state: 'intact' as const, revision, objects, clusterUid },
    identity: { contents: 'cluster' as const, revision, clusterUid },
    isOpenToOthers: false,
  });

  test.each([
    ['has the earlier batches', [backupWith(90, 5_300)], true],
    ['is only a little larger', [backupWith(90, 320)], false],
    ['is from another cluster', [backupWith(90, 5_300, 'another')], false],
    ['is within the history', [backupWith(125, 5_300)], false],
    ['is from before the cluster shrank', [backupWith(50, 5_300), backupWith(90, 300)], false],
  ])('that may have begun before the last compaction, with a backup that %s', (_, backups, isNamed) => {
    const cluster = clusterWith({ deletion: { ...deletion, unseen: { before: 120, lastingKeys: 300 } } });
    const foundBackups = { nodes: [{ node: 'cp1', backups }], clusterUids: [uid] };
    const { cautions, commands, remedies } = found({ ...cluster, foundBackups }, 'keys-deleted');
    expect(cautions).toContain(
      isNamed
        ? 'about 5000 keys were already missing by then; the backup node://cp1/var/backups/90.db has them'
        : 'any deletions up to revision 120 are not included',
    );
    expect(commands[1]?.includes('restore node://cp1/var/backups/90.db')).toBe(isNamed);
    expect(remedies).toHaveLength(isNamed ? 0 : 1);
  });

  test('has no remedy if another copy loses less', () => {
    const cluster = clusterWith({ deletion, laterFolders: [branch(8, 400, other)] });
    expect(rankCopies(cluster).map(({ source }) => source)).toEqual(['folder', 'history']);
    expect(found(cluster, 'keys-deleted').remedies).toEqual([]);
  });
});
