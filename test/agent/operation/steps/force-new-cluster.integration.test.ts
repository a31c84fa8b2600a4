/**
 * Kills three real etcd members, turns one into a cluster of its own from its files, and checks what it then serves.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { describe, expect, jest, test } from '@jest/globals';
import { readMemberFileState } from '../../../../agent/data-dir/member-files.ts';
import { findLockHolderPid } from '../../../../agent/host/fs/lock-holder.ts';
import { HostFilesystem } from '../../../../agent/host/fs/root.ts';
import { swapDataDirStep } from '../../../../agent/operation/steps/exchange.ts';
import { forceNewClusterStep } from '../../../../agent/operation/steps/force-new-cluster.ts';
import { operationDataPaths, type StepContext } from '../../../../agent/operation/steps/step.ts';
import type { StepOfKind } from '../../../../core/cluster/operation/steps.ts';
import { etcdVersions } from '../../../lab/where.ts';
import { describeEach, testAll, testEach } from '../../../support/local/tier.ts';
import { eventually } from '../../../support/local/until.ts';
import { names, ThreeEtcds, type Name } from './three-etcds.ts';

jest.setTimeout(120_000);

const root = new HostFilesystem('/');

function contextOf(cluster: ThreeEtcds): StepContext {
  const folder = join(cluster.work, 'operation');
  mkdirSync(folder, { recursive: true, mode: 0o700 });
  const parts: Partial<StepContext> = {
    node: 'n1',
    operation: 'v-2345',
    root,
    folder,
    stateDirectory: join(cluster.work, 'state'),
    progress: () => undefined,
    signal: new AbortController().signal,
    run: () => Promise.resolve(''),
  };
  return parts as StepContext;
}

function filesOf(cluster: ThreeEtcds, name: Name) {
  const { dataDir, walDir } = cluster.place(name);
  return { member: join(dataDir, 'member'), wal: walDir ?? join(dataDir, 'member/wal') };
}

async function stepFor(cluster: ThreeEtcds, name: Name): Promise<StepOfKind<'force-new-cluster'>> {
  const { dataDir, walDir, peerUrl, clientUrl } = cluster.place(name);
  const held = await readMemberFileState(filesOf(cluster, name));
  return {
    kind: 'force-new-cluster',
    places: {
      dataDir,
      besideData: `${dataDir}-kubectl-etcd/v-2345`,
      ...(walDir === undefined ? {} : { walDir, besideWal: `${walDir}-kubectl-etcd/v-2345` }),
    },
    etcdVersion: cluster.version,
    etcdFolder: cluster.folder,
    clusterId: held.wal.clusterId,
    member: { id: held.wal.memberId, name, peerUrls: [peerUrl] },
    clientUrls: [clientUrl],
    commitAtLeast: held.commitIndex,
    revisionAtLeast: held.summary.revision,
  };
}

async function powerOff(cluster: ThreeEtcds, signal: 'SIGKILL' | 'SIGTERM' = 'SIGKILL'): Promise<void> {
  for (const name of names) await cluster.kill(name, signal);
}

/** Moves the copy into place and starts etcd normally, without --force-new-cluster. */
async function serve(cluster: ThreeEtcds, step: StepOfKind<'force-new-cluster'>): Promise<void> {
  await swapDataDirStep.apply({ kind: 'exchange', places: step.places, hadMember: true }, contextOf(cluster));
  cluster.launch('n1');
  await cluster.untilHealthy('n1');
}

