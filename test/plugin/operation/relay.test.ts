/** Two agents with real TLS ports. The first has no address of the second, so only the plugin can connect them. */
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { randomBytes } from 'node:crypto';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { sendPeerRequest } from '../../../agent/access/peers.ts';
import { RelayConnections } from '../../../agent/access/relays.ts';
import { assertCallerAuthorized } from '../../../core/api/server/permissions.ts';
import type { Routes } from '../../../core/api/server/route.ts';
import { createAgentServer } from '../../../agent/http/server.ts';
import { TlsListener } from '../../../agent/http/tls-listener.ts';
import { createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import { dialAgent } from '../../../core/cluster/access/dial.ts';
import { relayApi } from '../../../core/api/routes/access.ts';
import { freeChunksAfterUse, joinChunks } from '../../../core/base/protocol/block-buffers.ts';
import type { ClusterConnection } from '../../../plugin/connect/agent/connection.ts';
import { AgentConnectionRelay } from '../../../plugin/operation/coordination/relay.ts';
import { issueCredentials } from '../../support/local/agent-credentials.ts';
import { stubRoute } from '../../support/local/raw-endpoints.ts';

const host = '127.0.0.1';
const file = randomBytes(6e6);
const authority = createCertificateAuthority({ clusterName: 'x' });

function agentOf(node: string) {
  const relays = new RelayConnections();
  const credentials = issueCredentials(authority, 'agent', node);
  const routes: Routes = [
    ...relays.routes({ host, port: () => listener.port }),
    stubRoute('/file', () => Promise.resolve({ headers: {}, bytes: Readable.from([file]) })),
    stubRoute('/caller', ({ caller }) => Promise.resolve({ json: caller })),
  ];
  const http2 = createAgentServer(routes, node);
  const listener = new TlsListener({
    node,
    host,
    port: 0,
    http2,
    credentials: () => credentials,
    isRevoked: () => false,
  });
  return { node, relays, credentials, listener };
}

const [n1, n2] = [agentOf('n1'), agentOf('n2')];
const connection: ClusterConnection = {
  route: 'sockets',
  cluster: { name: 'x', uid: undefined },
  // The plugin's way to n3 leads to n2.
  nodes: ['n1', 'n2', 'n3'].map((name) => ({ name, addresses: [], agent: { pod: '', ready: true } })),
  open: ({ name }, signal) => {
    const { node, listener } = name === 'n1' ? n1 : n2;
    return dialAgent(
      { node, addresses: [host], port: listener.port ?? 0 },
      issueCredentials(authority, 'plugin', 'anna'),
      signal,
    );
  },
};

beforeAll(async () => {
  for (const { listener } of [n1, n2]) {
    listener.refresh();
    while (listener.port === undefined) await sleep(10);
  }
});
afterAll(async () => {
  for (const { listener } of [n1, n2]) {
    // The connection of the interrupted transfer would stay until the listener's idle timeout.
    listener.dropUntrusted(Infinity);
    await listener.close();
  }
});

async function get(node: string, path: string): Promise<AsyncIterable<Buffer>> {
  const target = { node, addresses: [], port: 0, tunnel: n1.relays.tunnelTo(node) };
  const { signal } = new AbortController();
  return (await sendPeerRequest({ target, credentials: n1.credentials, method: 'GET', path, signal })).bytes;
}

test('carries several large files at once', async () => {
  using relay = new AgentConnectionRelay(connection);
  await relay.offerTo(['n1']);
  const fetchFile = async () =>
    Buffer.concat(
      await Array.fromAsync(joinChunks(freeChunksAfterUse(await get('n2', '/file'))), (piece) => Buffer.from(piece)),
    );
  for (const copy of await Promise.all([fetchFile(), fetchFile()])) expect(copy.equals(file)).toBe(true);
});

test("keeps the calling agent's identity, over more calls than a session has streams", async () => {
  using relay = new AgentConnectionRelay(connection);
  await relay.offerTo(['n1']);
  for (let count = 0; count < 35; count += 1) {
    expect(JSON.parse(String(await buffer(await get('n2', '/caller'))))).toMatchObject({ role: 'agent', name: 'n1' });
  }
});

test.each([
  ['n3', 'agent-unreachable'],
  ['n9', 'agent-unreachable'],
])('a call to %s, which the plugin does not reach, fails with %s', async (node, reason) => {
  using relay = new AgentConnectionRelay(connection);
  await relay.offerTo(['n1']);
  await expect(get(node, '/caller')).rejects.toMatchObject({ reason });
});

test('a transfer fails when the plugin disconnects', async () => {
  const relay = new AgentConnectionRelay(connection);
  await relay.offerTo(['n1']);
  const bytes = await get('n2', '/file');
  relay[Symbol.dispose]();
  await expect(buffer(bytes)).rejects.toMatchObject({ reason: 'agent-unreachable' });
});

test.each(['read-only', 'backup'] as const)('the role %s cannot relay', (role) => {
  const caller = { by: 'network', role, name: 'ben', serial: '1', expiresAtMs: Infinity } as const;
  for (const { path } of Object.values(relayApi)) {
    expect(() => assertCallerAuthorized(caller, 'POST', path)).toThrow('does not allow');
  }
});
