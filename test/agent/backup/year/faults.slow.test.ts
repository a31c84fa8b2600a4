/** Failures that were found in generated years, each reduced to its cause. */
import * as files from 'node:fs/promises';
import { join } from 'node:path';
import { expect, jest, test } from '@jest/globals';
import { scheduleApi } from '../../../../core/api/routes/backups.ts';
import { testRows } from '../../../support/local/tier.ts';
import { parseTimeFromName } from '../../../../core/data/snapshot/store-names.ts';
import { Chance } from '../../../faults/simulation/chance.ts';
import { putFile } from '../../../support/local/put-file.ts';
import { quickDisk } from './quick-disk.ts';
import { dayMs, hourMs, minuteMs } from './simulated-time.ts';
import type { World } from './world.ts';

jest.unstable_mockModule('node:fs/promises', () => ({ ...files, ...quickDisk }));
const { eventKinds } = await import('./events.ts');
const { dailyBackups, happen } = await import('./stories.ts');
const { EtcdData, firstData } = await import('./busy-member.ts');
const { recover, testKey } = await import('./owner.ts');
const { never } = await import('./simulated-agent.ts');
const { sendAnswers } = await import('../../../../plugin/backups/schedule/run-run.ts');
const { makeKeys } = await import('./play.ts');
const worlds = await import('./world.ts');

async function expectRecovery(world: World): Promise<void> {
  await recover(world, { waitsOutDelays: true });
  expect(world.judge.violations).toEqual([]);
}

test.each(
  [['reinstall'], ['revert'], ['cleanUp'], ['movedStore'], ['closedPort', 'newMachines'], ['accessFile']].map(
    (kinds) => ({ kinds }),
  ),
)("a one-node cluster breaks none of the judge's rules after $kinds", async ({ kinds }) => {
  using world = await dailyBackups(1, { keep: { last: 1 } });
  world.takeImage();
  await world.pass(2 * dayMs);
  for (const kind of kinds) await happen(world, kind);
  await world.pass(2 * hourMs);
  await expectRecovery(world);
  expect(world.judge.counts.has("excused: a new installation's first backup isn't due yet")).toBe(false);
});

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

