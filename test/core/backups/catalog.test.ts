import { describe, expect, test } from '@jest/globals';
import { Failure } from '../../../core/base/errors/failure.ts';
import { iterateSnapshots, listSnapshots, type ListableStore } from '../../../core/backups/catalog.ts';
import { serializeManifest, type SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { manifestOf } from '../data/snapshot/fixtures/manifest.ts';

let stores = 0;

/** Builds a store from file names and contents. Files named in `missing` are listed but can't be read. */
function storeOf(files: Readonly<Record<string, string>>, missing: readonly string[] = []): ListableStore {
  return {
    url: `memory://${(stores += 1)}`,
    async *list() {
      await Promise.resolve();
      for (const [name, text] of Object.entries(files)) {
        yield { name, sizeBytes: Buffer.byteLength(text), modifiedAt: new Date('2026-11-28T00:00:00Z') };
      }
    },
    async *read(name) {
      await Promise.resolve();
      if (missing.includes(name)) throw new Failure({ reason: 'store-file-missing', what: name });
      yield Buffer.from(files[name] ?? '');
    },
  };
}

const a = 'prod-20261127T115900Z.db.zst';
const b = 'prod-20261126T115900Z.db.zst';
const c = 'other-20261125T115900Z.db.zst';
const json = (name: string, manifest: SnapshotManifest) => ({ [`${name}.json`]: serializeManifest(manifest) });
const signal = new AbortController().signal;
const kinds = async (store: ListableStore) =>
  (await listSnapshots(store, { signal })).map((entry) => [
    entry.name,
    entry.kind === 'snapshot' ? 'snapshot' : `${entry.kind}: ${entry.why}`,
  ]);

describe('the catalog of a store', () => {
  test('caches a manifest until it changes', async () => {
    const files: Record<string, string> = {
      [a]: 'file',
      ...json(a, manifestOf(a)),
      [b]: 'file',
      ...json(b, manifestOf(b)),
    };
    const store = storeOf(files);
    const read: string[] = [];
    const counted: ListableStore = {
      ...store,
      read: (name, range, until) => {
        read.push(name);
        return store.read(name, range, until);
      },
    };
    await listSnapshots(counted, { signal });
    expect(read.splice(0).sort()).toEqual([`${b}.json`, `${a}.json`]);
    Object.assign(files, json(b, manifestOf(b, { revision: 1_234 })));
    const revisions = (await listSnapshots(counted, { signal })).map((entry) =>
      entry.kind === 'snapshot' ? entry.manifest.revision : undefined,
    );
    expect(revisions.sort()).toEqual([1_234, 7]);
    expect(read).toEqual([`${b}.json`]);
  });

  test('reads no manifest twice while the caller holds the last listing, however long it is', async () => {
    const names = Array.from({ length: 5_100 }, (_, index) => `many-${index}.db`);
    const files: Record<string, string> = {};
    for (const name of names) Object.assign(files, { [name]: 'file' }, json(name, manifestOf(name)));
    const store = storeOf(files);
    const first = await listSnapshots(store, { signal });
    const unreadable: ListableStore = {
      ...store,
      read: (name) => {
        throw new Error(`${name} was read again`);
      },
    };
    expect((await listSnapshots(unreadable, { signal })).length).toBe(first.length);
  });

  test("doesn't list a retrieved file as archived, although S3 keeps its storage class", async () => {
    const store = storeOf({ [a]: 'file', [b]: 'file', ...json(a, manifestOf(a)), ...json(b, manifestOf(b)) });
    const glacier: ListableStore = {
      ...store,
      async *list() {
        for await (const file of store.list(signal)) yield { ...file, archiveTier: 'GLACIER' };
      },
      read(name) {
        if (name === b) throw new Failure({ reason: 'store-file-archived', what: name });
        return store.read(name, undefined, signal);
      },
    };
    const entries = await Array.fromAsync(iterateSnapshots(glacier, { signal }));
    expect(entries).toMatchObject([{ archiveTier: undefined }, { name: b, archiveTier: 'GLACIER' }]);
  });

  test('lists the snapshots of all clusters, newest first', async () => {
    const store = storeOf({
      [b]: 'file',
      [a]: 'file',
      [c]: 'file',
      ...json(a, manifestOf(a)),
      ...json(b, manifestOf(b, { time: '2026-11-26T11:59:00.000Z' })),
      ...json(c, manifestOf(c, { time: '2026-11-25T11:59:00.000Z', cluster: { name: 'other', etcdClusterId: '1' } })),
    });
    expect(await kinds(store)).toEqual([
      [a, 'snapshot'],
      [b, 'snapshot'],
      [c, 'snapshot'],
    ]);
  });

  test.each<[string, Record<string, string>, string, string]>([
    [
      'a file without a manifest',
      { [a]: 'file' },
      'incomplete: it has no manifest: it is being written, or was interrupted',
      'file',
    ],
    [
      'a manifest without its file',
      json(a, manifestOf(a)),
      'incomplete: it has a manifest, but the file is missing',
      'manifest',
    ],
    [
      'a file whose manifest describes another file',
      { [a]: 'file', ...json(a, manifestOf(b)) },
      `incomplete: its manifest belongs to ${b}`,
      'both',
    ],
    [
      'a file whose size differs from its manifest',
      { [a]: 'longer', ...json(a, manifestOf(a)) },
      'incomplete: its manifest says 4 bytes, but it has 6',
      'both',
    ],
    [
      'a truncated manifest',
      { [a]: 'file', [`${a}.json`]: '{"format"' },
      `incomplete: cannot understand the manifest ${a}.json: it is not JSON`,
      'both',
    ],
  ])('marks %s as incomplete', async (_, files, expected, there) => {
    expect(await kinds(storeOf(files))).toEqual([[a, expected]]);
    expect(await listSnapshots(storeOf(files), { signal })).toMatchObject([{ there }]);
  });

  test("marks other programs' files as foreign, including JSON", async () => {
    expect(await kinds(storeOf({ 'etcd-backup.db.gz': 'x', 'notes.json': '{}' }))).toEqual([
      ['etcd-backup.db.gz', 'foreign: it has no manifest: another program wrote it'],
      ['notes.json', 'foreign: it has no manifest: another program wrote it'],
    ]);
  });

  test('treats a recovery bundle as part of the snapshot whose manifest names it, and otherwise as incomplete', async () => {
    const bundle = 'prod-20261127T115900Z.pki.tar.zst.age';
    const named = manifestOf(a, { bundle: { name: bundle, sizeBytes: 1, sha256: 'c'.repeat(64) } });
    expect(await kinds(storeOf({ [a]: 'file', [bundle]: 'x', ...json(a, named) }))).toEqual([[a, 'snapshot']]);
    expect(await kinds(storeOf({ [bundle]: 'x' }))).toEqual([
      [bundle, 'incomplete: a recovery bundle without a snapshot'],
    ]);
  });

  test('skips a snapshot deleted during listing, but throws if the store fails', async () => {
    const files = { [a]: 'file', ...json(a, manifestOf(a)) };
    expect(await kinds(storeOf(files, [`${a}.json`]))).toEqual([]);
    const failing = {
      ...storeOf(files),
      read: () => {
        throw new Failure({ reason: 'store-unreachable', what: 'gone' });
      },
    };
    await expect(listSnapshots(failing, { signal })).rejects.toMatchObject({ reason: 'store-unreachable' });
  });
});
