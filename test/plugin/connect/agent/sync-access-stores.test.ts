import { chmodSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, expect, test } from '@jest/globals';
import {
  issueCertificate,
  createCertificateAuthority,
  generatePemKeyPair,
} from '../../../../core/cluster/access/certificates.ts';
import type { NetworkAccessFile } from '../../../../plugin/connect/agent/access-file-format.ts';
import { syncAccessFileStores } from '../../../../plugin/connect/agent/sync-access-stores.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';

/** The access file's stores are kept current even when the agents are reached through the API server. */
let directory: string;
let path: string;
beforeEach(() => {
  directory = temporaryFolder();
  path = join(directory, 'prod.json');
  writeFileSync(path, JSON.stringify(access), { mode: 0o600 });
});

const apiServer = { url: 'https://10.0.0.11:6443', caFingerprint: 'a'.repeat(64) };
const authority = createCertificateAuthority({ clusterName: 'prod' });
const { key, publicKey } = generatePemKeyPair();
const access: NetworkAccessFile = {
  formatVersion: 1,
  cluster: { name: 'prod', uid: 'uid-1', apiServers: [apiServer] },
  nodes: [{ name: 'cp1', addresses: ['10.0.0.11'], port: 2378 }],
  holder: 'anna',
  issuedAt: '',
  expiresAt: '2027-01-01T00:00:00Z',
  authority: authority.certificate,
  certificate: issueCertificate({ authority, publicKey, role: 'plugin', name: 'anna' }).certificate,
  key,
};
const through = { apiServer, cluster: { name: 'prod', uid: 'uid-1' } };
const first = [{ name: 'offsite', version: 1, url: 's3://b/prod', credentials: { kind: 's3', accessKeyId: 'old' } }];
const renewed = [{ name: 'offsite', version: 1, url: 's3://b/prod', credentials: { kind: 's3', accessKeyId: 'new' } }];
const inFile = () => JSON.parse(readFileSync(path, 'utf8')) as NetworkAccessFile;

test('records an added store, credentials that changed without a new version number, and a removed store', async () => {
  for (const stores of [first, renewed, []]) {
    expect(await syncAccessFileStores(through, stores, directory)).toBe(true);
    expect(inFile()).toEqual({ ...access, stores });
  }
});

test('updates the access file in use, wherever it is stored', async () => {
  const connection = { cluster: { name: 'prod', uid: 'uid-2' }, access: { path, holder: 'anna', expiresAt: '' } };
  expect(await syncAccessFileStores(connection, first, '/nowhere')).toBe(true);
  expect(inFile().stores).toEqual(first);
});

test.each<[string, Parameters<typeof syncAccessFileStores>[0], () => void]>([
  ['there is no access file', { ...through, apiServer: { url: 'https://10.0.0.99:6443' } }, () => undefined],
  [
    'the file is for another cluster at the same URL',
    { ...through, cluster: { name: 'x', uid: 'uid-2' } },
    () => undefined,
  ],
  ['the file is read-only', through, () => chmodSync(path, 0o400)],
  ['the agents run as local processes', { cluster: through.cluster }, () => undefined],
])("doesn't update the access file, and doesn't fail, when %s", async (_why, connection, make) => {
  make();
  expect(await syncAccessFileStores(connection, first, directory)).toBe(false);
  expect(inFile()).toEqual(access);
});
