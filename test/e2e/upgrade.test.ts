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
import { clusterName } from './stage.ts';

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

async function installRelease(folder: string): Promise<void> {
  await releasedPlugin('install', '--name', clusterName, ...consent);
  const { accessKeyId, secretAccessKey } = swift.credentials;
  const credentials = `[default]\naws_access_key_id = ${accessKeyId}\naws_secret_access_key = ${secretAccessKey}\n`;
  const server = ['--endpoint', swift.endpoint, '--region', swift.region, '--encrypt-to', oldKey.recipient];
  const secret = ['--credentials-file', file('credentials', credentials)];
  await releasedPlugin('store', 'add', 'main', `s3://etcd-backups/${folder}`, ...server, ...secret);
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
  const installation = await readInstallation();
  await expectAgents('older', 'older', 'older');
  const startMs = Date.now();

  await upgradeAgents();

  const endMs = Date.now();
  const backups = await untilBackup('full', endMs);
  const timesMs = backups.map(({ time }) => Date.parse(time)).filter((ms) => ms > startMs);
  const gapsSeconds = timesMs.map((ms, index) => Math.round((ms - (timesMs[index - 1] ?? startMs)) / 1000));
  const tookSeconds = Math.round((endMs - startMs) / 1000);
  process.stderr.write(`    upgraded in ${tookSeconds} s; seconds between backups: ${gapsSeconds.join(' ')}\n`);
  await expectAgents('same', 'same', 'same');
  expect(backups.map(({ name }) => name)).toEqual(expect.arrayContaining(earlier.map(({ name }) => name)));
  expect(await readInstallation()).toMatchObject(installation);
  // Green means that the chains are whole, and that the new agents take the old ones' backups for their own.
  await eventually(async () => done(await stage.plugin(['schedule', 'status', ...identity()])), 30_000, pollMs);
  expect(Math.max(...gapsSeconds)).toBeLessThanOrEqual(maxGapSeconds);
}

testAll(
  'install upgrades the agents, and the old access file still works',
  async () => {
    await using cleanup = new AsyncDisposableStack();
    cleanup.defer(async () => void done(await stage.plugin(['uninstall', ...consent])));
    await installRelease('install');
    await releasedPlugin('access', 'save', 'anna.json', '--name', 'anna');
    await expectBackupsGoOn(async () => void done(await stage.install()));
    done(await stage.plugin(['schedule', 'remove', 'main', '--access', 'anna.json']));
  },
  caseMs,
);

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
    });
  },
  caseMs,
);

testAll(
  'without an API server, a refused restore prints an install --ssh that works, and mixed agents take backups',
  async () => {
    await installRelease('ssh');
    await using ssh = await sshToNodes(stage);
    const overSsh = async (logins: string) =>
      done(await stage.plugin(['install', '--ssh', logins], { environment: { PATH: ssh.PATH } }));
    const printedLogins = async (...argv: string[]) => {
      const { stderr } = expectCode(await stage.plugin([...argv, ...consent]), 5);
      expect(stderr).toContain('/var/lib/kubectl-etcd/program/current/kubectl-etcd');
      return /kubectl etcd install --ssh (\S+)/.exec(stderr)?.[1] ?? stderr;
    };

    await expectBackupsGoOn(async () => {
      await using outage = await withoutApiServers(stage);
      const logins = (await printedLogins('restore', 'latest', ...identity())).split(',');
      expect(logins).toHaveLength(3);
      await overSsh(logins[0] ?? '');
      await expectAgents('same', 'older', 'older');
      await untilBackup('full', Date.now());

      await overSsh(await printedLogins('put', '/refused', 'value'));
      await expectAgents('same', 'same', 'same');
      // The release's DaemonSet is still there, and must not bring its agents back.
      await outage.undo();
      await stage.lab.untilHealthy({ timeoutMs: 150_000 });
    });
  },
  caseMs,
);
