import { afterAll, afterEach, beforeAll, describe, expect, test } from '@jest/globals';
import { randomBytes } from 'node:crypto';
import { openStore } from '../../../core/backups/store/open-store.ts';
import { inPieces, listed, readAll, storeSuite, withUrl } from '../../support/suites/store.ts';
import { startAzurite } from './azurite.ts';
import type { Azurite } from './azurite.ts';
import { startHttpProxy } from './fault-proxy.ts';
import type { HttpProxy } from './fault-proxy.ts';
import { killInMidWrite } from './killed.ts';

const never = new AbortController().signal;
let azurite: Azurite;
let prefixes = 0;
beforeAll(async () => {
  azurite = await startAzurite();
  await azurite.makeContainer('etcd');
}, 180_000);
afterAll(async () => {
  await azurite.stop();
});

const definitionOf = (prefix: string, endpoint = azurite.endpoint) => ({
  url: `azure://${azurite.account}/etcd/${prefix}`,
  credentials: azurite.credentials,
  options: { endpoint },
});
const open = (prefix: string, endpoint?: string) =>
  openStore(definitionOf(prefix, endpoint), { signal: never, onNode: false });

describe('Azure', () => {
  storeSuite({
    make: async () => {
      const prefix = `tests/${String((prefixes += 1))}`;
      return { store: await open(prefix), elsewhere: await open(prefix) };
    },
  });
});

describe('under faults', () => {
  let proxy: HttpProxy;
  const large = randomBytes(17 * 1024 ** 2);
  beforeAll(async () => {
    proxy = await startHttpProxy(azurite.endpoint);
  });
  afterEach(() => {
    proxy.fault = undefined;
  });
  afterAll(async () => {
    await proxy.stop();
  });

  test('an upload survives a brief outage and lost responses', async () => {
    const store = await open('outage', proxy.endpoint);
    const lost = [/comp=block&/, /comp=blocklist/];
    const left = new Map(lost.map((line) => [line, 2]));
    proxy.fault = (line) => {
      const matching = lost.find((exp) => line.startsWith('PUT') && exp.test(line) && (left.get(exp) ?? 0) > 0);
      if (matching === undefined) return undefined;
      const times = left.get(matching) ?? 0;
      left.set(matching, times - 1);
      return times === 2 ? { cutAnswerAfter: 0 } : { answer: 503, code: 'ServerBusy' };
    };
    const written = await store.write('large', inPieces(large), { expectedBytes: large.length }, never);
    expect(written).toMatchObject({ exclusive: 'by-store', sizeBytes: large.length });
    expect([...left.values()]).toEqual([0, 0]);
    let cuts = 2;
    proxy.fault = () => (cuts-- > 0 ? { cutAnswerAfter: 5_000_000 } : undefined);
    expect((await readAll(store, 'large')).equals(large)).toBe(true);
    await store.close();
  });

  test.each([
    [403, 'AuthorizationPermissionMismatch', 'store-forbidden'],
    [403, 'AuthenticationFailed', 'store-credentials-refused'],
    [404, 'ContainerNotFound', 'store-bucket-missing'],
  ])('a request that gets HTTP %d %s fails immediately, without a retry', async (answer, code, reason) => {
    const store = await open('refused', proxy.endpoint);
    proxy.asked.length = 0;
    proxy.fault = () => ({ answer, code });
    await expect(listed(store)).rejects.toMatchObject({ reason, message: withUrl(store) });
    expect(proxy.asked.length).toBe(1);
    await store.close();
  });
});

test('lists no file from a killed writer, and lets its name be reused', async () => {
  await killInMidWrite(definitionOf('killed'));
  const store = await open('killed');
  expect(await listed(store)).toEqual([]);
  await store.write('endless', inPieces(Buffer.from('x')), {}, never);
  expect(await listed(store)).toEqual([['endless', 1]]);
  await store.close();
});
