/** Lays out backups as their owners have them, and checks which one is chosen, in a folder, an archive and a store. */
import { readFileSync, symlinkSync, utimesSync } from 'node:fs';
import { join } from 'node:path';
import { gzipSync, zstdCompressSync } from 'node:zlib';
import { beforeEach, describe, expect, test } from '@jest/globals';
import { tarBlockPadding, tarHeaderOf } from '../../../core/base/files/archive/write-tar.ts';
import { openStore } from '../../../core/backups/store/open-store.ts';
import { Progress } from '../../../plugin/report/progress.ts';
import type { Terminal } from '../../../plugin/report/terminal.ts';
import { openFolder, openPath } from '../../../plugin/snapshot-source/choose/from-path.ts';
import { findLatestForeign } from '../../../plugin/snapshot-source/local-snapshot.ts';
import {
  withCaveats,
  type LocalSnapshot,
  type SnapshotOpenOptions,
} from '../../../plugin/snapshot-source/open-options.ts';
import { DirectStore, StoreConnections } from '../../../plugin/stores/store-connections.ts';
import { zipOf } from '../../core/base/files/archive/zip-of.ts';
import { flipped } from '../../core/data/snapshot/fixtures/fixtures.ts';
import { History, hoursAgo, uids } from '../../core/backups/survey/histories.ts';
import { putFile } from '../../support/local/put-file.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

/** In the order in which they were written or copied. */
type Files = Readonly<Record<string, History | Buffer>>;

const base = History.cluster(uids.ours).objects(30);
const monday = base.leases(48, 48, 48);
const tuesday = monday.objects(5).leases(24, 24, 24);
const wednesday = tuesday.objects(5).leases(1, 1, 1);
const ruined = monday.objects(99, 'events').leases(40, 40, 40);
const restored = monday.restored().objects(5).leases(2, 2, 2);
const theirs = History.cluster(uids.theirs).objects(200).leases(0);
const events = History.empty().objects(500, 'events');
const skewed = monday.objects(1).leases(47, 47, 0);
const slowClock = tuesday.objects(1).leases(900, 900, 900);
const openShift = History.cluster(uids.ours, { prefix: '/kubernetes.io' }).leases(1);
const undated = { ruined: base.objects(99, 'events'), restored: base.restored().objects(5) };

const bytesOf = (file: History | Buffer) => (file instanceof History ? file.snapshot() : file);
const gz = (file: History | Buffer) => gzipSync(bytesOf(file));
const zip = (history: History) => zipOf({ 'backup/snapshot': history.snapshot() });
const dated = (files: Files) =>
  Object.entries(files).map(([path, file], at) => ({
    path,
    bytes: bytesOf(file),
    modifiedAt: hoursAgo(0.5 - at / 1000),
  }));
const tar = (files: Files) =>
  Buffer.concat([
    ...dated(files).flatMap(({ bytes, ...file }) => [
      tarHeaderOf({ ...file, mode: 0o600, sizeBytes: bytes.length }),
      bytes,
      tarBlockPadding(bytes.length),
    ]),
    Buffer.alloc(1024),
  ]);

let folder: string;
beforeEach(() => void (folder = temporaryFolder()));

function layOut(files: Files): string {
  for (const { path, bytes, modifiedAt } of dated(files)) {
    putFile(join(folder, path), bytes);
    utimesSync(join(folder, path), modifiedAt, modifiedAt);
  }
  return folder;
}

async function chosen(
  open: (openOptions: SnapshotOpenOptions) => Promise<LocalSnapshot | undefined>,
  cluster?: string,
) {
  const said: string[] = [];
  const note = (text: string) => void said.push(text);
  const doubts: string[] = [];
  const doubtChoice = (text: string) => {
    doubts.push(text);
    note(text);
  };
  const terminal = { note, doubt: note, showLive: () => undefined } as unknown as Terminal;
  using progress = new Progress(terminal, '');
  const flags = cluster === undefined ? {} : { differentCluster: cluster };
  await using localSnapshot = await open({
    flags,
    identities: [],
    terminal,
    progress,
    signal: new AbortController().signal,
    remark: note,
    doubtChoice,
  });
  const bytes = localSnapshot && readFileSync(localSnapshot.file);
  return { is: (history: History) => bytes?.equals(history.snapshot()), said: said.join('\n'), doubts };
}

const inFolder = (files: Files) => (openOptions: SnapshotOpenOptions) => openPath(layOut(files), openOptions);
const inArchive = (files: Files) => (openOptions: SnapshotOpenOptions) =>
  openPath(join(layOut({ 'all.tgz': gz(tar(files)) }), 'all.tgz'), openOptions);
