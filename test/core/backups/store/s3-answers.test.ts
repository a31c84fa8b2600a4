/** Errors and quirks of gateways, consoles and S3 providers, simulated by loopback servers. */
import '../../../integration/stores/one-realm.ts';
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import { createServer } from 'node:http';
import type { RequestListener, Server } from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import { createServer as createTcpServer } from 'node:net';
import type { Server as TcpServer } from 'node:net';
import { issueKeyPair } from '../../../../core/cluster/certificates/issue-pair.ts';
import { createCertificateAuthority } from '../../../../core/cluster/access/certificates.ts';
import type { StoreOptions } from '../../../../core/backups/store/definition.ts';
import { openStore } from '../../../../core/backups/store/open-store.ts';
import { listSnapshots } from '../../../../core/backups/catalog.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';
import { inPieces, listed, readAll } from '../../../support/suites/store.ts';

const never = new AbortController().signal;
const credentials = { kind: 's3', accessKeyId: 'anna', secretAccessKey: 'hunter2' } as const;
let servers: (Server | TcpServer)[] = [];
const environment = { ...process.env };
beforeEach(() => {
  process.env['AWS_EC2_METADATA_DISABLED'] = 'true';
});
afterEach(() => {
  for (const server of servers) server.close();
  servers = [];
  process.env = { ...environment };
});

async function listening(server: Server | TcpServer): Promise<string> {
  servers.push(server);
  return `127.0.0.1:${await listenLocally(server)}`;
}

const open = (options: StoreOptions) =>
  openStore({ url: 's3://etcd-backups/prod', credentials, options }, { signal: never, onNode: true });

async function failureOf(options: StoreOptions, write?: Buffer): Promise<unknown> {
  const store = await open(options);
  try {
    return await (write === undefined ? listed(store) : store.write('one', inPieces(write), {}, never));
  } catch (error) {
    return error;
  } finally {
    await store.close();
  }
}

const text = (pattern: RegExp) => expect.stringMatching(pattern) as unknown;
const page = (status: number, title: string) =>
  `<html>\r\n<head><title>${status} ${title}</title></head>\r\n<body>\r\n<center><h1>${status} ${title}</h1></center>\r\n<hr></body>\r\n</html>\r\n`;
const answering =
  (status: number, type: string, body: string): RequestListener =>
  (request, answer) => {
    request.resume().on('end', () => answer.writeHead(status, { 'content-type': type }).end(body));
  };

test("reports a gateway's body size limit, and says what size the gateway must allow", async () => {
  const endpoint = `http://${await listening(
    createServer((request, answer) => {
      if (request.method === 'HEAD') answer.writeHead(404).end();
      else if (request.method === 'GET') answering(200, 'application/xml', '<ListBucketResult/>')(request, answer);
      else answering(413, 'text/html', page(413, 'Request Entity Too Large'))(request, answer);
    }),
  )}`;
  expect(await failureOf({ endpoint }, Buffer.alloc(3_000_000))).toMatchObject({
    reason: 'store-gateway',
    what: text(/gateway .*rejects requests of 3 MiB/),
    why: text(/413 Request Entity Too Large/),
    next: text(/client_max_body_size 16m/),
  });
});

test.each([
  [
    'a web console that serves a page for every path',
    200,
    'text/html',
    '<html><title>Console</title></html>',
    /Console/,
  ],
  ['a login page', 403, 'text/html; charset=utf-8', page(403, 'Forbidden'), /403 Forbidden/],
  ['a plain web server', 404, 'text/plain', 'no such page', /404 no such page/],
])('detects a server that is not S3: %s', async (_what, status, type, body, why) => {
  const endpoint = `http://${await listening(createServer(answering(status, type, body)))}`;
  expect(await failureOf({ endpoint })).toMatchObject({
    reason: 'store-gateway',
    what: text(/not S3/),
    why: text(why),
  });
});

test("retries after a gateway's transient error page", async () => {
  let asked = 0;
  const endpoint = `http://${await listening(
    createServer((request, answer) => {
      asked += 1;
      if (asked === 1) answering(502, 'text/html', page(502, 'Bad Gateway'))(request, answer);
      else answering(200, 'application/xml', '<ListBucketResult/>')(request, answer);
    }),
  )}`;
  expect(await failureOf({ endpoint })).toEqual([]);
});

test('suggests https:// if an http:// endpoint points to a TLS port', async () => {
  const inWords = await listening(
    createServer(answering(400, 'text/plain', 'Client sent an HTTP request to an HTTPS server.\n')),
  );
  const alert = await listening(
    createTcpServer((socket) => socket.once('data', () => socket.end(Buffer.from('15030100020246', 'hex')))),
  );
  for (const address of [inWords, alert]) {
    expect(await failureOf({ endpoint: `http://${address}` })).toMatchObject({
      what: text(/requires TLS/),
      next: text(new RegExp(`https://${address}`)),
    });
  }
});

