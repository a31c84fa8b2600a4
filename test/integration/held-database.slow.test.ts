/**
 * Reads a database file while a real etcd overwrites every page that no transaction needs, for each etcd version in
 * Debian.
 */
import { execFileSync } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { copyFileSync, mkdtempSync, rmSync, statfsSync, statSync, writeFileSync } from 'node:fs';
import { open, readFile, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterEach, beforeAll, beforeEach, expect, test } from '@jest/globals';
import { MemberAdmission, readDeadlineMs } from '../../core/cluster/etcd/admission.ts';
import { PinnedDatabaseReader } from '../../core/cluster/etcd/pinned-database.ts';
import { MemberClient, type MemberEndpoint } from '../../core/cluster/etcd/member-client.ts';
import { openSnapshot } from '../../core/cluster/etcd/snapshot.ts';
import { findLongRead } from '../../core/cluster/etcd/watch-member.ts';
import { openScratchFile } from '../../core/base/files/unlinked-file.ts';
import { Failure } from '../../core/base/errors/failure.ts';
import { openFile } from '../../core/base/files/source.ts';
import { verifySnapshot } from '../../core/data/snapshot/verify.ts';
import { scaledDelayMs } from '../../core/base/time/time-scale.ts';
import { fillEtcd } from '../bench/fill.ts';
import { until } from '../lab/command.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { etcdVersions } from '../lab/where.ts';
import { readEtcdMetrics } from '../support/local/call-etcd.ts';
import { startLocalCluster, type LocalCluster, type LocalMember } from '../support/local/local-cluster.ts';
import { done } from '../support/local/expect-code.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { describeEach, testAll, testRows } from '../support/local/tier.ts';

const databaseBytes = 24e6;
/** Total duration of the slow read. etcd commits ten times per second. */
const slowlyMs = 3_000;

