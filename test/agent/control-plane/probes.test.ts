import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { parseManifest } from '../../../agent/config-files/static-manifest.ts';
import { findAnsweringUrl, probesOf, sendProbes } from '../../../agent/control-plane/history/probes.ts';
import { readHistory } from '../../../agent/control-plane/history/read-history.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';

const server = createServer(({ url = '', headers }, response) => {
  if (url === '/hangs') return;
  response.writeHead(headers.authorization === 'secret' ? 200 : Number(url.slice(1).replace('health', '200'))).end();
});
beforeAll(() => listenLocally(server));
afterAll(() => server.close().closeAllConnections());

async function send(livenessProbe: unknown, { port } = server.address() as AddressInfo) {
  const containers = [{ name: 'etcd', ports: [{ name: 'probe-port', containerPort: port }], livenessProbe }];
  const pod = parseManifest(
    Buffer.from(JSON.stringify({ kind: 'Pod', metadata: { name: 'etcd' }, spec: { containers } })),
    'etcd.yaml',
  );
  return pod && (await sendProbes(probesOf(pod, 'etcd'))).map(({ result }) => result);
}

const address = { host: '127.0.0.1', port: 'probe-port' };

test.each([
  [{ httpGet: { ...address, path: '200' } }, ['passed']],
  [{ httpGet: { ...address, path: '/401' } }, ['rejected']],
  [{ httpGet: { ...address, path: '/401', httpHeaders: [{ name: 'Authorization', value: 'secret' }] } }, ['passed']],
  [{ httpGet: { ...address, path: '/503' } }, ['unhealthy']],
  [{ httpGet: { ...address, path: '/200', scheme: 'HTTPS' } }, ['rejected']],
  [{ tcpSocket: address }, ['passed']],
  [{ httpGet: { port: 'probe-port' } }, []],
  [{ exec: { command: ['true'] } }, []],
  ['nonsense', []],
])('the probe %j gives %j', async (probe, results) => {
  expect(await send(probe)).toEqual(results);
});

test('recognizes a port on which nothing listens', async () => {
  const gone = createServer();
  await listenLocally(gone);
  const was = gone.address() as AddressInfo;
  await once(gone.close(), 'close');
  expect(await send({ httpGet: address }, was)).toEqual(['closed']);
  expect(
    await findAnsweringUrl('etcd', new Map([['listen-metrics-urls', `http://127.0.0.1:${was.port}`]])),
  ).toBeUndefined();
});

test("finds where a component answers, by the component's own flags", async () => {
  const { port } = server.address() as AddressInfo;
  const flags = new Map([['listen-metrics-urls', `http://0.0.0.0:${port}`]]);
  expect(await findAnsweringUrl('etcd', flags)).toBe(`http://127.0.0.1:${port}/health`);
});

test.each([
  ['/hangs', 'its liveness probe got no answer in time'],
  ['/200', undefined],
])('a probe of %s is cut short: %s', async (path, cutShort) => {
  const { port } = server.address() as AddressInfo;
  const containers = [{ name: 'etcd', livenessProbe: { httpGet: { ...address, port, path } } }];
  const component = {
    role: 'etcd',
    state: 'working',
    startedAt: new Date(0).toISOString(),
    runsAs: { by: 'static-pod' },
    flags: new Map(),
    manifest: { pod: { spec: { containers } }, container: { name: 'etcd' } },
  };
  const [observed, host] = [component, {}] as unknown as Parameters<typeof readHistory>;
  expect((await readHistory(observed, host, 0)).cutShort).toBe(cutShort);
});
