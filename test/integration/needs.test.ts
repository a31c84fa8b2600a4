/** Checks on three real members that an operation with a missing prerequisite is refused before it changes anything. */
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, rmSync, statfsSync, statSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import { withFlags, type EtcdProcessSpec } from '../../agent/setups/process.ts';
import { runStep } from '../../core/api/coordination/coordinate.ts';
import { formatSize } from '../../core/base/files/format-size.ts';
import type { Plan } from '../../core/cluster/operation/plan.ts';
import { connectByAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { createPhase } from '../../plugin/operation/plan-parts.ts';
import { agentConnectionsOf, closeOperationOnAgents, openOperationOnAgents } from '../../plugin/operation/session.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { expectCode } from '../support/local/expect-code.ts';
import { listenLocally } from '../support/local/listen-locally.ts';
import { startLocalCluster, type LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testAll, testEach } from '../support/local/tier.ts';
import { useUnreachableAddress } from '../support/local/unreachable-address.ts';

const mib = 1024 ** 2;
const confirmed = ['--yes', '--cluster-name', 'local'];
const foreignAddress = useUnreachableAddress(77);

const work = temporaryFolder();
/** n2's data directory, which is a separate file system. */
let small = '';
let cluster: LocalCluster;
let members = '';

beforeAll(async () => {
  small = join(work, 'c/n2/data');
  mkdirSync(small, { recursive: true });
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=500m,nr_inodes=1000,mode=700', 'tmpfs', small]);
  const etcdDirectory = await directoryOfEtcd();
  cluster = await startLocalCluster({ directory: join(work, 'c'), etcdDirectory, tls: true });
  for (let at = 0; at < 8; at += 1) etcdctl(['put', `/registry/k${at}`], 'x'.repeat(mib));
  members = etcdctl(['member', 'list']);
  expectCode(await plugin('snapshot', 'save', 'saved.db'), 0);
}, 120_000);

afterAll(async () => {
  await cluster.stop();
  execFileSync('umount', ['--lazy', small]);
});

const etcdctl = (words: readonly string[], input = '', name = 'n1') => cluster.etcdctl(name, words, input);
const plugin = (...argv: string[]) => runPlugin(argv, { environment: cluster.environment, cwd: work });

async function expectRefused(argv: readonly string[], message: RegExp): Promise<void> {
  const ran = await plugin(...argv);
  expectCode(ran, 5);
  expect(ran.stderr).toMatch(message);
}

/** Changes the flags for the member's next start, without affecting the running process. */
function reconfigured(name: string, flags: Readonly<Record<string, string>>): Disposable {
  const file = join(cluster.member(name).directory, 'etcd.json');
  const before = readFileSync(file, 'utf8');
  const description = JSON.parse(before) as EtcdProcessSpec;
  const command = withFlags(description.command, new Map(Object.entries(flags)));
  writeFileSync(file, JSON.stringify({ ...description, command }));
  return { [Symbol.dispose]: () => writeFileSync(file, before) };
}

function filledUp(leaveBytes: number): Disposable {
  const { bavail, bsize } = statfsSync(small);
  execFileSync('fallocate', ['-l', String(bavail * bsize - leaveBytes), join(small, 'filler')]);
  return { [Symbol.dispose]: () => rmSync(join(small, 'filler')) };
}

function peerPortOf(name: string): string {
  return new RegExp(`${name}, http://127.0.0.1:(\\d+)`).exec(members)?.[1] ?? '';
}

describe('defrag', () => {
  test('is refused with both sizes when the copy does not fit, also in a dry run', async () => {
    using _ = filledUp(4 * mib);
    const message = /not enough space for the defragmentation[^]*n2[^]*it needs [\d.]+ MiB, but only 4.0 MiB is free/;
    await expectRefused(['defrag', 'n2', '--dry-run'], message);
    await expectRefused(['defrag', 'n1', 'n2', ...confirmed], message);
    expect((await plugin('operation', 'list')).stdout).not.toContain('defragment');
  });

  testEach(['n2', 'n1'], ['n1'])(
    'of a member with a full disk is refused by the agent on %s even without an earlier check, as in a scheduled run',
    async (node) => {
      using _ = filledUp(4 * mib);
      const signal = AbortSignal.timeout(30_000);
      const connection = await connectByAccessFile(cluster.accessFile, signal);
      const endpoints = [{ name: 'n2', url: cluster.member('n2').clientUrl }];
      const phase = createPhase('defragment', 'n2', [{ node, does: { kind: 'defragment', endpoints } }]);
      const plan: Plan = {
        format: 1,
        id: `d-from${node}`,
        kind: 'defrag',
        title: 'unchecked',
        cluster: { name: 'local' },
        createdAt: new Date().toISOString(),
        by: 'tester',
        nodes: ['n1', 'n2', 'n3'],
        phases: [phase],
      };
      await openOperationOnAgents(connection, plan, { nodes: plan.nodes, by: plan.by, signal });
      const running = Promise.all(
        phase.steps.map((step) =>
          runStep({
            agents: agentConnectionsOf(connection),
            plan,
            step,
            direction: 'do',
            onProgress: () => undefined,
            interruptSignal: signal,
          }),
        ),
      ).finally(() => closeOperationOnAgents(connection, plan, plan.nodes, 'abandoned', plan.by));
      await expect(running).rejects.toMatchObject({ reason: 'no-room', node: 'n2' });
      etcdctl(['get', 'still-serves'], '', 'n2');
    },
  );

  test('reports a leftover temporary copy (as does doctor), and succeeds once it is deleted', async () => {
    using _ = filledUp(14 * mib);
    const leftover = join(small, 'member/snap/db.tmp.123');
    writeFileSync(leftover, Buffer.alloc(10 * mib));
    await expectRefused(['defrag', 'n2', '--dry-run'], new RegExp(`on n2: rm ${leftover}`));
    expect((await plugin('doctor')).stdout).toContain(`on n2: rm ${leftover}`);
    rmSync(leftover);
    // Defragmentation writes a new file.
    const { ino } = statSync(join(small, 'member/snap/db'));
    expectCode(await plugin('defrag', 'n2', ...confirmed), 0);
    expect(statSync(join(small, 'member/snap/db')).ino).not.toBe(ino);
  });

  testAll('is refused when the disk has no inodes left', async () => {
    const folder = join(small, 'many');
    mkdirSync(folder);
    for (let left = statfsSync(small).ffree; left > 0; left -= 1) writeFileSync(join(folder, String(left)), '');
    await expectRefused(['defrag', 'n2', '--dry-run'], /out of inodes/).finally(() =>
      rmSync(folder, { recursive: true }),
    );
  });

  testAll('mentions compact when there is nothing to do', async () => {
    expect((await plugin('defrag')).stdout).toMatch(/^Nothing to do[^]*kubectl etcd compact --revision latest/);
  });
});

test('compact is refused on a disk that is full', async () => {
  using _ = filledUp(mib / 2);
  await expectRefused(['compact', '--revision', 'latest', ...confirmed], /not enough space for the compaction[^]*n2/);
  expect(etcdctl(['get', '/registry/k0', '--keys-only', '--rev=2'])).toContain('/registry/k0');
});

describe.each([
  ['member rejoin', ['member', 'rejoin', 'n3']],
  ['restore', ['restore', 'saved.db']],
])('%s', (name, command) => {
  // Without --all, rejoin runs only the first case.
  const testForRestore = name === 'restore' ? test : testAll;

  test('is refused if the node has lost the address that etcd listens on', async () => {
    using _ = reconfigured('n3', { 'listen-peer-urls': `http://${foreignAddress}:${peerPortOf('n3')}` });
    await expectRefused([...command, ...confirmed], /listens on 203.0.113.77, which is not an address[^]*n3/);
    expect(etcdctl(['member', 'list'], '', 'n3')).toBe(members);
  });

  testForRestore("is refused if another process holds one of etcd's ports", async () => {
    await using server = createServer();
    const port = await listenLocally(server);
    using _ = reconfigured('n3', { 'listen-metrics-urls': `http://localhost:${port}` });
    await expectRefused([...command, '--dry-run'], new RegExp(`listens on port ${port}[^]*process ${process.pid} `));
  });

  testForRestore("is refused if the database is larger than the member's quota", async () => {
    using _ = reconfigured('n3', { 'quota-backend-bytes': String(4 * mib) });
    await expectRefused([...command, '--dry-run'], /larger than this member's quota[^]*the quota is 4.0 MiB/);
  });

  testForRestore('is refused if the old data would have to move to a read-only mount', async () => {
    const beside = join(cluster.member('n3').directory, 'data-kubectl-etcd');
    mkdirSync(beside, { recursive: true });
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'ro', 'tmpfs', beside]);
    await expectRefused([...command, '--dry-run'], /cannot write to .*data-kubectl-etcd[^]*read-only/).finally(() =>
      execFileSync('umount', [beside]),
    );
  });

  testForRestore('accepts a wildcard listener on a port that the old etcd holds', async () => {
    using _ = reconfigured('n3', { 'listen-peer-urls': `http://0.0.0.0:${peerPortOf('n3')}` });
    expectCode(await plugin(...command, '--dry-run'), 0);
  });

  // A restore is the last resort, and NAT may forward the address.
  testForRestore(`${name === 'restore' ? 'warns about' : 'refuses'} a new peer URL that does not answer`, async () => {
    const port = peerPortOf('n3');
    using _ = reconfigured('n3', {
      'listen-peer-urls': `http://0.0.0.0:${port}`,
      'initial-advertise-peer-urls': `http://${foreignAddress}:${port}`,
    });
    const [code, said] = name === 'restore' ? [0, 'warning: n3: etcd advertises '] : [5, 'would advertise http://'];
    expect(expectCode(await plugin(...command, '--dry-run'), code).stderr).toContain(said + foreignAddress);
  });
});

