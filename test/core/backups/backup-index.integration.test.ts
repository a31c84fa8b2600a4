import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { Readable } from 'node:stream';
import { describe, expect, test, beforeAll } from '@jest/globals';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { BackupIndex, readChangesFromIndex } from '../../../core/backups/backup-index.ts';
import { writeDatabase } from '../../../core/data/bbolt/write-database.ts';
import { checkPages } from '../../../core/data/database/check-pages.ts';
import { openDatabase } from '../../../core/data/database/open-database.ts';
import { revisionKey } from '../../../core/data/database/revision.ts';
import { inMemorySource } from '../../../core/base/files/source.ts';
import type { EncodedBackupFile } from '../../../core/backups/seal/open-appendix.ts';
import { compressAndEncrypt } from '../../../core/backups/seal/seal.ts';
import { decryptAndDecompress } from '../../../core/backups/seal/unseal.ts';
import type { KeyChangeSource, KeyPattern } from '../../../core/data/snapshot/history/changes.ts';
import { openDatabaseChanges } from '../../../core/data/snapshot/history/database-changes.ts';
import { selectChanges } from '../../../core/data/snapshot/history/select.ts';
import type { SnapshotManifest } from '../../../core/data/snapshot/manifest.ts';
import { ProtobufWriter } from '../../bench/protobuf-writer.ts';

const signal = new AbortController().signal;
const clock = '/registry/leases/kube-system/clock';
const queryFor = (pattern: KeyPattern) => ({ etcdPrefix: '/registry', patterns: [pattern] });
let plain: Buffer;

/** Five frames. The values are large, so that leaves overflow from one frame into the next. */
beforeAll(async () => {
  const puts = Array.from({ length: 200 }, (_, at) => {
    const revision = at + 2;
    const key =
      at % 10 === 0 ? clock : `/registry/pods/${at % 2 === 0 ? 'even' : 'odd'}/${at % 50 === 1 ? 'cart' : `pod-${at}`}`;
    const record = new ProtobufWriter().text(1, key);
    if (at === 151) {
      return { key: Buffer.concat([revisionKey(revision), Buffer.from('t')]), value: Buffer.from(record.take()) };
    }
    const lease = Buffer.from(JSON.stringify({ spec: { renewTime: new Date(at * 1000).toISOString() } }));
    record
      .number(2, 2)
      .number(3, revision)
      .number(4, 2)
      .bytes(5, key === clock ? lease : Buffer.alloc(110_000, randomBytes(10_000)));
    return { key: revisionKey(revision), value: Buffer.from(record.take()) };
  });
  const blocks = writeDatabase(
    [
      { name: 'key', leaves: [], puts },
      { name: 'meta', leaves: [] },
    ],
    4096,
  );
  const pieces: Buffer[] = [];
  let next = await blocks.next();
  for (; next.done !== true; next = await blocks.next()) pieces.push(Buffer.from(next.value));
  plain = Buffer.concat([next.value, ...pieces]);
});

const joined = async (bytes: AsyncIterable<Buffer>) =>
  Buffer.concat(await Array.fromAsync(bytes, (piece) => Buffer.from(piece)));
const findings = async (changes: KeyChangeSource | undefined, pattern: KeyPattern) =>
  changes &&
  (await Array.fromAsync(selectChanges(changes, queryFor(pattern)), (item) =>
    'value' in item ? { ...item, value: item.value?.toString('latin1') } : item,
  ));

describe.each(['encrypted', 'unencrypted'])('an %s backup with an index', (kind) => {
  let bytes: Buffer;
  let stored: NonNullable<SnapshotManifest['stored']>;
  let identities: string[];
  let readBytes = 0;

  beforeAll(async () => {
    identities = kind === 'encrypted' ? [await generateIdentity()] : [];
    const options = { compress: 'zstd' as const, encryptTo: await Promise.all(identities.map(identityToRecipient)) };
    const index = new BackupIndex();
    await checkPages(inMemorySource('x', plain), signal, index);
    const sealed = compressAndEncrypt(Readable.from([plain]), options, undefined, index.toBytes);
    bytes = await joined(sealed.bytes);
    stored = { name: 'x', ...options, ...sealed.end().stored, appendix: sealed.end().appendix };
  });

  function search(pattern: KeyPattern, from = bytes, manifest = { stored }) {
    readBytes = 0;
    const read: EncodedBackupFile['read'] = ({ offsetBytes, lengthBytes }) => {
      readBytes += lengthBytes;
      return Readable.from([from.subarray(offsetBytes, offsetBytes + lengthBytes)]);
    };
    return readChangesFromIndex(manifest, { read, identities }, { query: queryFor(pattern), awaited: new Set() });
  }

  test.each<KeyPattern>([
    { name: 'cart' },
    { name: 'clock' },
    { name: 'absent' },
    { namespace: 'odd' },
    { prefix: '/registry/pods/ev' },
  ])('finds the same changes and times as a full scan: %j', async (pattern) => {
    const all = await openDatabaseChanges(await openDatabase(inMemorySource('x', plain)));
    expect(await findings(await search(pattern), pattern)).toEqual(await findings(all, pattern));
  });

  test('reads only a part of the file', async () => {
    expect(await search({ name: 'pod-199' })).toBeDefined();
    expect(readBytes).toBeLessThan(bytes.length / 2);
  });

  test('leaves deletions, large results and old backups to the full scan', async () => {
    expect(await search({ deleted: true })).toBeUndefined();
    expect(await search({})).toBeUndefined();
    expect(await search({ name: 'cart' }, bytes, { stored: { ...stored, appendix: undefined } })).toBeUndefined();
  });

  test.each([
    ['frame', 5_000],
    ['index', -100],
  ])('rejects an altered %s', async (_what, at) => {
    const altered = Buffer.from(bytes);
    altered.subarray(at).write('altered');
    await expect(search({ name: 'cart' }, altered)).rejects.toMatchObject({ reason: 'seal-damaged' });
  });

  test('unpacks as a whole to the same database', async () => {
    const pieces = Array.from({ length: Math.ceil(bytes.length / 5_000) }, (_, at) =>
      bytes.subarray(at * 5_000, (at + 1) * 5_000),
    );
    expect((await joined(decryptAndDecompress(Readable.from(pieces), { identities }).bytes)).equals(plain)).toBe(true);
    if (kind === 'unencrypted') {
      expect(execFileSync('zstd', ['-d'], { input: bytes, maxBuffer: 1e8 }).equals(plain)).toBe(true);
    }
  });
});
