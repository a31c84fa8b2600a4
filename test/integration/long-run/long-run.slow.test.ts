/**
 * Two real agents take backups for hours, with the pauses skipped, and nothing in them may grow. Full backups go to
 * OpenSSH. Increments go to a directory, because 2,000 more logins would take too long.
 */
import { mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { requestText } from '../../../core/base/network/http.ts';
import { directoryOfEtcd } from '../../lab/etcd-packages.ts';
import { base64, callEtcd } from '../../support/local/call-etcd.ts';
import { expectCode } from '../../support/local/expect-code.ts';
import { startLocalCluster, type LocalCluster } from '../../support/local/local-cluster.ts';
import { runPlugin } from '../../support/local/run-plugin.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { startSftp, type SftpServer } from '../stores/sftp-server.ts';

const rounds = Array.from({ length: 10 }, (_, index) => index + 1);
const measuredRounds = [5, 10];
const tickMs = 10_000;
const restMs = 60_000;
const sampleCount = 15;

interface Usage {
  readonly signals: number;
  readonly heapBytes: number;
  readonly descriptors: number;
}

const work = temporaryFolder();
let server: SftpServer;
let cluster: LocalCluster;
let aheadMs = 0;
let storedRevision = 0;
const seen = { backups: new Set<string>(), increments: new Set<string>(), onNodes: new Set<string>() };
/** For each measured round, the usage of each agent. */
const usages: Usage[][] = [];
const sftpFolder = () => join(server.files, 'backups');
const nodeFolder = () => join(work, 'disk');
const clockOf = (name: string) => join(work, `${name}.sock`);

beforeAll(async () => {
  server = await startSftp();
  const etcdDirectory = await directoryOfEtcd();
  cluster = await startLocalCluster({ directory: join(work, 'c'), etcdDirectory, members: 2, tls: true });
  for (const { name } of cluster.members) {
    const NODE_OPTIONS = `--require ${join(import.meta.dirname, 'fast-clock.cjs')}`;
    await cluster.killAgent(name);
    await cluster.restartAgent(name, { NODE_OPTIONS, FAST_CLOCK_SOCKET: clockOf(name) });
  }
  for (const folder of [sftpFolder(), nodeFolder(), join(work, '.ssh')]) mkdirSync(folder);
  writeFileSync(join(work, '.ssh/known_hosts'), `[${server.address}]:${server.port} ${server.hostKey}\n`);
  writeFileSync(join(work, 'key'), server.privateKey, { mode: 0o600 });
  const plugin = async (...args: string[]) =>
    expectCode(await runPlugin(args, { environment: { ...cluster.environment, HOME: work }, cwd: work }), 0);
  await plugin('store', 'add', 'vault', server.url('backups'), '--credentials-file', 'key', '--no-encryption');
  await plugin('store', 'add', 'disk', `node://${nodeFolder()}`, '--no-encryption');
  const schedule = (...args: string[]) => plugin('schedule', 'set', ...args, '--keep-last', '3', '--jitter', '1s');
  await schedule('full', '--store', 'vault', '--cron', '* * * * *');
  await schedule('often', '--store', 'disk', '--cron', '*/2 * * * *', '--increments', '10s');
}, 240_000);
afterAll(async () => {
  await cluster.stop();
  await server.stop();
});

function askAgents(path: string): Promise<Usage[]> {
  return Promise.all(
    cluster.members.map(async ({ name }) => {
      const { text } = await requestText(`http://agent${path}`, { socketPath: clockOf(name), agent: false });
      return JSON.parse(text) as Usage;
    }),
  );
}

/**
 * Measures the agents at rest. For about a minute of real time, a heap holds remains of recent jobs, so without the pause
 * it would vary by over 1 MB with the machine's speed. Jobs still run now and then, so the lowest figures count.
 */
async function measureAtRest(): Promise<Usage[]> {
  await sleep(restMs);
  const samples: Usage[][] = [];
  while (samples.length < sampleCount) {
    await sleep(1_000);
    samples.push(await askAgents('/measure'));
  }
  return cluster.members.map((_, agent) => {
    const lowest = (what: keyof Usage) => Math.min(...samples.map((usage) => usage[agent]?.[what] ?? NaN));
    return { signals: lowest('signals'), heapBytes: lowest('heapBytes'), descriptors: lowest('descriptors') };
  });
}

const listManifests = (folder: string) => readdirSync(folder).filter((name) => /^[^.].*\.json$/.test(name));

function countNewFiles(): void {
  for (const name of listManifests(sftpFolder())) seen.backups.add(name);
  for (const name of listManifests(nodeFolder())) {
    if (seen.onNodes.has(name)) continue;
    seen.onNodes.add(name);
    if (name.includes('.inc')) seen.increments.add(name);
    const { revision } = JSON.parse(readFileSync(join(nodeFolder(), name), 'utf8')) as { revision: number };
    storedRevision = Math.max(storedRevision, revision);
  }
}

/** Writes a key, skips to the next increment, and waits until the store has the key. */
async function playTick(): Promise<void> {
  const put = { key: base64('/key'), value: base64(String(aheadMs)) };
  const { header } = await callEtcd<{ header: { revision: string } }>(cluster.member('n1'), 'kv/put', put);
  aheadMs += tickMs - ((Date.now() + aheadMs) % tickMs);
  await askAgents(`/ahead/${aheadMs}`);
  for (const endMs = Date.now() + tickMs; storedRevision < Number(header.revision) && Date.now() < endMs;) {
    await sleep(25);
    countNewFiles();
  }
}

// Rounds are separate cases because a file fails if one case is silent for too long.
test.each(rounds)(
  'round %d: takes 30 backups and 200 increments, and deletes the old ones',
  async (round) => {
    while (seen.backups.size < 30 * round || seen.increments.size < 200 * round) await playTick();
    if (measuredRounds.includes(round)) {
      usages.push(await measureAtRest());
      process.stdout.write(
        `${seen.backups.size} backups, ${seen.increments.size} increments: ${JSON.stringify(usages.at(-1))}\n`,
      );
    }
    expect(listManifests(sftpFolder()).length).toBeLessThan(10);
  },
  340_000,
);

test.each([
  ['descriptors', 3],
  ['signals', 30],
  ['heapBytes', 1024 * 1024],
] as const)('%s grow by less than %d in the last five rounds', (what, limit) => {
  for (const agent of cluster.members.keys()) {
    const [before = NaN, after = NaN] = usages.map((usage) => usage[agent]?.[what]);
    expect(after - before).toBeLessThan(limit);
  }
});
