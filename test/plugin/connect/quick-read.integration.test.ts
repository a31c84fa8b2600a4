/** Tests which requests are made when a key is read directly from an agent. */
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { createAgentServer } from '../../../agent/http/server.ts';
import { keysReply } from '../../../core/api/server/stream-replies.ts';
import { TlsListener } from '../../../agent/http/tls-listener.ts';
import { createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import { agentApi } from '../../../core/api/routes/agent.ts';
import { KeyRecordWriter } from '../../../core/base/protocol/key-records.ts';
import type { NetworkAccessFile } from '../../../plugin/connect/agent/access-file-format.ts';
import { ProtobufWriter } from '../../bench/protobuf-writer.ts';
import { issueCredentials } from '../../support/local/agent-credentials.ts';
import { stubRoute } from '../../support/local/raw-endpoints.ts';
import { runPlugin } from '../../support/local/run-plugin.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';
import { SmallApiServer } from './kubeconfig/small-api-server.ts';

const authority = createCertificateAuthority({ clusterName: 'prod' });
const agent = issueCredentials(authority, 'agent');

async function* records() {
  const writer = new KeyRecordWriter();
  writer.addKeyValue(new ProtobufWriter().text(1, '/x').number(2, 7).number(3, 7).number(4, 1).text(5, 'hello').take());
  yield await Promise.resolve(writer.take());
}

let members = 1;
let isRevoked = false;
const source = { node: 'cp1', etcdClusterId: '1', memberId: '2', revision: 7 };
const listener = new TlsListener({
  node: 'cp1',
  host: '127.0.0.1',
  port: 0,
  credentials: () => agent,
  isRevoked: () => isRevoked,
  http2: createAgentServer(
    [
      stubRoute(agentApi.range, () =>
        Promise.resolve(keysReply({ source: { ...source, members }, records: records() }, 'cp1')),
      ),
    ],
    'cp1',
  ),
});
let server: SmallApiServer;
const home = temporaryFolder();
/** Plain HTTP would load the Kubernetes client, which takes a busy machine longer than the fast path waits. */
const serverUrl = () => `https://127.0.0.1:${server.tlsPort}`;

beforeAll(async () => {
  server = await SmallApiServer.start();
  listener.refresh();
  while (listener.port === undefined) await sleep(10);
  const access: NetworkAccessFile = {
    formatVersion: 1,
    ...issueCredentials(authority, 'plugin'),
    holder: 'anna',
    issuedAt: '',
    expiresAt: '2100-01-01T00:00:00Z',
    cluster: { name: 'prod', apiServers: [{ url: serverUrl() }] },
    nodes: [{ name: 'cp1', addresses: ['127.0.0.1'], port: listener.port }],
  };
  mkdirSync(join(home, '.kube/kubectl-etcd'), { recursive: true, mode: 0o700 });
  writeFileSync(join(home, '.kube/kubectl-etcd/prod.json'), JSON.stringify(access), { mode: 0o600 });
  const cluster = { server: serverUrl(), 'insecure-skip-tls-verify': true };
  const kubeconfig = {
    'current-context': 'prod',
    contexts: [{ name: 'prod', context: { cluster: 'prod', user: 'anna' } }],
    clusters: [{ name: 'prod', cluster }],
    users: [{ name: 'anna', user: { token: 'only-for-this-test' } }],
  };
  writeFileSync(join(home, '.kube/config'), JSON.stringify(kubeconfig));
});
afterAll(async () => {
  await server[Symbol.asyncDispose]();
  await listener.close();
});

const get = async () => {
  server.asked.length = 0;
  const ran = await runPlugin(['get', '/x', '-o', 'raw'], { environment: { PATH: process.env['PATH'], HOME: home } });
  return { ...ran, asked: server.asked.map((input) => input.path) };
};
const review = '/apis/authorization.k8s.io/v1/selfsubjectaccessreviews';

test('asks the API server only for authorization', async () => {
  expect(await get()).toMatchObject({ code: 0, stdout: 'hello', stderr: '', asked: [review] });
});

test('falls back to the API server when authorization is denied', async () => {
  server.letsExec = false;
  const { code, stdout, asked } = await get();
  server.letsExec = true;
  expect([code, stdout, asked[0], asked.length > 1]).toEqual([1, '', review, true]);
});

test('falls back to the API server when the access file is revoked', async () => {
  isRevoked = true;
  const { code, stderr, asked } = await get();
  isRevoked = false;
  expect([code, asked.length > 1]).toEqual([1, true]);
  expect(stderr).toMatch(/^error: /);
});

test("doesn't trust a member that reports an empty member list", async () => {
  members = 0;
  expect(await get()).toMatchObject({ code: 1, stdout: '' });
});
