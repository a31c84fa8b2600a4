/**
 * Azure authentication, against loopback servers that follow Azure's documentation. test/integration/stores covers the rest with a
 * real server.
 */
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { writeFileSync } from 'node:fs';
import { createServer, type IncomingMessage, type RequestListener, type Server } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import { join } from 'node:path';
import { issueKeyPair } from '../../../../core/cluster/certificates/issue-pair.ts';
import { createCertificateAuthority } from '../../../../core/cluster/access/certificates.ts';
import type { StoreConnectionConfig } from '../../../../core/backups/store/definition.ts';
import { openStore } from '../../../../core/backups/store/open-store.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { listed } from '../../../support/suites/store.ts';

const environment = { ...process.env };
let work: string;
const servers: Server[] = [];
let asked: IncomingMessage[] = [];
beforeEach(() => {
  work = temporaryFolder();
  asked = [];
});
afterEach(() => {
  process.env = environment;
  for (const server of servers.splice(0)) {
    server.closeAllConnections();
    server.close();
  }
});

async function listening(server: Server): Promise<string> {
  servers.push(server);
  return `127.0.0.1:${await listenLocally(server)}`;
}

const emptyList: RequestListener = (request, answer) => {
  asked.push(request);
  const list = '<?xml version="1.0"?><EnumerationResults><Blobs></Blobs><NextMarker/></EnumerationResults>';
  answer.writeHead(200, { 'content-type': 'application/xml' }).end(list);
};

const open = (definition: Omit<StoreConnectionConfig, 'url'>) =>
  openStore(
    { url: 'azure://backups/etcd/prod', ...definition },
    { signal: new AbortController().signal, onNode: true },
  );

test('sends the SAS token with each request, and rereads the token file when it is renewed', async () => {
  const endpoint = `http://${await listening(createServer(emptyList))}`;
  const path = join(work, 'sas');
  writeFileSync(path, '?sv=2025-01-05&sr=c&sp=rwdlc&sig=first\n');
  const store = await open({ credentials: { kind: 'node-file', path }, options: { endpoint } });
  await listed(store);
  writeFileSync(path, 'AZURE_STORAGE_SAS_TOKEN="sv=2025-01-05&sr=c&sp=rwdlc&sig=second"\n');
  await listed(store);
  expect(asked.map(({ url }) => new URL(url ?? '', endpoint).searchParams.get('sig'))).toEqual(['first', 'second']);
  expect(asked[0]?.url).toMatch(/^\/backups\/etcd\?/);
  await store.close();
});

test('uses the managed identity if the store has no credentials', async () => {
  const identity = createServer((_request, answer) => {
    const token = { access_token: 'of-the-machine', expires_in: '3600', resource: 'x', token_type: 'Bearer' };
    answer.writeHead(200, { 'content-type': 'application/json' }).end(JSON.stringify(token));
  });
  const authority = createCertificateAuthority({ clusterName: 'storage' });
  const names = { commonName: 'azure', organizations: [], dnsNames: [], ipAddresses: ['127.0.0.1'] };
  const { certificate: cert, key } = issueKeyPair({ authority, profile: { ...names, usages: ['server'] } });
  const endpoint = `https://${await listening(createTlsServer({ cert, key }, emptyList))}`;
  process.env = {
    // Disable the rest of the chain, so that neither the real metadata address nor Azure's CLI is used.
    AZURE_TOKEN_CREDENTIALS: 'ManagedIdentityCredential',
    AZURE_POD_IDENTITY_AUTHORITY_HOST: `http://${await listening(identity)}`,
  };
  const store = await open({ options: { endpoint, caBundle: authority.certificate } });
  expect(await listed(store)).toEqual([]);
  expect(asked[0]?.headers.authorization).toBe('Bearer of-the-machine');
  await store.close();
});
