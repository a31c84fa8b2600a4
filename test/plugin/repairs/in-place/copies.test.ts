import { expect, test } from '@jest/globals';
import { Failure } from '../../../../core/base/errors/failure.ts';
import {
  chooseCopies,
  copyOfFolder,
  type CopySearch,
  type DataCopy,
  type FolderOnNode,
  lossesOf,
} from '../../../../plugin/repairs/in-place/copies.ts';

const nowMs = Date.parse('2026-03-10T12:00:00Z');
const ago = (hours: number) => new Date(nowMs - hours * 3_600_000).toISOString();
const members = ['cp1', 'cp2', 'cp3'].map((name) => ({ id: `id-${name}`, name, peerUrls: [] }));

/** A member's folder whose log has this many writes. */
function folder(node: string, writes: number, changes: Partial<FolderOnNode> = {}): DataCopy {
  const last = { term: 2, index: writes };
  return copyOfFolder({
    node,
    folder: '/var/lib/etcd/member',
    clusterId: 'c1',
    memberId: `id-${node}`,
    members,
    removed: [],
    uid: 'ours',
    createdAt: ago(9e3),
    writtenAt: ago(1),
    revision: writes,
    newestRevision: writes,
    lastEntry: last,
    log: { from: 1, lastWrites: [last], lastCommittedWrite: last, writeCount: writes },
    isInUse: false,
    isOriginal: true,
    isOpenToOthers: false,
    ...changes,
  });
}
const [committed, uncommitted] = [100, 101].map((index) => ({ term: 2, index }));
const longerLog = {
  from: 1,
  lastWrites: uncommitted ? [uncommitted] : [],
  lastCommittedWrite: committed,
  writeCount: 101,
};
const startedEmpty = { from: 1, lastWrites: [], writeCount: 4, origin: 'empty' as const };
const moved = { folder: '/var/lib/etcd.old/member' };
const newCluster = { uid: 'new', clusterId: 'c2', createdAt: ago(0.5), writtenAt: ago(0) };
const snapshot = (revision: number, hours: number, changes: Partial<DataCopy> = {}): DataCopy => ({
  ref: 'node://cp1/backup.db',
  uid: 'ours',
  revision,
  time: ago(hours),
  isOpenToOthers: false,
  ...changes,
});
const [cp1, cp2, old, backup] = ['cp1/var/lib/etcd', 'cp2/var/lib/etcd', 'cp1/var/lib/etcd.old', 'cp1/backup.db'];

function outcomeOf(copies: readonly DataCopy[], installedUid?: string): string {
  try {
    return chooseCopies({ copies, gaps: [] }, installedUid)
      .map(({ ref }) => ref.replace('node://', ''))
      .join();
  } catch (error) {
    if (!(error instanceof Failure)) throw error;
    return [error.reason, ...(error.next?.match(/(?<=--snapshot node:\/\/)\S+/g) ?? [])].join(' ');
  }
}

test.each<[string, DataCopy[], string]>([
  ['the member with the most writes', [folder('cp1', 90), folder('cp2', 100), snapshot(50, 5)], cp2],
  ['equal members, to try in turn', [folder('cp1', 100), folder('cp2', 100)], `${cp1},${cp2}`],
  [
    'a readable database before a damaged one',
    [folder('cp1', 100, { uid: undefined, revision: undefined }), folder('cp2', 100)],
    `${cp2},${cp1}`,
  ],
  [
    'a moved folder, and not an etcd that started empty',
    [folder('cp1', 5, { ...newCluster, uid: undefined, log: startedEmpty }), folder('cp1', 100, moved)],
    old,
  ],
  ['a snapshot if no folder is left', [snapshot(50, 5)], backup],
  [
    'the data, and not a cluster that was given up long ago',
    [
      folder('cp1', 100),
      folder('cp1', 900, { ...moved, uid: 'first', clusterId: 'c0', createdAt: ago(20_000), writtenAt: ago(9500) }),
    ],
    cp1,
  ],
  [
    'nothing if a disk was set back, and booted days later',
    [folder('cp1', 100), snapshot(900, 70)],
    `copies-differ ${cp1} ${backup}`,
  ],
  [
    'nothing if somebody ran kubeadm init days into the outage',
    [folder('cp1', 300, newCluster), folder('cp1', 100, { ...moved, writtenAt: ago(70) })],
    `copies-differ ${cp1} ${old}`,
  ],
  [
    'the longer log, whose last write may be acknowledged',
    [folder('cp1', 100), folder('cp2', 100, { log: longerLog, lastEntry: { term: 2, index: 101 } })],
    `${cp2},${cp1}`,
  ],
  ['a folder whose UID is encrypted', [folder('cp1', 100, { uid: undefined }), snapshot(50, 5)], cp1],
  [
    'the data, and not what our own restore has left behind',
    [
      { ...folder('cp1', 5000, { clusterId: 'c2', writtenAt: ago(0) }), isLeftBehind: false },
      { ...folder('cp1', 100, moved), isLeftBehind: true },
    ],
    cp1,
  ],
  ['nothing if there is no copy', [], 'no-copy'],
  [
    'nothing if a new cluster has taken the place of the old one',
    [folder('cp1', 300, newCluster), folder('cp1', 100, moved)],
    `copies-differ ${cp1} ${old}`,
  ],
  [
    'nothing even if that new cluster has run for weeks',
    [folder('cp1', 300, { ...newCluster, createdAt: ago(500) }), folder('cp1', 100, { ...moved, writtenAt: ago(501) })],
    `copies-differ ${cp1} ${old}`,
  ],
  [
    'nothing if a disk has gone back behind a backup',
    [folder('cp1', 40), snapshot(50, 2)],
    `copies-differ ${cp1} ${backup}`,
  ],
  [
    'nothing that any user could have planted',
    [folder('cp1', 100), snapshot(900, 0, { isOpenToOthers: true })],
    `copies-differ ${backup} ${cp1}`,
  ],
])('chooses %s', (_, copies, expected) => {
  expect(outcomeOf(copies)).toBe(expected);
});