test('reports both names when the certificate is for another host', async () => {
  const authority = createCertificateAuthority({ clusterName: 'storage' });
  const names = { commonName: 's3', organizations: [], dnsNames: ['s3.internal'], ipAddresses: [] };
  const { certificate: cert, key } = issueKeyPair({ authority, profile: { ...names, usages: ['server'] } });
  const address = await listening(createTlsServer({ cert, key }, answering(200, 'text/plain', '')));
  const port = address.split(':')[1] ?? '';
  expect(await failureOf({ endpoint: `https://${address}`, caBundle: authority.certificate })).toMatchObject({
    reason: 'store-certificate',
    what: text(/for another name/),
    why: 'it is for s3.internal, not for 127.0.0.1',
    next: text(new RegExp(`--endpoint https://s3.internal:${port}`)),
  });
});

test('detects a provider that requires virtual-hosted buckets, and still refuses to overwrite a file', async () => {
  const held = new Map<string, { readonly bytes: Buffer; readonly headers: Record<string, string> }>();
  const refusal = '<Error><Code>SecondLevelDomainForbidden</Code><Message>Not in the path.</Message></Error>';
  // A proxy routes the made-up host names here.
  await routeThrough(
    createServer((request, answer) => {
      const { hostname, pathname } = new URL(request.url ?? '', `http://${request.headers.host ?? ''}`);
      if (hostname !== 'etcd-backups.s3.invalid') {
        answering(request.method === 'HEAD' ? 404 : 403, 'application/xml', refusal)(request, answer);
        return;
      }
      const file = held.get(pathname);
      const sent: Buffer[] = [];
      request.on('data', (piece: Buffer) => sent.push(piece));
      request.on('end', () => {
        if (request.method === 'PUT') {
          const id = { 'x-amz-meta-kubectl-etcd-write': String(request.headers['x-amz-meta-kubectl-etcd-write']) };
          held.set(pathname, { bytes: Buffer.concat(sent), headers: { ...id, etag: '"1"' } });
          answer.writeHead(200, { etag: '"1"' }).end();
        } else if (pathname === '/') {
          answer.writeHead(200, { 'content-type': 'application/xml' }).end('<ListBucketResult/>');
        } else if (file === undefined) answer.writeHead(404).end();
        else answer.writeHead(200, { ...file.headers, 'content-length': file.bytes.length }).end(file.bytes);
      });
    }),
  );
  const endpoint = 'http://s3.invalid';
  for (const options of [{ endpoint }, { endpoint, pathStyle: false }]) {
    held.clear();
    const store = await open(options);
    await store.write('one', inPieces(Buffer.from('first')), {}, never);
    await store.close();
    const other = await open(options);
    const again = other.write('one', inPieces(Buffer.from('second')), {}, never);
    await expect(again).rejects.toMatchObject({ reason: 'store-file-exists' });
    expect((await readAll(other, 'one')).toString()).toBe('first');
    await other.close();
  }
  expect(await failureOf({ endpoint, pathStyle: true })).toMatchObject({ why: text(/SecondLevelDomainForbidden/) });
}, 30_000);

/** Sends every request of the store to `proxy`, so that a test can use a provider's host names. */
async function routeThrough(proxy: Server): Promise<void> {
  const url = `http://${await listening(proxy)}`;
  for (const name of ['HTTP_PROXY', 'http_proxy', 'HTTPS_PROXY', 'https_proxy']) process.env[name] = url;
  process.env['NO_PROXY'] = process.env['no_proxy'] = '';
}

/** Stands in for Amazon with a bucket in Zurich. @returns the status of each answer, and the certificate's CA. */
async function startAmazon(refusal: {
  readonly status: number;
  readonly code: string;
  readonly headHasRegion: boolean;
}) {
  const authority = createCertificateAuthority({ clusterName: 'storage' });
  const dnsNames = ['us-east-1', 'eu-central-2'].map((region) => `etcd-backups.s3.${region}.amazonaws.com`);
  const names = { commonName: 's3', organizations: [], dnsNames, ipAddresses: [] };
  const { certificate: cert, key } = issueKeyPair({ authority, profile: { ...names, usages: ['server'] } });
  const statuses: number[] = [];
  const amazon = createTlsServer({ cert, key }, ({ method, headers: { host, authorization = '' } }, answer) => {
    const isRight = host === dnsNames[1] && authorization.includes('/eu-central-2/s3/');
    const status = isRight ? 200 : refusal.status;
    statuses.push(status);
    if (method !== 'HEAD' || refusal.headHasRegion) answer.setHeader('x-amz-bucket-region', 'eu-central-2');
    answer.writeHead(status, { 'content-type': 'application/xml' });
    answer.end(isRight ? '<ListBucketResult/>' : `<Error><Code>${refusal.code}</Code></Error>`);
  });
  await routeThrough(
    createServer().on('connect', (_request, socket) => {
      socket.write('HTTP/1.1 200 OK\r\n\r\n');
      amazon.emit('connection', socket);
    }),
  );
  process.env['AWS_REGION'] = 'us-east-1';
  return { statuses, caBundle: authority.certificate };
}

const optInRefusal = { status: 400, code: 'IllegalLocationConstraintException', headHasRegion: true };

