import { expect, test } from '@jest/globals';
import { X509Certificate } from 'node:crypto';
import { chooseSharedKeys } from '../../../../plugin/repairs/in-place/keys.ts';
import { completeClusterKeys } from '../../../../plugin/repairs/rebuild/cluster-keys.ts';

const pki = '/etc/kubernetes/pki';
const [ours, theirs] = [completeClusterKeys(undefined).files, completeClusterKeys(undefined).files];
const snapshotCa = String(ours.get('ca.crt'));

function folder(source: string, keys: typeof ours, changes: Record<string, Buffer | undefined> = {}, path = pki) {
  const entries = Object.entries({ ...Object.fromEntries(keys), ...changes });
  const files = new Map(entries.flatMap(([name, bytes]) => (bytes === undefined ? [] : [[`${path}/${name}`, bytes]])));
  return { source, files, ...(path === pki && { pki }) };
}

test.each([
  ['an intact folder', [folder('cp1', ours)]],
  ['a folder without ca.crt, which the snapshot has', [folder('cp1', ours, { 'ca.crt': undefined })]],
  [
    'nodes that have each lost another key',
    [folder('cp1', ours, { 'ca.key': undefined }), folder('cp2', ours, { 'sa.key': Buffer.from('cut') })],
  ],
  ['a copy, after kubeadm init has made new ones', [folder('cp1', theirs), folder('cp1', ours, {}, '/root/pki.bak')]],
  [
    'most nodes, if one has another token key',
    [folder('cp1', ours, { 'sa.key': theirs.get('sa.key') }), folder('cp2', ours), folder('cp3', ours)],
  ],
])('keeps every key from %s', (_, sources) => {
  const keys = chooseSharedKeys(sources, snapshotCa);
  expect(keys).toMatchObject({ generated: [], keepsCa: true, keepsTokenKey: true });
  expect(keys.files).toEqual(ours);
});

test('generates only the lost key, and says what that means', () => {
  const keys = chooseSharedKeys([folder('cp1', ours, { 'sa.key': undefined })], snapshotCa);
  expect(keys).toMatchObject({ generated: ['sa'], keepsCa: true, keepsTokenKey: false });
});

test("keeps the nodes' keys if they aren't the snapshot's, but never takes another cluster's from a copy", () => {
  expect(chooseSharedKeys([folder('cp1', theirs)], snapshotCa)).toMatchObject({ generated: [], keepsCa: false });
  expect(chooseSharedKeys([folder('cp1', theirs, {}, '/root/other')], snapshotCa).generated).toHaveLength(4);
});

test("suspects that a CA's key is kept elsewhere if only its certificate is on the nodes", () => {
  expect(chooseSharedKeys([folder('cp1', ours, { 'ca.key': undefined })], snapshotCa).caKeyMayExist).toBe(true);
  expect(chooseSharedKeys([], snapshotCa).caKeyMayExist).toBe(false);
});

test('extends an expired CA with the same key', () => {
  const laterMs = Date.now() + 11 * 365 * 86_400_000;
  const keys = chooseSharedKeys([folder('cp1', ours)], snapshotCa, laterMs);
  expect(new X509Certificate(String(keys.files.get('ca.crt'))).validToDate.getTime()).toBeGreaterThan(laterMs);
  expect([keys.keepsCa, keys.files.get('ca.key')]).toEqual([true, ours.get('ca.key')]);
});
