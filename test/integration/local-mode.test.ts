import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { execFileSync, type ChildProcess } from 'node:child_process';
import { createHash, randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, readdirSync, readlinkSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { etcdVersions } from '../lab/where.ts';
import { startLocalCluster, type LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin, type RunOptions } from '../support/local/run-plugin.ts';
import { expectInTime } from '../support/local/time-limits.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { describeEach, testAll } from '../support/local/tier.ts';

/** Runs each case with real etcd, real agents and the real plugin, for each etcd version in Debian. */
describeEach(etcdVersions, ['3.5'])('etcd %s, three members', (version) => {
  const work = temporaryFolder();
  let etcdDirectory: string;
  let exactVersion: string;
  let cluster: LocalCluster;

  const plugin = (argv: readonly string[], options: RunOptions = {}) =>
    runPlugin(argv, { environment: cluster.environment, cwd: work, ...options });
  const etcdctlGiven = (input: string, ...argv: string[]) => cluster.etcdctl('n1', argv, input);
  const etcdctl = (...argv: string[]) => etcdctlGiven('', ...argv);
  const status = async () => {
    const ran = await plugin(['status', '-o', 'json']);
    return { ...ran, document: JSON.parse(ran.stdout) as StatusJson };
  };
  const leader = async () => (await status()).document.members.find((member) => member.leader)?.name ?? '';

  beforeAll(async () => {
    etcdDirectory = await directoryOfEtcd(version);
    const said = execFileSync(join(etcdDirectory, 'etcd'), ['--version'], { encoding: 'utf8' });
    exactVersion = /^etcd Version: (\S+)$/m.exec(said)?.[1] ?? '';
    cluster = await startLocalCluster({ directory: join(work, 'c'), etcdDirectory });
    for (let key = 0; key < 50; key += 1) {
      const body = JSON.stringify({ key: btoa(`/registry/things/${key}`), value: btoa('v'.repeat(key)) });
      await (await fetch(`${cluster.member('n1').clientUrl}/v3/kv/put`, { method: 'POST', body })).text();
    }
  }, 60_000);
  afterAll(() => cluster.stop());

  test('status shows three healthy members, one leader and a tolerance of one failure', async () => {
    const { code, document, stderr } = await status();
    expect(stderr).toBe('');
    expect(code).toBe(0);
    expect(document.quorum).toMatchObject({ members: 3, needed: 2, healthy: 3, canLose: 1 });
    expect(document.members.map(({ node }) => node)).toEqual(['n1', 'n2', 'n3']);
    expect(document.members.filter((member) => member.leader)).toHaveLength(1);
    for (const member of document.members) {
      expect(member).toMatchObject({ healthy: true, learner: false, revision: 51, alarms: [], errors: [] });
      expect(member.version).toBe(exactVersion);
      expect(member.dbSizeBytes).toBeGreaterThan(0);
      expect(member.raftIndex).toBeGreaterThan(50);
    }
    const table = await plugin(['status']);
    // status leaves out the backups if the agents take more than a second to report them.
    expect(table.stdout.split('\n')[0]).toMatch(
      /^CLUSTER local {3}MEMBERS 3 of 3 healthy {3}QUORUM 2, may lose 1( {3}NO BACKUP SCHEDULE)?$/,
    );
    expect((await plugin(['status', '-o', 'name'])).stdout).toBe('member/n1\nmember/n2\nmember/n3\n');
  });

  test('save writes a standard snapshot and manifest from a follower, with mode 0600, that etcd can restore', async () => {
    const ran = await plugin(['snapshot', 'save', 's.db']);
    expectCode(ran, 0);
    const file = join(work, 's.db');
    const manifest = JSON.parse(readFileSync(`${file}.json`, 'utf8')) as ManifestJson;
    const bytes = readFileSync(file);
    expect(manifest).toMatchObject({
      sha256: createHash('sha256').update(bytes).digest('hex'),
      sizeBytes: bytes.length,
      revision: 51,
      confirmed: { revision: 51 },
      cluster: { name: 'local' },
    });
    expect(manifest.node).not.toBe(await leader());
    expect(manifest.members).toHaveLength(3);
    expect(statSync(file).mode & 0o777).toBe(0o600);
    expect(statSync(`${file}.json`).mode & 0o777).toBe(0o600);
    const restored = join(work, 'restored');
    const tool = version === '3.4' ? 'etcdctl' : 'etcdutl';
    execFileSync(join(etcdDirectory, tool), ['snapshot', 'restore', file, '--data-dir', restored], {
      env: { ...process.env, ETCDCTL_API: '3' },
      stdio: 'ignore',
    });
    expect(existsSync(join(restored, 'member/snap/db'))).toBe(true);
    expectCode(await plugin(['snapshot', 'verify', 's.db']), 0);
  });

  test('save includes every write acknowledged before it began', async () => {
    for (let round = 0; round < 5; round += 1) {
      const put = JSON.parse(etcdctl('put', '/registry/acknowledged', String(round), '-w', 'json')) as {
        header: { revision: number };
      };
      const ran = await plugin(['snapshot', 'save', `load-${round}.db`, '-o', 'json']);
      expectCode(ran, 0);
      const manifest = JSON.parse(ran.stdout) as ManifestJson;
      expect(manifest.revision).toBeGreaterThanOrEqual(put.header.revision);
      expect(manifest.confirmed.revision).toBeGreaterThanOrEqual(put.header.revision);
    }
  }, 30_000);

  test('save refuses an existing file without --overwrite and a missing directory, and leaves no .part file', async () => {
    writeFileSync(join(work, 'mine.db'), 'mine');
    const refused = await plugin(['snapshot', 'save', 'mine.db']);
    expect(refused).toMatchObject({ code: 5, stdout: '' });
    expect(refused.stderr).toMatch(/mine\.db exists[^]*--overwrite/);
    expect(readFileSync(join(work, 'mine.db'), 'utf8')).toBe('mine');
    expectCode(await plugin(['snapshot', 'save', 'mine.db', '--overwrite']), 0);
    expectCode(await plugin(['snapshot', 'verify', 'mine.db']), 0);
    const missing = await plugin(['snapshot', 'save', 'no/such/place.db']);
    expect(expectCode(missing, 5).stdout).toBe('');
    expect(missing.stderr).toMatch(/no such directory: no\/such[^]*mkdir -p/);
    expect(readdirSync(work).filter((name) => name.includes('.part'))).toEqual([]);
  });

  testAll('verify explains what is wrong with an altered, truncated or foreign file', async () => {
    await plugin(['snapshot', 'save', 'good.db']);
    const good = readFileSync(join(work, 'good.db'));
    const altered = Buffer.from(good);
    altered[good.length >> 1] = (altered[good.length >> 1] ?? 0) ^ 1;
    for (const [name, bytes, words] of [
      ['altered.db', altered, 'altered'],
      ['short.db', good.subarray(0, good.length - 512), 'truncated'],
      ['empty.db', Buffer.alloc(0), 'empty'],
    ] as const) {
      writeFileSync(join(work, name), bytes);
      const ran = await plugin(['snapshot', 'verify', name]);
      expectCode(ran, 1);
      expect(ran.stdout).toContain(words);
    }
    // Compressed files are unpacked first. If that fails, verify prints an error instead of a verdict.
    for (const [format, start] of Object.entries({ gzip: '1f8b0800000000000003', xz: 'fd377a585a00000000' })) {
      writeFileSync(join(work, `${format}.db`), Buffer.from(start, 'hex'));
      const cut = await plugin(['snapshot', 'verify', `${format}.db`]);
      expect({ code: cut.code, stdout: cut.stdout }).toEqual({ code: 1, stdout: '' });
      expect(cut.stderr).toMatch(new RegExp(`error: .*\\n\\s+why\\s+${format}: `));
    }
    writeFileSync(join(work, 'other.db'), good);
    writeFileSync(
      join(work, 'other.db.json'),
      readFileSync(join(work, 'good.db.json'), 'utf8').replace(/"revision": \d+/, '"revision": 7'),
    );
    expect((await plugin(['snapshot', 'verify', 'other.db'])).stdout).toContain('revision 7');
  });

  test('logs prints the whole log, tails it, and follows it until Ctrl-C', async () => {
    const all = await plugin(['logs', 'n1']);
    expectCode(all, 0);
    expect(Buffer.byteLength(all.stdout)).toBe(statSync(join(cluster.member('n1').directory, 'etcd.log')).size);
    expect((await plugin(['logs', 'n1', '--tail', '3'])).stdout.trimEnd().split('\n')).toHaveLength(3);
    const followed = await plugin(['logs', 'n1', '-f', '--tail', '1'], {
      meanwhile: (child) => child.stdout?.once('data', () => child.kill('SIGINT')),
    });
    expect(followed.stdout).not.toBe('');
    expectCode(followed, 0);
    const unknown = expectCode(await plugin(['logs', 'n9']), 2);
    expect(unknown.stdout).toBe('');
    expect(unknown.stderr).toMatch(/no control-plane node "n9"[^]*n1, n2, n3/);
    expectCode(await plugin(['logs', 'n1', '--tail', 'all']), 2);
  }, 60_000);

  test('version shows the plugin, agent and etcd versions', async () => {
    const ran = await plugin(['version', '-o', 'json']);
    expectCode(ran, 0);
    const { plugin: own, nodes } = JSON.parse(ran.stdout) as {
      plugin: string;
      nodes: { agent: string; etcd: string }[];
    };
    expect(nodes.map(({ agent }) => agent)).toEqual([own, own, own]);
    expect(nodes.map(({ etcd }) => etcd)).toEqual([exactVersion, exactVersion, exactVersion]);
  });

  test('Ctrl-C during a save exits 130 and leaves no partial file', async () => {
    // Freeze etcd, so that the save is still running when the signal arrives, however fast the machine is.
    const stopped = cluster.members.map(({ etcd }) => etcd);
    stopped.forEach((etcd) => etcd.kill('SIGSTOP'));
    try {
      // The plugin installs its signal handlers before it connects.
      const interrupt = (child: ChildProcess) => {
        const poll = setInterval(() => {
          if (!hasConnected(child)) return;
          clearInterval(poll);
          child.kill('SIGINT');
        }, 20);
        child.once('exit', () => clearInterval(poll));
      };
      const ran = await plugin(['snapshot', 'save', 'interrupted.db'], { meanwhile: interrupt });
      expect(ran).toMatchObject({ code: 130, stdout: '' });
      expect(ran.stderr).toContain('interrupted');
      expectInTime(ran.tookMs, 2_500);
      expect(readdirSync(work).filter((name) => name.startsWith('interrupted'))).toEqual([]);
    } finally {
      stopped.forEach((etcd) => etcd.kill('SIGCONT'));
    }
  });

  testAll('exits 0 when the reader of its output closes the pipe', async () => {
    const ran = await plugin(['logs', 'n1', '-f'], {
      meanwhile: (child) =>
        child.stdout?.once('data', () => {
          child.stdout?.destroy();
          // A closed pipe is only noticed on the next write, and each snapshot adds a few log lines.
          void plugin(['snapshot', 'save', 'lines-1.db', '--node', 'n1']).then(() =>
            plugin(['snapshot', 'save', 'lines-2.db', '--node', 'n1']),
          );
        }),
    });
    expectCode(ran, 0);
    expect(ran.stderr).toBe('');
  });

  test('reports a full disk with exit code 5 and leaves nothing', async () => {
    const small = join(work, 'small');
    mkdirSync(small);
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=16k', 'tmpfs', small]);
    try {
      const ran = await plugin(['snapshot', 'save', join(small, 'x.db')]);
      expectCode(ran, 5);
      expect(ran.stderr).toContain('not enough space');
      expect(readdirSync(small)).toEqual([]);
    } finally {
      execFileSync('umount', [small]);
    }
  });

  test('with one agent killed, status still shows all members, and a save from that node fails cleanly', async () => {
    await cluster.killAgent('n2');
    const { code, document } = await status();
    expect(code).toBe(0);
    expect(document.members.every(({ healthy }) => healthy)).toBe(true);
    const ran = await plugin(['snapshot', 'save', 'n2.db', '--node', 'n2']);
    expectCode(ran, 1);
    expect(ran.stderr).toContain('n2');
    expect(readdirSync(work).filter((name) => name.startsWith('n2.db'))).toEqual([]);
    await cluster.restartAgent('n2');
    expectCode(await plugin(['snapshot', 'save', 'n2.db', '--node', 'n2']), 0);
  });

  test('status reports degraded with one member dead and lost quorum with two, and save still works', async () => {
    await cluster.killEtcd('n3');
    // n3 may have been the leader, so wait for an election.
    await cluster.untilHealthy('n1', 'n2');
    const degraded = await status();
    expectCode(degraded, 3);
    expectInTime(degraded.tookMs, 3500);
    expect(degraded.document.quorum).toMatchObject({ healthy: 2, canLose: 0 });
    expect(degraded.document.members.find(({ name }) => name === 'n3')).toMatchObject({
      healthy: false,
      node: 'n3',
      version: null,
    });

    await cluster.killEtcd('n2');
    await sleep(2_500);
    const lost = await status();
    expectCode(lost, 4);
    expect(lost.document.quorum).toMatchObject({ healthy: 0, needed: 2 });
    expectInTime(lost.tookMs, 6_000);
    const saved = await plugin(['snapshot', 'save', 'survivor.db']);
    expect(saved).toMatchObject({ stderr: expect.stringContaining('could not confirm'), code: 3 });
    const manifest = JSON.parse(readFileSync(join(work, 'survivor.db.json'), 'utf8')) as ManifestJson;
    expect(manifest.node).toBe('n1');
    expect(manifest.confirmed.unconfirmed).toBeDefined();

    await cluster.killEtcd('n1');
    const dead = await status();
    expectCode(dead, 4);
    expect(dead.document.members.map(({ healthy }) => healthy)).toEqual([false, false, false]);
    const none = await plugin(['snapshot', 'save', 'none.db']);
    expectCode(none, 1);
    expect(none.stderr).toMatch(/ECONNREFUSED/);
    expectCode(await plugin(['logs', 'n1', '--tail', '1']), 0);

    await Promise.all(['n1', 'n2', 'n3'].map((name) => cluster.restartEtcd(name)));
    expectCode(await status(), 0);
  }, 60_000);

  test('save fails clearly and leaves no file when etcd is killed midway', async () => {
    // Write more incompressible data than the flow-control windows hold, so that etcd can't finish while the plugin is
    // suspended.
    for (let key = 0; key < 20; key += 1) {
      etcdctlGiven(randomBytes(900_000).toString('base64'), 'put', `/registry/large/${key}`);
    }
    let killedMs = 0;
    const ran = await plugin(['snapshot', 'save', 'cut.db', '--node', 'n2'], {
      meanwhile: (child) => {
        child.stderr?.once('data', () => {
          child.kill('SIGSTOP');
          void cluster.killEtcd('n2').then(() => {
            killedMs = performance.now();
            return child.kill('SIGCONT');
          });
        });
      },
    });
    expect(ran).toMatchObject({ code: 1, stdout: '' });
    expectInTime(performance.now() - killedMs, 5_000);
    expect(ran.stderr).toMatch(/^error: .*etcd.*\n {2}node {2}n2\n[^]*^ {2}next /m);
    expect(readdirSync(work).filter((name) => name.startsWith('cut.db'))).toEqual([]);
    await cluster.restartEtcd('n2');
  }, 120_000);
});

/** Whether the process has a socket open, apart from its standard streams. */
function hasConnected({ pid }: ChildProcess): boolean {
  const folder = `/proc/${pid ?? 0}/fd`;
  try {
    // The launcher's shell keeps copies of the standard streams while it redirects them.
    if (!readlinkSync(`/proc/${pid ?? 0}/exe`).endsWith('/node')) return false;
    return readdirSync(folder).some((fd) => Number(fd) > 2 && readlinkSync(join(folder, fd)).startsWith('socket:'));
  } catch {
    // A file was closed since the listing.
    return false;
  }
}

interface StatusJson {
  readonly quorum: {
    readonly members: number;
    readonly needed: number;
    readonly healthy: number;
    readonly canLose: number;
  };
  readonly members: readonly {
    readonly name: string;
    readonly node: string;
    readonly healthy: boolean;
    readonly leader: boolean;
    readonly version: string | null;
    readonly dbSizeBytes: number;
    readonly raftIndex: number;
  }[];
}

interface ManifestJson {
  readonly revision: number;
  readonly node: string;
  readonly members: readonly unknown[];
  readonly confirmed: { readonly revision?: number; readonly unconfirmed?: string };
}
