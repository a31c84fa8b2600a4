/**
 * Tests members that restart with data missing, and harmless cases that look similar. Uses three real etcds with
 * cluster state `existing`, like joined kubeadm nodes. A new MemberPositionTracker on the same state directory simulates an
 * agent restart.
 */
import { afterAll, beforeAll, beforeEach, describe, expect, jest, test } from '@jest/globals';
import { execFileSync } from 'node:child_process';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { resetDataGuard } from '../../../agent/data-guard/block-start.ts';
import { readLastKnownMember } from '../../../agent/data-guard/known-member.ts';
import { RaftLogPositionTracker } from '../../../agent/data-guard/log-position-tracker.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import type { EtcdSetup } from '../../../core/base/protocol/messages.ts';
import { freePort } from '../../support/local/free-ports.ts';
import { realEtcd, startEtcd } from '../etcd-tools/real-etcd.ts';
import { names, ThreeEtcds } from '../operation/steps/three-etcds.ts';

jest.setTimeout(60_000);

let cluster: ThreeEtcds;
/** Overrides for what n1's agent detects. */
let found: Partial<EtcdSetup> = {};
let state: 'running' | 'exited' = 'running';
let count = 0;

beforeAll(async () => void (cluster = await ThreeEtcds.start('3.5')), 60_000);
afterAll(async () => cluster[Symbol.asyncDispose]());
beforeEach(() => {
  [found, state, count] = [{}, 'running', count + 1];
  mkdirSync(stateDirectory());
});

const stateDirectory = () => join(cluster.work, `state-${count}`);
const root = new HostFilesystem('/');
const dataDir = () => found.dataDir ?? cluster.place('n1').dataDir;
const member = () => join(dataDir(), 'member');

function startAgent(clientUrl = cluster.place('n1').clientUrl): RaftLogPositionTracker {
  const { peerUrl } = cluster.place('n1');
  return new RaftLogPositionTracker({
    node: 'n1',
    root,
    stateDirectory: stateDirectory(),
    log: () => undefined,
    etcd: {
      find: () =>
        Promise.resolve({
          tls: undefined,
          etcd: {
            host: 'process',
            source: 'etcd.json',
            name: 'n1',
            dataDir: dataDir(),
            clientUrl,
            quotaBytes: 1,
            advertisedClientUrls: [clientUrl],
            peerUrls: [peerUrl],
            initial: { state: 'existing', forcesNewCluster: false },
            ...found,
          },
        }),
      process: () => Promise.resolve({ state }),
      endpoint: () => Promise.resolve({ url: clientUrl, credentials: {} }),
    },
  });
}

/** Writes and checks several times, because each check saves the log position that the previous check saw. */
async function remember(memory = startAgent()): Promise<RaftLogPositionTracker> {
  for (const key of ['a', 'b', 'c']) {
    expect(await cluster.put('n1', key)).toBe(true);
    await memory.inspect();
  }
  return memory;
}

async function stop(): Promise<void> {
  await cluster.kill('n1');
  state = 'exited';
}

const initialCluster = () => names.map((name) => `${name}=${cluster.place(name).peerUrl}`).join(',');
/**
 * Starts n1. An empty member exits immediately as long as the leader remembers its old log position.
 * @returns whether n1 serves.
 */
async function start(): Promise<boolean> {
  cluster.launch('n1', [`--initial-cluster=${initialCluster()}`, '--initial-cluster-state=existing']);
  const serves = await cluster.untilHealthy('n1').then(
    () => true,
    () => false,
  );
  state = serves ? 'running' : 'exited';
  return serves;
}

async function startWiped(): Promise<void> {
  while (!(await start())) {
    const leader = cluster.leader();
    await cluster.kill(leader);
    cluster.launch(leader);
    await cluster.untilHealthy(leader);
  }
}

/** Stops n1 and removes its data until the end of the block, then restarts it with that data. */
async function emptied(): Promise<AsyncDisposable> {
  const { dataDir: path } = cluster.place('n1');
  await stop();
  renameSync(path, `${path}.aside`);
  return {
    async [Symbol.asyncDispose]() {
      await stop();
      rmSync(path, { recursive: true, force: true });
      renameSync(`${path}.aside`, path);
      expect(await start()).toBe(true);
    },
  };
}

async function looked(memory = startAgent()): Promise<RaftLogPositionTracker> {
  for (let looks = 0; looks < 2; looks += 1) await memory.inspect();
  return memory;
}

