/**
 * Tests the check of an API server and its etcd. /readyz includes etcd on most API servers, and /livez does on all
 * since Kubernetes 1.16. The responses are copied from 1.36.
 */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { waitForApiServerReady } from '../../../agent/api-server/send-request.ts';
import { HostFilesystem } from '../../../agent/host/fs/root.ts';
import { inspectApiServer } from '../../../agent/inspect/api-server.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';

const failing = (path: string) =>
  `[+]ping ok\n[+]log ok\n[-]etcd failed: reason withheld\n[+]poststarthook/storage-readiness ok\n${path} check failed\n`;
const withheld = '[-]etcd failed: reason withheld';

/** The failing paths and their responses; all others return `ok`. */
let answers: Readonly<Record<string, readonly [status: number, body: string]>> = {};
const asked: string[] = [];
const server = createServer(({ url = '' }, response) => {
  asked.push(url);
  const [status, body] = answers[url] ?? [200, 'ok'];
  response.writeHead(status).end(body);
});
const root = new HostFilesystem('/nonexistent');
const place = () => ({ url: `http://127.0.0.1:${(server.address() as AddressInfo).port}` });

beforeAll(() => listenLocally(server));
afterAll(() => void server.close());

test.each<[string, typeof answers, object]>([
  ['ready if /readyz and /livez pass', {}, { state: 'ready' }],
  [
    'not ready if the etcd check in /readyz fails',
    { '/readyz': [500, failing('readyz')] },
    { state: 'not-ready', why: withheld },
  ],
  [
    'not ready if only /livez shows that etcd is down, as on OpenShift',
    { '/livez': [500, failing('livez')] },
    { state: 'not-ready', why: withheld },
  ],
  ['ready if it only rejects our credentials', { '/readyz': [401, 'Unauthorized'] }, { state: 'ready' }],
  [
    'not ready if it returns HTTP 503 without a body',
    { '/readyz': [503, ''] },
    { state: 'not-ready', why: 'HTTP 503' },
  ],
])('reports the API server as %s', async (_, said, expected) => {
  answers = said;
  const found = { endpoint: place(), etcdServers: 'https://127.0.0.1:2379' };
  const parts = await inspectApiServer(found, { root, signal: AbortSignal.timeout(20_000) });
  expect(parts).toMatchObject({ ...expected, etcdServers: ['https://127.0.0.1:2379'] });
});

test('waiting for the API server continues until the etcd check in /livez passes too', async () => {
  answers = { '/livez': [500, failing('livez')] };
  asked.length = 0;
  const signal = AbortSignal.timeout(20_000);
  const ready = waitForApiServerReady(place(), { root, node: 'cp1', progress: () => undefined, signal });
  while (asked.filter((path) => path === '/livez').length < 2) await once(server, 'request', { signal });
  answers = {};
  await ready;
  expect(asked.at(-1)).toBe('/livez');
});
