/** The guards of scheduled backups that only act after several days, on one simulated node. */
import * as files from 'node:fs/promises';
import { expect, jest, test } from '@jest/globals';
import type { BackupState } from '../../core/backups/node-state.ts';
import { judgeBackups } from '../../core/backups/verdict.ts';
import { backupApi, scheduleApi } from '../../core/api/routes/backups.ts';
import { storeApi } from '../../core/api/routes/stores.ts';
import { quickDisk } from '../agent/backup/year/quick-disk.ts';
import { dayMs, hourMs } from '../agent/backup/year/simulated-time.ts';
import type { World } from '../agent/backup/year/world.ts';

jest.unstable_mockModule('node:fs/promises', () => ({ ...files, ...quickDisk }));
const { CountingBucket } = await import('../agent/backup/year/counting-bucket.ts');
const { makeKeys } = await import('../agent/backup/year/play.ts');
const { dailyBackups, happen } = await import('../agent/backup/year/stories.ts');

/** Adds a second schedule that runs only on request. */
async function addYearlySchedule({ production }: World, store: string) {
  const schedule = { name: 'yearly', store, cron: '0 0 1 12 *', keep: { last: 1 } };
  await production.request(scheduleApi.set.request({ body: { schedule } }));
  return () => production.request(scheduleApi.run.request({ body: { schedule: schedule.name } }));
}

test("a reverted machine deletes nothing from a second store, which doesn't show the revert", async () => {
  using world = await dailyBackups(1);
  const second = new CountingBucket(world.time);
  const store = { ...world.production.settings.store, name: 'second', url: `${world.url}-second` };
  const open = world.bucket.open.bind(world.bucket);
  world.bucket.open = (url, gate) => (url === store.url ? second.open(url) : open(url, gate));
  await world.production.request(storeApi.set.request({ body: { store } }));
  const runYearly = await addYearlySchedule(world, store.name);
  const countBackups = () => second.names.filter((name) => name.endsWith('.db')).length;
  await runYearly();
  await runYearly();
  expect(countBackups()).toBe(1);
  world.takeImage();
  await world.pass(2 * dayMs);
  await happen(world, 'revert');
  await runYearly();
  expect(countBackups()).toBe(2);
});

test("after a revert, no schedule uses the store's withdrawn key", async () => {
  const [oldKey, newKey] = await makeKeys();
  using world = await dailyBackups(1, { storeKey: oldKey });
  const { production, bucket } = world;
  const runYearly = await addYearlySchedule(world, 'offsite');
  const store = { ...production.settings.store, encryptTo: [newKey?.recipient ?? ''] };
  const hasYearlyBackup = () => bucket.names.some((name) => name.includes('yearly'));
  world.takeImage();
  await production.change({ store });
  await world.pass(2 * dayMs);
  await happen(world, 'revert');
  expect(String(await runYearly())).toContain('settings-outdated');
  expect(hasYearlyBackup()).toBe(false);
  await production.change({ store });
  await runYearly();
  expect(hasYearlyBackup()).toBe(true);
});

test('the verdict is red as soon as the key has changed, even if the store has not been checked again', async () => {
  const [oldKey, newKey] = await makeKeys();
  using world = await dailyBackups(1, { storeKey: oldKey });
  const { production } = world;
  const agent = production.machines[0]?.agent;
  if (agent === undefined) throw new Error('no agent runs');
  const verdict = async () =>
    judgeBackups([(await agent.answer(backupApi.state.request())) as BackupState], Date.now()).verdict;
  expect(await verdict()).toBe('restorable');
  // Without its loops, the agent still answers, but checks nothing.
  agent.stop();
  await production.change({ store: { ...production.settings.store, encryptTo: [newKey?.recipient ?? ''] } });
  expect(await verdict()).toBe('at-risk');
});

test("the verdict is red while latest is a manual snapshot with the store's old key, until the advice is followed", async () => {
  const [oldKey, newKey] = await makeKeys();
  using world = await dailyBackups(1, { storeKey: oldKey });
  const { production, judge } = world;
  const save = async () => {
    await world.pass(hourMs);
    await production.request(backupApi.take.request({ body: { store: { name: 'offsite' } } }));
    await world.pass(hourMs);
  };
  await save();
  expect(judge.verdict?.verdict).toBe('restorable');
  await production.change({ schedule: { ...production.settings.schedule, encryptTo: [newKey?.recipient ?? ''] } });
  await world.afterEvent();
  await save();
  expect(judge.verdict?.problems).toMatchObject([{ evidence: [expect.stringContaining('encrypted to another key')] }]);
  await production.request(scheduleApi.run.request({ body: { schedule: 'main' } }));
  await world.afterEvent();
  expect(judge.verdict?.verdict).toBe('restorable');
  expect(judge.violations).toEqual([]);
});

test("the verdict is red if the recovery bundle lacks Kubernetes' keys", async () => {
  const [storeKey] = await makeKeys();
  using world = await dailyBackups(1, { storeKey, withPki: true }, ['etc/etcd/ca.key']);
  expect(world.judge.verdict?.verdict).toBe('at-risk');
  expect(world.judge.verdict?.problems[0]?.what).toContain("lacks Kubernetes' keys");
});
