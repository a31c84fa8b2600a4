import { expect, test } from '@jest/globals';
import { settingVersionsOf, whySettingsAreUnsaved } from '../../../agent/backup/unsaved-settings.ts';
import { type AgentRegistry, emptyRegistry } from '../../../core/cluster/access/register.ts';
import { manifestOf, prod } from '../../plugin/repairs/restore/facts.ts';

const main = { name: 'main', version: 2 };
const saved: AgentRegistry = { ...emptyRegistry, stores: [main], schedules: [main] };
const revocation = { serial: 'aabbccdd', revokedAt: '', by: 'anna', expiresAt: '' };

function needsBackup(change: Partial<AgentRegistry>, { withPki = true, isOld = false } = {}): boolean {
  const bundle = { name: 'b', sizeBytes: 1, sha256: '', ...(isOld ? {} : { settings: settingVersionsOf(saved) }) };
  const schedule = { name: 'main', tick: '', versions: { schedule: 2, store: 2, storeName: 'main' } };
  const registry = { ...saved, ...change };
  const own = { withPki, version: registry.schedules?.[0]?.version ?? 0 };
  const backup = { name: 'a.db', manifest: { ...manifestOf(prod), bundle, schedule } };
  return whySettingsAreUnsaved(backup, own, registry) !== undefined;
}

test.each<[what: string, change: Partial<AgentRegistry>, isNeeded: boolean]>([
  ['nothing', {}, false],
  ['the schedule', { schedules: [{ ...main, version: 3 }] }, true],
  ['another schedule', { schedules: [main, { name: 'weekly', version: 1 }] }, true],
  ['a store', { stores: [{ ...main, version: 3 }] }, true],
  ['the automatic renewal', { autoRenewal: { version: 1, enabled: true } }, true],
  ['the revoked access files', { revocations: [revocation] }, true],
  ['the nodes', { nodes: [{ name: 'cp4', version: 1, addresses: [], port: 2378 }] }, false],
  ['the store, which this node has missed', { stores: [{ ...main, version: 1 }] }, false],
])('decides whether a full backup follows a change to %s', (_, change, isNeeded) => {
  expect(needsBackup(change)).toBe(isNeeded);
});

test('a schedule without bundles takes no backup for its settings', () => {
  expect(needsBackup({ schedules: [{ ...main, version: 3 }] }, { withPki: false })).toBe(false);
});

test("an earlier release's backup is replaced only if its own schedule has changed", () => {
  expect(needsBackup({}, { isOld: true })).toBe(false);
  expect(needsBackup({ schedules: [{ ...main, version: 3 }] }, { isOld: true })).toBe(true);
});
