/** Tests when doctor reports that no schedule saves the PKI, and which command it advises. */
import { expect, test } from '@jest/globals';
import type { BackupState } from '../../../core/backups/node-state.ts';
import type { ScheduleRecord } from '../../../core/backups/schedule.ts';
import type { InspectedNode } from '../../../plugin/cluster/cluster.ts';
import { diagnose } from './checked.ts';
import { details, inDays, inspected } from './inspections.ts';
import type { Change } from './inspections.ts';

const key = 'age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p';
const sealed = { name: 'offsite', version: 2, url: 's3://b', encryptTo: [key] };
const open = { name: 'offsite', version: 1, url: 's3://b' };

function schedule(name: string, more: Partial<ScheduleRecord> = {}): ScheduleRecord {
  return { version: 1, name, cron: '0 2 * * *', store: 'offsite', keep: {}, by: 'anna', at: inDays(0), ...more };
}

function node(
  schedules: readonly ScheduleRecord[],
  stores: InspectedNode['stores'] = [sealed],
  unreadable: BackupState['unreadable'] = [],
): Partial<InspectedNode> {
  const nothing = { underWay: [], runs: [], reading: [] };
  const backups = {
    node: 'cp1',
    now: inDays(0),
    ...nothing,
    unreadable,
    schedules: schedules.map((schedule) => ({ schedule })),
  };
  return { backups, stores };
}

const withKey = (name: string) => [
  'on a machine outside the cluster, create a key and keep it safe: age-keygen -o backup-key.txt',
  `encrypt the backups with the public key from that command: kubectl etcd schedule set ${name} --with-pki --encrypt-to age1...`,
];
const withPki = { withPki: true };

test.each<[what: string, nodes: readonly Partial<InspectedNode>[], commands: readonly string[] | undefined]>([
  [
    'advises --with-pki if the schedule omits the PKI',
    [node([schedule('main')])],
    ['kubectl etcd schedule set main --with-pki'],
  ],
  ['is satisfied if the PKI is included and the store encrypts it', [node([schedule('main', withPki)])], undefined],
  [
    'is satisfied if the PKI is included and the schedule encrypts it',
    [node([schedule('main', { ...withPki, encryptTo: [key] })], [open])],
    undefined,
  ],
  [
    'advises an encryption key if the PKI is included but the store no longer encrypts',
    [node([schedule('main', withPki)], [open])],
    withKey('main'),
  ],
  [
    'advises an encryption key and --with-pki if nothing is encrypted',
    [node([schedule('main')], [open])],
    withKey('main'),
  ],
  [
    "advises an encryption key if the schedule turns off the store's encryption",
    [node([schedule('main', { encryptTo: [] })])],
    withKey('main'),
  ],
  ['is satisfied if one of two schedules includes the PKI', [node([schedule('a'), schedule('b', withPki)])], undefined],
  [
    'advises adding the PKI to the schedule that encrypts',
    [node([schedule('a', { encryptTo: [] }), schedule('b')])],
    ['kubectl etcd schedule set b --with-pki'],
  ],
  [
    'advises --with-pki if the only schedule that includes the PKI is paused',
    [node([schedule('a'), schedule('b', { ...withPki, paused: true })])],
    ['kubectl etcd schedule set a --with-pki'],
  ],
  [
    'ignores an outdated schedule on a node that was away',
    [node([schedule('main')], [open]), node([schedule('main', { ...withPki, version: 2 })])],
    undefined,
  ],
  ['reports nothing if there are no schedules', [node([])], undefined],
  ['reports nothing if the schedules could not be read', [{}], undefined],
  [
    'reports nothing if one schedule could not be read',
    [node([schedule('main')], [sealed], [{ name: 'new', why: 'keep: unknown' }])],
    undefined,
  ],
  ['reports nothing if the stores could not be read', [{ ...node([schedule('main')]), stores: undefined }], undefined],
])('the PKI backup check %s', (_what, ofNodes, commands) => {
  const { diagnosis } = diagnose(inspected([], { ofNodes }));
  const findings = diagnosis.findings.filter(({ rule }) => rule !== 'no-backup-schedule');
  expect(findings.map(({ severity, rule, commands: all }) => [severity, rule, all])).toEqual(
    commands === undefined ? [] : [['info', 'pki-not-saved', commands]],
  );
});

test('lists what the newest bundle lacks', () => {
  const run = { kind: 'backup', node: 'cp1', schedule: 'main', store: 'offsite', result: 'done' } as const;
  const at = (days: number, lacks: string[]) => ({ ...run, startedAt: inDays(days), endedAt: inDays(days), lacks });
  const found = (...runs: ReturnType<typeof at>[]) => {
    const one = node([schedule('main', withPki)]);
    const ofNodes = [{ ...one, backups: one.backups && { ...one.backups, runs } }];
    return diagnose(inspected([], { ofNodes })).diagnosis.findings.map(({ rule, evidence }) => [rule, evidence]);
  };
  expect(found(at(-2, []), at(-1, ['ca.key is missing']))).toEqual([['pki-not-saved', ['ca.key is missing']]]);
  expect(found(at(-1, []), at(-2, ['ca.key is missing']))).toEqual([]);

  // With an external etcd, another backup would lack the same.
  const one = node([schedule('main', withPki)]);
  const ofNodes = [{ ...one, backups: one.backups && { ...one.backups, runs: [at(-1, ['etcd is external'])] } }];
  const { findings } = diagnose(inspected([{ noEtcd: { reason: 'etcd-external', what: '' } }], { ofNodes })).diagnosis;
  expect(findings.find(({ rule }) => rule === 'pki-not-saved')?.commands).toEqual([expect.stringMatching(/^plan for/)]);
});

test.each<[what: string, change: Change]>([
  ['a distribution keeps the PKI elsewhere', { etcd: { ...details(0).etcd, managedBy: 'k3s' } as never }],
  ['there is no API server', { apiServer: undefined }],
])('does not advise backing up the PKI if %s', (_what, change) => {
  const inspection = inspected([change, change, change], { ofNodes: [node([schedule('main')])] });
  expect(diagnose(inspection).diagnosis.findings).toEqual([]);
});
