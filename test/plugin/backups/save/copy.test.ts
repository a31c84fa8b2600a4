/** Tests what a copy or save leaves behind when the store or the connection fails. */
import { createHash } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from '@jest/globals';
import { serializeManifest, type SnapshotManifest } from '../../../../core/data/snapshot/manifest.ts';
import { recoveryBundleFileName, bundleSuffix, readmeName } from '../../../../core/data/snapshot/store-names.ts';
import type { ReadRange, WriteOptions, WriteResult } from '../../../../core/backups/store/store.ts';
import { uploadSnapshotToStore } from '../../../../plugin/backups/save/upload-to-store.ts';
import { copySnapshotToStore } from '../../../../plugin/backups/save/copy-backup.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { MemoryStore } from '../../../support/suites/memory-store.ts';
import { manifestOf, prod } from '../../repairs/restore/facts.ts';

const name = 'prod-eu1-20261120T080000Z.db';
const bundleName = recoveryBundleFileName(name);
const [snapshotBytes, bundleBytes] = [Buffer.from('a snapshot'), Buffer.from('a bundle')];
const sumOf = (bytes: Buffer) => ({
  sizeBytes: bytes.length,
  sha256: createHash('sha256').update(bytes).digest('hex'),
});
const plain: SnapshotManifest = { ...manifestOf(prod), ...sumOf(snapshotBytes) };
const stored: SnapshotManifest['stored'] = { name, ...sumOf(snapshotBytes), compress: 'none', encryptTo: [] };
const besides = { name: bundleName, ...sumOf(bundleBytes) };
const verified = { at: '2026-11-20T08:00:01.000Z', how: 'read-back' };
const manifest: SnapshotManifest = { ...plain, stored, bundle: besides, verified };

async function* once(bytes: Buffer): AsyncGenerator<Buffer, void, undefined> {
  yield await Promise.resolve(bytes);
}

/** A store that can corrupt reads, drop the connection after a successful write, or refuse deletes. */
class SpoiltStore extends MemoryStore {
  alters = '';
  breaksAfter = '';
  keeps = '';

  override async *read(wanted: string, range: ReadRange | undefined, signal: AbortSignal): AsyncGenerator<Buffer> {
    for await (const piece of super.read(wanted, range, signal)) {
      yield wanted.endsWith(this.alters) && this.alters !== '' ? Buffer.from(piece).fill('x', 2, 3) : piece;
    }
  }

  override async write(
    wanted: string,
    bytes: AsyncIterable<Buffer>,
    options: WriteOptions,
    signal: AbortSignal,
  ): Promise<WriteResult> {
    const written = await super.write(wanted, bytes, options, signal);
    if (this.breaksAfter !== '' && wanted.endsWith(this.breaksAfter)) throw new Error('the connection broke');
    return written;
  }

  override async delete(wanted: string, signal: AbortSignal): Promise<void> {
    if (this.keeps !== '' && wanted.endsWith(this.keeps)) throw new Error('the store is away');
    await super.delete(wanted, signal);
  }

  async names(): Promise<string[]> {
    const found: string[] = [];
    for await (const file of this.list(new AbortController().signal)) {
      if (file.name !== readmeName) found.push(file.name);
    }
    return found.sort();
  }
}

function spoilt(how: Partial<Pick<SpoiltStore, 'alters' | 'breaksAfter' | 'keeps'>>): SpoiltStore {
  return Object.assign(new SpoiltStore(), how);
}

