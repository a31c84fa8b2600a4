import { execFileSync } from 'node:child_process';
import { cpSync, openSync, truncateSync, writeSync, closeSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import fc from 'fast-check';
import { advanceWalCommitIndex } from '../../../../agent/data-dir/raise-commit.ts';
import { Failure } from '../../../../core/base/errors/failure.ts';
import { readWal, type WalReadResult } from '../../../../core/data/wal/read-wal.ts';
import { sortedSegments, segmentsFromRaftIndex } from '../../../../core/data/wal/segments.ts';
import { realEtcd, startEtcd } from '../../../agent/etcd-tools/real-etcd.ts';
import { etcdVersions } from '../../../lab/where.ts';
import { freePort } from '../../../support/local/free-ports.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { segmentsOf, walFolder, walInMemory, writtenWal, type WrittenWal } from './real-wal.ts';

describe.each(etcdVersions)('the write-ahead log of etcd %s', (version) => {
  let written: WrittenWal;
  let facts: WalReadResult;
  beforeAll(async () => {
    written = await writtenWal(version, { puts: 20 });
    facts = await readWal(walFolder(written.wal));
  }, 60_000);
  afterAll(() => written.remove());

  test('matches the status that etcd reported before it was killed', () => {
    const { clusterId, memberId, term, index } = written.said;
    expect(facts).toMatchObject({ clusterId, memberId, last: { term, index }, torn: false });
    expect(facts.hardState).toMatchObject({ term, vote: BigInt(`0x${memberId}`) });
    // etcd doesn't flush the commit index, so the value on disk may lag.
    expect(facts.hardState?.commit).toBeLessThanOrEqual(index);
    expect(facts.hardState?.commit).toBeGreaterThan(0);
  });

  test("gives the same result when read from a raft snapshot's index", async () => {
    expect(await readWal(walFolder(written.wal), { since: 5 })).toEqual(facts);
  });

  test('ignores a truncated last record, as etcd does', async () => {
    await withCopy(written, async (dataDirectory) => {
      const { file, offset } = facts.end;
      truncateSync(join(dataDirectory, 'member/wal', file), offset - 20);
      const cut = await readWal(walFolder(join(dataDirectory, 'member/wal')));
      expect(cut).toMatchObject({
        torn: true,
        last: { index: facts.last.index - (cut.hardState?.commit === facts.hardState?.commit ? 1 : 0) },
      });
      await startsOn(version, dataDirectory);
    });
  }, 60_000);

  test('reports a changed byte as damage, as etcd does', async () => {
    await withCopy(written, async (dataDirectory) => {
      const { file, offset } = facts.end;
      const handle = openSync(join(dataDirectory, 'member/wal', file), 'r+');
      writeSync(handle, Buffer.from('?'), 0, 1, Math.floor(offset / 2));
      closeSync(handle);
      await expect(readWal(walFolder(join(dataDirectory, 'member/wal')))).rejects.toThrow(
        /the write-ahead log is damaged: .*\/[0-9a-f]{16}-[0-9a-f]{16}\.wal at offset \d+: /,
      );
      await expect(startsOn(version, dataDirectory)).rejects.toThrow(/does not become healthy/);
    });
  }, 60_000);

  test('is still accepted, by us and by etcd, after we raise its commit index', async () => {
    await withCopy(written, async (dataDirectory) => {
      const wal = join(dataDirectory, 'member/wal');
      await advanceWalCommitIndex(wal, facts, facts.last.index);
      const raised = await readWal(walFolder(wal));
      expect(raised).toMatchObject({
        last: facts.last,
        torn: false,
        hardState: { term: facts.hardState?.term, vote: facts.hardState?.vote, commit: facts.last.index },
      });
      expect(await startsOn(version, dataDirectory)).toBe(written.said.revision);
      // etcd has appended entries after our record.
      expect((await readWal(walFolder(wal))).last.index).toBeGreaterThan(facts.last.index);
    });
  }, 60_000);

  test('loses its partly written last record when we raise the commit index', async () => {
    await withCopy(written, async (dataDirectory) => {
      const wal = join(dataDirectory, 'member/wal');
      let cut = facts;
      // Truncate until the commit index lags: the last record may be an entry or a hard state.
      do {
        truncateSync(join(wal, cut.end.file), cut.end.offset - 20);
        cut = await readWal(walFolder(wal));
      } while (cut.hardState?.commit === cut.last.index);
      expect(cut.torn).toBe(true);
      await advanceWalCommitIndex(wal, cut, cut.last.index);
      expect(await readWal(walFolder(wal))).toMatchObject({
        torn: false,
        last: cut.last,
        hardState: { commit: cut.last.index },
      });
      await startsOn(version, dataDirectory);
    });
  }, 60_000);
});

describe('a write-ahead log of several segments', () => {
  let written: WrittenWal;
  beforeAll(async () => {
    // A segment has 64 MB.
    written = await writtenWal('3.5', { puts: 70, valueBytes: 1_000_000 });
  }, 120_000);
  afterAll(() => written.remove());

  test('is read as one log', async () => {
    const folder = walFolder(written.wal);
    expect(sortedSegments(folder.files).length).toBeGreaterThan(1);
    const facts = await readWal(folder);
    expect(facts).toMatchObject({ last: { index: written.said.index }, torn: false });
    // Reading only the last segment gives the same result.
    expect(await readWal(folder, { since: written.said.index })).toEqual(facts);
  });

  test('reports a missing segment', async () => {
    const folder = walFolder(written.wal);
    const [first = '', second = ''] = folder.files.toSorted();
    const third = second.replace(/^.{16}/, (sequence) => (parseInt(sequence, 16) + 1).toString(16).padStart(16, '0'));
    const files = [first, third];
    const open = async (file: string) => folder.open(file === third ? second : file);
    await expect(readWal({ ...folder, files, open })).rejects.toThrow(/the segment before it is missing/);
  });

  test('ignores damage in a segment that etcd no longer reads', async () => {
    const segments = segmentsOf(written.wal);
    const [first = ''] = segments.keys();
    segments.get(first)?.fill(0xff, 0, 64);
    await expect(readWal(walInMemory(segments))).rejects.toMatchObject({ reason: 'wal-damaged' });
    expect(await readWal(walInMemory(segments), { since: written.said.index })).toMatchObject({
      last: { index: written.said.index },
    });
  });
});

describe('reading a corrupted write-ahead log', () => {
  let segments: Map<string, Buffer>;
  let sound: WalReadResult;
  let file: string;
  beforeAll(async () => {
    const written = await writtenWal('3.5', { puts: 10 });
    segments = segmentsOf(written.wal);
    sound = await readWal(walInMemory(segments));
    file = sound.end.file;
    written.remove();
  }, 60_000);

  const bytesOf = () => segments.get(file) ?? Buffer.alloc(0);
  const read = async (bytes: Buffer) => readWal(walInMemory(new Map(segments).set(file, bytes)));

  test('either reports a flipped bit as damage, or yields no entries beyond the original ones', async () => {
    await fc.assert(
      fc.asyncProperty(fc.nat(sound.end.offset - 1), fc.nat(7), async (at, bit) => {
        const bytes = Buffer.from(bytesOf());
        bytes.writeUInt8(bytes.readUInt8(at) ^ (1 << bit), at);
        const facts = await read(bytes).catch((error: unknown) => error);
        if (facts instanceof Failure) expect(facts.reason).toBe('wal-damaged');
        // Checksums cover a record's data, but not its length, type or padding.
        else expect((facts as WalReadResult).last.index).toBeLessThanOrEqual(sound.last.index);
      }),
      { numRuns: 2000 },
    );
  }, 60_000);

  test('yields the records before any truncation point', async () => {
    let before = 0;
    for (let size = 0; size <= sound.end.offset; size += 1) {
      const facts = await read(bytesOf().subarray(0, size)).catch((error: unknown) => error);
      if (facts instanceof Failure) {
        expect(facts.message).toMatch(/it does not name its member/);
        continue;
      }
      expect((facts as WalReadResult).last.index).toBeGreaterThanOrEqual(before);
      before = (facts as WalReadResult).last.index;
    }
    expect(before).toBe(sound.last.index);
  }, 60_000);

  test('treats random bytes as damage or as a partly written last record', async () => {
    await fc.assert(
      fc.asyncProperty(fc.uint8Array({ maxLength: 2000 }), async (noise) => {
        const facts = await read(Buffer.from(noise)).catch((error: unknown) => error);
        if (facts instanceof Failure) expect(facts.reason).toBe('wal-damaged');
        else expect(facts).toHaveProperty('last');
      }),
    );
  });
});

test.each([
  ['returns nothing if the directory has no segments', [], 0, []],
  ['returns every segment when reading from index 0', ['0-0', '1-10', '2-20'], 0, ['0-0', '1-10', '2-20']],
  ['skips the segments before the one that contains the start index', ['0-0', '1-10', '2-20'], 16, ['1-10', '2-20']],
  ["doesn't depend on the order of the directory listing", ['2-20', '0-0', '1-10'], 40, ['2-20']],
  ['returns all remaining segments if the start index was purged', ['7-70', '8-80'], 3, ['7-70', '8-80']],
] as const)('selecting the WAL segments to read %s', (_, names, since, wanted) => {
  const full = (name: string) =>
    `${name
      .split('-')
      .map((part) => part.padStart(16, '0'))
      .join('-')}.wal`;
  const files = [...names.map(full), '0.tmp', `${full('3-30')}.broken`, 'lost+found'];
  expect(segmentsFromRaftIndex(sortedSegments(files), since).map((segment) => segment.file)).toEqual(wanted.map(full));
});

async function withCopy(written: WrittenWal, use: (dataDirectory: string) => Promise<void>): Promise<void> {
  const copy = temporaryFolder();
  cpSync(written.dataDirectory, join(copy, 'data'), { recursive: true });
  await use(join(copy, 'data'));
}

/** Starts a real etcd on the data directory. @returns its revision. */
async function startsOn(version: (typeof etcdVersions)[number], dataDirectory: string): Promise<number> {
  const { folder } = await realEtcd(version);
  const peerUrl = `http://127.0.0.1:${await freePort()}`;
  execFileSync('chmod', ['-R', 'u+rwX', dataDirectory]);
  await using etcd = await startEtcd({ argv: [join(folder, 'etcd')], folder, dataDirectory, name: 'n1', peerUrl });
  const [status] = JSON.parse(etcd.ctl('endpoint', 'status', '-w', 'json')) as {
    Status: { header: { revision: number } };
  }[];
  return status?.Status.header.revision ?? 0;
}
