/** Tests which settings carry over when a store's definition is replaced. */
import { expect, test } from '@jest/globals';
import type { EncodingSettings } from '../../../../core/backups/encoding.ts';
import type { StoreDefinition } from '../../../../core/backups/store/definition.ts';
import type { AddFlags } from '../../../../plugin/backups/store/flags.ts';
import {
  inheritStoreAccess,
  inheritEncodingSettings,
  recipientsWithoutFlag,
  storeAccessFromFlags,
} from '../../../../plugin/backups/store/run-add.ts';
import type { CommandContext } from '../../../../plugin/connect/context.ts';
import { asText } from '../../../support/local/as-text.ts';
import { openScreen } from '../../report/screen.ts';

const before: StoreDefinition = {
  name: 'offsite',
  version: 3,
  url: 's3://bucket/prod',
  options: {},
  by: 'anna',
  at: '2026-11-20T08:00:00.000Z',
  encryptTo: ['age1old'],
  compress: 'gzip',
};
const without = { ...before, encryptTo: [] };
const undecided = { ...before, encryptTo: undefined };

test.each<
  [what: string, before: StoreDefinition | undefined, EncodingSettings, expected: EncodingSettings, notes: RegExp[]]
>([
  [
    "keeps the store's encryption and compression if no flag changes them",
    before,
    {},
    { encryptTo: ['age1old'], compress: 'gzip' },
    [/Encryption is unchanged: age1old/, /Compression is unchanged: gzip/],
  ],
  [
    "replaces the store's encryption recipient",
    before,
    { encryptTo: ['age1new'], compress: 'zstd' },
    { encryptTo: ['age1new'], compress: 'zstd' },
    [/keep the old key/],
  ],
  [
    'says when encryption is turned off',
    before,
    { compress: 'none', encryptTo: [] },
    { encryptTo: [], compress: 'none' },
    [/not encrypted/],
  ],
  [
    'adds no note if the store was never encrypted',
    without,
    { compress: 'zstd' },
    { encryptTo: [], compress: 'zstd' },
    [],
  ],
  [
    'says that existing backups stay unencrypted',
    without,
    { encryptTo: ['age1new'], compress: 'zstd' },
    { encryptTo: ['age1new'], compress: 'zstd' },
    [/stay unencrypted/],
  ],
  ['records the choice of plain text', undefined, { encryptTo: [] }, { encryptTo: [] }, []],
  [
    'records no choice for an old store without a key',
    undecided,
    {},
    { compress: 'gzip' },
    [/Compression is unchanged/],
  ],
])('store add %s', (_what, known, asked, expected, notes) => {
  const found = inheritEncodingSettings(asked, { previous: known, encryptTo: asked.encryptTo ?? known?.encryptTo });
  expect(found.seal).toEqual(expected);
  expect(found.notes).toHaveLength(notes.length);
  found.notes.forEach((note, index) => expect(asText(note)).toMatch(notes[index] ?? ''));
});

const main = { name: 'main', url: 's3://bucket/main', encryptTo: ['age1main'] };
test.each<[what: string, previous: StoreDefinition[], url: string, expected: string[] | undefined]>([
  ["a new store gets the cluster's key", [], before.url, ['age1main']],
  ['a moved store keeps its key', [before], 's3://bucket/moved', ['age1old']],
  ['a replaced store keeps the choice of plain text', [without], before.url, []],
  ['renewing the credentials of an old store without a key gives it none', [undecided], before.url, undefined],
  ["the choice of plain text doesn't move to another place", [without], 's3://bucket/moved', ['age1main']],
  ["nor does an old store's lack of a key", [undecided], 's3://bucket/moved', ['age1main']],
])('without a flag, %s', async (_what, previous, url, expected) => {
  const context = { terminal: openScreen().terminal, signal: new AbortController().signal };
  const definitions = { stores: [main, ...previous], schedules: [] };
  expect(await recipientsWithoutFlag({ name: before.name, url }, definitions, context)).toEqual(expected);
});

test('keeps the endpoint when the credentials are replaced', () => {
  const credentials = (accessKeyId: string) => ({ kind: 's3', accessKeyId, secretAccessKey: 'x' }) as const;
  const known = { credentials: credentials('old'), options: { endpoint: 'https://minio:9000', region: 'eu' } };
  expect(inheritStoreAccess({ credentials: credentials('new'), options: { region: 'us' }, notes: [] }, known)).toEqual({
    notes: [],
    credentials: credentials('new'),
    options: { endpoint: 'https://minio:9000', region: 'us' },
  });
  expect(inheritStoreAccess({ credentials: undefined, options: {}, notes: [] }, known)).toMatchObject(known);
  expect(inheritStoreAccess({ credentials: undefined, options: {}, notes: [] }, undefined).credentials).toBeUndefined();
});

test.each([
  ['known_hosts', true, ['pinned']],
  ['--host-key', false, ['other']],
])('with host keys from %s', (_from, usesLocalKnownHosts, expected) => {
  const access = { credentials: undefined, options: { hostKeys: ['other'] }, notes: [], usesLocalKnownHosts };
  expect(inheritStoreAccess(access, { options: { hostKeys: ['pinned'] } }).options.hostKeys).toEqual(expected);
});

const options = async (flags: AddFlags) =>
  (await storeAccessFromFlags({ url: 's3://bucket/prod', flags, context: { environment: {} } as CommandContext }))
    .options;

test('passes on the checksum and storage class options', async () => {
  const flags = { checksums: 'supported', storageClass: 'STANDARD_IA' };
  expect(await options(flags)).toEqual(flags);
  expect(await options({})).toEqual({});
});

test.each<[AddFlags, string]>([
  [{ checksums: 'md5' }, '--checksums "md5"'],
  [{ storageClass: 'standard ia' }, '--storage-class "standard ia"'],
  [{ serverSideEncryption: 'rot13' }, '--server-side-encryption "rot13"'],
  [{ endpoint: 'https://s3.example/bucket' }, '--endpoint "https://s3.example/bucket": use only http(s)://HOST[:PORT]'],
])('rejects %j and names the flag', async (flags, what) => {
  await expect(options(flags)).rejects.toMatchObject({ exit: 2, what: expect.stringContaining(what) as unknown });
});

test.each([
  ['minio.example:9000', '--endpoint https://minio.example:9000'],
  ['10.0.0.7', '--endpoint https://10.0.0.7'],
  ['http://s3.example/bucket/', '--endpoint http://s3.example'],
])('rejects the endpoint %s and suggests the corrected flag', async (endpoint, next) => {
  await expect(options({ endpoint })).rejects.toMatchObject({ exit: 2, next });
});
