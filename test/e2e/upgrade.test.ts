/**
 * Upgrades the real agents of the last release in each documented way, while they take a full backup every minute and
 * an increment every ten seconds. Each case starts on nodes without agents.
 */
import { afterAll, beforeAll, expect } from '@jest/globals';
import { join } from 'node:path';
import { agentFiles, entrypoint, env, runtimeLayer } from '../lab/agent-image.ts';
import { helmProgram } from '../lab/fetch-helm.ts';
import { writeImageArchive } from '../lab/image-archive.ts';
import { lastRelease } from '../lab/last-release.ts';
import { loadAgentImage } from '../lab/load-image.ts';
import { done, expectCode } from '../support/local/expect-code.ts';
import { everything, testAll } from '../support/local/tier.ts';
import { eventually } from '../support/local/until.ts';
import {
  applySecret,
  authorities,
  closeChartStage,
  expectNoAgents,
  file,
  helm,
  oldKey,
  onEachNode,
  openChartStage,
  stage,
  swift,
  twoMinutesMs,
  upgrade,
  valuesFor,
} from './chart-stage.ts';
import { withoutApiServers } from './injuries.ts';
import { consent, restoreCaseMs as caseMs } from './restoring.ts';
import { sshToNodes } from './ssh-to-nodes.ts';
import { clusterName, installQuickly } from './stage.ts';

/** An agent's restart may cost an increment or two, but not a whole minute. */
const maxGapSeconds = 45;
const pollMs = 5_000;

let release: string;

if (everything) {
  beforeAll(async () => {
    await helmProgram();
    release = await lastRelease();
  }, 2 * caseMs);
  beforeAll(openChartStage, caseMs);
  afterAll(closeChartStage, caseMs);
}

const releasedPlugin = async (...argv: string[]) =>
  done(await stage.plugin(argv, { program: join(release, 'dist/kubectl-etcd') }));
const identity = () => ['--identity', file('key.txt', oldKey.identity)];

async function installRelease(): Promise<void> {
  await installQuickly(stage.lab, () => releasedPlugin('install', '--name', clusterName, ...consent));
  const { accessKeyId, secretAccessKey } = swift.credentials;
  const credentials = `[default]\naws_access_key_id = ${accessKeyId}\naws_secret_access_key = ${secretAccessKey}\n`;
  const server = ['--endpoint', swift.endpoint, '--region', swift.region, '--encrypt-to', oldKey.recipient];
  const secret = ['--credentials-file', file('credentials', credentials)];
  await releasedPlugin('store', 'add', 'main', 's3://etcd-backups/install', ...server, ...secret);
  const timing = ['--every', '1m', '--increments', '10s', '--jitter', '0s'];
  await releasedPlugin('schedule', 'set', 'main', ...timing, '--keep-last', '20');
}

interface Backup {
  readonly name: string;
  readonly state: string;
  readonly time: string;
  readonly increment: unknown;
}

/** Waits for a backup that began after `sinceMs`. @returns all complete backups, oldest first. */
async function untilBackup(kind: 'full' | 'increment', sinceMs: number): Promise<Backup[]> {
  let complete: Backup[] = [];
  await eventually(
    async () => {
      const { stdout } = done(await stage.plugin(['snapshot', 'list', 'main', '-o', 'json']));
      complete = (JSON.parse(stdout) as { snapshots: Backup[] }).snapshots.filter(({ state }) => state === 'complete');
      const later = complete.filter(({ time }) => Date.parse(time) > sinceMs);
      expect(later.map(({ increment }) => (increment === null ? 'full' : 'increment'))).toContain(kind);
    },
    twoMinutesMs,
    pollMs,
  );
  return complete.toSorted((a, b) => a.time.localeCompare(b.time));
}

async function expectAgents(...expected: ('older' | 'same')[]): Promise<void> {
  const { stdout } = await stage.plugin(['version', '-o', 'json']);
  expect((JSON.parse(stdout) as { nodes: { compared: string }[] }).nodes.map(({ compared }) => compared)).toEqual(
    expected,
  );
}

