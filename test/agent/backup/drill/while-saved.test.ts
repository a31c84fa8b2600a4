import { describe, expect, test } from '@jest/globals';
import { whileSaved } from '../../../../agent/backup/drill/while-saved.ts';

const pieces = Array.from({ length: 40 }, (_, at) => Buffer.alloc(100_000, at));
const done = { result: 'done', name: 'a.db', node: 'cp1' } as const;

/** Takes as a backup does: one buffer for all pieces, each gone when the next comes. */
function saving(said: string[], end: Parameters<typeof whileSaved>[0] | typeof done = done) {
  return whileSaved(async (onPlain) => {
    const buffer = Buffer.alloc(100_000);
    for (const piece of pieces) {
      piece.copy(buffer);
      await onPlain(buffer);
    }
    said.push('saved');
    return typeof end === 'function' ? await end(onPlain) : end;
  });
}

describe('the plain bytes of a backup while it is taken', () => {
  test('are all there, in order, and end when the backup is in its store', async () => {
    const said: string[] = [];
    const saved = saving(said);
    const read: Buffer[] = [];
    for await (const piece of saved.plain) read.push(piece);
    expect(Buffer.concat(read).equals(Buffer.concat(pieces))).toBe(true);
    expect([said, saved.name()]).toEqual([['saved'], 'a.db']);
  });

  test('end with the failure of the backup', async () => {
    const failure = { reason: 'store-full', what: 'the store has no room', exit: 1 } as const;
    const saved = saving([], () => Promise.resolve({ result: 'failed', node: 'cp1', failure }));
    const reading = (async () => {
      for await (const piece of saved.plain) expect(piece.length).toBeGreaterThan(0);
    })();
    await expect(reading).rejects.toMatchObject({ reason: 'store-full' });
  });

  test('may be left: the backup goes on to its end', async () => {
    const said: string[] = [];
    for await (const piece of saving(said).plain) if (piece.length > 0) break;
    expect(said).toEqual(['saved']);
  });
});
