import { expect, test } from '@jest/globals';
import { judgeChain, type Found } from '../../../../agent/backup/chain/judge-chain.ts';
import type { RunRecord } from '../../../../core/backup/node-state.ts';
import { backupAt, type Backup } from '../../../suites/backup-chains.ts';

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
  readonly before?: Backup;
  readonly needsFull?: true;
}

test.each<[what: string, stored: Backup[], more: Partial<Found>, expected: Expected]>([
  ['an empty store', [], {}, {}],
  ['a sound chain', [night, one, two], {}, { newest: two, before: two }],
  ['a missing link', [night, two], {}, { newest: night, broken: one, needsFull: true }],
  ['a missing base', [one, two], {}, { broken: night, needsFull: true }],
  ['a damaged link', [night, two], { unusable: damaged(one) }, { newest: night, broken: one, needsFull: true }],
  [
    'the last link is damaged',
    [night, one],
    { unusable: damaged(two) },
    { newest: one, broken: two, before: one, needsFull: true },
  ],
  [
    'damage before the newest full backup',
    [night, two, noon, three],
    { unusable: damaged(one) },
    { newest: three, before: three },
  ],
  ['a new chain waits for its full backup', [night, one, anew], {}, { newest: one, before: anew, needsFull: true }],
  [
    'a broken chain stays broken while the new one waits',
    [night, two, anew],
    {},
    { newest: night, broken: one, before: anew, needsFull: true },
  ],
  ['encryption was turned on', [night, one], { recipients: ['new'] }, { newest: one, needsFull: true }],
  [
    'an older agent has mixed two keys',
    [night, one, two, mixed],
    { recipients: ['new'] },
    { newest: mixed, needsFull: true },
  ],
  [
    'the base is damaged, and its duplicate is encrypted with the old key',
    [oldKey, idle],
    { recipients: ['new'], unusable: damaged(newKey) },
    { newest: oldKey, broken: newKey, needsFull: true },
  ],
  [
    'the base is gone, and its duplicate is encrypted with the old key',
    [oldKey, idle],
    { recipients: ['new'] },
    { newest: oldKey, before: idle, needsFull: true },
  ],
  [
    'a drill has failed',
    [night, one, noon, three],
    { drills: [drill(three, 'failed', 21)] },
    { newest: one, broken: three, needsFull: true },
  ],
  [
    'a later drill has passed',
    [night, one],
    { drills: [drill(one, 'done', 7), drill(one, 'failed', 6)] },
    { newest: one, before: one },
  ],
  [
    'a full backup has followed the failed drill',
    [night, one, noon],
    { drills: [drill(one, 'failed', 6)] },
    { newest: noon, before: noon },
  ],
  ['increments bypass an extra backup', [night, one, extra], {}, { newest: extra, before: one }],
])('judges the state of the backup chain: %s', (_what, stored, more, expected) => {
  const judged = judgeChain({ stored: stored.toReversed(), unusable: [], drills: [], recipients: [], ...more });
  expect({
    newest: judged.links.at(-1)?.name,
    broken: judged.broken?.file,
    before: typeof judged.before === 'string' ? undefined : judged.before.name,
    needsFull: judged.needsFull !== undefined,
  }).toEqual({
    newest: expected.newest?.name,
    broken: expected.broken?.name,
    before: expected.before?.name,
    needsFull: expected.needsFull === true,
  });
});

test('finds the last merged increment, unless a new chain has started after it', () => {
  const merged = backupAt(5, { after: night, merged: true });
  const small = backupAt(6, { after: merged });
  const lastMerged = (...stored: Backup[]) =>
    judgeChain({ stored, unusable: [], drills: [], recipients: [] }).lastMerged;
  expect(lastMerged(small, merged, night)).toBe(merged);
  expect(lastMerged(backupAt(7, { anew: 'etcd was restored' }), small, merged, night)).toBeUndefined();
});
