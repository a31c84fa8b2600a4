/** A bucket that is given by its URL can use the credentials in an access file. */
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, test } from '@jest/globals';
import {
  createCertificateAuthority,
  generatePemKeyPair,
  issueCertificate,
} from '../../../core/cluster/access/certificates.ts';
import { findSavedCredentials } from '../../../plugin/stores/known-stores.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

const url = 's3://backups/prod';
const endpoint = 'https://s3.example.com';
const credentials = { kind: 's3', accessKeyId: 'id', secretAccessKey: 'secret' };
const store = {
  name: 'main',
  version: 1,
  url,
  credentials,
  options: { endpoint },
  by: 'a',
  at: '2026-11-21T10:00:00Z',
};
const authority = createCertificateAuthority({ clusterName: 'prod' });
const { key, publicKey } = generatePemKeyPair();
const { certificate } = issueCertificate({ authority, publicKey, role: 'plugin', name: 'anna', lifeMs: 60_000 });

test.each<[what: string, given: object, stores: object[], isUsed: boolean]>([
  ['the same URL', { url }, [store], true],
  ['the same URL and server', { url, options: { endpoint } }, [store], true],
  ['another server', { url, options: { endpoint: 'https://other.example.com' } }, [store], false],
  ['another prefix', { url: 's3://backups/staging' }, [store], false],
  ['a store that was removed', { url }, [{ ...store, removed: true }], false],
  ['credentials that are on the nodes', { url }, [{ ...store, credentials: { kind: 'node-file', path: '/a' } }], false],
  ['a URL that is on two servers', { url }, [store, { ...store, name: 'other', options: {} }], false],
])("decides whether to use an access file's credentials for %s", async (_, given, stores, isUsed) => {
  const access = join(temporaryFolder(), 'prod.json');
  const file = {
    formatVersion: 1,
    cluster: { name: 'prod' },
    nodes: [{ name: 'cp1', addresses: [], port: 2378 }],
    holder: 'anna',
    issuedAt: store.at,
    expiresAt: store.at,
    authority: authority.certificate,
    certificate,
    key,
    stores,
  };
  await writeFile(access, JSON.stringify(file), { mode: 0o600 });
  expect(await findSavedCredentials({ url, ...given }, { access })).toEqual(
    isUsed ? { url, credentials, options: { endpoint } } : undefined,
  );
});
