import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { readRaftSnapshot } from '../../../agent/data-dir/raft-snapshot.ts';
import { crc32c } from '../../../core/base/encoding/crc32c.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const field = (number: number, content: readonly number[]) => [(number << 3) | 2, content.length, ...content];
const varint = (value: number): number[] => (value < 0x80 ? [value] : [(value & 0x7f) | 0x80, ...varint(value >>> 7)]);
const checked = (snapshot: readonly number[]) =>
  Buffer.from([1 << 3, ...varint(crc32c(Buffer.from(snapshot))), ...field(2, snapshot)]);

test.each([
  ['an unpacked protobuf field', [1 << 3, 0x11, 1 << 3, 0xac, 2]],
  ['a packed protobuf field', field(1, [0x11, 0xac, 2])],
])('reads the voters of a raft snapshot from %s, with and without a v2 store', async (_, voters) => {
  const folder = temporaryFolder();
  // The voters, then the auto-leave flag for joint configurations, then the index.
  const metadata = field(2, [...field(1, [...voters, 5 << 3, 0]), 2 << 3, 9]);
  for (const [name, store] of [
    ['0000000000000001-0000000000000009.snap', field(1, [0x7b, 0x7d])],
    ['0000000000000002-000000000000000a.snap', []],
  ] as const) {
    await writeFile(join(folder, name), checked([...store, ...metadata]));
    const read = await readRaftSnapshot(folder);
    expect(read.voters).toEqual(['11', '12c']);
    expect(Buffer.from(read.store).toString()).toBe(store.length === 0 ? '' : '{}');
  }
});