describeEach(etcdVersions, ['3.5'])('etcd %s', (version) => {
  const work = temporaryFolder();
  let etcdDirectory: string;
  let cluster: LocalCluster;
  let member: LocalMember;
  let database: string;
  const signal = new AbortController().signal;

  beforeAll(async () => {
    etcdDirectory = await directoryOfEtcd(version);
  });
  beforeEach(async () => {
    cluster = await startLocalCluster({ directory: join(work, 'c'), members: 1, etcdDirectory });
    member = cluster.member('n1');
    database = join(member.directory, 'data/member/snap/db');
    await fillEtcd({ etcd: { url: member.clientUrl, credentials: {} }, filling: 'realistic', databaseBytes });
  });
  afterEach(async () => {
    await cluster.stop();
    rmSync(join(work, 'c'), { recursive: true, force: true });
  });

  const hold = async (path = database) =>
    PinnedDatabaseReader.open({ url: member.clientUrl, credentials: {} }, path, signal);

  /**
   * Opens the database under a held transaction. Retries, because the file is rejected if a write lands between opening
   * the transaction and checking the file. In that case the agent would use etcd's stream.
   */
  async function holdAmidWrites(): Promise<PinnedDatabaseReader> {
    for (let tries = 0; tries < 20; tries += 1) {
      const reader = await hold();
      if (reader !== undefined) return reader;
    }
    throw new Error('the file was never taken for the one of the transaction');
  }

  /** Keeps overwriting the same keys and compacting, so that freed pages are reused immediately. */
  function churn(): AsyncDisposable {
    const stop = new AbortController();
    const call = async (method: string, body: object) => {
      const reply = await fetch(`${member.clientUrl}/v3/kv/${method}`, { method: 'POST', body: JSON.stringify(body) });
      return (await reply.json()) as { header?: { revision: string } };
    };
    const running = (async () => {
      for (let round = 0; !stop.signal.aborted; round += 1) {
        const value = Buffer.alloc(4_000, String(round)).toString('base64');
        const success = Array.from({ length: 100 }, (_, at) => ({
          requestPut: { key: Buffer.from(`/churn/${at}`).toString('base64'), value },
        }));
        const { header } = await call('txn', { success });
        await call('compaction', { revision: header?.revision, physical: true });
      }
    })();
    return {
      [Symbol.asyncDispose]: async () => {
        stop.abort();
        await running;
      },
    };
  }

  /** Slowly writes all pieces to a file. */
  async function keepSlowly(pieces: AsyncIterable<Buffer>): Promise<string> {
    const path = join(work, 'slow.db');
    await using file = await open(path, 'w');
    for await (const piece of pieces) {
      await file.write(piece);
      await sleep((slowlyMs * piece.length) / databaseBytes);
    }
    return path;
  }

  async function verdictOn(path: string) {
    await using source = await openFile(path);
    return await verifySnapshot({ source });
  }

  test('reads a consistent snapshot under constant writes', async () => {
    await using _ = churn();
    await using reader = await holdAmidWrites();
    const { sound, trailer, problems } = await verdictOn(await keepSlowly(reader.bytes(signal)));
    expect({ sound, trailer, problems }).toEqual({ sound: true, trailer: 'matches', problems: [] });
  });

  testAll('the same read without a held transaction gives a damaged file', async () => {
    await using _ = churn();
    const { sound } = await verdictOn(await keepSlowly(unheld(database)));
    expect(sound).toBe(false);
  });

  const plain = () => ({ url: member.clientUrl, credentials: {} });
  const noRoom = { openScratch: () => Promise.resolve(undefined) };
  const noFile = { findDatabase: () => Promise.resolve('/missing/db') };
  const untilReleased = () =>
    until('the transaction to end', async () => (await findLongRead(plain())) ?? true, { timeoutMs: 90_000 });

  /** Reads the first piece of a snapshot as the agent does. @returns a function that reads and verifies the rest. */
  async function stall(more: Partial<MemberEndpoint> = {}) {
    const endpoint: MemberEndpoint = {
      ...plain(),
      admission: new MemberAdmission(),
      findDatabase: () => Promise.resolve(database),
      openScratch: (sizeBytes) => openScratchFile(work, sizeBytes),
      ...more,
    };
    const pieces = (await openSnapshot(endpoint, 'n1', signal)).bytes[Symbol.asyncIterator]();
    const path = join(work, `stalled-${randomUUID()}.db`);
    await writeFile(path, (await pieces.next()).value as Buffer);
    return async () => {
      await writeFile(path, { [Symbol.asyncIterator]: () => pieces }, { flag: 'a' });
      const { sound, trailer, problems } = await verdictOn(path);
      return { sound, trailer, problems };
    };
  }
  const intact = { sound: true, trailer: 'matches', problems: [] };

  async function defragment(): Promise<void> {
    using client = new MemberClient(plain());
    await client.defragment(12_000);
  }

  testRows<[string, Partial<MemberEndpoint>]>({ usual: [['file', {}]], others: [['stream', noFile]] })(
    "a stalled reader of etcd's %s releases its transaction, and still gets an intact snapshot",
    async (_, more) => {
      const resume = await stall(more);
      await using _writes = churn();
      await untilReleased();
      // Let etcd overwrite the pages that it has kept for us.
      await sleep(500);
      expect(await resume()).toEqual(intact);
    },
  );

  testAll("a reader moves to a copy for another program's defragmentation", async () => {
    const resume = await stall();
    await defragment();
    expect(await resume()).toEqual(intact);
  });

  test("a reader without room for a copy gives way to another program's defragmentation", async () => {
    const resume = await stall(noRoom);
    await defragment();
    await expect(resume()).rejects.toMatchObject({
      reason: 'snapshot-interrupted',
      why: expect.stringContaining('defragmented'),
    });
  });

  testAll('a reader that was evicted before etcd stopped still gets an intact snapshot', async () => {
    const admission = new MemberAdmission();
    const resume = await stall({ admission });
    await admission.evictReaders();
    await cluster.killEtcd('n1');
    expect(await resume()).toEqual(intact);
  });

  testRows<[string, Partial<MemberEndpoint>]>({
    usual: [],
    others: [
      ['file', {}],
      ['stream', noFile],
    ],
  })("a reader of etcd's %s without room for a copy is ended when the database nears its quota", async (_, more) => {
    const resume = await stall({ ...noRoom, ...more, quotaBytes: databaseBytes });
    await using _writes = churn();
    await untilReleased();
    await expect(resume()).rejects.toMatchObject({ why: expect.stringContaining('quota') });
  });

  testAll('a harmless reader without room for a copy may pause for over a minute, as a slow upload does', async () => {
    const [resumeFile, resumeStream] = [await stall(noRoom), await stall({ ...noRoom, ...noFile })];
    await sleep(scaledDelayMs(70_000));
    expect([await resumeFile(), await resumeStream()]).toEqual([intact, intact]);
  });

  testAll('a copy needs room for twice its size, and is deleted when its disk runs low', async () => {
    const disk = mkdtempSync(join(work, 'disk-'));
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=1200m', 'tmpfs', disk]);
    using _ = { [Symbol.dispose]: () => void execFileSync('umount', ['-l', disk]) };
    const isEmpty = () => statfsSync(disk).bfree === statfsSync(disk).blocks;
    const resume = await stall({ openScratch: (sizeBytes) => openScratchFile(disk, sizeBytes) });
    await untilReleased();
    expect(isEmpty()).toBe(false);
    execFileSync('mount', ['-o', 'remount,size=1000m', disk]);
    await until('the space', () => Promise.resolve(isEmpty() || 'it is in use'), { timeoutMs: 10_000 });
    await expect(resume()).rejects.toMatchObject({ why: expect.stringContaining('disk is nearly full') });

    execFileSync('mount', ['-o', 'remount,size=1064m', disk]);
    const withoutCopy = await stall({ openScratch: (sizeBytes) => openScratchFile(disk, sizeBytes) });
    await sleep(readDeadlineMs(databaseBytes) + 1_500);
    expect(isEmpty()).toBe(true);
    expect(await withoutCopy()).toEqual(intact);
  });

  test("defrag waits for another program's reader, and etcd serves meanwhile", async () => {
    await using reader = await holdAmidWrites();
    let output = { stderr: '' };
    const argv = ['defrag', 'n1', '--yes', '--cluster-name', 'local'];
    // Defragmentation writes a new file.
    const { ino } = statSync(database);
    const writeThenLeave = async () => {
      await until(
        'defrag to wait',
        () => Promise.resolve(output.stderr.includes('reading a snapshot') || output.stderr),
        { timeoutMs: 30_000 },
      );
      using client = new MemberClient(plain());
      await client.put('/served', 'yes', 5_000);
      expect(statSync(database).ino).toBe(ino);
      await reader[Symbol.asyncDispose]();
    };
    const [ran] = await Promise.all([
      runPlugin(argv, { environment: cluster.environment, meanwhile: (_, live) => (output = live) }),
      writeThenLeave(),
    ]);
    done(ran);
    expect(statSync(database).ino).not.toBe(ino);
  });

  // etcd 3.4 skips the empty commits that this relies on.
  (version === '3.4' ? test.skip : test)('finds a reader that etcd 3.6.5 leaves out of its call counts', async () => {
    const metricsProxy = createServer((_, response) => {
      void readEtcdMetrics(member).then((metrics) =>
        response.end(metrics.replaceAll(/^grpc_server_.*$/gm, '').replace(/(?<=server_version=")[^"]+/, '3.6.5')),
      );
    });
    await using _proxy = metricsProxy.listen(0, '127.0.0.1');
    await once(metricsProxy, 'listening');
    const metricsUrl = `http://127.0.0.1:${(metricsProxy.address() as AddressInfo).port}`;
    expect(await findLongRead(plain(), metricsUrl)).toBeUndefined();
    {
      await using _reader = await holdAmidWrites();
      expect(await findLongRead(plain(), metricsUrl)).toContain('reading a snapshot');
    }
    expect(await findLongRead(plain(), metricsUrl)).toBeUndefined();
  });

  test('fails early if etcd dies during the read', async () => {
    await using reader = await hold();
    if (reader === undefined) throw new Error('the file was not taken for the one of the transaction');
    const reading = keepSlowly(reader.bytes(signal));
    await sleep(slowlyMs / 4);
    await cluster.killEtcd('n1');
    await expect(reading).rejects.toThrow(Failure);
    expect(statSync(join(work, 'slow.db')).size).toBeLessThan(databaseBytes / 2);
  });

  testRows({
    usual: [['an older copy', () => copyFileSync(database, join(work, 'other'))]],
    others: [
      ['not a database', () => writeFileSync(join(work, 'other'), Buffer.alloc(1e6))],
      ['missing', () => rmSync(join(work, 'other'), { force: true })],
    ],
  })('rejects a file that is %s', async (_, make) => {
    make();
    await fetch(`${member.clientUrl}/v3/kv/put`, { method: 'POST', body: JSON.stringify({ key: 'YQ==' }) });
    expect(await hold(join(work, 'other'))).toBeUndefined();
  });
});

async function* unheld(path: string): AsyncGenerator<Buffer, void, undefined> {
  // Read both meta pages first, as etcd does when it sends a snapshot. Read each later piece as it is at that moment.
  const pieceBytes = 256 * 1024;
  const { length } = await readFile(path);
  await using file = await open(path);
  for (let at = 0; at < length; at += pieceBytes) {
    const { buffer, bytesRead } = await file.read(Buffer.alloc(pieceBytes), 0, pieceBytes, at);
    yield buffer.subarray(0, bytesRead);
  }
}