describeEach(etcdVersions, ['3.4', '3.5'])('forcing a new cluster from one member of etcd %s', (version) => {
  testEach(['SIGKILL', 'SIGTERM'], ['SIGKILL'])(
    'keeps every acknowledged write after %s, and accepts new writes',
    async (signal) => {
      await using cluster = await ThreeEtcds.start(version);
      const written: string[] = [];
      for (let key = 0; key < 100; key += 1) if (await cluster.put('n1', `/key/${key}`)) written.push(`/key/${key}`);
      const { clusterId, members } = cluster.members('n1');
      await powerOff(cluster, signal);
      const step = await stepFor(cluster, 'n1');
      expect(step).toMatchObject({ clusterId, member: { id: members.find(({ name }) => name === 'n1')?.id } });

      const done = await forceNewClusterStep.apply(step, contextOf(cluster));
      expect(done).toMatchObject({ commitIndex: step.commitAtLeast, removedMembers: [] });
      // The original member data is unchanged.
      expect((await stepFor(cluster, 'n1')).commitAtLeast).toBe(step.commitAtLeast);

      await serve(cluster, step);
      expect(cluster.members('n1')).toEqual({ clusterId, members: members.filter(({ name }) => name === 'n1') });
      for (let key = 0; key < 20; key += 1) {
        expect(await cluster.put('n1', `/later/${key}`)).toBe(true);
        written.push(`/later/${key}`);
      }
      expect(cluster.keys('n1').sort()).toEqual(written.sort());
      // The keys also survive a restart.
      await cluster.kill('n1');
      cluster.launch('n1');
      await cluster.untilHealthy('n1');
      expect(cluster.keys('n1')).toHaveLength(written.length);
    },
  );

  test('keeps uncommitted raft entries, and reports how many there were', async () => {
    await using cluster = await ThreeEtcds.start(version);
    for (let key = 0; key < 20; key += 1) await cluster.put('n1', `/key/${key}`);
    if (cluster.leader() !== 'n1') {
      const own = cluster.members('n1').members.find(({ name }) => name === 'n1')?.id ?? '';
      cluster.ctl(cluster.leader(), 'move-leader', own);
    }
    await sleep(200);
    await Promise.all([cluster.kill('n2'), cluster.kill('n3')]);
    const lost = await Promise.all(Array.from({ length: 5 }, (_, key) => cluster.put('n1', `/lost/${key}`, 300)));
    expect(lost).not.toContain(true);
    await powerOff(cluster);
    const step = await stepFor(cluster, 'n1');
    const { last } = (await readMemberFileState(filesOf(cluster, 'n1'))).wal;
    const done = await forceNewClusterStep.apply(step, contextOf(cluster));
    const above = last.index - step.commitAtLeast;
    expect(above).toBeGreaterThanOrEqual(5);
    expect(done).toMatchObject({
      entriesAboveCommit: above,
      warning: `n1 had ${above} entries in its log after ${step.commitAtLeast}, the last one known to be committed; they were kept, as their writes may have been acknowledged`,
    });
    await serve(cluster, step);
    expect(cluster.keys('n1').filter((key) => key.startsWith('/lost/'))).toHaveLength(5);
    expect(cluster.keys('n1')).toHaveLength(25);
  });

  testAll('works with a separate WAL directory', async () => {
    await using cluster = await ThreeEtcds.start(version, { walDir: true });
    for (let key = 0; key < 20; key += 1) await cluster.put('n1', `/key/${key}`);
    await powerOff(cluster);
    const step = await stepFor(cluster, 'n1');
    await forceNewClusterStep.apply(step, contextOf(cluster));
    await serve(cluster, step);
    expect(cluster.keys('n1')).toHaveLength(20);
    expect(cluster.members('n1').members).toHaveLength(1);
  });

  testAll('removes a leftover learner too, and leaves nothing behind on undo', async () => {
    await using cluster = await ThreeEtcds.start(version);
    await cluster.put('n1', '/key');
    await addLearner(cluster);
    await sleep(300);
    await powerOff(cluster);
    const step = await stepFor(cluster, 'n1');
    await forceNewClusterStep.apply(step, contextOf(cluster));
    await forceNewClusterStep.undo(step, contextOf(cluster));
    expect(existsSync(`${cluster.place('n1').dataDir}-kubectl-etcd`)).toBe(false);
    await forceNewClusterStep.apply(step, contextOf(cluster));
    await serve(cluster, step);
    expect(cluster.members('n1').members.map(({ name }) => name)).toEqual(['n1']);
  });
});

/** etcd rejects membership changes until the members have been connected for five seconds. */
async function addLearner(cluster: ThreeEtcds): Promise<void> {
  await eventually(
    () => cluster.ctl('n1', 'member', 'add', 'n4', '--learner', '--peer-urls=http://127.0.0.1:1'),
    20_000,
  );
}

describe('forcing a new cluster from one member', () => {
  test('refuses a running member, and a member that differs from the plan', async () => {
    await using cluster = await ThreeEtcds.start('3.5');
    await cluster.put('n1', '/key');
    await cluster.kill('n1');
    const step = await stepFor(cluster, 'n1');
    cluster.launch('n1');
    await cluster.untilHealthy('n1');
    await expect(forceNewClusterStep.apply(step, contextOf(cluster))).rejects.toMatchObject({ reason: 'data-in-use' });
    await powerOff(cluster);
    const changed = [{ clusterId: 'abc' }, { member: { ...step.member, id: 'abc' } }, { commitAtLeast: 1_000_000 }];
    for (const other of changed) {
      await expect(forceNewClusterStep.apply({ ...step, ...other }, contextOf(cluster))).rejects.toMatchObject({
        reason: 'member-changed',
      });
    }
    await expect(
      forceNewClusterStep.apply({ ...step, revisionAtLeast: 1_000_000 }, contextOf(cluster)),
    ).rejects.toMatchObject({ reason: 'not-alone' });
    expect(readdirSync(cluster.place('n1').dataDir)).toEqual(['member']);
  }, 60_000);

  test('kills an etcd that a crashed agent left running on the copied data, and copies the data again', async () => {
    await using cluster = await ThreeEtcds.start('3.5');
    await cluster.put('n1', '/key');
    await powerOff(cluster);
    const step = await stepFor(cluster, 'n1');
    await forceNewClusterStep.apply(step, contextOf(cluster));
    const { built } = operationDataPaths(step.places);
    const words = ['--force-new-cluster', `--data-dir=${built}`, '--listen-peer-urls=http://127.0.0.1:0'];
    const orphan = spawn(
      join(cluster.folder, 'etcd'),
      [...words, '--listen-client-urls=http://127.0.0.1:0', '--advertise-client-urls=http://127.0.0.1:1'],
      { stdio: 'ignore' },
    );
    const gone = once(orphan, 'exit');
    while ((await findLockHolderPid(join(built, 'member/snap/db'), root)) !== orphan.pid) await sleep(20);
    await forceNewClusterStep.apply(step, contextOf(cluster));
    expect(await gone).toEqual([null, 'SIGKILL']);
    await serve(cluster, step);
    expect(cluster.keys('n1')).toEqual(['/key']);
  }, 60_000);
});
