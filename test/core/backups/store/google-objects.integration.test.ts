/**
 * Tests Google Cloud Storage against a small server that follows its documentation, because Google offers no emulator.
 * An integration test, because Google's library tries to run gcloud.
 */
import { afterAll, afterEach, beforeAll, describe, expect, test } from '@jest/globals';
import { generateKeyPairSync, randomBytes, verify } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { inspect } from 'node:util';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import type { StoreConnectionConfig } from '../../../../core/backups/store/definition.ts';
import { openStore } from '../../../../core/backups/store/open-store.ts';
import { freePort } from '../../../support/local/free-ports.ts';
import { startHttpProxy } from '../../../integration/stores/fault-proxy.ts';
import { startGoogleServer, type GoogleServer } from '../../../integration/stores/google-server.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';
import { temporaryFolder } from '../../../support/local/temporary-folder.ts';
import { inPieces, listed, readAll, storeSuite } from '../../../support/suites/store.ts';

const never = new AbortController().signal;
const { privateKey, publicKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
const account = {
  type: 'service_account',
  client_email: 'backup@project.iam.gserviceaccount.com',
  private_key_id: '1',
};
const credentials = {
  kind: 'google',
  key: JSON.stringify({ ...account, private_key: privateKey.export({ type: 'pkcs8', format: 'pem' }) }),
} as const;

/** Accepts the service account's signature, or a token from one of the tests' token servers. */
function isLetIn(authorization: string): boolean {
  const [head = '', claims = '', signature = ''] = authorization.replace('Bearer ', '').split('.');
  if (head === 'of-the-machine' || head === 'exchanged') return true;
  return verify('sha256', Buffer.from(`${head}.${claims}`), publicKey, Buffer.from(signature, 'base64url'));
}

const environment = { ...process.env };
let google: GoogleServer;
let prefixes = 0;
beforeAll(async () => {
  // Never query the real metadata server.
  process.env['METADATA_SERVER_DETECTION'] = 'none';
  google = await startGoogleServer('etcd', isLetIn);
});
afterEach(() => {
  process.env = { ...environment, METADATA_SERVER_DETECTION: 'none' };
});
afterAll(async () => {
  await google.stop();
  process.env = environment;
});

const open = (prefix: string, more: Partial<StoreConnectionConfig> = {}) =>
  openStore(
    { url: `gs://etcd/${prefix}`, credentials, options: { endpoint: google.endpoint }, ...more },
    { signal: never, onNode: false },
  );

describe('Google Cloud Storage', () => {
  storeSuite({
    make: async () => {
      const prefix = `tests/${String((prefixes += 1))}`;
      return { store: await open(prefix), elsewhere: await open(prefix) };
    },
  });
});

test('survives lost responses, cut connections and a brief outage', async () => {
  const proxy = await startHttpProxy(google.endpoint);
  const store = await open('faults', { options: { endpoint: proxy.endpoint } });
  const large = randomBytes(17 * 1024 ** 2);
  let left = 3;
  proxy.fault = (line) => {
    if (!line.startsWith('PUT') || left === 0) return undefined;
    left -= 1;
    // In turn: the response is lost, the request is refused, the request is cut off.
    if (left % 3 === 2) return { cutAnswerAfter: 0 };
    return left % 3 === 1 ? { answer: 503, code: 'backendError' } : { cutRequestAfter: 1_000_000 };
  };
  const written = await store.write('large', inPieces(large), {}, never);
  expect(written).toEqual({ sizeBytes: large.length, exclusive: 'by-store', checkedByStore: true });
  expect(left).toBe(0);
  let cuts = 2;
  proxy.fault = () => (cuts-- > 0 ? { cutAnswerAfter: 9_000_000 } : undefined);
  expect((await readAll(store, 'large')).equals(large)).toBe(true);
  await store.close();
  await proxy.stop();
}, 60_000);

test('sends a chunk again if Google has stored only its start', async () => {
  const store = await open('partly');
  const large = randomBytes(17 * 1024 ** 2);
  google.storesOnly = [256 * 1024, undefined, 256 * 1024];
  expect(await store.write('large', inPieces(large), {}, never)).toMatchObject({ checkedByStore: true });
  expect(google.storesOnly).toEqual([]);
  await store.close();
});

test("a lost answer to the last chunk doesn't fail the upload, and an error shows no upload URL or token", async () => {
  const proxy = await startHttpProxy(google.endpoint);
  const store = await open('last', { options: { endpoint: proxy.endpoint } });
  const write = (name: string) => store.write(name, inPieces(Buffer.from('data')), {}, never);
  let cuts = 1;
  proxy.fault = (line) => (line.startsWith('PUT') && cuts-- > 0 ? { cutAnswerAfter: 0 } : undefined);
  expect(await write('first')).toMatchObject({ sizeBytes: 4, checkedByStore: true });
  proxy.fault = (line) => (line.startsWith('PUT') ? { answer: 403, code: 'forbidden' } : undefined);
  const error = await write('second').catch((each: unknown) => each);
  expect(error).toMatchObject({ why: expect.stringContaining('403') });
  expect(inspect(error, { depth: null })).not.toMatch(/upload_id|Bearer/);
  await store.close();
  await proxy.stop();
});

test.each([
  ['first', 0],
  ['last', 1],
])('fails and leaves nothing if the %s chunk is refused, or the user interrupts it', async (_, chunksBefore) => {
  const proxy = await startHttpProxy(google.endpoint);
  const store = await open('stopped', { options: { endpoint: proxy.endpoint } });
  const write = (onChunk: () => number, signal: AbortSignal) => {
    let chunks = 0;
    proxy.fault = (line) =>
      line.startsWith('PUT') && chunks++ >= chunksBefore ? { answer: onChunk(), code: 'stopped' } : undefined;
    return store.write('large', inPieces(Buffer.alloc(30 * 1024 ** 2)), {}, signal);
  };
  await expect(write(() => 410, never)).rejects.toMatchObject({ reason: 'store-interrupted' });
  const controller = new AbortController();
  const reason = new Error('Ctrl-C');
  const interrupt = () => {
    controller.abort(reason);
    return 503;
  };
  await expect(write(interrupt, controller.signal)).rejects.toBe(reason);
  expect(await listed(store)).toEqual([]);
  await store.close();
  await proxy.stop();
});

test('reads only a little more than one chunk ahead while Google accepts nothing', async () => {
  const proxy = await startHttpProxy(google.endpoint);
  const store = await open('stalled', { options: { endpoint: proxy.endpoint } });
  let readMiB = 0;
  async function* source() {
    for (; readMiB < 200; readMiB += 1) yield await Promise.resolve(Buffer.alloc(1024 ** 2));
  }
  const answers = [503, 503, 403];
  proxy.fault = (line) => (line.startsWith('PUT') ? { answer: answers.shift() ?? 403, code: 'stalled' } : undefined);
  await expect(store.write('large', source(), {}, never)).rejects.toMatchObject({
    why: expect.stringContaining('403'),
  });
  expect(readMiB).toBeLessThanOrEqual(40);
  await store.close();
  await proxy.stop();
});

test("doesn't keep the chunks that it has sent in memory", async () => {
  setFlagsFromString('--expose-gc');
  const collect = runInNewContext('gc') as () => void;
  // This server discards the data, because it shares our memory.
  await using server = createServer((request, answer) => {
    const [, last = '', total] = /-(\d+)\/(\d+)?/.exec(String(request.headers['content-range'])) ?? [];
    request.resume().on('end', () => {
      answer.setHeader('connection', 'close').setHeader('content-type', 'application/json');
      if (request.method === 'GET') answer.writeHead(404).end('{}');
      else if (request.method === 'POST') answer.writeHead(200, { location: `${endpoint}/upload` }).end();
      else if (total === undefined) answer.writeHead(308, { range: `bytes=0-${last}` }).end();
      else answer.end(JSON.stringify({ size: total }));
    });
  });
  const endpoint = `http://127.0.0.1:${await listenLocally(server)}`;
  const store = await open('memory', { options: { endpoint } });
  const piece = Buffer.alloc(1024 ** 2);
  const heldMiB: number[] = [];
  async function* source() {
    for (let readMiB = 0; readMiB <= 240; readMiB += 1) {
      if (readMiB === 48 || readMiB === 240) {
        collect();
        // The second collection waits until the first has freed its buffers.
        collect();
        heldMiB.push(process.memoryUsage().arrayBuffers / 1024 ** 2);
      }
      yield await Promise.resolve(piece);
    }
  }
  await store.write('large', source(), {}, never);
  const [early = 0, late = Infinity] = heldMiB;
  expect(late - early).toBeLessThan(24);
  await store.close();
});

test('deleting reports a missing bucket and a refusal, but not a missing file', async () => {
  const proxy = await startHttpProxy(google.endpoint);
  const [store, elsewhere] = [
    await open('delete', { options: { endpoint: proxy.endpoint } }),
    await open('', { url: 'gs://another' }),
  ];
  await store.delete('none', never);
  await expect(elsewhere.delete('none', never)).rejects.toMatchObject({ reason: 'store-bucket-missing' });
  proxy.fault = () => ({ answer: 403, code: 'forbidden' });
  await expect(store.delete('none', never)).rejects.toMatchObject({ why: expect.stringContaining('403') });
  await Promise.all([store.close(), elsewhere.close(), proxy.stop()]);
});

test("uses the proxy from the environment, and the store's endpoint instead of an emulator's", async () => {
  const requests: string[] = [];
  await using proxy = createServer((request, answer) => {
    requests.push(request.url ?? '');
    answer.writeHead(200, { 'content-type': 'application/json', connection: 'close' }).end('{}');
  });
  process.env = {
    METADATA_SERVER_DETECTION: 'none',
    HTTP_PROXY: `http://127.0.0.1:${await listenLocally(proxy)}`,
    STORAGE_EMULATOR_HOST: `http://127.0.0.1:${await freePort()}`,
  };
  const store = await open('proxied');
  expect(await listed(store)).toEqual([]);
  expect(requests).toEqual([expect.stringContaining(`${google.endpoint}/storage/v1/b/etcd/o?`)]);
  await store.close();
});

test('distinguishes bad credentials, a missing bucket and an unreachable server', async () => {
  const refused = async (more: Partial<StoreConnectionConfig>) => {
    const store = await open('wrong', more);
    const error = await listed(store).catch((each: unknown) => each);
    await store.close();
    return error;
  };
  const other = generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ type: 'pkcs8', format: 'pem' });
  const key = JSON.stringify({ ...account, private_key: other });
  expect(await refused({ credentials: { kind: 'google', key } })).toMatchObject({
    reason: 'store-credentials-refused',
    next: expect.stringContaining('--overwrite --credentials-file FILE'),
  });
  expect(await refused({ url: 'gs://another' })).toMatchObject({ reason: 'store-bucket-missing' });
  const endpoint = `http://127.0.0.1:${await freePort()}`;
  expect(await refused({ options: { endpoint } })).toMatchObject({ reason: 'store-unreachable' });
}, 60_000);