/** What no upgrade may lose or change. */
async function readInstallation() {
  const registers = await onEachNode('cat /var/lib/kubectl-etcd/access/register.json');
  return {
    authorities: [...(await authorities())],
    settings: registers.map((text) => {
      const { stores, schedules } = JSON.parse(text) as Record<'stores' | 'schedules', object[]>;
      return { stores, schedules };
    }),
  };
}

/** Runs `upgradeAgents` once the released agents are taking backups, and checks that nothing stopped or was lost. */
async function expectBackupsGoOn(upgradeAgents: () => Promise<void>): Promise<void> {
  const earlier = await untilBackup('increment', 0);
  // The agent that creates the CA takes backups some seconds before the others have enrolled.
  await eventually(async () => {
    for (const { schedules } of (await readInstallation()).settings) expect(schedules).toHaveLength(1);
  });
  const installation = await readInstallation();
  await expectAgents('older', 'older', 'older');
  const startMs = Date.now();

  await upgradeAgents();

  const backups = await untilBackup('increment', Date.now());
  const timesMs = backups.map(({ time }) => Date.parse(time)).filter((ms) => ms > startMs);
  const gapsSeconds = timesMs.map((ms, index) => Math.round((ms - (timesMs[index - 1] ?? startMs)) / 1000));
  process.stderr.write(`    seconds between backups: ${gapsSeconds.join(' ')}\n`);
  await expectAgents('same', 'same', 'same');
  expect(backups.map(({ name }) => name)).toEqual(expect.arrayContaining(earlier.map(({ name }) => name)));
  expect(await readInstallation()).toMatchObject(installation);
  // Green means that the chains are whole, and that the new agents take the old ones' backups for their own.
  await eventually(async () => done(await stage.plugin(['schedule', 'status', ...identity()])), 30_000, pollMs);
  expect(Math.max(...gapsSeconds)).toBeLessThanOrEqual(maxGapSeconds);
}

testAll(
  'helm upgrade replaces the agents one at a time',
  async () => {
    const image = join(stage.work, 'released-image.tar');
    const reference = 'ghcr.io/kubectl-etcd/kubectl-etcd-agent:released';
    const layers = [await runtimeLayer(), await agentFiles(release)];
    await writeImageArchive(image, { reference, entrypoint, env, layers });
    await loadAgentImage(image);
    await applySecret();
    const values = valuesFor('helm', oldKey, { every: '1m', increments: '10s', jitter: '0s', drill: undefined });
    const chart = join(release, 'manifests/chart');
    await using cleanup = new AsyncDisposableStack();
    cleanup.defer(async () => {
      done(await helm('uninstall', 'kubectl-etcd', '--wait'));
      await expectNoAgents();
    });
    done(await helm('install', 'kubectl-etcd', chart, '-f', values, '--set', 'image.tag=released', '--wait'));

    await expectBackupsGoOn(async () => {
      const refused = expectCode(await stage.plugin(['put', '/refused', 'value', ...consent]), 5);
      expect(refused.stderr).toContain('helm upgrade');
      await upgrade(values);
      await eventually(() => expectAgents('same', 'same', 'same'), twoMinutesMs, pollMs);
      await untilBackup('full', Date.now());
    });
  },
  caseMs,
);

testAll(
  'in an outage, the printed install --ssh upgrades the nodes that it reaches, and install later upgrades the last one',
  async () => {
    await installRelease();
    await using ssh = await sshToNodes(stage);
    await ssh.stop('cp3');

    await expectBackupsGoOn(async () => {
      await using outage = await withoutApiServers(stage);
      const { stderr } = expectCode(await stage.plugin(['restore', 'latest', ...identity(), ...consent]), 5);
      expect(stderr).toContain('/var/lib/kubectl-etcd/program/current/kubectl-etcd');
      const printed = /kubectl etcd (install --ssh \S+)/.exec(stderr)?.[1] ?? stderr;
      expectCode(await stage.plugin(printed.split(' '), { environment: { PATH: ssh.PATH } }), 3);
      const mixedSinceMs = Date.now();

      await outage.undo();
      await stage.lab.untilHealthy({ timeoutMs: 150_000 });
      await untilBackup('full', mixedSinceMs);
      // The release's DaemonSet is still there, and must not bring its agents back.
      await expectAgents('same', 'same', 'older');
      done(await stage.install());
    });
  },
  caseMs,
);
