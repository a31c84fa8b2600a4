import './one-realm.ts';
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from '@jest/globals';
import { randomBytes } from 'node:crypto';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { iterateSnapshots, listSnapshots } from '../../../core/backups/catalog.ts';
import { serializeManifest } from '../../../core/data/snapshot/manifest.ts';
import type { StoreConnectionConfig } from '../../../core/backups/store/definition.ts';
import { openStore } from '../../../core/backups/store/open-store.ts';
import type { Store } from '../../../core/backups/store/store.ts';
import { manifestOf, prod } from '../../plugin/repairs/restore/facts.ts';
import { inPieces, listed, readAll, storeSuite, withUrl } from '../../support/suites/store.ts';
import { startHttpProxy, type Fault, type HttpProxy } from './fault-proxy.ts';
import { killInMidWrite } from './killed.ts';
import { makeBucket, startSwift, type SwiftServer } from './swift-server.ts';

const never = new AbortController().signal;
let swift: SwiftServer;
let prefixes = 0;
beforeAll(async () => {
  swift = await startSwift();
  await makeBucket(swift, 'bucket');
}, 180_000);
afterAll(async () => {
  await swift.stop();
});

const open = (prefix: string, { endpoint = swift.endpoint }: { readonly endpoint?: string } = {}) =>
  openStore(
    { url: `s3://bucket/${prefix}`, credentials: swift.credentials, options: { endpoint, region: swift.region } },
    { signal: never, onNode: false },
  );

describe('S3', () => {
  storeSuite({
    make: async () => {
      const prefix = `tests/${String((prefixes += 1))}`;
      return { store: await open(prefix), elsewhere: await open(prefix) };
    },
  });
});

