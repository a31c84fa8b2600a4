import { createServer as createSilent } from 'node:net';
import { createServer } from 'node:tls';
import { afterEach, beforeEach, expect, test } from '@jest/globals';
import {
  issueCertificate,
  createCertificateAuthority,
  generatePemKeyPair,
} from '../../../../core/cluster/access/certificates.ts';
import { dialAgent } from '../../../../core/cluster/access/dial.ts';
import { agentServerName } from '../../../../core/cluster/access/names.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';

const before = process.env['NODE_TLS_REJECT_UNAUTHORIZED'];
beforeEach(() => void (process.env['NODE_TLS_REJECT_UNAUTHORIZED'] = '0'));
afterEach(() => {
  if (before === undefined) delete process.env['NODE_TLS_REJECT_UNAUTHORIZED'];
  else process.env['NODE_TLS_REJECT_UNAUTHORIZED'] = before;
});

test.each([
  ['own', 'accepted'],
  ['foreign', 'rejected, regardless of NODE_TLS_REJECT_UNAUTHORIZED'],
])("an agent's server certificate from the %s CA is %s", async (whose) => {
  const [own, foreign] = [
    createCertificateAuthority({ clusterName: 'prod' }),
    createCertificateAuthority({ clusterName: 'prod' }),
  ];
  const of = (authority: typeof own, role: 'agent' | 'plugin') => {
    const { key, publicKey } = generatePemKeyPair();
    return { key, ...issueCertificate({ authority, publicKey, role, name: 'cp1', dnsName: agentServerName('cp1') }) };
  };
  const { certificate: cert, key } = of(whose === 'own' ? own : foreign, 'agent');
  const server = createServer({ cert, key, ALPNProtocols: ['h2'] }, (socket) => socket.write('hello'));
  server.on('tlsClientError', () => undefined);
  const port = await listenLocally(server);
  const credentials = { ...of(own, 'plugin'), authority: own.certificate };
  const dialled = dialAgent({ node: 'cp1', addresses: ['127.0.0.1'], port }, credentials, AbortSignal.timeout(5_000));
  try {
    if (whose === 'own') (await dialled).destroy();
    else await expect(dialled).rejects.toMatchObject({ reason: 'agent-untrusted' });
  } finally {
    server.close();
  }
});

test("another node's agent at the address counts as no answer", async () => {
  const authority = createCertificateAuthority({ clusterName: 'prod' });
  const { key, publicKey } = generatePemKeyPair();
  const own = issueCertificate({ authority, publicKey, role: 'agent', name: 'cp1', dnsName: agentServerName('cp1') });
  const server = createServer({ cert: own.certificate, key, ALPNProtocols: ['h2'] }, (socket) => socket.write('hello'));
  const target = { node: 'cp2', addresses: ['127.0.0.1'], port: await listenLocally(server) };
  try {
    await expect(
      dialAgent(target, { key, ...own, authority: authority.certificate }, AbortSignal.timeout(5_000)),
    ).rejects.toMatchObject({ reason: 'agent-unreachable', why: expect.stringContaining("another node's agent") });
  } finally {
    server.close();
  }
});

test('refuses an agent that speaks only TLS 1.2', async () => {
  const authority = createCertificateAuthority({ clusterName: 'prod' });
  const { key, publicKey } = generatePemKeyPair();
  const own = issueCertificate({ authority, publicKey, role: 'agent', name: 'cp1', dnsName: agentServerName('cp1') });
  const options = { cert: own.certificate, key, ALPNProtocols: ['h2'], maxVersion: 'TLSv1.2' as const };
  const server = createServer(options, (socket) => socket.write('hello'));
  const target = { node: 'cp1', addresses: ['127.0.0.1'], port: await listenLocally(server) };
  try {
    await expect(
      dialAgent(target, { key, ...own, authority: authority.certificate }, AbortSignal.timeout(5_000)),
    ).rejects.toMatchObject({ why: expect.stringContaining('protocol version') });
  } finally {
    server.close();
  }
});

test("times out on a server that accepts the connection but sends nothing, even without a caller's timeout", async () => {
  const authority = createCertificateAuthority({ clusterName: 'prod' });
  const { key, publicKey } = generatePemKeyPair();
  const own = issueCertificate({ authority, publicKey, role: 'agent', name: 'cp2' });
  const server = createSilent((socket) => socket.on('error', () => undefined).resume());
  const port = await listenLocally(server);
  const credentials = { key, ...own, authority: authority.certificate };
  const target = { node: 'cp1', addresses: ['127.0.0.1'], port };
  try {
    await expect(dialAgent(target, credentials, new AbortController().signal, 50)).rejects.toMatchObject({
      reason: 'agent-unreachable',
      why: `127.0.0.1:${port}: no answer within 0.05 s`,
    });
  } finally {
    server.close();
  }
});
