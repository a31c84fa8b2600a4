import { mkdtempDisposable, readFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { expect, test } from '@jest/globals';
import { writeDatabase } from '../../../../agent/backup/drill/write-database.ts';

const pieces = Array.from({ length: 40 }, (_, at) => Buffer.alloc(100_000, at));
const options = { expectedBytes: 0, host: { node: 'cp1' }, signal: new AbortController().signal, onProgress() {} };

test('writes every byte, although the source reuses its buffer during a write', async () => {
  await using folder = await mkdtempDisposable(join(tmpdir(), 'write-database-'));
  const [file, buffer] = [join(folder.path, 'snapshot.db'), Buffer.alloc(100_000)];
  async function* plain() {
    for (const piece of pieces) yield buffer.fill(await setImmediate(piece));
  }
  await writeDatabase({ ...options, plain: plain(), file });
  expect((await readFile(file)).equals(Buffer.concat(pieces))).toBe(true);
});

test('refuses an endless source, and closes it', async () => {
  let isClosed = false;
  async function* plain() {
    using _close = { [Symbol.dispose]: () => void (isClosed = true) };
    for (;;) yield* await setImmediate(pieces);
  }
  await using folder = await mkdtempDisposable(join(tmpdir(), 'write-database-'));
  const written = writeDatabase({ ...options, plain: plain(), file: join(folder.path, 'snapshot.db') });
  await expect(written).rejects.toMatchObject({ reason: 'snapshot-damaged' });
  expect(isClosed).toBe(true);
});
