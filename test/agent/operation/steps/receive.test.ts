import { beforeEach, describe, expect, jest, test } from '@jest/globals';
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, statSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import * as v from 'valibot';
import { receiveFile } from '../../../../agent/host/fs/receive-file.ts';
import { ReceivedFileHashes } from '../../../../agent/operation/received-file-hashes.ts';
import { receiveSnapshotStep } from '../../../../agent/operation/steps/receive.ts';
import type { StepContext } from '../../../../agent/operation/steps/step.ts';
import { step as stepSchema } from '../../../../core/cluster/operation/steps.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

const snapshot = readFileSync(resolve(import.meta.dirname, '../../../core/data/snapshot/fixtures/etcd-3.5.db'));
const sha256Of = (bytes: Buffer) => createHash('sha256').update(bytes).digest('hex');
const step = { kind: 'receive', file: 'snapshot.db', sizeBytes: snapshot.length, sha256: sha256Of(snapshot) } as const;

const work = temporaryFolder();
let count = 0;
let folder = '';
let asked = 0;
beforeEach(() => {
  folder = join(work, String((count += 1)));
  mkdirSync(folder);
  asked = 0;
});

/** Yields chunks in one reused buffer, as the block reader does. */
async function* sent(bytes: Buffer, { broken = false } = {}): AsyncGenerator<Buffer, void, undefined> {
  const piece = Buffer.alloc(1000);
  for (let at = 0; at < bytes.length; at += piece.length) {
    const length = bytes.copy(piece, 0, at);
    asked += 1;
    yield piece.subarray(0, length);
    await new Promise(setImmediate);
  }
  if (broken) throw new Error('the connection was lost');
}

function flipped(bytes: Buffer): Buffer {
  const copy = Buffer.from(bytes);
  copy[bytes.length >> 1] = (copy[bytes.length >> 1] ?? 0) ^ 1;
  return copy;
}

describe('receiveFile', () => {
  test('stores the file unchanged, readable only by root, with no leftovers', async () => {
    const seen: number[] = [];
    await receiveFile(step, sent(snapshot), { folder, node: 'n1' }, (done) => seen.push(done));
    expect(readdirSync(folder)).toEqual(['snapshot.db']);
    expect(readFileSync(join(folder, 'snapshot.db'))).toEqual(snapshot);
    expect(statSync(join(folder, 'snapshot.db')).mode & 0o777).toBe(0o600);
    expect(seen.at(-1)).toBe(snapshot.length);
  });

  test.each<[what: string, bytes: AsyncIterable<Buffer>, thrown: object]>([
    ['truncated', sent(snapshot.subarray(0, -1)), { reason: 'stream-damaged' }],
    ['empty', sent(Buffer.alloc(0)), { reason: 'stream-damaged' }],
    ['altered', sent(flipped(snapshot)), { reason: 'stream-damaged' }],
    ['too long by a byte', sent(Buffer.concat([snapshot, Buffer.from('x')])), { reason: 'stream-damaged' }],
    ['disconnected after its last byte', sent(snapshot, { broken: true }), { message: 'the connection was lost' }],
  ])('creates no file from a stream that is %s', async (_what, bytes, error) => {
    await expect(receiveFile(step, bytes, { folder, node: 'n1' }, () => undefined)).rejects.toMatchObject(error);
    expect(existsSync(join(folder, 'snapshot.db'))).toBe(false);
  });

  test('checks the sha256 of a step that 0.4.0 stored with a GMAC', async () => {
    const stored = v.parse(stepSchema, { ...step, gmac: { key: 'a'.repeat(32), tag: 'b'.repeat(32) } });
    if (stored.kind !== 'receive') throw new Error(`the step was read as ${stored.kind}`);
    const receive = (bytes: Buffer) => receiveFile(stored, sent(bytes), { folder, node: 'n1' }, () => undefined);
    await expect(receive(flipped(snapshot))).rejects.toMatchObject({ reason: 'stream-damaged' });
    await receive(snapshot);
    expect(readFileSync(join(folder, 'snapshot.db')).equals(snapshot)).toBe(true);
  });

  test('stops reading after the announced size', async () => {
    const endless = Buffer.concat([snapshot, Buffer.alloc(100_000)]);
    await expect(receiveFile(step, sent(endless), { folder, node: 'n1' }, () => undefined)).rejects.toMatchObject({
      reason: 'stream-damaged',
    });
    expect(asked).toBe(Math.floor(snapshot.length / 1000) + 1);
  });

  test('fails if the directory is gone', async () => {
    const gone = join(folder, 'gone');
    await expect(receiveFile(step, sent(snapshot), { folder: gone, node: 'n1' }, () => undefined)).rejects.toThrow(
      'ENOENT',
    );
  });

  test("doesn't append to the partial file of an earlier attempt", async () => {
    writeFileSync(join(folder, 'snapshot.db.part'), Buffer.alloc(snapshot.length + 5000, 1));
    await receiveFile(step, sent(snapshot), { folder, node: 'n1' }, () => undefined);
    expect(readFileSync(join(folder, 'snapshot.db'))).toEqual(snapshot);
  });
});