test('restore adds up its space requirements when they fall on the same file system', async () => {
  using _ = filledUp(200 * mib);
  // The snapshot's size depends on how etcd batched the writes. The log and the database's growth need 128 MiB each.
  const sum = formatSize(statSync(join(work, 'saved.db')).size + 256 * mib);
  const message = new RegExp(`not enough space for the restore[^]*n2[^]*needs ${sum}`);
  await expectRefused(['restore', 'saved.db', '--dry-run'], message);
});

// Runs last, because it destroys quorum.
describe('recover', () => {
  beforeAll(async () => {
    await cluster.killEtcd('n2');
    await cluster.killEtcd('n3');
  });
  const lostAddress = (name: string) =>
    reconfigured(name, { 'listen-peer-urls': `http://${foreignAddress}:${peerPortOf(name)}` });

  testEach(['force-new-cluster', 'restore'], ['force-new-cluster'])(
    'with --method %s, refuses a survivor that could not start',
    async (method) => {
      using _ = lostAddress('n1');
      await expectRefused(
        ['recover', '--node', 'n1', '--method', method, '--dry-run'],
        /listens on 203.0.113.77[^]*n1/,
      );
      expect(existsSync(join(cluster.member('n1').directory, 'data-kubectl-etcd'))).toBe(false);
    },
  );

  testAll('leaves out a node other than the survivor if its etcd could not start', async () => {
    using _ = lostAddress('n3');
    const ran = await plugin('recover', '--node', 'n1', '--dry-run');
    expectCode(ran, 0);
    expect(ran.stdout).toMatch(/then bring back n2\n[^]*n3.*listens on 203.0.113.77/);
  });

  // Must run last, because it leaves a one-member cluster with a different quota.
  test('refuses a database that is just below its quota, and succeeds with the advised quota', async () => {
    const [{ Status: status }] = JSON.parse(etcdctl(['endpoint', 'status', '-w', 'json'])) as [
      { Status: { dbSize: number } },
    ];
    for (const name of ['n2', 'n3']) await cluster.powerOff(name);
    const recover = ['recover', '--dead', 'n2,n3', ...confirmed];
    reconfigured('n1', { 'quota-backend-bytes': String(status.dbSize + 64 * 1024) });
    const refusal = await plugin(...recover);
    expectCode(refusal, 5);
    expect(refusal.stderr).toContain("about to exceed this member's quota");

    const [, advisedQuota = ''] = /set quota-backend-bytes to (\d+)/.exec(refusal.stderr) ?? [];
    reconfigured('n1', { 'quota-backend-bytes': advisedQuota });
    await plugin(...recover);
    expect(etcdctl(['put', '/after', 'x'])).toBe('OK\n');
  }, 120_000);
});