test('never chooses another cluster than the one that the agents were installed for', () => {
  expect(outcomeOf([folder('cp1', 300, newCluster)], 'ours')).toBe(`copies-differ ${cp1}`);
});

const others = [folder('cp2', 90), folder('cp3', 90)];
test.each<[string, DataCopy[], RegExp]>([
  ['nothing if all members have their data', [folder('cp1', 100), ...others], /^$/],
  ['nothing if a majority has its data', [folder('cp1', 100), folder('cp2', 90)], /^$/],
  ['nothing if the folder was only moved', [folder('cp1', 100, moved), ...others], /^$/],
  ['what only a lost majority had', [folder('cp1', 100)], /^any writes that reached only cp2, cp3$/],
  [
    'the time since a folder was copied',
    [folder('cp1', 100, { ...moved, isOriginal: false })],
    /^every write after 2026-03-10T11/,
  ],
  [
    'the time since a folder was abandoned',
    [folder('cp1', 100, { ...moved, writtenAt: ago(100) })],
    /^every write after/,
  ],
  ['the time since a snapshot', [snapshot(50, 5)], /^every write after 2026-03-10T07/],
  ["another member's writes", [folder('cp1', 80), ...others], /^what only node:\/\/cp2\/var\/lib\/etcd has/],
])('the first copy loses %s', (_, copies, expected) => {
  expect(lossesOfFirst({ copies, gaps: [] })).toMatch(expected);
});

test.each([
  ['a search was cut short', { why: 'cut short' }, 'whatever a newer copy may have (cut short)'],
  ['a newer file was not checked', { why: 'encrypted', time: ago(0) }, 'whatever a newer copy may have (encrypted)'],
  ['only an older file was not checked', { why: 'encrypted', time: ago(5) }, ''],
  [
    'the disks were set back',
    { why: 'unknown', time: ago(5), revision: 200 },
    'whatever a newer copy may have (unknown)',
  ],
  ['a dead node has backed up the same data', { why: 'unknown', time: ago(0), revision: 100 }, ''],
])("says what the members' data may lack if %s", (_, gap, expected) => {
  expect(lossesOfFirst({ copies: [folder('cp1', 100), ...others], gaps: [gap] })).toBe(expected);
});

test("doesn't take the encrypted backups of an idle etcd for newer data", () => {
  const copies = [folder('cp1', 100, { isInUse: true }), ...others];
  expect(lossesOfFirst({ copies, gaps: [{ why: 'encrypted', time: ago(0) }] })).toBe('');
  expect(lossesOfFirst({ copies, gaps: [{ why: 'unknown', time: ago(5), revision: 200 }] })).toContain('newer copy');
});

test('says where it could not look if it finds no copy', () => {
  expect(() => chooseCopies({ copies: [], gaps: [{ why: 'store s3 is down' }] }, 'ours')).toThrow(/store s3 is down/);
});

function lossesOfFirst(search: CopySearch): string {
  const dataDirs = members.map(({ name }) => `node://${name}/var/lib/etcd`);
  const [first] = search.copies;
  return first === undefined ? 'no copy' : lossesOf(first, { ...search, dataDirs, nowMs }).join('; ');
}
