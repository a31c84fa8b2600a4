import { describe, expect, test } from '@jest/globals';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parse } from 'yaml';
import { generateAgeIdentity } from '../../core/backups/seal/new-identity.ts';
import type { StoreReference } from '../../core/backups/store-messages.ts';
import { backupApi, scheduleApi } from '../../core/api/routes/backups.ts';
import type { BodyOf } from '../../core/api/routes/endpoint.ts';
import { storeApi } from '../../core/api/routes/stores.ts';
import { shrinkId } from '../../core/data/snapshot/answers.ts';
import { historyFile } from '../../core/data/snapshot/lineage.ts';
import { connectByAccessFile, type NetworkAccessFile } from '../../plugin/connect/agent/access-file.ts';
import type { ClusterConnection } from '../../plugin/connect/agent/connection.ts';
import { termsOf } from '../../plugin/deliver/enroll/issue-access.ts';
import { checkout } from '../lab/where.ts';
import { asking, lastOf } from '../support/local/ask-agents.ts';
import { done as succeeded, expectCode } from '../support/local/expect-code.ts';
import type { LocalCluster } from '../support/local/local-cluster.ts';
import { runPlugin } from '../support/local/run-plugin.ts';
import { testAll } from '../support/local/tier.ts';
import { snapshotFilesIn } from '../support/suites/snapshot-files.ts';
import { useLocalCluster } from '../support/local/use-cluster.ts';

/**
 * Tests what retention deletes after a backup and what it never deletes, with real etcd, real agents and a shared
 * directory.
 */
let work: string;
let cluster: LocalCluster;
let connection: ClusterConnection;
const { ask, events } = asking(() => connection);

useLocalCluster({ tls: true }, async (ready) => {
  ({ cluster, work } = ready);
  connection = await connectByAccessFile(cluster.accessFile, AbortSignal.timeout(30_000));
});

interface CronJob {
  spec: { jobTemplate: { spec: { template: { spec: { initContainers: { command: string[]; args: string[] }[] } } } } };
}

const etcdctl = (argv: readonly string[], input = '') => cluster.etcdctl('n1', argv, input);
const directory = (name: string) => {
  const path = join(work, name);
  mkdirSync(path, { recursive: true });
  return path;
};
const adHoc = (path: string): StoreReference => ({ definition: { url: `node://${path}` } });

