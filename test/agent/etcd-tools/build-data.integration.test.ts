import { existsSync, mkdirSync, readdirSync, readFileSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import { copyFile, mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { getPriority, tmpdir } from 'node:os';
import { join } from 'node:path';
import { beforeAll, beforeEach, describe, expect, test } from '@jest/globals';
import { buildDataDirFromSnapshot, type DataDirBuildOptions } from '../../../agent/etcd-tools/build-data.ts';
import { findRestoreTool, type EtcdRestoreTool } from '../../../agent/etcd-tools/find-tool.ts';
import { computeDatabasePatch } from '../../../agent/etcd-tools/patch.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { readSummary } from '../../../core/data/database/summary.ts';
import { openFile } from '../../../core/base/files/source.ts';
import { fixtures, flipped, readFixture } from '../../core/data/snapshot/fixtures/fixtures.ts';
import { etcdVersions } from '../../lab/where.ts';
import { freePort } from '../../support/local/free-ports.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { describeEach } from '../../support/local/tier.ts';
import { realEtcd, startEtcd } from './real-etcd.ts';

const peers = { a: 'https://10.0.0.1:2380', b: 'https://10.0.0.2:2380', c: 'https://10.0.0.3:2380' } as const;
const initialCluster = Object.entries(peers)
  .map(([name, url]) => `${name}=${url}`)
  .join(',');
const bumpRevision = 1_000_000;

let work: string;
beforeEach(() => void (work = temporaryFolder()));
const into = (name = 'new') => join(work, `kubectl-etcd-${name}`);

async function summaryOf(file: string) {
  await using source = await openFile(file);
  return await readSummary(source);
}

/** Builds data directories from real snapshots with etcd's real tools, and starts a real etcd on them. */
describeEach(etcdVersions, ['3.4', '3.5'])('etcd %s', (suite) => {
  let etcd: Awaited<ReturnType<typeof realEtcd>>;
  let tool: EtcdRestoreTool;
  const snapshot = suite === '3.4' ? fixtures.etcd34 : fixtures.etcd35;
  const options = (more: Partial<DataDirBuildOptions> = {}): DataDirBuildOptions => ({
    tool,
    snapshot,
    targetDir: into(),
    name: 'a',
    initialCluster,
    token: 'restore-1',
    peerUrls: [peers.a],
    ...more,
  });

  beforeAll(async () => {
    etcd = await realEtcd(suite);
    tool = await findRestoreTool({
      version: etcd.version,
      stateDirectory: join(tmpdir(), 'nothing-is-kept-here'),
      root: new HostFilesystem('/'),
      etcdFolder: etcd.folder,
    });
  }, 60_000);

  /** Builds member a with the tool, and copies the snapshot into `folder` for another member. */
  async function patchOfFirst(folder: string) {
    await buildDataDirFromSnapshot(options({ targetDir: into('a'), bumpRevision: suite !== '3.4' ? bumpRevision : 0 }));
    const copy = join(folder, 'snapshot.db');
    await copyFile(snapshot, copy);
    return { snapshot: copy, patch: await computeDatabasePatch(snapshot, join(into('a'), 'member/snap/db'), 'tool') };
  }

  test.each([
    ['the same', tmpdir()],
    ['another', '/dev/shm'],
  ])("patching a snapshot on %s file system gives the tool's own result", async (_which, parent) => {
    const folder = await mkdtemp(join(parent, 'patch-'));
    const member = { name: 'b', peerUrls: [peers.b], bumpRevision: suite !== '3.4' ? bumpRevision : 0 };
    const shared = await patchOfFirst(folder);
    expect(shared.patch).toBeDefined();
    const patched = await buildDataDirFromSnapshot(options({ ...member, ...shared })).finally(() =>
      rm(folder, { recursive: true }),
    );
    const { memberId, members, revision } = await buildDataDirFromSnapshot(
      options({ ...member, targetDir: into('b') }),
    );
    expect(patched).toMatchObject({ memberId, members, revision });
    const read = (name: string, file: string) => readFileSync(join(into(name), 'member', file));
    const files = ['snap', 'wal'].flatMap((each) =>
      readdirSync(join(into('b'), 'member', each)).map((file) => `${each}/${file}`),
    );
    expect(files.filter((file) => !read('new', file).equals(read(file === 'snap/db' ? 'a' : 'b', file)))).toEqual([]);
  });

  test('rejects a patch that was made for another cluster', async () => {
    const other = { ...(await patchOfFirst(work)), initialCluster: `a=${peers.a}` };
    await expect(buildDataDirFromSnapshot(options(other))).rejects.toMatchObject({ reason: 'restore-failed' });
    expect(readdirSync(work)).toEqual(['kubectl-etcd-a']);
  });

  test('building the data directories of three members separately gives the same member list and distinct IDs', async () => {
    const built = [];
    for (const [name, url] of Object.entries(peers)) {
      built.push(await buildDataDirFromSnapshot(options({ targetDir: into(name), name, peerUrls: [url] })));
    }
    const [first] = built;
    const { revision } = await summaryOf(snapshot);
    for (const result of built) expect(result).toMatchObject({ members: first?.members, revision });
    expect(first?.members.map(({ name, peerUrls }) => ({ name, peerUrls }))).toEqual(
      Object.entries(peers).map(([name, url]) => ({ name, peerUrls: [url] })),
    );
    expect(built.map(({ memberId }) => memberId)).toEqual(first?.members.map(({ id }) => id));
    expect(new Set(built.map(({ memberId }) => memberId)).size).toBe(3);
    // A different token gives different IDs.
    const other = await buildDataDirFromSnapshot(options({ targetDir: into('other'), token: 'restore-2' }));
    expect(first?.members.map(({ id }) => id)).not.toContain(other.memberId);
  });

  test('creates a private directory with the database, and no leftovers', async () => {
    const built = await buildDataDirFromSnapshot(options());
    expect(readdirSync(work)).toEqual(['kubectl-etcd-new']);
    for (const folder of ['', 'member', 'member/snap', 'member/wal']) {
      expect(statSync(join(into(), folder)).mode & 0o777).toBe(0o700);
    }
    expect(statSync(join(into(), 'member/snap/db'))).toMatchObject({ size: built.sizeBytes });
  });

  test("etcd starts on the built data directory with the reported member ID and the snapshot's keys", async () => {
    const peerUrl = `http://127.0.0.1:${await freePort()}`;
    const bump = tool.canBump ? bumpRevision : 0;
    const built = await buildDataDirFromSnapshot(
      options({ initialCluster: `one=${peerUrl}`, name: 'one', peerUrls: [peerUrl], bumpRevision: bump }),
    );
    await using runningEtcd = await startEtcd({
      argv: [join(etcd.folder, 'etcd')],
      folder: etcd.folder,
      dataDirectory: into(),
      name: 'one',
      peerUrl,
      flags: ['--initial-cluster-state=existing'],
    });
    expect(runningEtcd.ctl('member', 'list')).toMatch(new RegExp(`^${built.memberId}, started, one, `));
    expect(runningEtcd.ctl('get', '/registry/a', '--print-value-only')).toBe('one\n');
    const { header } = JSON.parse(runningEtcd.ctl('put', '/registry/new', 'value', '-w', 'json')) as {
      header: { revision: number };
    };
    expect(header.revision).toBe(built.revision + 1);
    if (bump > 0) {
      expect(() => runningEtcd.ctl('get', '/registry/a', `--rev=${built.revision - 1}`)).toThrow(/compacted/);
    }
  });

  test('removes leftovers of an earlier attempt, and supports a separate WAL directory', async () => {
    const targetWalDir = into('wal');
    for (const left of [into(), targetWalDir, `${into()}.part-00000000`, `${targetWalDir}.part-00000000`]) {
      mkdirSync(join(left, 'member'), { recursive: true });
      writeFileSync(join(left, 'half'), 'of it');
    }
    mkdirSync(join(work, 'somebody-elses'));
    await buildDataDirFromSnapshot(options({ targetWalDir }));
    expect(readdirSync(work).sort()).toEqual(['kubectl-etcd-new', 'kubectl-etcd-wal', 'somebody-elses']);
    expect(readdirSync(into())).toEqual(['member']);
    expect(readdirSync(join(into(), 'member'))).toEqual(['snap']);
    expect(readdirSync(targetWalDir)).toEqual([expect.stringMatching(/\.wal$/)]);
    expect(statSync(targetWalDir).mode & 0o777).toBe(0o700);
  });

  test.each<[string, (sound: Buffer) => Buffer, Partial<DataDirBuildOptions>, string, RegExp]>([
    [
      'a flipped bit in a value',
      (sound) => flipped(sound, sound.indexOf('value 59 ') + 20),
      {},
      'restore-failed',
      /^etcd(utl|ctl) 3\.\S+ cannot build .*its content does not match the checksum at its end$/,
    ],
    [
      'a snapshot without a checksum',
      (sound) => sound.subarray(0, -32),
      {},
      'restore-failed',
      /it does not end in a checksum: it is truncated/,
    ],
    [
      'a truncated file',
      (sound) => sound.subarray(0, sound.length / 2),
      {},
      'snapshot-damaged',
      /large|short|ends|bytes|page/,
    ],
    [
      'a file that is not a database',
      () => Buffer.from('something else'),
      {},
      'not-a-database',
      /is not a bbolt database/,
    ],
    ['an unknown member name', (sound) => sound, { name: 'd' }, 'restore-failed', /couldn't find local name "d"/],
    [
      'mismatched peer URLs',
      (sound) => sound,
      { peerUrls: [peers.b] },
      'restore-failed',
      /initial-cluster|initial-advertise/,
    ],
  ])('fails with a clear message and leaves nothing behind, given %s', async (_what, damage, more, reason, message) => {
    const damaged = join(work, 'damaged.db');
    await writeFile(damaged, damage(await readFixture(suite === '3.4' ? 'etcd34' : 'etcd35')));
    const failed = buildDataDirFromSnapshot(options({ snapshot: damaged, ...more }));
    await expect(failed).rejects.toMatchObject({ reason, message: expect.stringMatching(message) });
    expect(readdirSync(work)).toEqual(['damaged.db']);
  });

  test("accepts a member's own database file, which has no checksum", async () => {
    const file = join(work, 'db');
    await writeFile(file, (await readFile(snapshot)).subarray(0, -32));
    const built = await buildDataDirFromSnapshot(options({ snapshot: file, skipHashCheck: true }));
    expect(built.revision).toBe((await summaryOf(snapshot)).revision);
  });

  describe("while etcd's restore tool runs,", () => {
    /**
     * Large enough to catch the tool while it runs. Padding is valid: bbolt files are often longer than their contents.
     */
    const largeBytes = 192 * 1024 * 1024;
    beforeEach(async () => {
      await copyFile(snapshot, join(work, 'large.db'));
      truncateSync(join(work, 'large.db'), largeBytes);
    });
    const large = (more: Partial<DataDirBuildOptions>) =>
      buildDataDirFromSnapshot(options({ snapshot: join(work, 'large.db'), skipHashCheck: true, ...more }));

    test("aborting kills the tool, cleans up and throws the signal's reason", async () => {
      const cancel = new AbortController();
      const building = large({
        signal: cancel.signal,
        onProgress: (done) => {
          if (done > 0) cancel.abort(new Error('enough'));
        },
      });
      await expect(building).rejects.toThrow('enough');
      expect(toolsAtWork(work)).toEqual([]);
      expect(readdirSync(work)).toEqual(['large.db']);
    });

    test('the tool has low priority and a high OOM score, and progress is reported', async () => {
      const seen: { done: number; total: number; priorities: number[]; adjusted: string }[] = [];
      await large({
        onProgress: (done, total) => {
          for (const pid of toolsAtWork(work)) {
            const threads = readdirSync(`/proc/${pid}/task`).map(Number);
            const adjusted = readFileSync(`/proc/${pid}/oom_score_adj`, 'utf8').trim();
            seen.push({ done, total, priorities: threads.map((thread) => getPriority(thread)), adjusted });
          }
        },
      });
      expect(seen.length).toBeGreaterThan(0);
      for (const { priorities, adjusted, total } of seen) {
        expect({ priorities, adjusted }).toEqual({ priorities: priorities.map(() => 10), adjusted: '900' });
        expect(total).toBe(largeBytes);
      }
      const done = seen.map((each) => each.done);
      expect(done).toEqual(done.toSorted((a, b) => a - b));
    });

    test('an error in the progress callback kills the tool and fails the build', async () => {
      const onProgress = () => {
        throw new Error('nobody is there');
      };
      await expect(large({ onProgress })).rejects.toMatchObject({ reason: 'restore-failed', why: 'nobody is there' });
      expect(toolsAtWork(work)).toEqual([]);
      expect(readdirSync(work)).toEqual(['large.db']);
    });

    test('reports a tool killed from outside, and cleans up', async () => {
      const building = large({
        onProgress: () => {
          for (const pid of toolsAtWork(work)) process.kill(pid, 'SIGKILL');
        },
      });
      await expect(building).rejects.toMatchObject({
        reason: 'restore-failed',
        why: expect.stringContaining('killed by SIGKILL'),
      });
      expect(readdirSync(work)).toEqual(['large.db']);
    });
  });
});

describe('building a data directory with a revision bump', () => {
  let tool: EtcdRestoreTool;
  beforeAll(async () => {
    const { folder, version } = await realEtcd('3.5');
    tool = await findRestoreTool({
      version,
      stateDirectory: join(tmpdir(), 'nothing-is-kept-here'),
      root: new HostFilesystem('/'),
      etcdFolder: folder,
      needsBump: true,
    });
  }, 60_000);
  const bumped = (more: Partial<DataDirBuildOptions>) =>
    buildDataDirFromSnapshot({
      tool,
      snapshot: fixtures.etcd35,
      targetDir: into(),
      name: 'a',
      initialCluster,
      token: 't',
      peerUrls: [peers.a],
      bumpRevision,
      ...more,
    });

  test('bumps the revision and marks earlier ones as compacted', async () => {
    const { revision } = await summaryOf(fixtures.etcd35);
    expect(await bumped({})).toMatchObject({ revision: revision + bumpRevision });
    expect(await summaryOf(join(into(), 'member/snap/db'))).toMatchObject({
      revision: revision + bumpRevision,
      scheduledCompactRevision: revision + bumpRevision,
    });
  });

  test('fails if the restore tool ignores --bump-revision', async () => {
    const deaf =
      'words=(); for w; do [[ $w == --bump* || $w == --mark* ]] || words+=("$w"); done; exec "$0" "${words[@]}"';
    const building = bumped({ tool: { ...tool, argvPrefix: ['/bin/bash', '-c', deaf] } });
    await expect(building).rejects.toMatchObject({ reason: 'revision-not-bumped' });
    expect(readdirSync(work)).toEqual([]);
  });

  test('kills a hung tool when aborted', async () => {
    const cancel = new AbortController();
    setTimeout(() => cancel.abort(new Error('enough')), 300);
    const building = bumped({
      tool: { ...tool, argvPrefix: ['/bin/sh', '-c', 'exec sleep 600'] },
      signal: cancel.signal,
    });
    await expect(building).rejects.toThrow('enough');
    expect(readdirSync(work)).toEqual([]);
  });

  test('reports a tool that cannot be started', async () => {
    const building = bumped({ tool: { ...tool, path: join(work, 'no-tool') } });
    await expect(building).rejects.toMatchObject({ reason: 'restore-failed', why: expect.stringContaining('ENOENT') });
  });

  test('refuses a target directory without kubectl-etcd in its name', async () => {
    const data = join(work, 'etcd');
    mkdirSync(join(data, 'member'), { recursive: true });
    await expect(bumped({ targetDir: data })).rejects.toThrow(/does not belong to kubectl-etcd/);
    await expect(bumped({ targetWalDir: join(data, 'member') })).rejects.toThrow(/does not belong to kubectl-etcd/);
    expect(existsSync(join(data, 'member'))).toBe(true);
  });
});

/** The pids of tools that write below this folder. */
function toolsAtWork(folder: string): number[] {
  return readdirSync('/proc')
    .filter((name) => /^\d+$/.test(name))
    .filter((pid) => commandLine(pid).includes(`--data-dir=${folder}/`))
    .map(Number);
}

function commandLine(pid: string): string {
  try {
    return readFileSync(`/proc/${pid}/cmdline`, 'latin1');
  } catch {
    return '';
  }
}