describe('under faults', () => {
  let proxy: HttpProxy;
  let store: Store;
  let behind: Store;
  const large = randomBytes(17 * 1024 ** 2);
  beforeEach(async () => {
    proxy = await startHttpProxy(swift.endpoint);
    const prefix = `faults/${String((prefixes += 1))}`;
    store = await open(prefix, { endpoint: proxy.endpoint });
    behind = await open(prefix);
  });
  afterEach(async () => {
    await store.close();
    await behind.close();
    await proxy.stop();
  });
  const put = (name: string, bytes = large) =>
    store.write(name, inPieces(bytes), { expectedBytes: bytes.length }, never);
  /** Injects the fault into the first `times` matching requests. */
  const fails = (matching: RegExp, times: number, fault: Fault) => {
    let left = times;
    proxy.fault = (line) => (matching.test(line) && left-- > 0 ? fault : undefined);
  };
  const askedFor = (matching: RegExp) => proxy.asked.filter((line) => matching.test(line)).length;

  test.each<[string, RegExp, Fault]>([
    ['the upload of a part gets HTTP 500', /partNumber=2/, { answer: 500, code: 'InternalError' }],
    ['the server responds with SlowDown', /^(PUT|POST)/, { answer: 503, code: 'SlowDown' }],
    ['the connection breaks during the upload of a part', /partNumber=1/, { cutRequestAfter: 1_000_000 }],
    ['the response to a part is lost', /partNumber=2/, { cutAnswerAfter: 0 }],
    ['the request that completes the upload gets HTTP 500', /POST.*uploadId/, { answer: 500, code: 'InternalError' }],
    ['the response to the request that completes the upload is lost', /POST.*uploadId/, { cutAnswerAfter: 0 }],
    ['every response is slow', /./, { delayMs: 300 }],
  ])('a write succeeds when %s', async (_what, matching, fault) => {
    fails(matching, 2, fault);
    await put('one');
    expect((await readAll(behind, 'one')).equals(large)).toBe(true);
    expect(await behind.sweep(0, never)).toBe(0);
    expect(askedFor(matching)).toBeGreaterThan(1);
  });

  test('sends MD5 checksums after the bucket first rejects a request without one', async () => {
    let refused = 0;
    proxy.fault = (line, headers) => {
      if (!line.startsWith('PUT') || headers['content-md5'] !== undefined) return undefined;
      refused += 1;
      return { answer: 400, code: 'MissingContentMD5' };
    };
    await put('small', large.subarray(0, 1000));
    await put('large');
    expect((await readAll(behind, 'large')).equals(large)).toBe(true);
    expect(refused).toBe(1);
  });

  test.each<[string, RegExp, Fault]>([
    ['the response is repeatedly cut off midway', /^GET/, { cutAnswerAfter: 5_000_000 }],
    ['the server responds with HTTP 503', /^GET/, { answer: 503, code: 'SlowDown' }],
  ])('a read succeeds when %s', async (_what, matching, fault) => {
    await put('one');
    fails(matching, 3, fault);
    expect((await readAll(store, 'one')).equals(large)).toBe(true);
    expect(askedFor(/^GET/)).toBe(4);
  });

  test("relies on the server's sha256 check only after seeing the server reject a wrong hash", async () => {
    let md5s = 0;
    proxy.fault = (_line, headers) => void (md5s += headers['content-md5'] === undefined ? 0 : 1);
    expect(await put('sound')).toMatchObject({ checkedByStore: true });
    // MD5 checksums would be the most expensive part of the upload.
    expect(md5s).toBe(0);
    proxy.fault = (_line, headers) =>
      headers['x-amz-content-sha256'] === '0'.repeat(64) ? { acknowledged: true } : undefined;
    expect(await put('other')).toMatchObject({ checkedByStore: false });
    expect((await readAll(behind, 'other')).equals(large)).toBe(true);
  });

  test('finds the newest snapshot by reading only a few manifests, and caches them', async () => {
    const save = async (age: number) => {
      const name = `prod-202611${String(30 - age).padStart(2, '0')}T100000Z.db`;
      const text = serializeManifest({
        ...manifestOf(prod),
        sizeBytes: 1,
        time: new Date().toISOString(),
        stored: undefined,
      });
      await behind.write(name, inPieces(Buffer.from('x')), {}, never);
      await behind.write(`${name}.json`, inPieces(Buffer.from(text)), {}, never);
    };
    await Promise.all(Array.from({ length: 25 }, (_, age) => save(age + 1)));
    await pastTheSecond();
    await save(0);
    const newest = async () => {
      for await (const entry of iterateSnapshots(store, { signal: never })) return entry.name;
      return undefined;
    };
    expect(await newest()).toBe('prod-20261130T100000Z.db');
    const manifests = () => askedFor(/^GET .*json/);
    // The listing reads a few manifests ahead.
    expect(manifests()).toBeLessThanOrEqual(8);
    await listSnapshots(store, { signal: never });
    expect(manifests()).toBeLessThanOrEqual(26 + 8);
    proxy.asked.length = 0;
    expect(await listSnapshots(store, { signal: never })).toHaveLength(26);
    expect(manifests()).toBe(0);
  });

  test('lists a range without the names before it', async () => {
    for (const name of ['a', 'b-1', 'b-2']) await behind.write(name, inPieces(Buffer.from('x')), {}, never);
    const listing = store.listRange?.({ from: 'b-1.db', before: 'b-:' }, never) ?? [];
    expect(await Array.fromAsync(listing, ({ name }) => name)).toEqual(['b-2']);
  });

  test('a read never mixes two versions of a file', async () => {
    await put('one');
    const reading = (async () => {
      for await (const bytes of store.read('one', undefined, never)) {
        if (proxy.fault !== undefined) continue;
        proxy.fault = () => undefined;
        expect(bytes.length).toBeGreaterThan(0);
        await behind.write('one', inPieces(randomBytes(17 * 1024 ** 2)), { replace: true }, never);
        // Cut the transfer of the old version.
        proxy.cut();
      }
    })();
    await expect(reading).rejects.toMatchObject({ reason: 'store-interrupted' });
  });

  test.each<[string, number, string, string]>([
    ['access is denied for a part', 403, 'AccessDenied', 'store-forbidden'],
    ['the token has expired', 400, 'ExpiredToken', 'store-credentials-expired'],
    ['the access key is unknown', 403, 'InvalidAccessKeyId', 'store-credentials-refused'],
    ['the store is full', 507, 'InsufficientStorage', 'store-full'],
  ])('fails immediately, without a retry, when %s', async (_what, answer, code, reason) => {
    fails(/partNumber=2/, 100, { answer, code });
    await expect(put('one')).rejects.toMatchObject({ reason, message: withUrl(store) });
    expect(askedFor(/partNumber=2/)).toBe(1);
    expect(await listed(behind)).toEqual([]);
    expect(await behind.sweep(0, never)).toBe(0);
  });

  test('a later sweep removes an upload that could not be aborted', async () => {
    proxy.fault = (line) => (/partNumber=2|^DELETE/.test(line) ? { answer: 403, code: 'AccessDenied' } : undefined);
    await expect(put('one')).rejects.toMatchObject({ reason: 'store-forbidden' });
    expect(await listed(behind)).toEqual([]);
    expect(await behind.sweep(3_600_000, never)).toBe(0);
    await pastTheSecond();
    expect(await behind.sweep(0, never, (name) => name !== 'one')).toBe(0);
    expect(await behind.sweep(0, never, (name) => name === 'one')).toBe(1);
    expect(await behind.sweep(0, never)).toBe(0);
  });

  test('does not overwrite a name that the server reports as taken', async () => {
    fails(/POST.*uploadId/, 100, { answer: 412, code: 'PreconditionFailed' });
    await expect(put('one')).rejects.toMatchObject({ reason: 'store-interrupted' });
    expect(await listed(behind)).toEqual([]);
    expect(await behind.sweep(0, never)).toBe(0);
  });

  test('gives up on a server that keeps responding with SlowDown', async () => {
    proxy.fault = () => ({ answer: 503, code: 'SlowDown' });
    await expect(store.stat('one', never)).rejects.toMatchObject({ reason: 'store-busy', message: withUrl(store) });
    expect(proxy.asked.length).toBe(8);
  }, 60_000);
});

