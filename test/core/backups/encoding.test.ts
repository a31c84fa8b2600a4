import { expect, test } from '@jest/globals';
import {
  chooseEncoding,
  defaultEncryption,
  storesAwaitingChoice,
  type EncodingDefinitions,
} from '../../../core/backups/encoding.ts';

const server = (endpoint: string) => ({ options: { endpoint } });
const known: EncodingDefinitions = {
  stores: [
    { name: 'main', url: 's3://bucket/prod', ...server('https://one:9000'), encryptTo: ['main'], compress: 'gzip' },
    { name: 'alias', url: 's3://bucket/prod', ...server('https://ONE:9000/') },
    { name: 'first', url: 's3://twice/prod', ...server('https://one'), encryptTo: ['first'] },
    { name: 'second', url: 's3://twice/prod', ...server('https://two'), encryptTo: ['second'] },
    { name: 'third', url: 's3://twice/prod', ...server('https://three') },
    { name: 'azure', url: 'azure://account/etcd/prod', encryptTo: ['azure'] },
    { name: 'vault', url: 'sftp://etcd@vault/backups', encryptTo: ['vault'] },
    { name: 'home', url: 'sftp://etcd@vault/~/backups', encryptTo: ['home'] },
    { name: 'nas', url: 'node:///mnt/nas' },
    { name: 'newer', url: 'tape://one', encryptTo: ['tape'] },
  ],
  schedules: [
    { name: 'pinned', store: 'main', encryptTo: ['old'] },
    { name: 'nightly', store: 'nas', encryptTo: ['nightly'] },
  ],
};
function encryptionAt(given: string, { definitions = known, continuesBackups = true, more = {} } = {}) {
  const target = definitions.stores.find(({ name }) => name === given) ?? { url: given, ...more };
  const decision = defaultEncryption(target, definitions, { continuesBackups });
  return 'holder' in decision ? decision.holder.encryptTo.join() : `(${decision.kind})`;
}

test.each([
  ['main', 'main'],
  ['alias', 'main'],
  ['S3://bucket//prod/', 'main'],
  ['s3://bucket/prod2', '(undecided)'],
  ['third', '(tolerated)'],
  ['https://account.blob.core.windows.net/etcd/prod', 'azure'],
  ['ssh://anna@VAULT:22/backups/', 'vault'],
  ['sftp://etcd@vault/~/backups', 'home'],
  ['sftp://anna@vault/~/backups', '(undecided)'],
  ['nas', 'nightly'],
  ['node:///mnt/./nas/', 'nightly'],
])('a write to %s is encrypted to %s', (given, recipients) => {
  expect(encryptionAt(given)).toEqual(recipients);
});

test("the writer's settings come first, then the store's", () => {
  const store = { compress: 'gzip', encryptTo: ['main'] } as const;
  expect(chooseEncoding({}, store)).toEqual(store);
  expect(chooseEncoding({ compress: 'none', encryptTo: [] }, store)).toEqual({ compress: 'none', encryptTo: [] });
});

test("doesn't guess between two keys, unless the endpoint decides", () => {
  expect(encryptionAt('s3://twice/prod')).toBe('(undecided)');
  expect(encryptionAt('s3://twice/prod', { more: server('https://two:443') })).toBe('second');
});

const withOneKey: EncodingDefinitions = {
  stores: [
    { name: 'main', url: 's3://bucket/main', encryptTo: ['a', 'spare'] },
    { name: 'copy', url: 's3://bucket/copy', encryptTo: ['spare', 'a'] },
    { name: 'plain', url: 's3://bucket/plain', ...server('https://inside'), encryptTo: [] },
    { name: 'old', url: 's3://bucket/old' },
    { name: 'unused', url: 's3://bucket/unused' },
    { name: 'settled', url: 's3://bucket/settled' },
  ],
  schedules: [
    { name: 'nightly', store: 'old' },
    { name: 'chosen', store: 'settled', encryptTo: [] },
  ],
};

test.each([
  ['s3://bucket/new', 'a,spare', 'a,spare'],
  ['node:///mnt/new', 'a,spare', 'a,spare'],
  ['./folder', '(tolerated)', '(tolerated)'],
  ['plain', '(plain)', '(plain)'],
  // The same bucket name on another server.
  ['s3://bucket/plain', 'a,spare', 'a,spare'],
  ['old', '(tolerated)', 'a,spare'],
  ['s3://bucket/old', '(tolerated)', 'a,spare'],
  ['settled', '(plain)', 'a,spare'],
])('in a cluster with one key, %s gets %s for its usual backups, and %s for new ones', (given, usual, added) => {
  expect(
    [true, false].map((continuesBackups) => encryptionAt(given, { definitions: withOneKey, continuesBackups })),
  ).toEqual([usual, added]);
});

test('without any key, the user must choose', () => {
  expect(encryptionAt('s3://bucket/new', { definitions: { stores: [], schedules: [] } })).toBe('(undecided)');
});

test('a store awaits a choice until it, or each of its schedules, has a key or is set to plain text', () => {
  expect(storesAwaitingChoice(withOneKey).map(({ name }) => name)).toEqual(['old', 'unused']);
});
