import { expect, test } from '@jest/globals';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { KubernetesClusterClient } from '../../../../plugin/connect/kubeconfig/cluster.ts';
import { loadKubeConfig } from '../../../../plugin/connect/kubeconfig/connection.ts';

const denial = (user: string, what: string) => JSON.stringify({ message: `forbidden: User "${user}" cannot ${what}` });

test.each([
  ['denies /readyz too', 403, denial('kubernetes-admin', 'get path "/readyz"'), 'api-starting'],
  ['has not loaded its roles', 500, '[+]etcd ok\n[-]poststarthook/rbac/bootstrap-roles failed\n', 'api-starting'],
  ['is ready', 200, 'ok', 'forbidden'],
  ['fails another check', 500, '[-]shutdown failed: reason withheld\n', 'forbidden'],
  ['closes /readyz to anonymous users', 403, denial('system:anonymous', 'get path "/readyz"'), 'forbidden'],
  ['does not allow the impersonation', 403, denial('anna', 'impersonate resource "users"'), 'forbidden'],
])('a denial from an API server that %s is reported with the right reason', async (_, status, said, reason) => {
  const server = createServer(({ url }, response) => {
    if (url === '/readyz') response.writeHead(status).end(said);
    else response.writeHead(403).end(denial('kubernetes-admin', 'list resource "nodes"'));
  }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const signal = AbortSignal.timeout(20_000);
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const config = loadKubeConfig({ server: url }, { environment: { KUBECONFIG: '/nonexistent' }, signal });
  await expect(new KubernetesClusterClient(config, signal).discover()).rejects.toMatchObject({ reason });
  server.close();
  server.closeAllConnections();
});