describe('a backup that holds far less data than the previous one', () => {
  const path = () => directory('less');
  const take = async (node: string) => {
    const done = await lastOf(events(node, backupApi.take.request({ body: { store: adHoc(path()) } })));
    if (done?.event !== 'done') throw new Error(JSON.stringify(done));
    return done;
  };

  // Puts 40 keys in one transaction. The blank lines leave its conditions and its failure branch empty.
  const putForty = (under: string) =>
    etcdctl(['txn'], `\n${Array.from({ length: 40 }, (_, key) => `put ${under}${key} v`).join('\n')}\n\n\n`);

  test('is flagged, and the previous backup is kept until a later one is equally large', async () => {
    putForty('/registry/things/');
    putForty('/less/');
    const full = await take('n2');
    expect(full.manifest.keys).toBe(80);
    expect(full.manifest.holdsLess).toBeUndefined();
    etcdctl(['del', '/less/', '--prefix']);
    etcdctl(['del', '/registry/things/0']);
    const less = await take('n3');
    expect(less.manifest.holdsLess).toEqual({ than: full.name, why: '39 keys instead of 80', since: less.name });
    // The next backup is flagged too, although it is as large as its predecessor.
    const again = await take('n1');
    expect(again.manifest.holdsLess?.than).toBe(full.name);
    const { runs } = await ask('n1', backupApi.state.request());
    expect(runs[0]?.holdsLess).toEqual(again.manifest.holdsLess);
    const prune = async () => {
      const body: BodyOf<typeof storeApi.prune> = { store: adHoc(path()), rules: { last: 1 }, dryRun: true };
      return (await ask('n3', storeApi.prune.request({ body }))).removed.map(({ name }) => name);
    };
    expect(await prune()).toEqual([less.name]);
    putForty('/less/');
    expect((await take('n2')).manifest.holdsLess).toBeUndefined();
    expect(await prune()).toEqual([again.name, less.name, full.name]);
  }, 60_000);

  test('can be accepted without a deletion, and the answer covers no further loss', async () => {
    const plugin = (...argv: string[]) => runPlugin(argv, { environment: cluster.environment, cwd: work });
    const folder = directory('accepted');
    await ask(
      'n1',
      storeApi.set.request({ body: { store: { name: 'accepted', url: `node://${folder}`, encryptTo: [] } } }),
    );
    const schedule = { name: 'main', cron: '0 0 29 2 *', store: 'accepted', keep: { last: 1 } };
    await ask('n1', scheduleApi.set.request({ body: { schedule } }));
    const backUpWithout = async (prefix: string) => {
      etcdctl(['del', prefix, '--prefix']);
      const told = await Array.fromAsync(events('n1', scheduleApi.run.request({ body: { schedule: 'main' } })));
      const done = told.find((event) => event.event === 'done');
      if (done === undefined) throw new Error(JSON.stringify(told));
      return done;
    };
    for (const under of ['/flood/a', '/flood/b', '/flood/c']) putForty(under);
    const large = await backUpWithout('/nothing/');
    const { holdsLess = { than: '', why: '' } } = (await backUpWithout('/flood/')).manifest;
    await backUpWithout('/less/');
    const [id = ''] = /intended-\w+/.exec((await plugin('schedule', 'status')).stdout) ?? [];
    expect(id).not.toBe(shrinkId(holdsLess));
    expect(await plugin('schedule', 'run', 'main', '--accept', `ours-${'0'.repeat(20)}`)).toMatchObject({ code: 5 });
    expect(await plugin('schedule', 'run', 'main', '--accept', id)).toMatchObject({ code: 0 });
    expect(await plugin('schedule', 'status')).toMatchObject({ code: 0 });
    expect(snapshotFilesIn(folder)).toContain(large.name);
    const { stdout, stderr } = succeeded(await plugin('schedule', 'run', 'main', '-o', 'json'));
    expect(JSON.parse(stdout)).toMatchObject({ deleted: expect.arrayContaining([large.name]) });
    expect(stderr).toContain(`\n  ${large.name}`);
    expect(snapshotFilesIn(folder)).not.toContain(large.name);
    expect(readFileSync(join(cluster.member('n1').directory, 'agent.log'), 'utf8')).toContain(
      `schedule main: backup ${large.name} saved to accepted`,
    );
    await ask('n1', scheduleApi.remove.request({ body: { name: 'main' } }));
  }, 60_000);
});

test('`schedule set` asks for --store if there are several stores', async () => {
  const plugin = (...argv: string[]) => runPlugin(argv, { environment: cluster.environment, cwd: work });
  for (const name of ['left', 'right']) {
    succeeded(await plugin('store', 'add', name, `node://${directory(name)}`, '--no-encryption'));
  }
  const { stderr } = expectCode(await plugin('schedule', 'set', 'unplaced', '--every', '2h', '--keep-last', '2'), 2);
  expect(stderr).toMatch(/name a store with --store NAME$/m);
}, 60_000);