test.each([
  ['an ordinary region', { status: 301, code: 'PermanentRedirect', headHasRegion: true }, [301]],
  ['an opt-in region', optInRefusal, [400]],
  ['an opt-in region that only a listing names', { ...optInRefusal, headHasRegion: false }, [400, 400, 200]],
])('finds a bucket in %s, and remembers that region', async (_, refusal, firstStatuses) => {
  const { statuses, caBundle } = await startAmazon(refusal);
  const store = await open({ caBundle });
  try {
    for (const name of ['one', 'two']) expect(await store.stat(name, never)).toMatchObject({ name });
  } finally {
    await store.close();
  }
  expect(statuses).toEqual([...firstStatuses, 200, 200]);
});

test('names the region if the endpoint belongs to another one', async () => {
  const { caBundle } = await startAmazon(optInRefusal);
  expect(await failureOf({ endpoint: 'https://s3.us-east-1.amazonaws.com', caBundle }, Buffer.from('x'))).toMatchObject(
    {
      reason: 'store-wrong-region',
      what: text(/is in the region eu-central-2/),
      next: text(/--region eu-central-2.*--endpoint/),
    },
  );
});

test.each([
  ["8 MiB to UCloud's US3, which takes no other size", 's3-cn-bj.ufileos.com', 8],
  ['16 MiB to other servers, which may take only 1,000 parts', 's3.invalid', 16],
])('sends a file of unknown size in parts of %s', async (_, host, mebibytes) => {
  const partSizes: number[] = [];
  await routeThrough(
    createServer((request, answer) => {
      if (request.method === 'PUT') partSizes.push(Number(request.headers['content-length']));
      const status = { HEAD: 404, POST: 200 }[request.method ?? ''] ?? 403;
      answering(status, 'application/xml', '<Result><UploadId>1</UploadId></Result>')(request, answer);
    }),
  );
  await failureOf({ endpoint: `http://${host}`, region: 'eu', pathStyle: true }, Buffer.alloc(17 * 1024 ** 2));
  expect(Math.max(...partSizes)).toBe(mebibytes * 1024 ** 2);
});

test.each([
  ['AES256', { how: 'AES256' }],
  ['aws:kms:arn:aws:kms:eu-central-1:1:key/1a-2b', { how: 'aws:kms', key: 'arn:aws:kms:eu-central-1:1:key/1a-2b' }],
])('sends the server-side encryption headers for the setting %s', async (serverSideEncryption, expected) => {
  const asked: unknown[] = [];
  const server = createServer((request, answer) => {
    const { method, headers } = request;
    const name = 'x-amz-server-side-encryption';
    const [how, key] = [headers[name], headers[`${name}-aws-kms-key-id`]];
    if (method === 'PUT' || method === 'POST') asked.push({ how, key });
    answering(
      method === 'HEAD' ? 404 : 403,
      'application/xml',
      '<Error><Code>AccessDenied</Code></Error>',
    )(request, answer);
  });
  const endpoint = `http://${await listening(server)}`;
  // A single-part and a multipart upload.
  for (const sizeBytes of [1, 17 * 1024 ** 2]) {
    expect(await failureOf({ endpoint, serverSideEncryption }, Buffer.alloc(sizeBytes))).toMatchObject({
      next: text(/SSE-KMS.*kms:GenerateDataKey and kms:Decrypt/),
    });
  }
  expect(asked).toEqual([expected, expected]);
});

test('an archived file is no missing permission: its backup is listed as archived, and the listing goes on', async () => {
  const [old, recent] = ['prod-20260101T000000Z.db', 'prod-20260601T000000Z.db'];
  const contents = Object.entries({ [old]: 'GLACIER', [`${old}.json`]: 'GLACIER', [recent]: 'GLACIER_IR' }).map(
    ([name, tier]) => `<Contents><Key>prod/${name}</Key><Size>1</Size><StorageClass>${tier}</StorageClass></Contents>`,
  );
  const refusal = '<Error><Code>InvalidObjectState</Code><StorageClass>GLACIER</StorageClass></Error>';
  const server = createServer((request, answer) => {
    if (request.url?.includes(old) === true) answering(403, 'application/xml', refusal)(request, answer);
    else {
      answering(200, 'application/xml', `<ListBucketResult>${contents.join('')}</ListBucketResult>`)(request, answer);
    }
  });
  const store = await open({ endpoint: `http://${await listening(server)}`, region: 'eu' });
  await expect(readAll(store, old)).rejects.toMatchObject({
    reason: 'store-file-archived',
    next: text(/aws s3api restore-object --bucket etcd-backups --key prod\/prod-20260101T000000Z.db /),
  });
  expect(await Array.fromAsync(store.list(never), ({ archiveTier }) => archiveTier)).toEqual([
    'GLACIER',
    'GLACIER',
    undefined,
  ]);
  expect(await listSnapshots(store, { signal: never })).toMatchObject([
    { name: recent },
    { name: old, kind: 'incomplete', isArchived: true, why: text(/Z.db.json is archived[^]*GLACIER/) },
  ]);
  await store.close();
});
