/** Known quirks of some S3 servers, simulated here. test/integration/stores covers the rest with a real server. */
import { afterEach, expect, test } from '@jest/globals';
import { createServer } from 'node:http';
import type { Server } from 'node:http';
import { openStore } from '../../../../core/backups/store/open-store.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';

const { signal } = new AbortController();
const names = Array.from({ length: 25 }, (_, index) => `prod-${String(index).padStart(2, '0')}.db`);
const pageSize = 10;
let server: Server;
afterEach(() => {
  server.closeAllConnections();
  server.close();
});

/**
 * Opens a store on a server that returns ten names per page without a continuation token. It answers HEAD for a missing
 * object with 403, as happens when credentials are limited to a prefix.
 */
async function open(isStuck = false) {
  server = createServer((request, answer) => {
    const { pathname, searchParams } = new URL(request.url ?? '', 'http://s3');
    const key = decodeURIComponent(pathname.replace('/bucket/', ''));
    if (request.method === 'HEAD') {
      answer.writeHead(names.includes(key) ? 200 : 403, { 'content-length': '7' }).end();
      return;
    }
    const after = isStuck ? '' : (searchParams.get('start-after') ?? '');
    const left = names.filter((name) => name > after && name.startsWith(searchParams.get('prefix') ?? ''));
    const page = left.slice(0, pageSize).map((name) => `<Contents><Key>${name}</Key><Size>7</Size></Contents>`);
    answer.writeHead(200, { 'content-type': 'application/xml' });
    answer.end(
      `<ListBucketResult><IsTruncated>${String(left.length > pageSize)}</IsTruncated>${page.join('')}</ListBucketResult>`,
    );
  });
  const endpoint = `http://127.0.0.1:${await listenLocally(server)}`;
  const credentials = { kind: 's3', accessKeyId: 'anna', secretAccessKey: 'only-for-this-test' } as const;
  const options = { endpoint, region: 'us-east-1', pathStyle: true };
  return await openStore({ url: 's3://bucket', credentials, options }, { signal, onNode: false });
}

async function listed(store: Awaited<ReturnType<typeof open>>) {
  const found: string[] = [];
  for await (const { name } of store.list(signal)) found.push(name);
  return found;
}

test('reads a truncated listing to the end without a continuation token', async () => {
  expect(await listed(await open())).toEqual(names);
});

test('fails if the server keeps returning the same page', async () => {
  await expect(listed(await open(true))).rejects.toMatchObject({ reason: 'store-failed' });
});

test('treats a forbidden HEAD as a missing file if the listing lacks it', async () => {
  const store = await open();
  expect((await store.stat('prod-03.db', signal)).sizeBytes).toBe(7);
  await expect(store.stat('prod-99.db', signal)).rejects.toMatchObject({ reason: 'store-file-missing' });
});
