/** Stories that generated years have found, cut down to their cause. */
import { expect, test } from '@jest/globals';
import { Chance } from '../../../simulation/chance.ts';
import { EtcdData, firstData } from './busy-member.ts';
import { eventKinds } from './events.ts';
import { makeKeys } from './play.ts';
import { dayMs, hourMs } from './simulated-time.ts';
import { World } from './world.ts';

async function dailyBackups(): Promise<World> {
  const world = new World(await makeKeys(), { cron: '0 0 * * *', keep: { last: 3 }, storeKey: undefined });
  await world.production.start();
  await world.pass(1.5 * dayMs);
  return world;
}

test("setting the clocks back doesn't stretch the time between two backups", async () => {
  using world = await dailyBackups();
  for (const machine of world.production.machines) machine.aheadMs = -3 * hourMs;
  world.time.noticeClocks();
  await world.afterEvent();
  await world.pass(hourMs);
  expect(world.ledger.backups).toHaveLength(3);
  await world.pass(dayMs);
  expect(world.judge.violations).toEqual([]);
});

test("a clone is noticed although its clock is behind production's", async () => {
  using world = await dailyBackups();
  for (const machine of world.production.machines) machine.aheadMs = 40 * dayMs;
  world.time.noticeClocks();
  await world.pass(3 * dayMs);
  await eventKinds['clone']?.draw(world, new Chance(1))?.act();
  await world.afterEvent();
  await world.pass(hourMs);
  const [state] = await world.production.states();
  expect(state?.schedules[0]?.check?.otherWriter?.name).toMatch(/^prod-main-202701/);
});

test("another node takes the backup if the one whose clock was set back can't reach the store", async () => {
  using world = await dailyBackups();
  const [machine] = world.production.machines;
  world.faults.isDownFor = machine;
  Object.assign(machine ?? {}, { aheadMs: -3 * hourMs });
  await world.afterEvent();
  await world.pass(hourMs);
  expect(world.ledger.backups).toHaveLength(3);
});

test("agents that have different keys and can't reach each other don't keep replacing each other's backups", async () => {
  using world = await dailyBackups();
  const { production, keys } = world;
  Object.assign(production.machines[2] ?? {}, { isIsolated: true });
  await production.change({ store: { ...production.settings.store, encryptTo: [keys.age[0]?.recipient ?? ''] } });
  await world.afterEvent();
  await world.pass(hourMs);
  expect(world.ledger.backups).toHaveLength(3);
});

test('a restore by hand is not forgotten when the members lose their quorum', async () => {
  using world = await dailyBackups();
  const { production, time } = world;
  production.data = new EtcdData(
    { id: 'restored', uid: firstData.uid, etcdClusterId: firstData.etcdClusterId },
    { timeMs: time.nowMs, revision: 9, raftIndex: 5 },
  );
  await world.afterEvent();
  production.stop(production.machines.slice(1));
  await world.afterEvent();
  expect(world.judge.violations).toEqual([]);
});