const inStore =
  (files: Files, isDefined = false) =>
  async (openOptions: SnapshotOpenOptions) => {
    layOut(Object.fromEntries(Object.entries(files).map(([path, file]) => [path.replaceAll('/', '-'), file])));
    const store = new DirectStore(
      await openStore({ url: `file://${folder}`, options: {} }, { ...openOptions, onNode: false }),
    );
    // With a remote URL, the files are read through the store's ranged reads.
    await using stores = new StoreConnections([Object.assign(store, { url: 's3://bucket/etcd' })], {
      definition: undefined,
    });
    return await (
      await findLatestForeign(Object.assign(stores, { isDefined }), undefined, openOptions)
    )?.(openOptions);
  };

describe.each([
  ['a folder', inFolder],
  ['an archive', inArchive],
  ['a store', inStore],
])('in %s', (_, place) => {
  test.each<[string, Files, History, RegExp]>([
    [
      'copies with wrong dates',
      { c: wednesday, b: tuesday, a: monday },
      wednesday,
      /kube-system 11111111, revision 51, taken/,
    ],
    [
      'compressed files in dated folders',
      { '01/02/e.zst': zstdCompressSync(bytesOf(tuesday)), '01/01/e.gz': gz(monday) },
      tuesday,
      /e\.zst/,
    ],
    ["k3s's zip files", { 'b.zip': zip(tuesday), 'a.zip': zip(monday) }, tuesday, /b\.zip/],
    [
      "Kubespray's empty stub",
      { 'member/snap/db': History.empty(), 'snapshot.db': monday },
      monday,
      /db, .*holds no keys/,
    ],
    [
      "kubeadm's copies",
      { 'b/etcd/member/snap/db': tuesday, 'a/etcd/member/snap/db': monday },
      tuesday,
      /Using .*b.etcd/,
    ],
    [
      "kOps's etcd for events",
      { 'main/etcd.backup.gz': gz(monday), 'events/etcd.backup.gz': gz(events) },
      monday,
      /not a Kubernetes cluster/,
    ],
    [
      "OpenShift's key prefix",
      { 'snapshot_1.db': openShift, 'pki.tar.gz': gz(tar({ 'ca.key': Buffer.from('x') })), events },
      openShift,
      /11111111/,
    ],
    [
      "Gardener's deltas",
      { 'Full-0-35-1.gz': gz(monday), 'Incr-36-60-2.gz': gz(Buffer.from('[]')) },
      monday,
      /revisions 36 to 60 are left out/,
    ],
    ["another cluster's backup", { monday, theirs }, monday, /theirs, which is from another cluster/],
    ['a truncated file', { monday, cut: bytesOf(tuesday).subarray(0, 9000) }, monday, /cut, .*truncated/],
    ['a truncated gzip file', { 'b.db.gz': gz(tuesday).subarray(0, -40), monday }, monday, /b\.db\.gz/],
    ['names like ours', { 'e-20261121T101502Z.db': tuesday, monday }, tuesday, /Using .*e-2026/],
    ['an empty file', { monday, 'b.db': Buffer.alloc(0) }, monday, /b\.db/],
    [
      'a flipped bit',
      { monday, tuesday, bad: flipped(bytesOf(wednesday), bytesOf(wednesday).length - 1) },
      tuesday,
      /bad, .*altered/,
    ],
    ['an abandoned history', { restored, monday, ruined }, restored, /ruined, which is from a history/],
    ['a node whose clock is ahead', { monday, skewed }, skewed, new RegExp(hoursAgo(47).toISOString().slice(0, 19))],
    ['clocks that were all set back', { slowClock, tuesday }, slowClock, /Using .*slowClock/],
  ])('chooses correctly despite %s', async (what, files, expected, words) => {
    const { is, said, doubts } = await chosen(place(files), uids.ours);
    expect(said).toMatch(words);
    expect(is(expected)).toBe(true);
    // Only what may hold later data is a doubt.
    expect(doubts.length > 0).toBe(/deltas|truncated|an empty file|flipped/.test(what));
  });

  const emptied = tuesday.emptied().leases(5);
  const reborn = History.cluster(uids.theirs, { ageHours: 3 }).leases(1);
  test.each<[string, Files, RegExp, string | undefined]>([
    ['no cluster is known to be meant', { monday, theirs }, /different cluster/, undefined],
    [
      'the cluster was emptied',
      { tuesday, emptied, later: emptied.leases(4) },
      /tuesday .* 36 objects instead of 1/,
      uids.ours,
    ],
    ['etcd was wiped and started anew', { tuesday, reborn }, /tuesday .* before etcd was wiped/, uids.theirs],
    ["only the files' dates say which history came last", undated, /set the revision back/, uids.ours],
    [
      'a clone is busier than the original',
      { wednesday, clone: tuesday.objects(50, 'pods').leases(0, 0, 0) },
      /wednesday .* second history/,
      uids.ours,
    ],
    [
      'a clone is quieter than the original',
      { wednesday, clone: tuesday.leases(0, 0, 0) },
      /clone .* may have been taken later/,
      uids.ours,
    ],
    [
      'staging takes turns with production',
      {
        early: monday.restored().leases(30, 30, 30),
        tuesday,
        late: monday.restored().leases(30, 30, 30).leases(2, 2, 2),
      },
      /tuesday .* second history/,
      uids.ours,
    ],
    [
      "the original's clock is far behind its clone's",
      { slowClock, clone: tuesday.objects(50, 'pods').leases(0, 0, 0) },
      /slowClock .* second history/,
      uids.ours,
    ],
    ['the signs of a restore disagree', { b: undated.restored, a: undated.ruined }, /set the revision back/, uids.ours],
    [
      'a newer file is encrypted',
      { monday, tuesday, 'c.db.gpg': Buffer.alloc(600, 0x85) },
      /gpg .* may be newer/,
      uids.ours,
    ],
  ])('refuses to choose if %s', async (_what, files, why, cluster) => {
    await expect(chosen(place(files), cluster)).rejects.toMatchObject({
      reason: 'import-ambiguous',
      exit: 5,
      why: expect.stringMatching(why),
    });
  });
});

