import { expect, test } from '@jest/globals';
import { assessBackupChain, type BackupChainInputs } from '../../../../agent/backup/chain/assess-chain.ts';
import type { RunRecord } from '../../../../core/backups/node-state.ts';
import { backupAt, type Backup } from '../../../support/suites/backup-chains.ts';

const night = backupAt(0);
const one = backupAt(5, { after: night });
const two = backupAt(10, { after: one });
const noon = backupAt(15);
const three = backupAt(20, { after: noon });
const anew = backupAt(20, { anew: 'etcd has compacted' });
const mixed = backupAt(15, { after: two, encryptTo: ['new'] });
const extra = backupAt(15, { extra: true });
const oldKey = backupAt(0, { encryptTo: ['old'] });
// Taken within a minute of `oldKey` and at the same revision, so that either backup can be the base of a chain.
const newKey = backupAt(0.5, { revision: 0, encryptTo: ['new'] });
const idle = backupAt(10, { after: newKey, encryptTo: ['new'] });

function drill({ manifest }: Backup, result: 'done' | 'failed', minute: number): RunRecord {
  const { time: endedAt } = backupAt(minute).manifest;
  const drilled = { schedule: 'main', tick: manifest.time, time: manifest.time };
  return { kind: 'drill', node: 'cp1', store: 'nas', startedAt: endedAt, endedAt, result, drilled };
}
const damaged = ({ name }: Backup) => [{ name, why: 'it is damaged' }];

interface Expected {
  readonly newest?: Backup;
  readonly broken?: Backup;
  /** The backup that the next increment builds on; absent if it starts a new chain. */
  readonly incrementBase?: Backup;
  readonly needsFull?: true;
}

test.each<[what: string, stored: Backup[], more: Partial<BackupChainInputs>, expected: Expected]>([
  ['finds no restore point in an empty store', [], {}, {}],
  [
    'picks the last increment of an intact chain as the newest restore point',
    [night, one, two],
    {},
    { newest: two, incrementBase: two },
  ],
  [
    'asks for a full backup if an increment in the middle is missing',
    [night, two],
    {},
    { newest: night, broken: one, needsFull: true },
  ],
  ["finds no restore point if the chain's full backup is missing", [one, two], {}, { broken: night, needsFull: true }],
  [
    'asks for a full backup if an increment in the middle is damaged',
    [night, two],
    { unusable: damaged(one) },
    { newest: night, broken: one, needsFull: true },
  ],
  [
    'falls back to the previous increment if the last one is damaged',
    [night, one],
    { unusable: damaged(two) },
    { newest: one, broken: two, incrementBase: one, needsFull: true },
  ],
  [
    'ignores damage before the newest full backup',
    [night, two, noon, three],
    { unusable: damaged(one) },
    { newest: three, incrementBase: three },
  ],
  [
    'asks for a full backup if a new chain has none yet',
    [night, one, anew],
    {},
    { newest: one, incrementBase: anew, needsFull: true },
  ],
  [
    'still reports the old chain as broken while the new chain has no full backup',
    [night, two, anew],
    {},
    { newest: night, broken: one, incrementBase: anew, needsFull: true },
  ],
  [
    'asks for a full backup after encryption is turned on',
    [night, one],
    { recipients: ['new'] },
    { newest: one, needsFull: true },
  ],
  [
    'asks for a full backup if an older agent changed the encryption key in mid-chain',
    [night, one, two, mixed],
    { recipients: ['new'] },
    { newest: mixed, needsFull: true },
  ],
  [
    'reports a damaged full backup as broken, even if a copy with the old encryption key exists',
    [oldKey, idle],
    { recipients: ['new'], unusable: damaged(newKey) },
    { newest: oldKey, broken: newKey, needsFull: true },
  ],
  [
    'asks for a full backup if the only remaining one has the old encryption key',
    [oldKey, idle],
    { recipients: ['new'] },
    { newest: oldKey, incrementBase: idle, needsFull: true },
  ],
  [
    'falls back to the previous chain if a restore drill of the newest one failed',
    [night, one, noon, three],
    { drills: [drill(three, 'failed', 21)] },
    { newest: one, broken: three, needsFull: true },
  ],
  [
    'ignores a failed restore drill if a later drill passed',
    [night, one],
    { drills: [drill(one, 'done', 7), drill(one, 'failed', 6)] },
    { newest: one, incrementBase: one },
  ],
  [
    'ignores a failed restore drill once a new full backup exists',
    [night, one, noon],
    { drills: [drill(one, 'failed', 6)] },
    { newest: noon, incrementBase: noon },
  ],
  [
    "doesn't base the next increment on a backup marked as extra",
    [night, one, extra],
    {},
    { newest: extra, incrementBase: one },
  ],
])('the backup chain check %s', (_what, stored, more, expected) => {
  const assessment = assessBackupChain({
    stored: stored.toReversed(),
    unusable: [],
    drills: [],
    recipients: [],
    ...more,
  });
  expect({
    newest: assessment.links.at(-1)?.name,
    broken: assessment.broken?.file,
    incrementBase: typeof assessment.incrementBase === 'string' ? undefined : assessment.incrementBase.name,
    needsFull: assessment.needsFull !== undefined,
  }).toEqual({
    newest: expected.newest?.name,
    broken: expected.broken?.name,
    incrementBase: expected.incrementBase?.name,
    needsFull: expected.needsFull === true,
  });
});

test('finds the last merged increment, unless a new chain has started after it', () => {
  const merged = backupAt(5, { after: night, merged: true });
  const small = backupAt(6, { after: merged });
  const lastMerged = (...stored: Backup[]) =>
    assessBackupChain({ stored, unusable: [], drills: [], recipients: [] }).lastMerged;
  expect(lastMerged(small, merged, night)).toBe(merged);
  expect(lastMerged(backupAt(7, { anew: 'etcd was restored' }), small, merged, night)).toBeUndefined();
});

test.each<[what: string, stored: Backup[], expected: Backup | undefined]>([
  ['continues the last increment across a full backup', [night, one, two, noon], two],
  ['does not continue a broken chain across a full backup', [night, two, noon], undefined],
  ['does not reach back to an increment from long before a full backup', [night, one, backupAt(60)], undefined],
])('the next increment %s', (_what, stored, expected) => {
  const inputs = { stored: stored.toReversed(), unusable: [], drills: [], recipients: [] };
  expect(assessBackupChain(inputs).incrementBeforeFull).toBe(expected);
});
