/**
 * Goes back to any second. A writer logs each acknowledged write while agents and the leader are killed, and each moment
 * must then restore to the logged state. With its slow cases, the test writes for long enough to merge increments, and
 * tries 50 moments.
 */
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { afterAll, expect, jest, test } from '@jest/globals';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { findSupersededIncrementals } from '../../../core/backups/retention/merged.ts';
import { parseManifest, type NamedBackup } from '../../../core/data/snapshot/manifest.ts';
import { filesOfSnapshot } from '../../../core/data/snapshot/store-names.ts';
import type { ResolvedMoment } from '../../../plugin/stores/catalog/catalog.ts';
import { startEtcd } from '../../agent/etcd-tools/real-etcd.ts';
import { SeededRandom } from '../../bench/seeded-random.ts';
import { callEtcd, type Callable } from '../../support/local/call-etcd.ts';
import { done, expectCode } from '../../support/local/expect-code.ts';
import { freePort } from '../../support/local/free-ports.ts';
import type { LocalCluster } from '../../support/local/local-cluster.ts';
import { runPlugin } from '../../support/local/run-plugin.ts';
import { everything, testAll } from '../../support/local/tier.ts';
import { until } from '../../support/local/until.ts';
import { useLocalCluster } from '../../support/local/use-cluster.ts';
import { LoggedWriter, readState } from './logged-writer.ts';

jest.setTimeout(400_000);

let cluster: LocalCluster;
let work: string;
let etcdDirectory: string;
let writer: LoggedWriter;
/** When the writer ran, and the moments in between that are the hardest to get right. */
const period = { fromMs: 0, toMs: 0, hardMoments: [] as number[] };
const random = new SeededRandom('times');

const storeProgram = () => join('/etc/kubectl-etcd/stores', basename(work).toLowerCase());
const plugin = (...argv: string[]) =>
  runPlugin(argv, { environment: { ...cluster.environment, TZ: 'Asia/Kolkata' }, cwd: work });
const fromFolder = ['--store', './store', '--identity', 'key.txt'];
const latestAt = (timeMs: number) => `latest@${new Date(timeMs).toISOString()}`;

function storedBackups(): NamedBackup[] {
  return readdirSync(join(work, 'store')).flatMap((file) =>
    file.endsWith('.json')
      ? {
          name: file.slice(0, -'.json'.length),
          manifest: parseManifest(readFileSync(join(work, 'store', file), 'utf8'), file),
        }
      : [],
  );
}
const increments = () => storedBackups().filter(({ manifest }) => manifest.increment !== undefined);
const fullBackups = () => storedBackups().filter(({ manifest }) => manifest.increment === undefined);

async function setUpBackups(): Promise<void> {
  mkdirSync(join(work, 'store'));
  mkdirSync(join(storeProgram(), '..'), { recursive: true });
  // With the file `slow`, an increment takes longer than the next agent waits for its turn.
  const program = `#!/bin/sh
set -eu
cd ${work}/store
case $1 in
  list) find . -ignore_readdir_race -type f ! -name '.*' -printf '%s %T@ %f\\n' ;;
  put) cat >.$$; case $2 in *.json) [ ! -e ../slow ] || sleep 5 ;; esac; mv .$$ "$2" ;;
  get) cat "$2" ;;
  delete) rm -f "$2" ;;
esac
`;
  writeFileSync(storeProgram(), program, { mode: 0o755 });
  const identity = await generateIdentity();
  writeFileSync(join(work, 'key.txt'), `${identity}\n`, { mode: 0o600 });
  const store = ['offsite', `exec://${basename(storeProgram())}`, '--encrypt-to', await identityToRecipient(identity)];
  done(await plugin('store', 'add', ...store));
  done(await plugin('schedule', 'set', 'main', '--cron', '0 0 29 2 *', '--increments', '10s', '--keep-all'));
  done(await plugin('schedule', 'run', 'main'));
}

async function leaderName(): Promise<string> {
  for (const member of cluster.members) {
    const { leader, header } = await callEtcd<{ leader: string; header: { member_id: string } }>(
      member,
      'maintenance/status',
      {},
    );
    if (leader === header.member_id) return member.name;
  }
  throw new Error('etcd has no leader');
}

/** Kills processes for a few seconds, and starts them again. */
async function interrupt({ agents = [], leader }: { readonly agents?: readonly string[]; readonly leader?: string }) {
  await Promise.all([...agents.map((name) => cluster.killAgent(name)), leader && cluster.killEtcd(leader)]);
  period.hardMoments.push(Date.now() + 1_200);
  await sleep(4_000);
  if (leader !== undefined) await cluster.restartEtcd(leader);
  for (const name of agents) await cluster.restartAgent(name);
}