test('skips an unfinished file, and survives a loop of links', async () => {
  symlinkSync(folder, join(folder, 'loop'));
  const { is, said } = await chosen(inFolder({ 'a.db': monday, 'b.db.part': tuesday }));
  expect([is(monday), said]).toEqual([true, expect.stringMatching(/b\.db\.part, .*interrupted/)]);
});

test.each<[string, Files, string]>([
  ['a damaged newer file', { 'a.db': monday, 'b.db': bytesOf(tuesday).subarray(0, 9000) }, 'a.db'],
  ["Gardener's deltas", { 'Full-0-35-1.gz': gz(monday), 'Incr-36-60-2.gz': gz(Buffer.from('[]')) }, 'Full-0-35-1.gz'],
  ['an unreadable file in an archive', { 'a.tar': tar({ 'a.db': monday, 'b.db': Buffer.alloc(600) }) }, 'a.tar::a.db'],
])('a restore refuses to pass over %s, unless the backup is named', async (_what, files, name) => {
  const restore = (path: string) =>
    chosen((options) =>
      withCaveats({ ...options, isForRestore: true }, (caveats) => openPath(path, { ...options, ...caveats })),
    );
  const given = name.includes('::') ? join(layOut(files), 'a.tar') : layOut(files);
  const next: unknown = expect.stringContaining(join(folder, name));
  await expect(restore(given)).rejects.toMatchObject({ reason: 'which-latest', exit: 5, next });
  expect((await restore(join(folder, name))).is(monday)).toBe(true);
});

test('a damaged file from before the newest backup is no doubt', async () => {
  layOut({ 'old.db': bytesOf(monday).subarray(0, 9000), 'new.db': wednesday });
  utimesSync(join(folder, 'old.db'), hoursAgo(48), hoursAgo(48));
  expect(await chosen(inFolder({}))).toMatchObject({ said: expect.stringContaining('old.db'), doubts: [] });
});

test('names a compressed file that is truncated', async () => {
  const file = join(layOut({ 'cut.db.zst': zstdCompressSync(bytesOf(monday)).subarray(0, -40) }), 'cut.db.zst');
  await expect(chosen((options) => openPath(file, options))).rejects.toMatchObject({
    what: expect.stringContaining(file),
  });
});

test('opens the named database of an archive, and what precedes the cut in a truncated one', async () => {
  const archive = join(
    layOut({ 'cut.tar': tar({ './x/a.db': monday, tuesday, wednesday }).subarray(0, -9000) }),
    'cut.tar',
  );
  expect((await chosen((openOptions) => openPath(`${archive}::x/a.db`, openOptions))).is(monday)).toBe(true);
  expect((await chosen((openOptions) => openPath(archive, openOptions))).is(tuesday)).toBe(true);
});

test('latest@TIME goes by the contents', async () => {
  layOut({ wednesday, tuesday, monday });
  expect(
    (await chosen((openOptions) => openFolder(folder, openOptions, { timeMs: hoursAgo(20).getTime() }))).is(tuesday),
  ).toBe(true);
});

test('a data directory means its own database, whatever lies in it', async () => {
  const { is, said } = await chosen(inFolder({ 'member/snap/db': monday, 'b.db': tuesday }));
  expect([is(monday), said]).toEqual([true, expect.stringMatching(/b\.db in it were not examined/)]);
});

test("an unsigned file never becomes latest in the cluster's own store, or beside our backups", async () => {
  await expect(chosen(inStore({ monday }, true))).rejects.toMatchObject({ reason: 'no-verified-snapshot' });
  expect(
    (await chosen(inStore({ monday, 'prod-20261121T101502Z.db.json': Buffer.from('{}') }))).is(monday),
  ).toBeUndefined();
});