describe('`snapshot prune` of a directory', () => {
  const plugin = (...argv: string[]) => runPlugin(argv, { environment: cluster.environment, cwd: work });
  const keepOne = ['--keep-last=1', '--yes', '--cluster-name=local'];

  test("renewing the example CronJob's access file keeps its name, role and lifetime", async () => {
    const save = (...flags: string[]) => plugin('access', 'save', 'renewed.json', '-o', 'json', ...flags);
    const termsAfter = async (...flags: string[]) => {
      succeeded(await save(...flags));
      return termsOf(JSON.parse(readFileSync(join(work, 'renewed.json'), 'utf8')) as NetworkAccessFile);
    };
    const terms = await termsAfter('--name', 'renewed', '--role', 'backup', '--life', '2d');
    expect(terms).toEqual({ holder: 'renewed', role: 'backup', lifeSeconds: 2 * 86_400 });
    expect(await termsAfter('--overwrite')).toEqual(terms);
    writeFileSync(join(work, 'renewed.json'), '{ "cut short');
    expect(expectCode(await save('--overwrite'), 5).stderr).toContain('cannot tell which role');
    expect(await termsAfter('--overwrite', '--role', 'read-only')).toMatchObject({ role: 'read-only' });
  }, 60_000);

  test('the example CronJob needs a key, and makes room even if it cannot save', async () => {
    succeeded(await plugin('access', 'save', 'cronjob.json', '--name', 'cronjob', '--role', 'backup'));
    const [volume, { recipient }] = [directory('claim'), await generateAgeIdentity()];
    const environment = { ...cluster.environment, KUBECTL_ETCD_ACCESS: join(work, 'cronjob.json') };
    const example = readFileSync(join(checkout, 'manifests/examples/cronjob-to-pvc.yaml'), 'utf8')
      .replaceAll('/usr/local/bin/node', process.execPath)
      .replaceAll('/usr/local/lib/kubectl-etcd', join(checkout, 'dist/program'))
      .replaceAll('/backups', volume)
      .replace('prod-eu1', 'local');
    /** Runs the containers that come before the last prune. @returns their exit codes. */
    const runJob = async (text: string) => {
      const containers = (parse(text) as CronJob).spec.jobTemplate.spec.template.spec.initContainers;
      const codes = [];
      for (const {
        command: [program = '', ...rest],
        args,
      } of containers) {
        codes.push((await runPlugin([...rest, ...args], { program, environment })).code);
      }
      return codes;
    };
    const backups = () => snapshotFilesIn(volume).filter((name) => name.endsWith('.age'));
    // With only this file in the folder, the first prune fails.
    writeFileSync(join(volume, 'theirs.db'), 'not ours');
    const filledIn = example.replace('YOUR-AGE-RECIPIENT', recipient);
    expect([await runJob(filledIn), await runJob(filledIn)].flat()).toEqual([0, 0, 0, 0]);
    const [, newest] = backups();
    expect(
      await runJob(
        example.replace('--keep-last=12', '--keep-last=1').replaceAll(/--keep-(daily|weekly)=\d/g, '--keep-$1=1'),
      ),
    ).toEqual([0, 2]);
    expect(backups()).toEqual([newest]);
  }, 60_000);

  test('deletes the old snapshots of the example CronJob, whose role cannot sign them', async () => {
    succeeded(await plugin('access', 'save', 'job.json', '--name', 'job', '--role', 'backup'));
    const job = async (...argv: string[]) => succeeded(await plugin(...argv, '--access', 'job.json'));
    const save = async (destination: string) =>
      basename((await job('snapshot', 'save', destination, '-o', 'name')).stdout.trim());
    await save(join(directory('volume'), 'earlier.db'));
    const newest = await save('volume/');
    await job('snapshot', 'prune', './volume', ...keepOne);
    expect(snapshotFilesIn(directory('volume'))).toEqual([newest, `${newest}.json`]);
  }, 60_000);

  test('deletes nothing on a clone that has no schedule, until the job passes the answer', async () => {
    const prune = (...flags: string[]) =>
      plugin('snapshot', 'prune', './volume', ...keepOne, ...flags, '--access', 'job.json');
    const recordPath = join(cluster.member('n1').directory, 'state/backup/machine.json');
    const restartWith = async (record: string) => {
      await cluster.killAgent('n1');
      writeFileSync(recordPath, record);
      await cluster.restartAgent('n1');
    };
    succeeded(await plugin('snapshot', 'save', 'volume/later.db'));
    const before = snapshotFilesIn(directory('volume'));
    const record = readFileSync(recordPath, 'utf8');
    await restartWith(record.replaceAll(/[\w.]+:\d+(?=\\")/g, 'original:2379'));
    const { stderr } = expectCode(await prune(), 5);
    expect(stderr).toContain('n1 may be a clone');
    expectCode(await prune('--accept', `ours-${'0'.repeat(20)}`), 5);
    expect(snapshotFilesIn(directory('volume'))).toEqual(before);
    succeeded(await prune('--accept', /ours-\w+/.exec(stderr)?.[0] ?? ''));
    expect(snapshotFilesIn(directory('volume'))).toEqual(['later.db', 'later.db.json']);
    await restartWith(record);
  }, 60_000);

  testAll(
    'deletes nothing while the agents have no record of a backup, until the job passes the answer',
    async () => {
      const url = `node://${directory('forgotten')}`;
      const save = async () => {
        // Snapshots are named after the second in which they are taken.
        await sleep(1_000);
        succeeded(await plugin('snapshot', 'save', url, '--no-encryption'));
      };
      const nodes = cluster.members.map(({ name }) => name);
      const pathOf = (node: string) => join(cluster.member(node).directory, 'state', historyFile);
      await save();
      const images = nodes.map((node) => ({ node, history: readFileSync(pathOf(node)) }));
      await save();
      await Promise.all(nodes.map((node) => cluster.killAgent(node)));
      for (const { node, history } of images) writeFileSync(pathOf(node), history);
      await Promise.all(nodes.map((node) => cluster.restartAgent(node)));
      await save();
      const before = snapshotFilesIn(directory('forgotten'));
      const { stderr } = expectCode(await plugin('snapshot', 'prune', url, ...keepOne), 3);
      expect(snapshotFilesIn(directory('forgotten'))).toEqual(before);
      succeeded(await plugin('snapshot', 'prune', url, ...keepOne, '--accept', /intended-\w+/.exec(stderr)?.[0] ?? ''));
      expect(snapshotFilesIn(directory('forgotten'))).toEqual(before.slice(2));
    },
    60_000,
  );

  test.each([
    ['plain', []],
    ['compressed', ['--compress', 'zstd']],
  ])(
    'keeps the last good %s snapshot if the newest is damaged',
    async (kind, flags) => {
      const folder = directory(`damaged-${kind}`);
      const save = async () => {
        // Snapshots are named after the second in which they are taken.
        await sleep(1_000);
        const earlier = snapshotFilesIn(folder);
        etcdctl(['put', 'saved', String(earlier.length)]);
        succeeded(await plugin('snapshot', 'save', `${folder}/`, ...flags));
        return snapshotFilesIn(folder).find((name) => !earlier.includes(name) && !name.endsWith('.json')) ?? '';
      };
      const [, good, newest] = [await save(), await save(), await save()];
      expect(succeeded(await plugin('snapshot', 'verify', 'latest', '--store', folder)).stdout).toContain(
        `${newest} is intact`,
      );
      writeFileSync(join(folder, newest), readFileSync(join(folder, newest)).fill('x', 100, 200));
      const { stderr } = succeeded(await plugin('snapshot', 'prune', folder, ...keepOne));
      expect(stderr).toContain(`not counting ${newest}, because it is damaged`);
      expect(snapshotFilesIn(folder).toSorted()).toEqual([good, `${good}.json`, newest, `${newest}.json`].toSorted());
    },
    90_000,
  );

  test("exits with 3 if it holds only other programs' files, but not if it is empty", async () => {
    const folder = directory('not-ours');
    succeeded(await plugin('snapshot', 'prune', folder, ...keepOne));
    writeFileSync(join(folder, 'from-etcdctl.db'), 'x');
    const { stderr } = expectCode(await plugin('snapshot', 'prune', folder, ...keepOne), 3);
    expect(stderr).toMatch(/cannot prune .*not-ours: no file in it is known to be a snapshot of local/);
    succeeded(await plugin('snapshot', 'delete', folder, 'from-etcdctl.db', '--yes', '--cluster-name=local'));
    expect(snapshotFilesIn(folder)).toEqual([]);
  }, 60_000);
});