test("reads etcd's configuration again only once its log stops growing", async () => {
  const memory = await remember();
  const elsewhere = join(cluster.work, 'elsewhere');
  symlinkSync(dataDir(), elsewhere);
  found = { dataDir: elsewhere };
  const remembered = async () => (await readLastKnownMember(stateDirectory()))?.dataDir;
  // n1 may not have logged a write that the other two have acknowledged, and the last record is never counted.
  for (const key of ['a', 'b', 'c']) await cluster.put('n1', key);
  await memory.inspect();
  expect(await remembered()).toBe(cluster.place('n1').dataDir);
  await looked(memory);
  expect(await remembered()).toBe(elsewhere);
});

test('reports no loss once an only member is back on its original data', async () => {
  const { folder } = await realEtcd('3.5');
  const peerUrl = `http://127.0.0.1:${await freePort()}`;
  const runOn = async (name: string) => {
    const dataDirectory = join(cluster.work, name);
    found = { dataDir: dataDirectory };
    await using etcd = await startEtcd({ argv: [join(folder, 'etcd')], folder, dataDirectory, name: 'n1', peerUrl });
    const memory = startAgent(etcd.clientUrl);
    for (const key of ['a', 'b', 'c', 'd']) {
      etcd.ctl('put', key, name);
      await memory.inspect();
    }
    return memory.setBack;
  };
  expect(await runOn('original')).toBeUndefined();
  expect(await runOn('empty')).toBeDefined();
  expect(await runOn('original')).toBeUndefined();
});

describe('a member that lost its disk', () => {
  test('is kept from starting by the first check after its growing log has gone', async () => {
    const memory = await remember();
    await using _ = await emptied();
    await memory.inspect();
    expect(memory.keptStopped()).toMatchObject({ reason: 'data-gone' });
  });

  test('is reported after it rejoins, with its former raft log position and a note that no entry was lost', async () => {
    await remember();
    await stop();
    rmSync(member(), { recursive: true });
    await startWiped();
    const memory = await remember();
    expect(memory.keptStopped()).toBeUndefined();
    expect(memory.setBack).toMatchObject({ had: { revision: expect.any(Number) as unknown }, missing: 'nothing' });
    expect(memory.setBack?.had.index).toBeGreaterThan(4);
    // The report survives an agent restart, and a rejoin clears it.
    const next = await remember();
    expect(next.setBack).toEqual(memory.setBack);
    await resetDataGuard(dataDir(), { root, stateDirectory: stateDirectory() });
    expect((await remember(next)).setBack).toBeUndefined();
  });

  test('is reported when it restarts from an older copy of its data', async () => {
    await remember();
    await stop();
    const copy = join(cluster.work, 'copy');
    execFileSync('cp', ['-a', member(), copy]);
    expect(await start()).toBe(true);
    await remember();
    await stop();
    rmSync(member(), { recursive: true });
    renameSync(copy, member());
    await startWiped();
    expect((await remember()).setBack).toMatchObject({ missing: 'nothing' });
  });

  test('is kept from starting if the agent notices first, until an operation releases it', async () => {
    await remember();
    await using _ = await emptied();
    const memory = await looked();
    expect(memory.keptStopped()).toMatchObject({ reason: 'data-gone', exit: 5, next: 'kubectl etcd member rejoin n1' });
    expect(readFileSync(member(), 'utf8')).toContain('kubectl etcd member rejoin n1');
    expect(await start()).toBe(false);
    // The block also survives reinstalling the agent.
    rmSync(join(stateDirectory(), 'member.json'));
    const next = await looked();
    expect(next.keptStopped()).toBeDefined();
    await resetDataGuard(dataDir(), { root, stateDirectory: stateDirectory() });
    await looked(next);
    expect(next.keptStopped()).toBeUndefined();
    expect(existsSync(member())).toBe(false);
  });

  test('is kept from restarting after the leader rejected it', async () => {
    await remember();
    await using _ = await emptied();
    mkdirSync(join(member(), 'snap'), { recursive: true });
    expect((await looked()).keptStopped()).toMatchObject({ reason: 'data-gone' });
    expect(await start()).toBe(false);
  });

  test.each([
    ['a small database without a log', 'truncate -s 512K snap/db; rm -r wal'],
    ['a truncated database without a log', 'truncate -s 12K snap/db; rm -r wal'],
    ['a log with a zeroed start', 'rm snap/db; dd if=/dev/zero of="$(ls wal/*.wal)" bs=512 count=1 conv=notrunc'],
  ])('keeps %s', async (_what, damage) => {
    await remember();
    await using _ = await emptied();
    execFileSync('cp', ['-a', `${dataDir()}.aside`, dataDir()]);
    execFileSync('sh', ['-ec', `rm -f snap/*.snap*; ${damage}`], { cwd: member(), stdio: 'pipe' });
    const files = readdirSync(dataDir(), { recursive: true });
    await looked();
    await resetDataGuard(dataDir(), { root, stateDirectory: stateDirectory() });
    expect(readdirSync(dataDir(), { recursive: true })).toEqual(files);
  });
});