test.each([1, 3])('a clone of %i machines backs up, but deletes nothing until its owner answers', async (size) => {
  using world = await dailyBackups(size, { keep: { last: 1 } });
  const original = world.ledger.backups.at(-1)?.name;
  world.production.stop();
  // The original is gone, so the right answer is "ours".
  world.production.machines = world.production.machines.map((machine) => ({
    ...world.production.copyMachine(machine),
    hardwareId: `another ${machine.name}`,
  }));
  await world.production.start();
  await world.pass(3 * dayMs);
  expect(world.bucket.names.filter((name) => name.endsWith('.db'))).toHaveLength(4);
  expect(world.judge.verdict?.problems.map(({ kind }) => kind)).toEqual(['backup-machine-changed']);
  const ids = (await world.production.states()).flatMap(({ machineChange }) => machineChange?.id ?? []);
  await sendAnswers(world.production.connection, { schedule: 'main', ids }, never);
  await world.pass(6 * dayMs);
  expect(world.bucket.names).toContain(original);
  await world.pass(3 * dayMs);
  expect(world.bucket.names).not.toContain(original);
  expect(world.judge.verdict?.problems).toEqual([]);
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
  expect(state?.schedules[0]?.check?.questions?.[0]?.name).toMatch(/^prod-main-202701/);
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
  await production.change({ store: { ...production.settings.store, encryptTo: [keys[0]?.recipient ?? ''] } });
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

test('the backups that a revert has lost expire a week after the owner adopts them', async () => {
  using world = await dailyBackups(1, { keep: { last: 1 } });
  world.takeImage();
  await world.pass(3 * dayMs);
  const lost = world.ledger.backups.at(-1)?.name;
  await happen(world, 'revert');
  await expectRecovery(world);
  expect(world.bucket.names).not.toContain(lost);
});

test('a clone that has stopped holds back retention for months, and never the backups, until the owner answers', async () => {
  using world = await dailyBackups(1, { keep: { last: 1 } });
  const { end } = await happen(world, 'clone');
  await world.pass(dayMs);
  await world.happen(end);
  world.production.stop();
  world.time.nowMs += 90 * dayMs;
  await world.production.start();
  await world.afterEvent();
  await world.pass(2 * dayMs);
  expect(world.judge.verdict?.problems.map(({ kind }) => kind)).toEqual(['backup-other-writer']);
  expect(world.ledger.backups.slice(-4).filter(world.ledger.isStored)).toHaveLength(4);
  await expectRecovery(world);
  expect(world.judge.counts.get('advice followed: backup-other-writer')).toBe(1);
});

test('a backup that the agent has forgotten raises no question if etcd still has its last writes', async () => {
  using world = await dailyBackups(1, { keep: { last: 1 } });
  const { production } = world;
  const disks = production.machines.map((machine) => production.copyMachine(machine));
  await production.request(scheduleApi.run.request({ body: { schedule: 'main' } }));
  production.stop();
  production.machines = disks;
  await production.start();
  await world.afterEvent();
  expect(world.judge.verdict).toMatchObject({ verdict: 'restorable', problems: [] });
});

test.each(['restore', 'newMachines', 'key', 'rebuild', 'movedStore'])('%s raises no question', async (kind) => {
  using world = await dailyBackups(3, { keep: { last: 1 } });
  await happen(world, kind);
  await world.pass(dayMs);
  await expectRecovery(world);
  expect([...world.judge.counts.keys()].filter((what) => what.startsWith('advice followed'))).toEqual([]);
});

test('one answer about an earlier cluster covers all of its installations', async () => {
  using world = await dailyBackups(1);
  await happen(world, 'reinstall');
  await world.pass(dayMs);
  const { end } = await happen(world, 'reset', /install is run/);
  await world.happen(end);
  await world.pass(hourMs);
  await expectRecovery(world);
  expect(world.judge.counts.get('advice followed: backup-other-writer')).toBe(1);
});

test('a clean-up that was accepted stays accepted after a reinstall', async () => {
  using world = await dailyBackups(1, { keep: { last: 5 } });
  await happen(world, 'cleanUp');
  await expectRecovery(world);
  await happen(world, 'reinstall');
  await world.pass(4 * dayMs);
  await expectRecovery(world);
});

test('a backup taken early because of fast clocks is taken again at its scheduled time', async () => {
  using world = await dailyBackups();
  const { end } = await happen(world, 'clock', /, .* by 3 hours/);
  await world.pass(10 * hourMs);
  // The node that took the backup is off while the clocks are corrected, so it keeps its record.
  const { production, ledger, time } = world;
  production.stop(production.machines.filter(({ agent }) => agent === ledger.backups.at(-1)?.by.agent));
  await world.happen(end);
  await world.pass(dayMs - (time.nowMs % dayMs) - 60_000);
  await production.start();
  await expectRecovery(world);
});

test("backups continue past the original expiry of the agents' CA, and the first access file still trusts them", async () => {
  using world = new worlds.World(await makeKeys(), { cron: '0 0 * * *', keep: { last: 1 }, storeKey: undefined }, 1);
  await world.install(3_650.5 * dayMs);
  await world.pass(2.5 * dayMs);
  await expectRecovery(world);
});

test('one answer covers a clean-up in several steps', async () => {
  using world = await dailyBackups(1, { keep: { last: 1 } });
  for (let step = 0; step < 2; step += 1) {
    await happen(world, 'cleanUp');
    await world.pass(dayMs);
  }
  await expectRecovery(world);
});

test('backups expire after a restore that has lowered the revision', async () => {
  using world = await dailyBackups(1, { keep: { last: 1 } });
  const { production, time } = world;
  const facts = { id: 'restored', uid: firstData.uid, etcdClusterId: 'abcd' };
  production.data = new EtcdData(facts, { timeMs: time.nowMs, revision: 9, raftIndex: 5 });
  world.ledger.onDecision(production);
  await production.finish({ operation: 'restore', at: new Date().toISOString() });
  await expectRecovery(world);
});

test("old records don't hide failed backups when a clock that was set back reaches their time", async () => {
  using world = await dailyBackups();
  await world.pass(2 * dayMs);
  await happen(world, 'clock', /, .* by -2 days/);
  await world.pass(hourMs);
  await happen(world, 'readOnly');
  await world.pass(11.2 * hourMs);
  for (const { runs } of await world.production.states()) expect(runs[0]?.result).toBe('failed');
});

test('a schedule without rules keeps both backups if a scheduled time comes twice', async () => {
  using world = await dailyBackups(1, { keep: {} });
  await world.pass(13 * hourMs);
  await happen(world, 'clock', /by -3 hours/);
  await world.pass(3 * hourMs);
  expect(world.ledger.backups.filter(world.ledger.isStored)).toHaveLength(5);
});

test('a loss is reported even if it first appears in a catch-up backup', async () => {
  using world = await dailyBackups(1);
  const { end } = await happen(world, 'readOnly');
  await world.pass(12.3 * hourMs);
  await world.happen(end);
  await world.production.request(scheduleApi.run.request({ body: { schedule: 'main' } }));
  await happen(world, 'cleanUp');
  await world.pass(hourMs);
  expect(world.judge.verdict?.problems).toMatchObject([{ kind: 'backup-holds-less' }]);
});

test('a problem is reported again if the machine is reverted to before it was solved', async () => {
  using world = await dailyBackups(1);
  const { end } = await happen(world, 'credentials');
  await world.pass(dayMs);
  world.takeImage();
  await world.happen(end);
  await world.pass(hourMs);
  await happen(world, 'revert');
  await world.pass(2 * hourMs);
  expect(world.judge.violations).toEqual([]);
});

const storedNames = ({ ledger }: World) => ledger.backups.filter(ledger.isStored).map(({ name }) => name);

test.each(['restore', 'restoreByHand', 'rebuild'])('the backups from before a %s stay for a week', async (kind) => {
  using world = await dailyBackups(1, { keep: { last: 1 } });
  const before = storedNames(world);
  await world.production.request(scheduleApi.run.request({ body: { schedule: 'main', keepsAll: true } }));
  await world.pass(hourMs);
  // The agents notice a restore by hand only if it sets the revision back.
  await happen(world, kind, new RegExp(storedNames(world).at(kind === 'restoreByHand' ? 0 : -1) ?? ''));
  await world.pass(6.9 * dayMs);
  expect(storedNames(world)).toEqual(expect.arrayContaining(before));
  await world.pass(dayMs);
  expect(storedNames(world)).not.toContain(before[0]);
  expect(world.judge.violations).toEqual([]);
});

test('backups expire on a cluster that is restored with etcdutl every few days', async () => {
  using world = await dailyBackups(1, { keep: { last: 1 } });
  const { production, time } = world;
  const before = storedNames(world);
  for (let round = 0; round < 7; round += 1) {
    const facts = { id: `restore ${round}`, uid: firstData.uid, etcdClusterId: firstData.etcdClusterId };
    production.data = new EtcdData(facts, { timeMs: time.nowMs, revision: 9, raftIndex: 5 });
    world.ledger.onDecision(production, { isByHand: true });
    await world.afterEvent();
    await world.pass(hourMs);
    // The lower revision counts as a loss, which the owner accepts.
    await recover(world);
    await world.pass(4 * dayMs);
  }
  expect(world.judge.violations).toEqual([]);
  expect(storedNames(world)).not.toContain(before[0]);
});

/** Switches production off over a scheduled time, and restores it meanwhile. All agents then start at the same moment. */
async function restoreOverTick(world: World): Promise<void> {
  const { production, time } = world;
  production.stop();
  time.nowMs += dayMs;
  await happen(world, 'restore');
  await production.start();
  await world.afterEvent();
}

test('agents that all start at once after a restore take one backup, and name it for a time after the restore', async () => {
  using world = await dailyBackups();
  const { production, ledger, time } = world;
  const count = ledger.backups.length;
  // An open operation holds every node over the scheduled time.
  for (const [, { backups }] of production.running) backups.awaitsValues = true;
  await world.pass(12.5 * hourMs);
  const restoredMs = time.nowMs;
  await happen(world, 'restore');
  for (const [, { backups }] of production.running) backups.awaitsValues = false;
  await time.ringAll();
  await world.pass(10 * minuteMs);
  const timesMs = ledger.backups.slice(count).map(({ name }) => parseTimeFromName(name));
  expect(timesMs.map((timeMs) => timeMs >= restoredMs)).toEqual([true]);
  expect(world.judge.verdict?.verdict).toBe('restorable');
});

test('backups and retention go on after a move to a younger store, while the node that wrote the copied backups is off', async () => {
  const [oldKey, newKey] = await makeKeys();
  using world = await dailyBackups(3, { storeKey: oldKey });
  const { production, ledger } = world;
  for (const region of ['a', 'b', 'c']) {
    await production.change({ store: { ...production.settings.store, options: { region } } });
  }
  await world.pass(dayMs);
  const copied = ledger.backups.at(-1);
  const store = { ...production.settings.store, name: 'moved', encryptTo: [newKey?.recipient ?? ''] };
  await production.change({ store, schedule: { ...production.settings.schedule, store: store.name } });
  await world.afterEvent();
  await world.pass(hourMs);
  production.stop(production.machines.filter(({ agent }) => agent === copied?.by.agent));
  // The last backup with the old key stays for a week.
  await world.pass(8 * dayMs);
  expect(storedNames(world)).toHaveLength(3);
  expect(storedNames(world)).not.toContain(copied?.name);
  expect(world.judge.verdict?.verdict).toBe('restorable');
});

/** Three nodes that save recovery bundles. Only the node with that index is a control-plane node. */
async function withExternalEtcd(index: number) {
  const [storeKey] = await makeKeys();
  const schedule = { cron: '0 0 * * *', keep: { last: 3 }, storeKey, withPki: true };
  const world = new worlds.World(await makeKeys(), schedule);
  const { machines } = world.production;
  for (const machine of machines) {
    const file = machine === machines[index] ? 'etc/kubernetes/pki/sa.key' : 'etc/etcd/ca.key';
    const path = join(machine.stateDirectory, 'root', file);
    putFile(path, 'key');
  }
  await world.install();
  await world.pass(1.5 * dayMs);
  return world;
}

testRows<[number]>({ usual: [[2]], others: [[0], [1]] })(
  'with external etcd, control-plane node %s takes every backup that has a bundle',
  async (index) => {
    using world = await withExternalEtcd(index);
    const { production, ledger, keys } = world;
    await happen(world, 'restore');
    await world.pass(hourMs);
    await production.change({ store: { ...production.settings.store, encryptTo: [keys[1]?.recipient ?? ''] } });
    await world.afterEvent();
    await world.pass(hourMs);
    await restoreOverTick(world);
    await world.pass(hourMs);
    expect(ledger.backups.map(({ manifest }) => manifest.node)).toEqual(Array(5).fill(`cp${index + 1}`));
    expect(world.judge.verdict?.verdict).toBe('restorable');
  },
);

test('without the control-plane node, backups go on, and the verdict reports the missing keys until it returns', async () => {
  using world = await withExternalEtcd(0);
  const { production, ledger, judge } = world;
  const count = ledger.backups.length;
  await testKey(world);
  production.stop(production.machines.slice(0, 1));
  await world.pass(dayMs);
  expect(ledger.backups).toHaveLength(count + 1);
  expect(judge.verdict).toMatchObject({
    verdict: 'at-risk',
    problems: [{ what: expect.stringContaining("lacks Kubernetes' keys") }],
  });
  await production.start();
  await world.afterEvent();
  await world.pass(hourMs);
  expect(ledger.backups.slice(count + 1).map(({ manifest }) => manifest.node)).toEqual(['cp1']);
  expect(judge.verdict?.verdict).toBe('restorable');
});
