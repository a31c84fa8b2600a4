import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { describe, expect, test } from '@jest/globals';
import {
  freeChunksAfterUse,
  freeBuffer,
  readFileWithReusedBuffer,
} from '../../../../core/base/protocol/block-buffers.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

test("frees a buffer the size of Node's shared pool, but not the pool itself", () => {
  const [own, slice, few] = [Buffer.allocUnsafeSlow(Buffer.poolSize), Buffer.alloc(33_000), Buffer.from('few')];
  for (const buffer of [own, slice.subarray(1), few]) freeBuffer(buffer);
  expect([own.length, slice.length, few.toString()]).toEqual([0, 0, 'few']);
});

describe('givingBack()', () => {
  test('yields intact chunks, and frees each read buffer once the next one arrives', async () => {
    const reads = ['first', 'second', 'third'].map((word) => Buffer.from(word.repeat(40_960)));
    const chunks = reads.flatMap((read) => [read.subarray(0, 5), read.subarray(5)]);
    const wanted = chunks.map((chunk) => chunk.toString());
    // oxlint-disable-next-line typescript/require-await -- the code under test expects an async iterable
    async function* stream() {
      yield* chunks;
    }
    const seen: string[] = [];
    const heldBytes: number[][] = [];
    for await (const chunk of freeChunksAfterUse(stream())) {
      seen.push(chunk.toString());
      heldBytes.push(reads.map(({ length }) => length));
    }
    expect(seen).toEqual(wanted);
    const [one, two, three] = [204_800, 245_760, 204_800];
    expect(heldBytes).toEqual([
      [one, two, three],
      [one, two, three],
      [0, two, three],
      [0, two, three],
      [0, 0, three],
      [0, 0, three],
    ]);
  });
});

describe('piecesOf()', () => {
  const directory = temporaryFolder();

  test.each([0, 1, 1_048_576, 1_048_577, 2_500_000])('reads a file of %i bytes', async (sizeBytes) => {
    const content = Buffer.from(Uint8Array.from({ length: sizeBytes }, (_, at) => (at * 31) % 251));
    const path = join(directory, `${sizeBytes}`);
    await writeFile(path, content);
    const pieces: Buffer[] = [];
    for await (const piece of readFileWithReusedBuffer(path)) pieces.push(Buffer.from(piece));
    expect(Buffer.concat(pieces).equals(content)).toBe(true);
    expect(pieces).toHaveLength(Math.ceil(sizeBytes / 1_048_576));
  });
});
