import { expect, test } from '@jest/globals';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { catchFailure } from '../../../../core/base/errors/failure.ts';
import { isNoResponseFailure } from '../../../../plugin/connect/kubeconfig/api-failure.ts';
import { KubernetesClusterClient } from '../../../../plugin/connect/kubeconfig/cluster.ts';
import { loadKubeConfig } from '../../../../plugin/connect/kubeconfig/connection.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';

const denial = (user: string, what: string) => JSON.stringify({ message: `forbidden: User "${user}" cannot ${what}` });

test.each([
  ['denies /readyz too', 403, denial('kubernetes-admin', 'get path "/readyz"'), 'api-starting'],
  ['has not loaded its roles', 500, '[+]etcd ok\n[-]poststarthook/rbac/bootstrap-roles failed\n', 'api-starting'],
  ['is ready', 200, 'ok', 'forbidden'],
  ['fails another check', 500, '[-]shutdown failed: reason withheld\n', 'forbidden'],
  ['closes /readyz to anonymous users', 403, denial('system:anonymous', 'get path "/readyz"'), 'forbidden'],
  ['does not allow the impersonation', 403, denial('anna', 'impersonate resource "users"'), 'forbidden'],
])('a denial from an API server that %s is reported with the right reason', async (_, status, said, reason) => {
  const denied = denial('kubernetes-admin', 'list resource "nodes"');
  await expect(discover((url) => (url === '/readyz' ? [status, said] : [403, denied]))).rejects.toMatchObject({
    reason,
  });
});

test('an API server without kube-system counts as one that cannot serve', async () => {
  const missing = JSON.stringify({ message: 'namespaces "kube-system" not found' });
  const error = await catchFailure(
    discover((url) => (url.endsWith('/kube-system') ? [404, missing] : [200, '{"items":[]}'])),
  );
  expect(error).toMatchObject({ reason: 'etcd-behind-api-empty' });
  expect(isNoResponseFailure(error)).toBe(true);
});

test('says why the agent of a node that has just returned is not ready', async () => {
  const metadata = { name: 'cp1' };
  const pod = { metadata, spec: { nodeName: 'cp1' }, status: { phase: 'Running' } };
  const cluster = await discover((url) => [
    200,
    JSON.stringify({ items: [url.includes('/pods') ? pod : { metadata }] }),
  ]);
  expect(cluster).toMatchObject({
    nodes: [{ agent: { reason: expect.stringContaining('not marked it as ready yet') } }],
  });
});

async function discover(answer: (url: string) => readonly [status: number, body: string]): Promise<unknown> {
  const server = createServer(({ url = '' }, response) => {
    const [status, body] = answer(url);
    response.writeHead(status).end(body);
  });
  await listenLocally(server);
  const signal = AbortSignal.timeout(20_000);
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const config = loadKubeConfig({ server: url }, { environment: { KUBECONFIG: '/nonexistent' }, signal });
  try {
    return await new KubernetesClusterClient(config, signal).discover();
  } finally {
    server.close();
    server.closeAllConnections();
  }
}
