/** Credentials renewed while a store is open must be used for the next request. */
import { afterEach, beforeEach, expect, jest, test } from '@jest/globals';
import { writeFileSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import type { StoreConnectionConfig } from '../../../../core/backups/store/definition.ts';
import { openStore } from '../../../../core/backups/store/open-store.ts';
import { startRoleServer } from '../../../integration/stores/role-server.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { listed } from '../../../support/suites/store.ts';

const environment = { ...process.env };
let work: string;
let file: string;
let server: Server;
let keys: (string | undefined)[] = [];
beforeEach(async () => {
  work = temporaryFolder();
  file = join(work, 'credentials');
  process.env = { PATH: environment['PATH'], AWS_EC2_METADATA_DISABLED: 'true', AWS_SHARED_CREDENTIALS_FILE: file };
  keys = [];
  server = createServer((request, answer) => {
    keys.push(/Credential=(\w+)/.exec(request.headers.authorization ?? '')?.[1]);
    answer.writeHead(200, { 'content-type': 'application/xml' }).end('<ListBucketResult/>');
  });
  await listenLocally(server);
});
afterEach(() => {
  jest.restoreAllMocks();
  process.env = environment;
  server.closeAllConnections();
  server.close();
});

const renew = (key: string) => {
  writeFileSync(file, `[default]\naws_access_key_id = ${key}\naws_secret_access_key = of-${key}\n`);
};

async function storeWith(more: Pick<StoreConnectionConfig, 'credentials'>) {
  const endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const { signal } = new AbortController();
  return await openStore({ url: 's3://bucket/x', ...more, options: { endpoint } }, { signal, onNode: true });
}

test("rereads a node's credentials file, and ignores it while it is half written", async () => {
  renew('first');
  const store = await storeWith({ credentials: { kind: 'node-file', path: file } });
  await listed(store);
  renew('second');
  await listed(store);
  writeFileSync(file, '[default]');
  await listed(store);
  expect(keys).toEqual(['first', 'second', 'second']);
  await store.close();
});

test('rereads the AWS credentials file within minutes', async () => {
  renew('first');
  const store = await storeWith({});
  await listed(store);
  renew('second');
  const later = Date.now() + 120_000;
  jest.spyOn(Date, 'now').mockReturnValue(later);
  await listed(store);
  expect(keys).toEqual(['first', 'second']);
  await store.close();
});

test("ignores the case of the names in the AWS credentials file, as Amazon's CLI does", async () => {
  writeFileSync(file, '[Prod]\nAWS_ACCESS_KEY_ID = Upper\nAws_Secret_Access_Key=x\n');
  process.env['AWS_PROFILE'] = 'Prod';
  const store = await storeWith({});
  await listed(store);
  expect(keys).toEqual(['Upper']);
  await store.close();
});

test("assumes the IAM role named in a node's credentials file, rereading the web identity token each time", async () => {
  const secret = { accessKeyId: 'OfTheRole', secretAccessKey: 'x', sessionToken: 'y' };
  const roles = await startRoleServer(secret, 'the token');
  const token = join(work, 'token');
  const identity = ['role_arn = arn:aws:iam::123456789012:role/backup', `web_identity_token_file = ${token}`];
  writeFileSync(file, ['[default]', ...identity, `endpoint_url = ${roles.endpoint}`].join('\n'));
  writeFileSync(token, 'an old one');
  const other = join(work, 'other');
  writeFileSync(other, '[default]\naws_access_key_id = other\naws_secret_access_key = other\n');
  process.env['AWS_SHARED_CREDENTIALS_FILE'] = other;
  const store = await storeWith({ credentials: { kind: 'node-file', path: file } });
  try {
    await expect(listed(store)).rejects.toThrow();
    writeFileSync(token, 'the token');
    await listed(store);
    expect(keys).toEqual(['OfTheRole']);
  } finally {
    await store.close();
    await roles.stop();
  }
});

test("uses the endpoint in the node's credentials file if the store has none", async () => {
  const endpoint = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  // If the file's endpoint were ignored, the request would go here instead of to Amazon.
  process.env['AWS_ENDPOINT_URL'] = 'http://127.0.0.1:9';
  writeFileSync(file, `[backup]\naws_access_key_id = named\naws_secret_access_key = x\nendpoint_url = ${endpoint}\n`);
  const { signal } = new AbortController();
  const credentials = { kind: 'node-file', path: file } as const;
  const store = await openStore({ url: 's3://bucket/x', credentials }, { signal, onNode: true });
  await listed(store);
  expect(keys).toEqual(['named']);
  await store.close();
});