describe('credentials', () => {
  const work = temporaryFolder();

  test('come from a file on the node, which is reread when renewed', async () => {
    const path = join(work, 'key.json');
    writeFileSync(path, JSON.stringify({ ...account, private_key: 'none' }));
    const store = await open('file', { credentials: { kind: 'node-file', path } });
    await expect(listed(store)).rejects.toMatchObject({ reason: 'store-credentials-missing' });
    writeFileSync(path, credentials.key);
    expect(await listed(store)).toEqual([]);
    await store.close();
  });

  test('are exchanged for an access token at the token server named in the key', async () => {
    const claims: unknown[] = [];
    await using server = createServer((request, answer) => {
      void text(request).then((body) => {
        const assertion = new URLSearchParams(body).get('assertion') ?? '';
        claims.push(JSON.parse(Buffer.from(assertion.split('.')[1] ?? '', 'base64url').toString()));
        const [status, reply] = isLetIn(assertion)
          ? [200, { access_token: 'exchanged', expires_in: 3600 }]
          : [400, { error: 'invalid_grant', error_description: 'Invalid JWT Signature.' }];
        answer
          .writeHead(status, { 'content-type': 'application/json', connection: 'close' })
          .end(JSON.stringify(reply));
      });
    });
    await listenLocally(server);
    const list = async (port: number, secret = privateKey) => {
      const pem = secret.export({ type: 'pkcs8', format: 'pem' });
      const key = JSON.stringify({ ...account, private_key: pem, token_uri: `http://127.0.0.1:${port}/token` });
      const store = await open('exchange', { credentials: { kind: 'google', key } });
      return await listed(store)
        .then(() => listed(store))
        .finally(() => store.close());
    };
    const { port } = server.address() as AddressInfo;
    expect(await list(port)).toEqual([]);
    expect(google.asked.at(-1)?.authorization).toBe('Bearer exchanged');
    expect(claims).toMatchObject([{ iss: account.client_email, scope: expect.stringContaining('devstorage') }]);
    await expect(list(port, generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey)).rejects.toMatchObject({
      reason: 'store-credentials-refused',
      why: expect.stringContaining('Invalid JWT Signature'),
    });
    await expect(list(await freePort())).rejects.toMatchObject({
      reason: 'store-unreachable',
      why: expect.stringContaining("Google's token server"),
    });
  }, 60_000);

  test('default to the identity of the machine or pod', async () => {
    const metadata = createServer((request, answer) => {
      const isToken = request.url?.startsWith('/computeMetadata/v1/instance/service-accounts/default/token') === true;
      const token = JSON.stringify({ access_token: 'of-the-machine', expires_in: 3600, token_type: 'Bearer' });
      answer
        .writeHead(200, { 'metadata-flavor': 'Google', 'content-type': 'application/json' })
        .end(isToken ? token : '{}');
    });
    const port = await listenLocally(metadata);
    process.env = { PATH: environment['PATH'], HOME: work, GCE_METADATA_HOST: `127.0.0.1:${port}` };
    process.env['METADATA_SERVER_DETECTION'] = 'assume-present';
    const definition = { url: 'gs://etcd/machine', options: { endpoint: google.endpoint } };
    const store = await openStore(definition, { signal: never, onNode: true });
    expect(await listed(store)).toEqual([]);
    expect(google.asked.at(-1)?.authorization).toBe('Bearer of-the-machine');
    await store.close();
    metadata.closeAllConnections();
    metadata.close();
  });
});
