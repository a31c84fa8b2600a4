/** The verdict about the recovery bundles of a kubeadm node. */
import { renameSync } from 'node:fs';
import * as files from 'node:fs/promises';
import { join } from 'node:path';
import { expect, jest, test } from '@jest/globals';
import { bundleFiles } from '../../../core/backups/bundle/bundle-files.ts';
import { putFile } from '../../../support/local/put-file.ts';
import { quickDisk } from './quick-disk.ts';
import { dayMs, hourMs, minuteMs } from './simulated-time.ts';

jest.unstable_mockModule('node:fs/promises', () => ({ ...files, ...quickDisk }));
const { makeKeys } = await import('./play.ts');
const { testKey } = await import('./owner.ts');
const worlds = await import('./world.ts');

test('the verdict is red while rebuild would refuse the bundle, and the agents replace it once they can', async () => {
  const [storeKey] = await makeKeys();
  using world = new worlds.World(
    await makeKeys(),
    { cron: '0 0 * * *', keep: { last: 1 }, storeKey, withPki: true },
    1,
  );
  const { production, ledger, judge } = world;
  const storedNames = () => ledger.backups.filter(ledger.isStored).map(({ name }) => name);
  const pathOf = (file: string) => join(production.machines[0]?.stateDirectory ?? '', 'root', file);
  for (const [file, bytes] of bundleFiles()) putFile(pathOf(file), bytes);
  await world.install();
  await world.pass(1.5 * dayMs);
  // The simulation's snapshots have no objects to read, and sound files alone must not promise a rebuild.
  expect(judge.verdict).toMatchObject({ verdict: 'restorable', scope: undefined });
  await testKey(world);
  const complete = storedNames();
  const count = ledger.backups.length;

  const manifest = pathOf('/etc/kubernetes/manifests/kube-scheduler.yaml');
  renameSync(manifest, pathOf('/aside'));
  await world.pass(dayMs);
  expect(judge.verdict).toMatchObject({
    verdict: 'at-risk',
    problems: [{ evidence: [expect.stringContaining('no static manifest of kube-scheduler')] }],
  });
  expect(ledger.backups).toHaveLength(count + 1);
  expect(storedNames()).toEqual(expect.arrayContaining(complete));

  renameSync(pathOf('/aside'), manifest);
  await world.afterEvent();
  await world.pass(hourMs);
  expect(judge.verdict?.verdict).toBe('restorable');
});

test('a change of settings is saved by one full backup, within minutes', async () => {
  const [storeKey] = await makeKeys();
  using world = new worlds.World(await makeKeys(), { cron: '0 0 * * *', keep: { last: 5 }, storeKey, withPki: true });
  const { production, ledger } = world;
  for (const { stateDirectory } of production.machines) {
    for (const [file, bytes] of bundleFiles()) putFile(join(stateDirectory, 'root', file), bytes);
  }
  await world.install();
  await world.pass(dayMs - (world.time.nowMs % dayMs) + hourMs);
  const count = ledger.backups.length;

  await production.change({ schedule: { ...production.settings.schedule, keep: { last: 6 } } });
  await world.pass(2 * minuteMs);
  const savedVersions = () => ledger.backups.slice(count).map(({ manifest }) => manifest.bundle?.settings);
  const expected = [expect.objectContaining({ [`schedule/${production.settings.schedule.name}`]: 2 })];
  expect(savedVersions()).toEqual(expected);
  await world.pass(3 * hourMs);
  expect(savedVersions()).toEqual(expected);
});