const takingNode = () => increments().at(-1)?.manifest.node ?? 'n1';

async function untilNextIncrement(): Promise<void> {
  const nowMs = Date.now();
  const hasIt = () => increments().some(({ manifest }) => Date.parse(manifest.increment?.marks?.to ?? '') > nowMs);
  await until(hasIt, { timeoutMs: 60_000, why: () => 'no increment was taken' });
}

async function liveThroughFaults(): Promise<void> {
  await untilNextIncrement();
  await interrupt({ agents: [takingNode()], leader: await leaderName() });
  done(await plugin('schedule', 'run', 'main'));
  const fullMs = Date.parse(fullBackups().at(-1)?.manifest.time ?? '');
  period.hardMoments.push(fullMs - 1_500, fullMs + 1_500);
  await sleep(2_000);
  for (const { name } of everything ? cluster.members : []) {
    // Long enough for another agent to take an increment.
    await cluster.killAgent(name);
    await untilNextIncrement();
    await cluster.restartAgent(name);
    await untilNextIncrement();
    await interrupt({ leader: await leaderName() });
    await untilNextIncrement();
    await interrupt({ agents: [takingNode()] });
    await writer.compact(Date.now() - 90_000);
  }
}

useLocalCluster({ tls: true }, async (ready) => {
  ({ cluster, work, etcdDirectory } = ready);
  writer = new LoggedWriter(cluster);
  const stop = new AbortController();
  const story = async () => {
    using _stopWriter = { [Symbol.dispose]: () => stop.abort() };
    await setUpBackups();
    period.fromMs = Date.now() + 1_000;
    await liveThroughFaults();
    period.toMs = Date.now();
  };
  await Promise.all([writer.run(stop.signal), story()]);
  writeFileSync(join(work, 'slow'), '');
  await untilNextIncrement();
  rmSync(join(work, 'slow'));
});
afterAll(() => rmSync(storeProgram(), { force: true }));

/**
 * Checks that etcd has exactly one of the logged states, with its leases.
 * @returns how far that state is from the moment, in ms. Zero if it was the current one.
 */
async function distanceFromLog(etcd: Callable, timeMs: number): Promise<number> {
  const { state, leases } = await readState(etcd);
  const index = writer.log.findIndex((write) => isDeepStrictEqual(write.state, state));
  expect(writer.log[index]?.state).toEqual(state);
  const leasesOfKeys = Object.values(state).flatMap((value) => value.split(' ').slice(1));
  // The writer's newest lease may not have its key yet.
  const nextLeases = Object.values(writer.log[index + 1]?.state ?? {}).flatMap((value) => value.split(' ').slice(1));
  expect(leases.filter((lease) => leasesOfKeys.includes(lease) || !nextLeases.includes(lease)).sort()).toEqual(
    leasesOfKeys.sort(),
  );
  return Math.max(
    0,
    (writer.log[index]?.sentMs ?? 0) - timeMs,
    timeMs - (writer.log[index + 1]?.acknowledgedMs ?? Infinity),
  );
}

/** Starts a real etcd on what the plugin makes of the snapshot. */
async function startRestored(snapshot: string) {
  const dataDirectory = join(work, 'restored');
  rmSync(dataDirectory, { recursive: true, force: true });
  const peerUrl = `http://127.0.0.1:${await freePort()}`;
  const member = ['--name', 'a', '--initial-cluster', `a=${peerUrl}`, '--initial-advertise-peer-urls', peerUrl];
  const { stderr } = done(
    await plugin('snapshot', 'restore', snapshot, ...fromFolder, '--data-dir', dataDirectory, ...member),
  );
  const flags = ['--heartbeat-interval=10', '--election-timeout=100'];
  const etcd = await startEtcd({
    argv: [join(etcdDirectory, 'etcd')],
    folder: etcdDirectory,
    dataDirectory,
    name: 'a',
    peerUrl,
    flags,
  });
  const [, olderSeconds = 0] = /is up to (\d+)s older/.exec(stderr) ?? [];
  return Object.assign(etcd, { directory: work, admittedMs: 1000 * Number(olderSeconds) });
}

