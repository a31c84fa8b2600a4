import { expect, test } from '@jest/globals';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { isEtcdFailing } from '../../../plugin/connect/api-server-etcd.ts';
import { loadKubeConfig } from '../../../plugin/connect/kubeconfig/connection.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';

test.each([
  [
    'reports etcd as down if it fails in /livez but not in /readyz, as on OpenShift',
    500,
    '[+]ping ok\n[-]etcd failed: reason withheld\n',
    true,
  ],
  [
    'does not report etcd as down if only another check fails',
    500,
    '[+]etcd ok\n[-]poststarthook/rbac/bootstrap-roles failed: reason withheld\n',
    false,
  ],
  ['does not report etcd as down if all checks pass', 200, 'ok', false],
])('the API server health probe %s', async (_, status, said, isFailing) => {
  const server = createServer(({ url }, response) => {
    const isLivez = url === '/livez';
    response.writeHead(isLivez ? status : 200).end(isLivez ? said : 'ok');
  });
  await listenLocally(server);
  const signal = AbortSignal.timeout(20_000);
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const config = loadKubeConfig({ server: url }, { environment: { KUBECONFIG: '/nonexistent' }, signal });
  expect(await isEtcdFailing(config, signal)).toBe(isFailing);
  server.close();
  server.closeAllConnections();
});
