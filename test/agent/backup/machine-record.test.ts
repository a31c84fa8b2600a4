import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import { BackupHistoryKeeper } from '../../../agent/backup/history.ts';
import { MachineRecord, readMachine, type Machine } from '../../../agent/backup/machine-record.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { isAnswered } from '../../../core/data/snapshot/answers.ts';
import { historyAfterRebuild } from '../../../core/data/snapshot/lineage.ts';
import { putFile } from '../../support/local/put-file.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const original: Machine = {
  hardwareId: 'uuid-1',
  systemId: 'system-1',
  addresses: ['10.0.0.1', '10.0.0.100'],
  etcdAddresses: ['10.0.0.1:2379', '10.0.0.1:2380'],
};
const moved = { addresses: ['10.0.9.1'], etcdAddresses: ['10.0.9.1:2379', '10.0.9.1:2380'] };
const withoutFirmware = { hardwareId: undefined };

/** Starts an agent on that disk. */
function start(stateDirectory: string, changes: Partial<Machine>, isEnrolled = true) {
  const node = 'cp1';
  const history = new BackupHistoryKeeper({
    node,
    stateDirectory,
    installation: { askOthers: () => Promise.resolve([]), credentials: () => undefined },
    lastDataReplacement: () => Promise.resolve(undefined),
    log: () => undefined,
  });
  const machine = () => Promise.resolve({ ...original, ...changes });
  const record = new MachineRecord({
    node,
    stateDirectory,
    history,
    isEnrolled: () => isEnrolled,
    readMachine: machine,
  });
  return { record, history };
}

test.each<[what: string, boots: Partial<Machine>[], differences: RegExp | undefined]>([
  ['the first start', [{}], undefined],
  ['a reboot', [{}, {}], undefined],
  ['a virtual IP that has left', [{}, { addresses: ['10.0.0.1'] }], undefined],
  ['a further interface', [{}, { addresses: ['10.0.0.1', '192.168.1.1'] }], undefined],
  ['a boot before the network and etcd are up', [{}, { addresses: [], etcdAddresses: [] }], undefined],
  ['a new machine ID on the same hardware', [{}, { systemId: 'system-2' }], undefined],
  ['a readdress', [{}, { ...moved, lastMove: 'n-1' }, { ...moved, lastMove: 'n-1' }], undefined],
  ['a readdress whose journal is gone', [{}, { ...moved, lastMove: 'n-1' }, moved], undefined],
  ['a clone at the same addresses', [{}, { hardwareId: 'uuid-2' }], /^its hardware UUID has changed$/],
  ['a clone that is rebooted', [{}, { hardwareId: 'uuid-2' }, { hardwareId: 'uuid-2' }], /UUID/],
  ['a clone that was started with readdress', [{}, { ...moved, hardwareId: 'uuid-2', lastMove: 'n-1' }], /^its hard/],
  ['a clone without firmware', [withoutFirmware, { ...withoutFirmware, systemId: 'system-2' }], /machine ID/],
  ['a clone that has gained firmware', [withoutFirmware, { systemId: 'system-2' }], /machine ID/],
  ['a copy at another address', [{}, { addresses: ['10.0.9.1'] }], /^it has moved from 10.0.0.1, .* to 10.0.9.1$/],
  ['a copy at other ports', [{}, { etcdAddresses: ['10.0.0.1:3379'] }], /^its etcd has moved/],
  ['a copy of a machine that first booted offline', [{ addresses: [] }, {}, { addresses: ['10.0.9.1'] }], /moved/],
  ['a copy of a machine that was once moved', [{ lastMove: 'n-1' }, { ...moved, lastMove: 'n-1' }], /moved/],
])('%s', async (_what, boots, differences) => {
  const disk = temporaryFolder();
  let change;
  for (const boot of boots) change = await start(disk, boot).record.check();
  expect(change?.differences.join()).toEqual(differences && expect.stringMatching(differences));
});

test('an answer settles only the change that it was printed for, and starts a week of grace', async () => {
  const disk = temporaryFolder();
  await start(disk, {}).record.check();
  const { record, history } = start(disk, { hardwareId: 'uuid-2' });
  const { id = '' } = (await record.check()) ?? {};
  expect(await start(disk, { hardwareId: 'uuid-3' }).record.check([id])).toBeDefined();
  expect(await record.check([id])).toBeUndefined();
  expect(isAnswered(history.current, id)).toBe(true);
  expect(history.current.decided).toBeDefined();
  expect(await start(disk, { hardwareId: 'uuid-2' }).record.check()).toBeUndefined();
  expect(await start(disk, { hardwareId: 'uuid-3' }).record.check([id])).toBeDefined();
});

test('a rebuild explains a new machine', async () => {
  const disk = temporaryFolder();
  await start(disk, {}).record.check();
  const { record, history } = start(disk, { ...moved, hardwareId: 'uuid-2' });
  await history.merge(historyAfterRebuild(undefined, new Date()));
  expect(await record.check()).toBeUndefined();
});

test("an agent that isn't enrolled leaves no record", async () => {
  const disk = temporaryFolder();
  await start(disk, {}, false).record.check();
  expect(existsSync(join(disk, 'backup'))).toBe(false);
});

test("reads the IDs and etcd's addresses, and stores no ID in the clear", async () => {
  const [folder, disk] = [temporaryFolder(), temporaryFolder()];
  putFile(join(folder, 'etc/machine-id'), 'confidential\n');
  const etcd = { peerUrls: ['https://10.0.0.1:2380'], advertisedClientUrls: ['https://10.0.0.1:2379'] };
  const read = (openId?: string) =>
    readMachine({ find: () => Promise.resolve({ etcd }) } as never, {
      root: new HostFilesystem(folder),
      store: {
        completedMoves: () => Promise.resolve([{ id: 'n-2' }, { id: 'n-1' }]),
        open: () => Promise.resolve(openId && { plan: { id: openId } }),
      } as never,
    });
  const machine = await read();
  expect(machine).toMatchObject({ hardwareId: undefined, etcdAddresses: original.etcdAddresses, lastMove: 'n-2' });
  expect(await read('n-3')).toMatchObject({ systemId: expect.any(String), addresses: [], etcdAddresses: [] });
  await start(disk, machine).record.check();
  expect(readFileSync(join(disk, 'backup/machine.json'), 'utf8')).not.toContain('confidential');
});
