import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import { tryDecodeProtobuf } from '../../../../core/base/encoding/protobuf.ts';
import { readEntries, type LogEntry } from '../../../../core/data/wal/entries.ts';
import { decodeRequest, listPossibleWrites } from '../../../../core/data/wal/request.ts';
import { segmentsOf, walInMemory, writtenWal, type WrittenWal } from './real-wal.ts';

let written: WrittenWal;
let file: string;
let sound: Buffer;

beforeAll(async () => {
  written = await writtenWal('3.5', { puts: 40 });
  [file = '', sound = Buffer.alloc(0)] = [...segmentsOf(written.wal)][0] ?? [];
});
afterAll(() => written.remove());

async function read(bytes: Buffer) {
  const events = await Array.fromAsync(readEntries(walInMemory(new Map([[file, bytes]]))));
  return {
    entries: events.filter((event) => event.kind === 'entry'),
    damage: events.flatMap((event) => (event.kind === 'damage' ? [event.how] : [])),
  };
}

const keysIn = (entries: readonly LogEntry[]) =>
  entries.flatMap(({ data }) => listPossibleWrites(decodeRequest(data))).map(({ key }) => key);

describe('reading the entries of a write-ahead log', () => {
  test('yields every request that etcd accepted, in order', async () => {
    const { entries, damage } = await read(sound);
    expect(damage).toEqual([]);
    expect(entries.map(({ index }) => index)).toEqual(Array.from({ length: written.said.index }, (_, at) => at + 1));
    expect(keysIn(entries)).toEqual(Array.from({ length: 40 }, (_, at) => `/key/${at}`));
    for (const { offset, data } of entries) expect(sound.subarray(offset, offset + data.length)).toEqual(data);
  });

  test('continues after a corrupted record', async () => {
    const bytes = Buffer.from(sound);
    bytes.write('????', bytes.indexOf('/key/20') + 30);
    const { entries, damage } = await read(bytes);
    expect(damage).toEqual(['altered']);
    expect(keysIn(entries)).toHaveLength(39);
    expect(keysIn(entries)).not.toContain('/key/20');
  });

  test('reports a truncated file', async () => {
    expect((await read(sound.subarray(0, sound.indexOf('/key/20')))).damage).toEqual(['cut']);
  });

  test('never yields a wrong entry, whichever bytes are overwritten', async () => {
    const truth = new Map((await read(sound)).entries.map(({ index, data }) => [index, data.toString('hex')]));
    const injury = fc.tuple(fc.nat(sound.length - 1), fc.uint8Array({ minLength: 1, maxLength: 600 }));
    await fc.assert(
      fc.asyncProperty(fc.array(injury, { maxLength: 3 }), async (injuries) => {
        const bytes = Buffer.from(sound);
        for (const [at, noise] of injuries) Buffer.from(noise).copy(bytes, at);
        const { entries } = await read(bytes);
        expect(entries.filter(({ index, data }) => data.toString('hex') !== truth.get(index))).toEqual([]);
      }),
    );
  });

  test('either decodes arbitrary bytes or rejects them as invalid protobuf', async () => {
    const { entries } = await read(sound);
    fc.assert(
      fc.property(fc.constantFrom(...entries), fc.nat(40), fc.uint8Array({ maxLength: 8 }), ({ data }, at, noise) => {
        const bytes = Buffer.concat([data.subarray(0, at), noise, data.subarray(at + noise.length)]);
        expect(() => tryDecodeProtobuf(() => decodeRequest(bytes))).not.toThrow();
      }),
      { numRuns: 2000 },
    );
  });
});
