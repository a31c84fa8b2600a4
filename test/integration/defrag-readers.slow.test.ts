/** Defragments a member that the agent is reading, on a disk that has no room for a copy of the database. */
import { execFileSync, type ChildProcess } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readdirSync, statfsSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { readDeadlineMs } from '../../core/cluster/etcd/admission.ts';
import { runStep } from '../../core/api/coordination/coordinate.ts';
import { scheduleRequesterPrefix } from '../../core/cluster/operation/defrag.ts';
import { allSteps, type Plan } from '../../core/cluster/operation/plan.ts';
import { connectByAccessFile } from '../../plugin/connect/agent/access-file.ts';
import { createPhase } from '../../plugin/operation/plan-parts.ts';
import { agentConnectionsOf, openOperationOnAgents } from '../../plugin/operation/session.ts';
import { until } from '../lab/command.ts';
import { directoryOfEtcd } from '../lab/etcd-packages.ts';
import { base64, callEtcd } from '../support/local/call-etcd.ts';
import { done } from '../support/local/expect-code.ts';
import { startLocalCluster, type LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin, type Ran } from '../support/local/run-plugin.ts';
import { temporaryFolder } from '../support/local/temporary-folder.ts';
import { testAll } from '../support/local/tier.ts';

const quotaBytes = 64 * 1024 ** 2;
let disk: string;
let work: string;
let cluster: LocalCluster;
let savePlugin: ChildProcess | undefined;

beforeEach(async () => {
  [disk, work] = [temporaryFolder(), temporaryFolder()];
  execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=400m,mode=700', 'tmpfs', disk]);
  const etcdDirectory = await directoryOfEtcd();
  cluster = await startLocalCluster({ directory: disk, members: 1, etcdDirectory, quotaBytes, tls: true });
});

afterEach(async () => {
  savePlugin?.kill('SIGKILL');
  await cluster.stop();
  execFileSync('umount', ['--lazy', disk]);
});

const put = (value: Buffer) =>
  callEtcd<{ header: { revision: string } }>(cluster.member('n1'), 'kv/put', {
    key: base64('/key'),
    value: value.toString('base64'),
  });

/** Starts a save and suspends it half-way. @returns a function that lets it continue. */
async function stallSave(): Promise<() => Promise<Ran>> {
  const ran = runPlugin(['snapshot', 'save', 'saved.db'], {
    environment: cluster.environment,
    cwd: work,
    meanwhile: (plugin) => (savePlugin = plugin),
  });
  const hasBegun = () => readdirSync(work).some((name) => statSync(join(work, name)).size > 0) || 'no data yet';
  await until('the save', () => Promise.resolve(hasBegun()), { timeoutMs: 30_000, intervalMs: 5 });
  savePlugin?.kill('SIGSTOP');
  return () => {
    savePlugin?.kill('SIGCONT');
    return ran;
  };
}

test('defrag ends the read, and repairs a full database on a disk that holds only the compacted data', async () => {
  const overfill = async () => {
    for (;;) await put(randomBytes(1e6));
  };
  await expect(overfill()).rejects.toThrow('database space exceeded');
  const resume = await stallSave();
  const { bavail, bsize } = statfsSync(disk);
  execFileSync('fallocate', ['-l', String(bavail * bsize - quotaBytes * 0.75), join(disk, 'filler')]);

  done(await runPlugin(['defrag', '--yes', '--cluster-name', 'local'], { environment: cluster.environment }));
  await put(Buffer.from('accepted'));
  const { code, stderr } = await resume();
  expect(code).not.toBe(0);
  expect(stderr).toContain('a repair is waiting for the member');
});

testAll("a schedule's defragmentation waits for the read", async () => {
  for (let count = 0; count < 40; count += 1) await put(randomBytes(1e6));
  const { revision } = (await put(Buffer.alloc(1))).header;
  await callEtcd(cluster.member('n1'), 'kv/compaction', { revision, physical: true });
  const endpoints = [{ name: 'n1', url: cluster.member('n1').clientUrl }];
  const plan: Plan = {
    format: 1,
    id: 'd-routine',
    kind: 'defrag',
    title: 'defragment n1',
    cluster: { name: 'local' },
    createdAt: new Date().toISOString(),
    by: `${scheduleRequesterPrefix}main`,
    nodes: ['n1'],
    phases: [createPhase('defragment', 'n1', [{ node: 'n1', does: { kind: 'defragment', endpoints } }])],
  };
  const resume = await stallSave();

  const signal = AbortSignal.timeout(60_000);
  const connection = await connectByAccessFile(cluster.accessFile, signal);
  await openOperationOnAgents(connection, plan, { nodes: plan.nodes, by: plan.by, signal });
  const defragment = async () => {
    const common = { agents: agentConnectionsOf(connection), plan, interruptSignal: signal };
    for (const step of allSteps(plan)) await runStep({ ...common, step, direction: 'do', onProgress: () => undefined });
  };
  const finishSave = async () => {
    await sleep(readDeadlineMs(quotaBytes) + 4_000);
    done(await resume());
  };
  await Promise.all([defragment(), finishSave()]);
  expect(statSync(join(disk, 'n1/data/member/snap/db')).size).toBeLessThan(quotaBytes / 2);
});
