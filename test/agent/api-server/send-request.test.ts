/** Tests which client certificate is sent to the API server, using a server that authorizes just one of them. */
import { createServer, type Server } from 'node:https';
import type { AddressInfo } from 'node:net';
import { TLSSocket } from 'node:tls';
import { afterAll, beforeAll, expect, test } from '@jest/globals';
import { extractFailedHealthChecks, sendApiServerRequest } from '../../../agent/api-server/send-request.ts';
import { createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import { issueKeyPair } from '../../../core/cluster/certificates/issue-pair.ts';
import { clientProfile, memberProfile } from '../../../core/cluster/operation/certificate-profile.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';
import { scratchRoot } from '../host/fs/scratch-root.ts';

const authority = createCertificateAuthority({ clusterName: 'kubernetes', nowMs: Date.now() });
const asked: string[] = [];
let administrator = '';
let server: Server;

beforeAll(async () => {
  const own = issueKeyPair({ authority, profile: memberProfile('cp1', ['127.0.0.1']) });
  const options = { key: own.key, cert: own.certificate, ca: authority.certificate, requestCert: true };
  server = createServer({ ...options, rejectUnauthorized: false }, (request, response) => {
    const { socket } = request;
    const name = socket instanceof TLSSocket ? commonNameOf(socket) : '';
    asked.push(name);
    // Longer than an idle connection is kept.
    const delayMs = request.url === '/slow' ? 1_200 : 0;
    setTimeout(() => response.writeHead(name === administrator ? 201 : 403).end(name), delayMs);
  });
  await listenLocally(server);
});
afterAll(() => void server.close());

/** The common name of the client's certificate, or `nobody` if it sent none. */
function commonNameOf(socket: TLSSocket): string {
  return socket.getPeerX509Certificate()?.subject.replace('CN=', '') ?? 'nobody';
}

function pairOf(commonName: string) {
  return issueKeyPair({ authority, profile: clientProfile(commonName) });
}

function kubeconfigOf(commonName: string): string {
  const { certificate, key } = pairOf(commonName);
  const data = (pem: string) => Buffer.from(pem).toString('base64');
  const user = { 'client-certificate-data': data(certificate), 'client-key-data': data(key) };
  return JSON.stringify({ kind: 'Config', users: [{ name: commonName, user }] });
}

test.each([
  ['admin.conf', 'admin', ['admin']],
  ['super-admin.conf', 'super-admin', ['admin', 'super-admin']],
  ["the API server's kubelet client", 'kubelet-client', ['admin', 'super-admin', 'kubelet-client']],
])(
  "tries the node's client certificates in order until the API server accepts the one from %s",
  async (_, who, all) => {
    const { certificate, key } = pairOf('kubelet-client');
    await using host = await scratchRoot({
      'etc/kubernetes/admin.conf': kubeconfigOf('admin'),
      'etc/kubernetes/super-admin.conf': kubeconfigOf('super-admin'),
      'pki/client.crt': certificate,
      'pki/client.key': key,
    });
    asked.length = 0;
    administrator = who;
    const url = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
    const place = { url, certificateFile: '/pki/client.crt', keyFile: '/pki/client.key' };
    const request = { path: '/apis', method: 'POST', json: {} };
    const answer = await sendApiServerRequest(place, request, { root: host.root, signal: AbortSignal.timeout(5_000) });
    expect(answer).toEqual({ status: 201, body: who });
    expect(asked).toEqual(all);
    // Reads keep their connections, but never use that of another login.
    const read = (path: string) =>
      sendApiServerRequest(place, { path }, { root: host.root, signal: AbortSignal.timeout(20_000) });
    expect([await read('/apis'), await read(who === 'admin' ? '/slow' : '/apis')]).toEqual([answer, answer]);
    expect(asked).toEqual([...all, ...all, ...all]);
  },
);

test('sends no certificate if none is readable', async () => {
  await using host = await scratchRoot({ 'etc/kubernetes/admin.conf': 'users: [' });
  administrator = 'nobody';
  const place = { url: `https://127.0.0.1:${(server.address() as AddressInfo).port}` };
  const answer = await sendApiServerRequest(
    place,
    { path: '/' },
    { root: host.root, signal: AbortSignal.timeout(5_000) },
  );
  expect(answer.body).toBe('nobody');
});

test.each([
  ['[+]ping ok\n[-]etcd failed: reason withheld\n', '[-]etcd failed: reason withheld'],
  ['{"kind":"Status","status":"Failure","message":"forbidden: no access","code":403}\n', 'forbidden: no access'],
  ['{"kind":"Sta', '{"kind":"Sta'],
])('explains the readiness response %j', (body, explanation) => {
  expect(extractFailedHealthChecks(body)).toBe(explanation);
});