describe('the data guard raises no alarm and lets etcd start', () => {
  const isWell = (memory: RaftLogPositionTracker) => {
    expect([memory.setBack, memory.keptStopped()]).toEqual([undefined, undefined]);
  };

  test('when the member is killed and restarted, or moved with its data', async () => {
    await remember();
    await stop();
    expect(await start()).toBe(true);
    isWell(await remember());
    await stop();
    const moved = join(cluster.work, 'moved');
    execFileSync('cp', ['-a', dataDir(), moved]);
    found = { dataDir: moved };
    isWell(await looked());
    found = {};
    expect(await start()).toBe(true);
  });

  test.each<[what: string, finds: () => Partial<EtcdSetup>, runs: typeof state]>([
    ['etcd is configured with another data directory', () => ({ dataDir: join(cluster.work, 'new') }), 'exited'],
    ['a distribution manages etcd', () => ({ managedBy: 'rke2' }), 'exited'],
    ['etcd is still running after its directory was removed', () => ({}), 'running'],
  ])('when %s', async (_what, finds, runs) => {
    await remember();
    await using _ = await emptied();
    [found, state] = [finds(), runs];
    isWell(await looked());
    expect(existsSync(member())).toBe(false);
    found = {};
  });

  test("when the agent's saved record of the member is invalid", async () => {
    await remember();
    const file = join(stateDirectory(), 'member.json');
    expect(statSync(file).mode & 0o777).toBe(0o600);
    writeFileSync(file, '{"memberId":');
    await using _ = await emptied();
    isWell(await looked());
    expect(existsSync(member())).toBe(false);
  });

  test('when an administrator removes the file that blocks etcd from starting', async () => {
    await remember();
    await using _ = await emptied();
    const memory = await looked();
    expect(memory.keptStopped()).toBeDefined();
    rmSync(member());
    mkdirSync(member());
    isWell(await looked(memory));
    expect(statSync(member()).isDirectory()).toBe(true);
  });

  test('when an administrator restored a snapshot with the same IDs', async () => {
    await remember();
    const snapshot = join(cluster.work, 'snapshot.db');
    cluster.ctl('n1', 'snapshot', 'save', snapshot);
    await using _ = await emptied();
    const words = ['snapshot', 'restore', snapshot, '--name=n1', `--initial-cluster=${initialCluster()}`];
    const own = [`--initial-advertise-peer-urls=${cluster.place('n1').peerUrl}`, `--data-dir=${dataDir()}`];
    execFileSync(join(cluster.folder, 'etcdutl'), [...words, ...own], { stdio: 'ignore' });
    isWell(await looked());
  });

  test('once a missing file system is mounted again', async () => {
    const { dataDir: path } = cluster.place('n1');
    // Simulate a mount: the same path on another file system.
    const mounted = mkdtempSync('/dev/shm/member-');
    try {
      await stop();
      execFileSync('cp', ['-a', member(), mounted]);
      await using _ = await emptied();
      symlinkSync(mounted, path);
      expect(await start()).toBe(true);
      await remember();
      await stop();
      rmSync(path);
      mkdirSync(path);
      const memory = await looked();
      expect(memory.keptStopped()).toMatchObject({ why: expect.stringContaining('/dev/shm') as unknown });
      rmSync(path, { recursive: true });
      symlinkSync(mounted, path);
      isWell(await looked(memory));
      expect(await start()).toBe(true);
      isWell(await remember(memory));
      await stop();
      execFileSync('cp', ['-a', join(mounted, 'member'), `${path}.later`]);
      rmSync(`${path}.aside/member`, { recursive: true });
      renameSync(`${path}.later`, `${path}.aside/member`);
      rmSync(path);
    } finally {
      rmSync(mounted, { recursive: true });
    }
  });

  test('once the other members confirm that the member was removed', async () => {
    await remember();
    await stop();
    rmSync(member(), { recursive: true });
    const memory = await looked();
    expect(memory.keptStopped()).toBeDefined();
    await cluster.untilHealthy('n2');
    const { members } = cluster.members('n2');
    cluster.ctl('n2', 'member', 'remove', members.find(({ name }) => name === 'n1')?.id ?? '');
    isWell(await looked(memory));
    expect(existsSync(member())).toBe(false);
  });
});