describe('copy', () => {
  const copy = (to: SpoiltStore, as: SnapshotManifest = manifest, beforeManifest = () => Promise.resolve()) =>
    copySnapshotToStore(
      to,
      { name, manifest: as, sizeBytes: undefined, bytes: () => once(snapshotBytes), bundle: () => once(bundleBytes) },
      { signal: new AbortController().signal, onBytes: () => undefined, onVerify: () => undefined, beforeManifest },
    );

  test('copies the snapshot, its bundle and the unchanged manifest', async () => {
    const store = spoilt({});
    await copy(store);
    expect(await store.names()).toEqual([name, `${name}.json`, bundleName]);
    const pieces: Buffer[] = [];
    for await (const piece of store.read(`${name}.json`, undefined, new AbortController().signal)) pieces.push(piece);
    expect(Buffer.concat(pieces).toString()).toBe(serializeManifest(manifest));
  });

  test.each<[what: string, store: SpoiltStore, reason: object, left: string[]]>([
    [
      'leaves no files if the store alters the snapshot',
      spoilt({ alters: '.db' }),
      { reason: 'snapshot-altered-by-store' },
      [],
    ],
    [
      'leaves no files if the store alters the bundle',
      spoilt({ alters: bundleSuffix }),
      { reason: 'snapshot-altered-by-store' },
      [],
    ],
    [
      'leaves no files if the response to storing the manifest is lost',
      spoilt({ breaksAfter: '.json' }),
      { message: 'the connection broke' },
      [],
    ],
    [
      'keeps the whole snapshot if the cleanup cannot delete its manifest',
      spoilt({ breaksAfter: '.json', keeps: '.json' }),
      { message: 'the connection broke' },
      [name, `${name}.json`, bundleName],
    ],
  ])('fails and %s', async (_what, store, reason, left) => {
    await expect(copy(store)).rejects.toMatchObject(reason);
    expect(await store.names()).toEqual(left);
  });

  test('writes no manifest before its turn, and leaves no files if an earlier backup of the chain fails', async () => {
    const store = spoilt({});
    const failEarlier = async () => {
      expect(await store.names()).toEqual([name, bundleName]);
      throw new Error('the predecessor failed');
    };
    await expect(copy(store, manifest, failEarlier)).rejects.toThrow('the predecessor failed');
    expect(await store.names()).toEqual([]);
  });

  test('does not delete existing files when the copy fails', async () => {
    const store = spoilt({});
    const { signal } = new AbortController();
    await store.write(bundleName, once(Buffer.from('of another')), {}, signal);
    await expect(copy(store)).rejects.toMatchObject({ reason: 'store-file-exists' });
    expect(await store.names()).toEqual([bundleName]);
  });

  test.each<[what: string, as: SnapshotManifest]>([
    ['its manifest belongs to another snapshot', { ...manifest, stored: { ...stored, name: 'other.db' } }],
    ['its manifest names an unrelated file as the bundle', { ...manifest, bundle: { ...besides, name: '../key' } }],
  ])('refuses a snapshot if %s', async (_what, as) => {
    const store = spoilt({});
    await expect(copy(store, as)).rejects.toMatchObject({ reason: 'snapshot-altered' });
    expect(await store.names()).toEqual([]);
  });
});

describe('save', () => {
  const directory = temporaryFolder();
  beforeAll(() => {
    writeFileSync(join(directory, 'snapshot.db'), snapshotBytes);
  });

  test.each<[what: string, store: SpoiltStore, reason: object, sha256?: string]>([
    ['the file has changed since it was checked', spoilt({}), { reason: 'snapshot-altered' }, '0'.repeat(64)],
    ['the store alters the snapshot', spoilt({ alters: '.db' }), { reason: 'snapshot-altered-by-store' }],
    [
      'the response to storing the manifest is lost',
      spoilt({ breaksAfter: '.json' }),
      { message: 'the connection broke' },
    ],
  ])('fails and removes only its own files if %s', async (...[, store, reason, sha256 = plain.sha256]) => {
    // A bundle from another snapshot taken in the same second.
    await store.write(bundleName, once(bundleBytes), {}, new AbortController().signal);
    const put = uploadSnapshotToStore({
      store,
      file: join(directory, 'snapshot.db'),
      manifest: { ...plain, sha256 },
      signer: undefined,
      seal: { compress: 'none', encryptTo: [] },
      signal: new AbortController().signal,
      onBytes: () => undefined,
      onVerify: () => undefined,
    });
    await expect(put).rejects.toMatchObject(reason);
    expect(await store.names()).toEqual([bundleName]);
  });
});
