/** Compares the built-in restore with etcd's own tool, and runs real etcds on its output. */
import { createHash } from 'node:crypto';
import { readdir, readFile, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { beforeAll, expect, test } from '@jest/globals';
import { buildDataDirFromSnapshot, type DataDirBuildOptions } from '../../../agent/etcd-tools/build-data.ts';
import { findRestoreTool, type EtcdRestoreTool } from '../../../agent/etcd-tools/find-tool.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { checkDatabase } from '../../../core/data/bbolt/check.ts';
import { Database } from '../../../core/data/bbolt/database.ts';
import { etcdVersionHasBehavior, isNewerMinor } from '../../../core/base/versions/etcd-versions.ts';
import { openFile } from '../../../core/base/files/source.ts';
import { tryDecodeProtobuf, readFields, wireType } from '../../../core/base/encoding/protobuf.ts';
import { walFrameHeaderSizeBytes, parseWalFrameHeader, readRecordHeader } from '../../../core/data/wal/record.ts';
import { flipped } from '../../core/data/snapshot/fixtures/fixtures.ts';
import { etcdVersions } from '../../lab/where.ts';
import { freePort } from '../../support/local/free-ports.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { describeEach, testRows } from '../../support/local/tier.ts';
import { realEtcd, startEtcd, type RunningEtcd } from './real-etcd.ts';

const bumpRevision = 1_000_000;
const large = 'x'.repeat(50_000);

describeEach(etcdVersions, ['3.5'])('the built-in restore for etcd %s', (suite) => {
  const work = temporaryFolder();
  let etcd: Awaited<ReturnType<typeof realEtcd>>;
  let [ours, theirs]: EtcdRestoreTool[] = [];
  let snapshot: string;

  beforeAll(async () => {
    etcd = await realEtcd(suite);
    const wanted = { version: etcd.version, stateDirectory: work };
    theirs = await findRestoreTool({ ...wanted, root: new HostFilesystem('/'), etcdFolder: etcd.folder });
    ours = { path: '', program: 'built-in', version: etcd.version, argvPrefix: [], canBump: true };
    expect(theirs.program).toMatch(/^etcd(utl|ctl)$/);
    snapshot = join(work, 'snapshot.db');
    await using source = await start('source', await peerUrl(), join(work, 'source'));
    await fill(source);
    source.ctl('snapshot', 'save', snapshot);
  }, 90_000);

  const start = (name: string, url: string, dataDirectory: string) =>
    startEtcd({ argv: [join(etcd.folder, 'etcd')], folder: etcd.folder, dataDirectory, name, peerUrl: url });
  let builds = 0;
  async function build(tool: EtcdRestoreTool | undefined, more: Partial<DataDirBuildOptions> = {}) {
    if (tool === undefined) throw new Error('no tool');
    const targetDir = join(work, `kubectl-etcd-${(builds += 1)}`);
    const one = { name: 'a', initialCluster: 'a=https://10.0.0.1:2380', peerUrls: ['https://10.0.0.1:2380'] };
    return {
      into: targetDir,
      built: await buildDataDirFromSnapshot({ tool, snapshot, targetDir, token: 'restore-1', ...one, ...more }),
    };
  }

  const three = {
    name: 'b',
    initialCluster: 'c=https://10.0.0.3:2380,b=https://[fd00::2]:2380,a=https://10.0.0.1:2380,b=https://10.0.0.2:2380',
    peerUrls: ['https://[fd00::2]:2380', 'https://10.0.0.2:2380'],
  };
  test.each([
    ['one member', {}, 0],
    ['one of three members, with two peer URLs and a revision bump', three, bumpRevision],
  ])("writes the same database, log and raft snapshot as etcd's tool for %s", async (_what, members, bump) => {
    const options = { ...members, bumpRevision: theirs?.canBump === true ? bump : 0 };
    const [mine, real] = [await build(ours, options), await build(theirs, options)];
    expect({ ...mine.built, sizeBytes: 0 }).toEqual({ ...real.built, sizeBytes: 0 });
    const files = async (into: string) => (await readdir(into, { recursive: true })).sort();
    expect(await files(mine.into)).toEqual(await files(real.into));

    const [myBuckets, realBuckets] = [await bucketsIn(mine.into), await bucketsIn(real.into)];
    expect(Object.keys(myBuckets['members'] ?? {}).sort()).toEqual(mine.built.members.map(({ id }) => id).sort());
    expect(myBuckets['members_removed']).toEqual({});
    // etcdctl 3.4 means to replace the old members, but leaves them in the database.
    const stale = etcdVersionHasBehavior(etcd.version, 'etcdutlRestores') ? {} : { members: {}, members_removed: {} };
    expect({ ...myBuckets, ...stale }).toEqual({ ...realBuckets, ...stale });

    const [myLog, realLog] = [await fileIn(mine.into, '.wal'), await fileIn(real.into, '.wal')];
    expect(myLog.length).toBe(realLog.length);
    expect(recordsIn(myLog)).toEqual(recordsIn(realLog));
    const [mySnap, realSnap] = [await fileIn(mine.into, '.snap'), await fileIn(real.into, '.snap')];
    expect(raftSnapshotIn(mySnap)).toEqual(raftSnapshotIn(realSnap));
    // 3.7 omits fields that are zero, and 3.6 adds the members to the v2 store in random order.
    if (!isNewerMinor(etcd.version, '3.6')) expect(myLog.equals(realLog)).toBe(true);
    if (!isNewerMinor(etcd.version, '3.5')) expect(mySnap.equals(realSnap)).toBe(true);
  });

  testRows<readonly [string, names: readonly string[], byTool: readonly string[], bump: number]>({
    usual: [
      ['a single member with a revision bump', ['a'], [], bumpRevision],
      ["three members with a revision bump, one of them built with etcd's tool,", ['a', 'b', 'c'], ['c'], bumpRevision],
    ],
    others: [
      ['a single member', ['a'], [], 0],
      ['three members', ['a', 'b', 'c'], [], 0],
    ],
  })(
    '%s can serve the data, accept writes and restart',
    async (_what, names, byTool, wantedBump) => {
      const urls = await Promise.all(names.map(peerUrl));
      const initialCluster = names.map((name, at) => `${name}=${urls[at]}`).join(',');
      // Alone, the built-in restore also bumps the revision for an etcd whose own tool can't.
      const bump = byTool.length === 0 || theirs?.canBump === true ? wantedBump : 0;
      const members = await Promise.all(
        names.map(async (name, at) => {
          const url = urls[at] ?? '';
          const options = { name, initialCluster, peerUrls: [url], bumpRevision: bump };
          return { name, url, ...(await build(byTool.includes(name) ? theirs : ours, options)) };
        }),
      );
      const revision = members[0]?.built.revision ?? 0;
      for (const round of [1, 2]) {
        await using stack = new AsyncDisposableStack();
        const starting = members.map(async ({ name, url, into }) => stack.use(await start(name, url, into)));
        await Promise.allSettled(starting);
        const running = await Promise.all(starting);
        const [first] = running;
        expect(first?.ctl('put', `/round/${round}`, 'written', '-w', 'json')).toContain(
          `"revision":${revision + round}`,
        );
        for (const [at, { ctl }] of running.entries()) {
          expect(ctl('get', '--prefix', '/round/', '--print-value-only')).toBe('written\n'.repeat(round));
          expect(ctl('get', '/large', '--print-value-only')).toBe(`${large}\n`);
          expect(ctl('get', '--prefix', '/key/', '--limit=1', '-w', 'json')).toContain('"count":399');
          expect(ctl('endpoint', 'status')).toContain(`, ${members[at]?.built.memberId}, `);
        }
        expect(first?.ctl('lease', 'timetolive', '7', '--keys')).toContain('/leased');
        expect(first?.ctl('member', 'list').match(/, started, /g)).toHaveLength(names.length);
        if (bump > 0) expect(() => first?.ctl('get', '/large', `--rev=${revision - 1}`)).toThrow(/compacted/);
        const hashes = running.map(({ ctl }) => /"hash":(\d+)/.exec(ctl('endpoint', 'hashkv', '-w', 'json'))?.[1]);
        expect(hashes).toEqual(names.map(() => hashes[0] ?? 'a hash'));
      }
    },
    120_000,
  );

  test("bumps a member's own database again, with a separate WAL directory", async () => {
    const first = await build(ours, { bumpRevision });
    const targetWalDir = join(work, 'kubectl-etcd-wal');
    const again = { snapshot: join(first.into, 'member/snap/db'), skipHashCheck: true, bumpRevision, targetWalDir };
    const { built, into } = await build(ours, again);
    expect(built.revision).toBe(first.built.revision + bumpRevision);
    expect(await readdir(join(into, 'member'))).toEqual(['snap']);
    expect(await readdir(targetWalDir)).toEqual([expect.stringMatching(/\.wal$/)]);
    for (const folder of [into, join(into, 'member'), targetWalDir]) {
      expect((await stat(folder)).mode & 0o777).toBe(0o700);
    }
  });

  const same = (sound: Buffer) => sound;
  const unchecked = { skipHashCheck: true };
  test.each<[string, (sound: Buffer) => Buffer, Partial<DataDirBuildOptions>, RegExp]>([
    ['a flipped bit', (sound) => flipped(sound, sound.indexOf(large)), {}, /does not match the checksum/],
    ['a missing checksum', (sound) => sound.subarray(0, -32), {}, /does not end in a checksum/],
    ['a damaged page', (sound) => zeroedPagesWith('value 200 ', sound), unchecked, /says that it is page 0/],
    ['an unknown member name', same, { name: 'd' }, /couldn't find local name "d"/],
    ['mismatched peer URLs', same, { peerUrls: ['https://10.0.0.2:2380'] }, /--initial-cluster lists/],
    ['a shared peer URL', same, { initialCluster: 'a=https://10.0.0.1:2380,b=https://10.0.0.1:2380' }, /twice/],
  ])('fails and leaves nothing behind, given %s', async (_what, damage, more, why) => {
    const damaged = join(work, 'damaged.db');
    await writeFile(damaged, damage(await readFile(snapshot)));
    const before = await readdir(work);
    await expect(build(ours, { snapshot: damaged, ...more })).rejects.toMatchObject({
      reason: 'restore-failed',
      what: expect.stringContaining(`the built-in restore for etcd ${etcd.version} cannot build`),
      why: expect.stringMatching(why),
    });
    expect(await readdir(work)).toEqual(before);
  });

  test('stops and cleans up when aborted while it writes', async () => {
    const before = await readdir(work);
    const cancel = new AbortController();
    const onProgress = () => cancel.abort(new Error('enough'));
    await expect(build(ours, { signal: cancel.signal, onProgress })).rejects.toThrow('enough');
    expect(await readdir(work)).toEqual(before);
  });
});

async function peerUrl(): Promise<string> {
  return `http://127.0.0.1:${await freePort()}`;
}

/** Fills every bucket but the alarms, with a key tree of several levels and more than one block of output. */
async function fill({ clientUrl, ctl }: RunningEtcd): Promise<void> {
  const encoded = (text: string) => Buffer.from(text).toString('base64');
  const post = async (path: string, body: object) => {
    const answer = await fetch(`${clientUrl}/v3/${path}`, { method: 'POST', body: JSON.stringify(body) });
    if (!answer.ok) throw new Error(await answer.text());
  };
  for (let from = 0; from < 400; from += 100) {
    const success = Array.from({ length: 100 }, (_, at) => ({
      requestPut: { key: encoded(`/key/${from + at}`), value: encoded(`value ${from + at} `.padEnd(3000, '.')) },
    }));
    await post('kv/txn', { success });
  }
  await post('kv/compaction', { revision: 3, physical: true });
  await post('lease/grant', { ID: 7, TTL: 3600 });
  await post('kv/put', { key: encoded('/leased'), lease: 7 });
  await post('kv/put', { key: encoded('/large'), value: encoded(large) });
  ctl('del', '/key/1');
  ctl('role', 'add', 'reader');
  ctl('user', 'add', 'someone', '--no-password');
  const added = ctl('member', 'add', 'gone', '--learner', `--peer-urls=${await peerUrl()}`);
  ctl('member', 'remove', /Member +(\w+) added/.exec(added)?.[1] ?? '');
}

function zeroedPagesWith(text: string, sound: Buffer): Buffer {
  const damaged = Buffer.from(sound);
  for (let at = sound.indexOf(text); at >= 0; at = sound.indexOf(text, at + 1)) {
    // A large value starts on its leaf's first page, or on an overflow page after it.
    const page = Math.floor(at / 4096);
    const reaches = (first: number) =>
      sound.readBigUInt64LE(first * 4096) === BigInt(first) && first + sound.readUInt32LE(first * 4096 + 12) >= page;
    // Leave other pages alone: the one before may be any page, depending on when etcd committed.
    const leaf = [page, page - 1, page - 2].find(reaches);
    if (leaf !== undefined) damaged.fill(0, leaf * 4096, (leaf + 1) * 4096);
  }
  return damaged;
}

/** Checks every page, and returns the hash of each value by bucket and key. */
async function bucketsIn(dataDirectory: string): Promise<Record<string, Record<string, string>>> {
  await using source = await openFile(join(dataDirectory, 'member/snap/db'));
  const buckets: Record<string, Record<string, string>> = {};
  await checkDatabase(await Database.open(source), {
    onBucket: ({ name }) => (buckets[name] = {}),
    onLeaf: ({ name }, page) => {
      for (let at = 0; at < page.count; at++) {
        (buckets[name] ??= {})[page.key(at).toString('latin1')] = createHash('sha1')
          .update(page.value(at))
          .digest('hex');
      }
    },
  });
  return buckets;
}

async function fileIn(dataDirectory: string, extension: string): Promise<Buffer> {
  const name = (await readdir(dataDirectory, { recursive: true })).find((candidate) => candidate.endsWith(extension));
  return await readFile(join(dataDirectory, name ?? extension));
}

function recordsIn(log: Buffer): unknown[] {
  const records: unknown[] = [];
  for (
    let at = 0, frame = parseWalFrameHeader(log);
    frame !== undefined;
    frame = parseWalFrameHeader(log.subarray(at))
  ) {
    const record = log.subarray(at + walFrameHeaderSizeBytes, at + walFrameHeaderSizeBytes + frame.recordBytes);
    const { type, dataOffset } = readRecordHeader(record, record.length);
    records.push([type, decoded(record.subarray(dataOffset))]);
    at += walFrameHeaderSizeBytes + frame.recordBytes + frame.paddingBytes;
  }
  return records;
}

/** The v2 store without the order in which its members were added, and raft's metadata. */
function raftSnapshotIn(file: Buffer): unknown {
  const [store, metadata] = readFields([...readFields(file)][1]?.bytes ?? file);
  const unordered = (key: string, value: unknown): unknown => {
    // From 3.6 on, etcdutl reads the empty store once, which shows up in the store's statistics.
    if (/^((created|modified)Index|getsFail)$/i.test(key)) return typeof value;
    return Array.isArray(value) ? value.map((each) => JSON.stringify(each)).sort() : value;
  };
  const json: unknown = JSON.parse(Buffer.from(store?.bytes ?? []).toString(), unordered);
  return [json, decoded(metadata?.bytes ?? file)];
}

/** A message's fields that aren't zero, in the order of their numbers. JSON stays text. */
function decoded(bytes: Uint8Array): unknown {
  const fields = tryDecodeProtobuf(() => [...readFields(bytes)]);
  if (fields === undefined) return Buffer.from(bytes).toString();
  return fields
    .filter((field) => field.wire === wireType.bytes || field.value !== 0n)
    .sort((a, b) => a.number - b.number)
    .map((field) => [field.number, field.wire === wireType.bytes ? decoded(field.bytes) : field.value.toString()]);
}