test('names a comment in a secret key that the server rejects', async () => {
  const { endpoint, region, credentials: right } = swift;
  const credentials = { ...right, secretAccessKey: `${right.secretAccessKey} # prod` };
  const definition = { url: 's3://bucket/comment', credentials, options: { endpoint, region } };
  const store = await openStore(definition, { signal: never, onNode: true });
  await expect(listed(store).finally(() => store.close())).rejects.toMatchObject({
    reason: 'store-credentials-refused',
    why: expect.stringContaining('seems to end in a # comment'),
  });
});

describe('gives a specific reason for', () => {
  test.each([
    ['a missing bucket', { url: 's3://no-such-bucket/x' }, 'store-bucket-missing'],
    [
      'a wrong secret',
      { credentials: { kind: 's3', accessKeyId: 'test:tester', secretAccessKey: 'hunter2' } },
      'store-credentials-refused',
    ],
    [
      'credentials of another kind',
      { credentials: { kind: 'sftp', password: 'hunter2' } },
      'store-credentials-missing',
    ],
    [
      'a missing credentials file',
      { credentials: { kind: 'node-file', path: '/nowhere' } },
      'store-credentials-missing',
    ],
    ['an unreachable server', { options: { endpoint: 'http://127.0.0.1:9' } }, 'store-unreachable'],
    ['an HTTPS URL for a plain HTTP server', { options: { endpoint: 'https://ENDPOINT' } }, 'store-failed'],
  ])(
    '%s',
    async (_what, wrong, reason) => {
      const { endpoint, region, credentials } = swift;
      const right = { url: 's3://bucket/wrong', credentials, options: { endpoint, region } };
      const definition = { ...right, ...wrong } as StoreConnectionConfig;
      const text = JSON.stringify(definition).replace('ENDPOINT', endpoint.slice('http://'.length));
      const asking = async () => {
        const store = await openStore(JSON.parse(text) as StoreConnectionConfig, { signal: never, onNode: true });
        try {
          return await listed(store);
        } finally {
          await store.close();
        }
      };
      const failed = await asking().then(
        () => undefined,
        (error: unknown) => error,
      );
      expect(failed).toMatchObject({ reason });
      expect(String(failed) + JSON.stringify(failed)).not.toContain('hunter2');
    },
    60_000,
  );

  test('reads a credentials file on the node as the AWS tools do', async () => {
    const file = join(swift.directory, 'credentials');
    const { accessKeyId, secretAccessKey } = swift.credentials;
    await writeFile(
      file,
      `[other]\naws_access_key_id = x\n[default]\naws_access_key_id = ${accessKeyId}\naws_secret_access_key=${secretAccessKey}\n`,
    );
    const { endpoint } = swift;
    const definition = {
      url: 's3://bucket/file',
      credentials: { kind: 'node-file', path: file },
      options: { endpoint },
    } as const;
    const store = await openStore(definition, { signal: never, onNode: true });
    expect(await listed(store)).toEqual([]);
    await store.close();
  });
});

test('lists no file from a killed writer, and a sweep removes the leftovers', async () => {
  const { endpoint, region, credentials } = swift;
  await killInMidWrite({ url: 's3://bucket/killed', credentials, options: { endpoint, region } });
  const store = await open('killed');
  expect(await listed(store)).toEqual([]);
  expect(await store.sweep(3_600_000, never)).toBe(0);
  await pastTheSecond();
  expect(await store.sweep(0, never)).toBe(1);
  expect(await store.sweep(0, never)).toBe(0);
  await store.close();
});

/**
 * Waits for the next second. Swift rounds an upload's start time up to a whole second, so a new upload appears to start
 * in the future.
 */
async function pastTheSecond(): Promise<void> {
  await sleep(1_100);
}
