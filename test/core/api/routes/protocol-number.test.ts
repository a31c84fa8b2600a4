/** Each end checks the protocol number by itself, because 0.4.0 neither announces nor checks one. */
import { expect, test } from '@jest/globals';
import { connect, createServer } from 'node:http2';
import { duplexPair } from 'node:stream';
import { json } from 'node:stream/consumers';
import { sendPeerRequest } from '../../../../agent/access/peers.ts';
import { createAgentServer } from '../../../../agent/http/server.ts';
import { TlsListener } from '../../../../agent/http/tls-listener.ts';
import { accessApi } from '../../../../core/api/routes/access.ts';
import { agentApi } from '../../../../core/api/routes/agent.ts';
import { allEndpoints } from '../../../../core/api/routes/all.ts';
import { backupApi, scheduleApi } from '../../../../core/api/routes/backups.ts';
import { needsSameProtocol } from '../../../../core/api/routes/endpoint.ts';
import { keyApi } from '../../../../core/api/routes/keys.ts';
import { operationApi } from '../../../../core/api/routes/operations.ts';
import { catchFailure } from '../../../../core/base/errors/failure.ts';
import { createCertificateAuthority } from '../../../../core/cluster/access/certificates.ts';
import { RemoteSession } from '../../../../plugin/connect/agent/agent-session.ts';
import { issueCredentials } from '../../../support/local/agent-credentials.ts';
import { stubRoute } from '../../../support/local/raw-endpoints.ts';
import { until } from '../../../support/local/until.ts';

const { signal } = new AbortController();

const cases = [
  ['a read', agentApi.report, true],
  ['a backup', scheduleApi.run, true],
  ["the registry's sync, which carries the fences", accessApi.mergeRegister, true],
  ["the backup history's sync", backupApi.mergeHistory, true],
  ['uninstalling', agentApi.remove, true],
  ['a changed key', keyApi.change, false],
  ['a changed setting', scheduleApi.set, false],
  ['a new operation', operationApi.open, false],
  ['a step of an operation', operationApi.applyStep, false],
] as const;

/** An agent that announces no number, and accepts every request. */
function silentAgent() {
  const received: unknown[] = [];
  const server = createServer(({ url }, response) => {
    received.push(url);
    response.end('{}');
  });
  return { server, received };
}

test.each(cases)('an agent whose caller announces no number, on %s', async (_, { method, path }, isAllowed) => {
  const routes = allEndpoints.map((endpoint) => stubRoute(endpoint, () => Promise.resolve({ json: { served: true } })));
  const [near, far] = duplexPair();
  createAgentServer(routes, 'cp1').emit('connection', far);
  const client = connect('http://agent', { createConnection: () => near });
  const reply = await json(client.request({ ':method': method, ':path': path.replaceAll(':', '') }).end());
  client.destroy();
  expect(reply).toMatchObject(isAllowed ? { served: true } : { reason: 'plugin-too-old', exit: 5 });
});

test.each(cases)('a plugin whose agent announces no number, on %s', async (_, endpoint, isAllowed) => {
  const { server, received } = silentAgent();
  const [near, far] = duplexPair();
  server.emit('connection', far);
  using session = new RemoteSession(near, 'cp1');
  // The body doesn't matter here.
  const request = Reflect.apply(endpoint.request, undefined, []) as ReturnType<typeof agentApi.report.request>;
  const outcome = await catchFailure(session.stream(request, signal));
  expect(outcome).toMatchObject(isAllowed ? { headers: { ':status': 200 } } : { reason: 'agent-too-old', exit: 5 });
  expect(received).toHaveLength(isAllowed ? 1 : 0);
});

test("an agent that doesn't answer is not taken for one of another protocol", async () => {
  const [near] = duplexPair();
  using session = new RemoteSession(near, 'cp1');
  await expect(session.assertSameProtocol(AbortSignal.timeout(10))).rejects.toMatchObject({ name: 'TimeoutError' });
});

test.each(cases)('an agent whose peer announces no number, on %s', async (_, endpoint, isAllowed) => {
  const { server: http2, received } = silentAgent();
  const authority = createCertificateAuthority({ clusterName: 'x' });
  const [own, peer] = [issueCredentials(authority, 'agent', 'cp1'), issueCredentials(authority, 'agent', 'cp2')];
  const [node, host] = ['cp2', '127.0.0.1'];
  const listener = new TlsListener({ node, host, port: 0, http2, credentials: () => peer, isRevoked: () => false });
  listener.refresh();
  await until(() => listener.port !== undefined);
  try {
    const target = { node, addresses: [host], port: listener.port ?? 0 };
    const request = { ...endpoint, body: undefined, target, credentials: own, signal };
    expect(await catchFailure(sendPeerRequest(request))).toMatchObject(
      isAllowed ? { status: 200 } : { reason: 'agent-too-old' },
    );
    expect(received).toHaveLength(isAllowed ? 1 : 0);
  } finally {
    listener.dropUntrusted(Infinity);
    await listener.close();
  }
});

test('a new endpoint needs the same number unless it only reads', () => {
  const methods = ['GET', 'PUT', 'POST', 'DELETE'];
  expect(methods.filter((method) => !needsSameProtocol({ method }))).toEqual(['GET']);
});