describe('the receive step', () => {
  const context = (bytes?: Buffer) =>
    ({
      node: 'n1',
      folder,
      receivedFiles: new ReceivedFileHashes(),
      progress: () => undefined,
      signal: new AbortController().signal,
      fetch: (from: string, file: string) => {
        expect([from, file]).toEqual(['n2', 'snapshot.db']);
        return sent(bytes ?? Buffer.alloc(0));
      },
    }) as Partial<StepContext> as StepContext;

  test('verifies an uploaded file, and reports a missing one', async () => {
    await expect(receiveSnapshotStep.apply(step, context())).rejects.toMatchObject({ reason: 'file-not-sent' });
    writeFileSync(join(folder, 'snapshot.db'), snapshot);
    await receiveSnapshotStep.apply(step, context());
    expect(readFileSync(join(folder, 'snapshot.db'))).toEqual(snapshot);
  });

  /** Uploads the snapshot. `reported` shows whether the step then reads it. */
  async function uploaded() {
    const reported = new Set<string>();
    const own = { ...context(), progress: (text: string) => void reported.add(text) };
    await own.receivedFiles.receive(step, sent(snapshot), own, () => undefined);
    return { own, reported };
  }

  test('hashes an uploaded file again only after a long pause', async () => {
    const { own, reported } = await uploaded();
    await receiveSnapshotStep.apply(step, own);
    expect([...reported]).toEqual([]);
    const later = jest.spyOn(performance, 'now').mockReturnValue(performance.now() + 3_600_000);
    await receiveSnapshotStep.apply(step, own).finally(() => later.mockRestore());
    expect([...reported]).toEqual(['verifying']);
  });

  test('notices that a file was replaced right after its upload', async () => {
    const { own } = await uploaded();
    writeFileSync(join(folder, 'other'), flipped(snapshot));
    renameSync(join(folder, 'other'), join(folder, 'snapshot.db'));
    await expect(receiveSnapshotStep.apply(step, own)).rejects.toMatchObject({ reason: 'snapshot-damaged' });
  });

  test("rejects an uploaded file whose hash differs from the plan's", async () => {
    const { own } = await uploaded();
    const other = { ...step, sha256: '0'.repeat(64) };
    await expect(receiveSnapshotStep.apply(other, own)).rejects.toMatchObject({ reason: 'snapshot-damaged' });
  });

  test('fetches the file from another node', async () => {
    await receiveSnapshotStep.apply({ ...step, from: 'n2' }, context(snapshot));
    expect(readFileSync(join(folder, 'snapshot.db'))).toEqual(snapshot);
  });

  test('keeps nothing if the file is altered on its way from another node', async () => {
    await expect(receiveSnapshotStep.apply({ ...step, from: 'n2' }, context(flipped(snapshot)))).rejects.toMatchObject({
      reason: 'stream-damaged',
    });
    expect(existsSync(join(folder, 'snapshot.db'))).toBe(false);
  });

  test.each([
    ['one of its bits is flipped', flipped(snapshot)],
    ['a page is missing', snapshot.subarray(0, -4096)],
  ])('deletes the stored file if %s, so that a retry fetches it again', async (_what, stored) => {
    writeFileSync(join(folder, 'snapshot.db'), stored);
    await expect(receiveSnapshotStep.apply(step, context())).rejects.toMatchObject({
      reason: 'snapshot-damaged',
      node: 'n1',
    });
    expect(existsSync(join(folder, 'snapshot.db'))).toBe(false);
  });

  test('rejects a valid snapshot with the wrong sha256', async () => {
    writeFileSync(join(folder, 'snapshot.db'), snapshot);
    await expect(receiveSnapshotStep.apply({ ...step, sha256: '0'.repeat(64) }, context())).rejects.toMatchObject({
      reason: 'snapshot-damaged',
      why: 'its sha256 checksum is not the expected one',
    });
  });

  test('leaves nothing behind on undo', async () => {
    writeFileSync(join(folder, 'snapshot.db'), snapshot);
    writeFileSync(join(folder, 'snapshot.db.part'), snapshot);
    await receiveSnapshotStep.undo(step, context());
    expect(readdirSync(folder)).toEqual([]);
  });
});