testAll('the increments come from several agents, and some are merged', () => {
  expect(new Set(increments().map(({ manifest }) => manifest.node)).size).toBeGreaterThan(1);
  // The agents would delete these a quarter of an hour later.
  const replaced = findSupersededIncrementals(storedBackups(), { nowMs: Date.now() + 3_600_000, isInUse: () => false });
  expect(replaced.length).toBeGreaterThan(3);
  for (const file of replaced.flatMap(({ name }) => filesOfSnapshot(name))) {
    rmSync(join(work, 'store', file), { force: true });
  }
});

test('every moment restores to the logged state, give or take one second', async () => {
  const randomMoments = Array.from(
    { length: everything ? 50 : 2 },
    () => period.fromMs + random.below(period.toMs - period.fromMs),
  );
  const distances: Record<string, number> = {};
  for (const timeMs of [...period.hardMoments, ...randomMoments]) {
    await using etcd = await startRestored(latestAt(timeMs));
    // Beside other tests, the agents may get no CPU for a second. They must then admit that the state is older.
    distances[latestAt(timeMs)] = (await distanceFromLog(etcd, timeMs)) - (everything ? 0 : etcd.admittedMs);
  }
  const farthestMs = Math.max(...Object.values(distances));
  const counts = `${Object.keys(distances).length} moments in ${writer.log.length} writes`;
  if (everything) process.stderr.write(`    ${counts}: at most ${farthestMs} ms off\n`);
  expect(Object.entries(distances).filter(([, distanceMs]) => distanceMs > 1_000)).toEqual([]);
});

test('a revision gives exactly the state after that write, and the output names it for later commands', async () => {
  const write = writer.log.findLast(({ acknowledgedMs }) => acknowledgedMs < period.toMs - 3_000);
  const { stderr } = done(await plugin('snapshot', 'verify', `latest@r${write?.revision}`, ...fromFolder));
  const [, name = ''] = /^Using revision \d+, as of \S+\+05:30 by the clock of n\d \((\S+@r\d+)\)$/m.exec(stderr) ?? [];
  await using etcd = await startRestored(name);
  expect((await readState(etcd)).state).toEqual(write?.state);
});

// Not the first case, because a second increment for the slow tick would need a few more seconds to appear.
test('each tick has one increment, even if it takes longer than the next agent waits', () => {
  const ticks = increments().map(({ manifest }) => manifest.schedule?.tick);
  expect(ticks).toEqual([...new Set(ticks)]);
  const logs = cluster.members.map(({ directory }) => readFileSync(join(directory, 'agent.log'), 'utf8'));
  expect(logs.join('')).not.toContain('already has a file');
});

test('restore says under "Loses" how much older the closest state is', async () => {
  const { stdout, stderr } = done(
    await plugin(
      'restore',
      latestAt(Date.now() + 3_600_000),
      '--identity',
      'key.txt',
      '--allow-non-kubernetes',
      '--dry-run',
    ),
  );
  expect(stderr).toMatch(
    /^The closest state to \S+Z, which is in the future, is (59m|1h) older: revision \d+, as of /m,
  );
  expect(stdout).toMatch(/Loses: +(59m|1h) before \S+Z, because the closest state is from /);
  const tooEarly = expectCode(await plugin('restore', 'latest@r1', '--identity', 'key.txt', '--dry-run'), 5);
  expect(tooEarly.stderr).toContain('no snapshot from revision 1 or earlier');
});

test('a node cuts the chain itself, for a drill and for a restore to a local time of day', async () => {
  const timeMs = Math.floor(period.toMs / 1000) * 1000 - 3_000;
  const snapshot = `latest@${new Date(timeMs).toLocaleTimeString('en-GB', { timeZone: 'Asia/Kolkata' })}`;
  const drill = done(await plugin('drill', snapshot, '--identity', 'key.txt', '-o', 'json'));
  const restore = ['restore', snapshot, '--identity', 'key.txt', '--allow-non-kubernetes'];
  const { stdout } = done(await plugin(...restore, '--dry-run', '-o', 'json'));
  const { stderr } = done(await plugin(...restore, '--yes', '--cluster-name', 'local'));
  expect(stderr).toMatch(/fetching \S+ from \S+ on n\d/);
  expect(stderr).not.toContain('goes through this machine');
  const { moment } = JSON.parse(stdout) as { moment: ResolvedMoment };
  expect(Date.parse(moment.requested)).toBe(timeMs);
  expect(JSON.parse(drill.stdout)).toMatchObject({ snapshot: moment.snapshot, revision: moment.revision });
  const admittedMs = timeMs - Date.parse(moment.time ?? '');
  expect(await distanceFromLog(cluster.member('n2'), timeMs)).toBeLessThanOrEqual(1_000 + admittedMs);
});
