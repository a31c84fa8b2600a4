/** Corrupts a page that etcd has not read yet. The cases share one cluster and build on each other. */
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { createServer, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { json } from 'node:stream/consumers';
import { finished } from 'node:stream/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, jest, test } from '@jest/globals';
import type { MemberEndpoint } from '../../core/cluster/etcd/member-client.ts';
import { openSnapshot } from '../../core/cluster/etcd/snapshot.ts';
import type { SnapshotManifest } from '../../core/data/snapshot/manifest.ts';
import type { Diagnosis } from '../../plugin/diagnosis/diagnose.ts';
import type { StatusDocument } from '../../plugin/status/document.ts';
import { until } from '../lab/command.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { readEtcdMetrics } from '../support/local/call-etcd.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { listenLocally } from '../support/local/listen-locally.ts';
import { startLocalCluster, type LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testAll, testRows } from '../support/local/tier.ts';
import { snapshotFilesIn } from '../support/suites/snapshot-files.ts';

const caseMs = 180_000;
jest.setTimeout(caseMs);
const nodes = ['n1', 'n2', 'n3'];
const consent = ['--yes', '--cluster-name', 'local'];
const pageBytes = 4096;

const work = temporaryFolder();
let cluster: LocalCluster;
let webhook: Server;
const news: unknown[] = [];

const plugin = (...argv: string[]) => runPlugin(argv, { environment: cluster.environment, cwd: work });
const outputOf = async <Output>(...argv: string[]) =>
  JSON.parse((await plugin(...argv, '-o', 'json')).stdout) as Output;
const databaseOf = (node: string) => join(cluster.member(node).directory, 'data/member/snap/db');
const base64 = (text: string) => Buffer.from(text).toString('base64');

async function etcd(method: string, body: object, node = 'n1') {
  const reply = await fetch(`${cluster.member(node).clientUrl}/v3/kv/${method}`, {
    method: 'POST',
    body: JSON.stringify(body),
  });
  expect(reply.status).toBe(200);
  return (await reply.json()) as { header: { revision: string }; count?: string };
}

async function putHundred(prefix: string, valueBytes: number) {
  const value = base64('v'.repeat(valueBytes));
  const success = Array.from({ length: 100 }, (_, at) => ({ requestPut: { key: base64(`${prefix}${at}.`), value } }));
  return await etcd('txn', { success });
}

/** Zeroes the page that holds a key, or only the start of its record. @returns a function that undoes the damage. */
async function spoil(node: string, how: 'page' | 'record' = 'page'): Promise<() => Promise<void>> {
  const bytes = readFileSync(databaseOf(node));
  const key = '/things/1/50.';
  const ranges: (readonly [number, number])[] = [];
  for (let at = bytes.indexOf(key); at >= 0; at = bytes.indexOf(key, at + 1)) {
    ranges.push(how === 'page' ? [at - (at % pageBytes), pageBytes] : [at - 2, 20]);
  }
  expect(ranges).not.toEqual([]);
  const write = async (from: Buffer) => {
    await using file = await open(databaseOf(node), 'r+');
    for (const [at, length] of ranges) await file.write(from, at, length, at);
  };
  await write(Buffer.alloc(bytes.length));
  return () => write(bytes);
}

async function damagedByDoctor(): Promise<string[]> {
  const { findings } = await outputOf<Diagnosis>('doctor');
  return findings.filter(({ rule }) => rule === 'member-damaged').flatMap(({ where }) => where);
}

async function followers(): Promise<string[]> {
  const { members } = await outputOf<StatusDocument>('status');
  return members.flatMap(({ leader, node }) => (leader || node === null ? [] : [node])).sort();
}

const untilTold = (event: string, node: string) =>
  until(
    `the news that ${node} is ${event}`,
    () =>
      Promise.resolve(
        JSON.stringify(news).match(`"event":"${event}"[^}]*"node":"${node}"`) !== null || JSON.stringify(news),
      ),
    { timeoutMs: 90_000 },
  );

beforeAll(async () => {
  webhook = createServer((request, response) => {
    void json(request).then((message) => {
      news.push(message);
      response.end();
    });
  });
  await listenLocally(webhook);
  cluster = await startLocalCluster({ directory: join(work, 'c'), etcdDirectory: await directoryOfEtcd(), tls: true });
  // Large enough that the agents read the member's file, as they do on a real cluster.
  for (let round = 0; round < 5; round += 1) await putHundred(`/things/${round}/`, 10_000);
  mkdirSync(join(work, 'backups'));
  done(await plugin('store', 'add', 'disk', `node://${work}/backups`, '--no-encryption'));
  const notify = ['--notify', `http://127.0.0.1:${(webhook.address() as AddressInfo).port}/`];
  done(
    await plugin('schedule', 'set', 'main', '--cron', '0 0 1 1 *', '--store', 'disk', '--keep-last', '1', ...notify),
  );
}, caseMs);
afterAll(async () => {
  await cluster.stop();
  webhook.close();
});

const stored = () => snapshotFilesIn(join(work, 'backups'));

test('a burst of writes and a compaction raise no alarm, and retention deletes the older backup', async () => {
  let revision = '';
  for (let round = 0; round < 20; round += 1) ({ revision } = (await putHundred('/burst/', 14_000)).header);
  await putHundred('/burst/', 1);
  const full = await outputOf<SnapshotManifest>('schedule', 'run', 'main');
  ({ revision } = (await etcd('put', { key: base64('/last') })).header);
  await etcd('compaction', { revision, physical: true });
  done(await plugin('defrag', ...consent));
  const after = await outputOf<SnapshotManifest & { name: string }>('schedule', 'run', 'main');
  expect(after.inUseBytes).toBeLessThan((full.inUseBytes ?? 0) / 4);
  expect(after).toMatchObject({ pagesChecked: true, unleased: { keys: 601 } });
  expect(after.holdsLess).toBeUndefined();
  expect(stored()).toEqual([after.name, `${after.name}.json`]);
});

test('sound members agree during writes and compactions, and etcd is never asked to hash', async () => {
  const countHashes = async () => {
    const pages = nodes.map(async (node) => await readEtcdMetrics(cluster.member(node)));
    return (await Promise.all(pages)).map(
      (page) => /^etcd_mvcc_hash_rev_duration_seconds_count (\d+)/m.exec(page)?.[1] ?? 'none',
    );
  };
  const hashesBefore = await countHashes();
  expect(hashesBefore).not.toContain('none');
  const compare = async (node: string) =>
    (await outputOf<SnapshotManifest>('snapshot', 'save', `node://${work}/busy`, '--no-encryption', '--node', node))
      .compared?.result;
  const start = Number((await putHundred('/churn/0/', 1)).header.revision);
  const load = { revision: start, compacted: start, compactUpTo: start, isOver: false };
  const writer = (async () => {
    for (let round = 0; !load.isOver; round += 1) {
      await putHundred(`/churn/${round % 3}/`, 100 + round);
      const range = { key: base64(`/churn/${round % 2}/1`), range_end: base64(`/churn/${round % 2}/5`) };
      load.revision = Number((await etcd('deleterange', range)).header.revision);
      // Keep pace with the writes, so that compactions also run while the members are read.
      const revision = load.compactUpTo === Infinity ? load.revision : Math.min(load.compactUpTo, load.compacted + 2);
      if (revision > load.compacted) await etcd('compaction', { revision });
      load.compacted = revision;
      await sleep(20);
    }
  })();
  try {
    for (const node of [...nodes, ...nodes]) {
      expect(await compare(node)).toBe('agrees');
      // Like Kubernetes, compact only revisions that have been there for a while.
      load.compactUpTo = load.revision;
    }
    // A compaction that passes the revision may prevent a result, but must never produce a wrong one.
    load.compactUpTo = Infinity;
    for (const node of nodes) expect(await compare(node)).toMatch(/^(?:agrees|unknown)$/);
  } finally {
    load.isOver = true;
    await writer;
  }
  await etcd('deleterange', { key: base64('/churn/'), range_end: base64('/churn0') });
  const { members } = await outputOf<StatusDocument>('status');
  expect(members.map(({ status }) => status)).toEqual(['healthy', 'healthy', 'healthy']);
  expect(await countHashes()).toEqual(hashesBefore);
});

testAll('a store whose parent directory is missing is an error, and the agent keeps running', async () => {
  const ran = expectCode(
    await plugin('snapshot', 'save', `node://${work}/missing/parent/dir`, '--no-encryption', '--node', 'n1'),
    1,
  );
  expect(ran.stderr).toContain('there is no directory');
  done(await plugin('snapshot', 'save', 'alive.db', '--node', 'n1'));
  expect(cluster.member('n1').agent.exitCode).toBeNull();
});

describe('a member selected with --node', () => {
  testRows<[how: 'page' | 'record', to: string]>({
    usual: [['record', 'disk']],
    others: [
      ['page', 'named.db'],
      ['record', './named/ --compress zstd'],
    ],
  })(
    'with a damaged database %s is not saved to "%s", and is marked as damaged until a check passes',
    async (how, to) => {
      const before = stored();
      const repair = await spoil('n2', how);
      const ran = expectCode(await plugin('snapshot', 'save', ...to.split(' '), '--node', 'n2'), 1);
      expect(ran.stderr).toMatch(/database is damaged\s+node  n2[^]*page \d+/);
      expect({
        stored: stored(),
        here: readdirSync(work, { recursive: true }).filter((name) => /^named.*db/.test(String(name))),
      }).toEqual({ stored: before, here: [] });
      expect(await damagedByDoctor()).toEqual(['n2']);
      const { members } = await outputOf<StatusDocument>('status');
      expect(members.map(({ status }) => status)).toEqual(['healthy', 'database damaged', 'healthy']);
      await repair();
      done(await plugin('snapshot', 'save', 'repaired.db', '--node', 'n2', '--overwrite'));
      expect(await damagedByDoctor()).toEqual([]);
    },
  );

  test('can be saved with --allow-damaged, but import and copy refuse the damaged snapshot', async () => {
    const repair = await spoil('n2');
    expectCode(await plugin('snapshot', 'save', 'damaged.db', '--node', 'n2', '--allow-damaged'), 3);
    await repair();
    done(await plugin('snapshot', 'save', 'sound.db', '--node', 'n2'));
    expect(existsSync(join(work, 'damaged.db.json'))).toBe(false);
    expect(expectCode(await plugin('snapshot', 'import', 'damaged.db', './other'), 5).stderr).toContain('is damaged');
    // Write the manifest that an older version would have written.
    const bytes = readFileSync(join(work, 'damaged.db'));
    const sound = JSON.parse(readFileSync(join(work, 'sound.db.json'), 'utf8')) as SnapshotManifest;
    const sha256 = createHash('sha256').update(bytes).digest('hex');
    const manifest = { ...sound, sha256, sizeBytes: bytes.length, pagesChecked: undefined };
    writeFileSync(join(work, 'damaged.db.json'), JSON.stringify(manifest));
    expect(expectCode(await plugin('snapshot', 'copy', 'damaged.db', './other'), 5).stderr).toContain('is damaged');
    expect(existsSync(join(work, 'other'))).toBe(false);
  });
});

testAll(
  'checks a temporary copy of the database if the agent cannot find its file and there is enough space',
  async () => {
    await Promise.all(Array.from({ length: 12 }, (_, round) => putHundred(`/ballast/${round}/`, 14_000)));
    const endpoint = { url: cluster.member('n3').clientUrl, credentials: {} };
    const read = async (endpoint: MemberEndpoint) => {
      const snapshot = await openSnapshot(endpoint, 'n3', AbortSignal.timeout(caseMs));
      await finished(Readable.from(snapshot.bytes).resume());
      return snapshot.end().pages;
    };
    const withRoom = { ...endpoint, openScratch: () => open(join(work, 'scratch'), 'w+') };
    expect(await read(withRoom)).toMatchObject({ unleased: { keys: 1801 } });
    const repair = await spoil('n3');
    await expect(read(withRoom)).rejects.toMatchObject({ reason: 'member-damaged', node: 'n3' });
    expect(await read(endpoint)).toBeUndefined();
    await repair();
  },
);

/** Changes one byte of a value, which leaves every page valid. */
async function alterValue(node: string, letter: string): Promise<void> {
  const bytes = readFileSync(databaseOf(node));
  const key = '/things/1/50.';
  await using file = await open(databaseOf(node), 'r+');
  for (let at = bytes.indexOf(key); at >= 0; at = bytes.indexOf(key, at + 1)) {
    if (bytes.toString('latin1', at + 100, at + 200) === 'v'.repeat(100)) await file.write(letter, at + 200);
  }
}

test('a member with a corrupt value is outvoted and reported, and without a majority the backup is in doubt', async () => {
  const [first = '', second = ''] = await followers();
  const damagedByStatus = async () =>
    (await outputOf<StatusDocument>('status')).members.flatMap(({ node, status }) =>
      status === 'healthy' ? [] : [node],
    );
  await alterValue(first, 'x');
  // A backup from another member reveals it too.
  const saved = await outputOf<SnapshotManifest>('snapshot', 'save', 'disk', '--node', second);
  expect(saved.compared).toEqual({ result: 'agrees' });
  expect(await damagedByStatus()).toEqual([first]);
  const refused = expectCode(await plugin('snapshot', 'save', 'disk', '--node', first), 1);
  expect(refused.stderr).toContain('its data differs from that of');
  expect((await outputOf<SnapshotManifest>('snapshot', 'save', 'majority.db')).node).not.toBe(first);
  // Passing the page check doesn't clear the report.
  done(await plugin('snapshot', 'save', 'outvoted.db', '--node', first));
  expect(await damagedByStatus()).toEqual([first]);

  const agreed = await outputOf<{ name: string }>('schedule', 'run', 'main');
  await alterValue(second, 'y');
  expect(expectCode(await plugin('schedule', 'run', 'main'), 3).stderr).toContain('may hold corrupt values');
  expect(stored()).toContain(agreed.name);
  expect(expectCode(await plugin('schedule', 'status'), 3).stdout).toContain('the members disagree');
  const restore = await plugin('restore', 'latest', '--store', 'disk', '--dry-run');
  expect(expectCode(restore, 5).stderr).toContain('may hold corrupt values');

  for (const node of [first, second]) await alterValue(node, 'v');
  done(await plugin('snapshot', 'save', 'disk', '--node', first));
  expect(await damagedByStatus()).toEqual([]);
  done(await plugin('schedule', 'run', 'main'));
  expect(stored()).not.toContain(agreed.name);
});

test(
  'with both followers damaged, backs up from the leader, reports the followers, and rejoin repairs them',
  async () => {
    const damaged = await followers();
    const [leader] = nodes.filter((node) => !damaged.includes(node));
    news.length = 0;
    for (const node of damaged) await spoil(node);
    for (const command of [
      ['snapshot', 'save', 'now.db'],
      ['snapshot', 'save', 'disk'],
      ['schedule', 'run', 'main'],
    ]) {
      const ran = expectCode(await plugin(...command, '-o', 'json'), 0);
      expect(JSON.parse(ran.stdout)).toMatchObject({ node: leader, pagesChecked: true });
      for (const node of damaged) expect(ran.stderr).toContain(`the database of ${node} is damaged; saving from`);
    }
    done(await plugin('snapshot', 'verify', 'latest', '--store', 'disk'));
    const [first = '', second = ''] = damaged;
    await cluster.killAgent(first);
    await cluster.restartAgent(first);
    expect(await damagedByDoctor()).toEqual(damaged);
    expect(expectCode(await plugin('status'), 3).stdout).toContain(`the database on ${second} is damaged`);
    for (const node of damaged) await untilTold('damaged', node);
    for (const node of damaged) done(await plugin('member', 'rejoin', node, ...consent));
    expect(await damagedByDoctor()).toEqual([]);
    for (const node of damaged) await untilTold('repaired', node);
  },
  2 * caseMs,
);

testAll(
  'no member copies from a damaged leader, and doctor --fix moves the leader first',
  async () => {
    done(await plugin('member', 'move-leader', 'n1'));
    for (const node of ['n1', 'n2']) {
      await spoil(node);
      expectCode(await plugin('snapshot', 'save', 'refused.db', '--node', node), 1);
    }
    for (const node of nodes) {
      expect(expectCode(await plugin('member', 'rejoin', node, ...consent), 5).stderr).toContain('could get a copy');
    }
    const { ran } = await outputOf<{ ran: { args: string[] }[] }>('doctor', '--fix', ...consent);
    expect(ran.map(({ args }) => args.join(' '))).toEqual([
      'member move-leader n3',
      'member rejoin n1',
      'member rejoin n2',
    ]);
    for (const node of nodes) done(await plugin('snapshot', 'save', `sound-${node}.db`, '--node', node));
  },
  2 * caseMs,
);

testAll(
  'doctor finds the damage without crashing etcd, and the next scheduled backup comes from another member',
  async () => {
    const [damaged = ''] = await followers();
    const repair = await spoil(damaged);
    expect(await damagedByDoctor()).toEqual([damaged]);
    await cluster.untilHealthy(damaged);
    const before = stored();
    const everyMinute = ['--cron', '* * * * *', '--increments', '1m', '--jitter', '0s'];
    done(await plugin('schedule', 'set', 'main', ...everyMinute));
    const taken = () => stored().filter((name) => /\.db.*\.json$/.test(name) && !before.includes(name));
    const isTaken = () =>
      Promise.resolve((taken().length > 0 && stored().some((name) => /\.inc.*\.json$/.test(name))) || stored().join());
    await until('a scheduled backup and an increment', isTaken, { timeoutMs: 150_000 });
    done(await plugin('schedule', 'set', 'main', '--cron', '0 0 1 1 *'));
    for (const name of taken()) {
      expect(JSON.parse(readFileSync(join(work, 'backups', name), 'utf8'))).not.toMatchObject({ node: damaged });
    }
    done(await plugin('schedule', 'set', 'main', '--no-increments'));
    await repair();
  },
);

test('every member is damaged: no backup is taken, none is deleted, and restore latest brings the cluster back', async () => {
  const before = stored();
  for (const node of nodes) await spoil(node, 'record');
  expect(expectCode(await plugin('schedule', 'run', 'main'), 1).stderr).toContain('database is damaged');
  expect(stored()).toEqual(before);
  expect(await damagedByDoctor()).toEqual(nodes);
  const restored = expectCode(await plugin('restore', 'latest', '--store', 'disk', ...consent), 0);
  expect(restored.stderr).toMatch(/the database of n\d was damaged .* cannot be restored/);
  const kept = (await plugin('kept', 'list', '-o', 'json')).stdout;
  expect(kept.match(/before\.db[.\w]*/g)).toEqual(['before.db.damaged']);
  expect(await damagedByDoctor()).toEqual([]);
  for (const node of nodes) {
    expect(await etcd('range', { key: base64('/things/1/50.') }, node)).toMatchObject({ count: '1' });
  }
});
