import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';
import { once } from 'node:events';
import { connect as connectHttp2 } from 'node:http2';
import { connect, createServer, type Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect as connectTls, type ConnectionOptions, type TLSSocket } from 'node:tls';
import {
  issueCertificate,
  createCertificateAuthority,
  generatePemKeyPair,
  type CertificateAndKey,
} from '../../core/cluster/access/certificates.ts';
import { dialAgent } from '../../core/cluster/access/dial.ts';
import { accessApi } from '../../core/api/routes/access.ts';
import { forwardedTo, forwardedToAll } from '../../core/api/routes/forwarding.ts';
import { RemoteSession } from '../../plugin/connect/agent/agent-session.ts';
import { askAnyAgent } from '../../plugin/connect/agent/ask-agents.ts';
import { LoneAgent, type Person } from '../support/local/lone-agent.ts';
import { expectInTime } from '../support/local/time-limits.ts';
import { announcingProtocol } from '../../core/base/protocol/protocol-number.ts';

/**
 * How quickly a valid client must be served. This is shorter than the timeout for silent connections, so the test fails
 * if the agent waits for one of them to close, but long enough for a busy machine.
 */
const servedTimeoutMs = 3_000;

/** Tests a real agent's port against unknown, revoked and malicious clients. */
let agent: LoneAgent;
let anna: Person;
beforeAll(async () => {
  agent = await (await LoneAgent.start()).enroll();
  anna = await agent.person('anna@laptop');
}, 30_000);
afterAll(() => agent[Symbol.asyncDispose]());

/** @throws unless the agent responds to this person on a new connection. */
async function expectServed(person: Person = anna): Promise<void> {
  const begunMs = performance.now();
  const target = { node: agent.node, addresses: ['127.0.0.1'], port: agent.port };
  using session = new RemoteSession(await dialAgent(target, person, AbortSignal.timeout(5_000)), agent.node);
  await session.ask(accessApi.state.request(), { timeoutMs: 5_000 });
  expectInTime(performance.now() - begunMs, servedTimeoutMs);
}

/** The HTTP/2 client preface: the magic string and an empty SETTINGS frame. */
const preface = Buffer.concat([
  Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'),
  frame({ type: 4, flags: 0, stream: 0, payload: Buffer.alloc(0) }),
]);

/** Connects and counts the bytes that the agent sends within two seconds after the handshake. */
async function heard(options: ConnectionOptions): Promise<{ bytes: number; closed: boolean; shook: boolean }> {
  const socket = connectTls({
    host: '127.0.0.1',
    port: agent.port,
    servername: `${agent.node}.agents.kubectl-etcd`,
    ALPNProtocols: ['h2'],
    rejectUnauthorized: false,
    ...options,
  });
  let [bytes, closed, shook] = [0, false, false];
  socket.on('error', () => undefined);
  socket.on('data', (chunk: Buffer) => (bytes += chunk.length));
  socket.on('close', () => (closed = true));
  socket.on('secureConnect', () => {
    shook = true;
    // Send the preface, which an unauthorized client must get no response to.
    socket.write(preface);
  });
  const endMs = Date.now() + 2_000;
  while (!closed && Date.now() < endMs) await sleep(20);
  socket.destroy();
  return { bytes, closed, shook };
}

function credentialsOf(authority: CertificateAndKey, options: { lifeMs?: number; role?: 'agent' | 'plugin' } = {}) {
  const { key, publicKey } = generatePemKeyPair();
  const { role = 'plugin', lifeMs } = options;
  const { certificate } = issueCertificate({ authority, publicKey, role, name: 'anna@laptop', lifeMs });
  return { cert: certificate, key };
}

describe('client authentication', () => {
  test('responds to a valid client', async () => {
    const { bytes, closed } = await heard({ cert: anna.certificate, key: anna.key });
    expect(bytes).toBeGreaterThan(0);
    expect(closed).toBe(false);
  });

  test.each<[string, () => ConnectionOptions]>([
    ['without a certificate', () => ({})],
    [
      'with a certificate from another installation',
      () => credentialsOf(createCertificateAuthority({ clusterName: 'local' })),
    ],
    ['whose certificate has expired', () => credentialsOf(agent.authority, { lifeMs: -60_000 })],
    ['that presents the CA certificate', () => ({ cert: agent.authority.certificate, key: agent.authority.key })],
    ['that uses TLS 1.2', () => ({ cert: anna.certificate, key: anna.key, maxVersion: 'TLSv1.2' })],
    ['that asks for another protocol', () => ({ cert: anna.certificate, key: anna.key, ALPNProtocols: ['http/1.1'] })],
    ['that names no protocol', () => ({ cert: anna.certificate, key: anna.key, ALPNProtocols: [] })],
  ])('sends nothing to a client %s', async (_, options) => {
    expect(await heard(options())).toMatchObject({ bytes: 0, closed: true });
  });

  test('sends nothing to a revoked client, and closes its open connections', async () => {
    const ben = await agent.person('ben@laptop');
    await expectServed(ben);
    const target = { node: agent.node, addresses: ['127.0.0.1'], port: agent.port };
    const open = await dialAgent(target, ben, AbortSignal.timeout(5_000));
    const gone = once(open, 'close', { signal: AbortSignal.timeout(2_000) });
    open.resume();
    const request = accessApi.revoke.request({ body: { name: 'ben@laptop' } });
    await askAnyAgent(agent.connection, request, AbortSignal.timeout(5_000));
    await gone;
    expect(await heard({ cert: ben.certificate, key: ben.key })).toMatchObject({ bytes: 0, closed: true });
    await expect(expectServed(ben)).rejects.toMatchObject({ reason: 'access-refused', node: agent.node });
    await expectServed();
  });

  test('sends nothing on a resumed TLS session without a certificate', async () => {
    const first = await tls({ cert: anna.certificate, key: anna.key });
    const session = first.getSession();
    first.destroy();
    if (session === undefined) return;
    const { bytes } = await heard({ session });
    expect(bytes).toBe(0);
  });

  test('rejects plain HTTP', async () => {
    await expect(fetch(`http://127.0.0.1:${agent.port}/v1/agent`)).rejects.toThrow();
  });
});

test.each([
  ['fast', 3_600_000],
  ['slow', -3_600_000],
])('accepts a certificate issued on a clock that is an hour %s', async (_, offMs) => {
  const { key, publicKey } = generatePemKeyPair();
  const nowMs = Date.now() + offMs;
  const issued = issueCertificate({ authority: agent.authority, publicKey, role: 'plugin', name: 'x', nowMs });
  await expectServed({ ...anna, certificate: issued.certificate, key });
});

test.each([
  ['all IPv4 and IPv6 addresses', '::', ['::1', '127.0.0.1']],
  ['a single IPv6 address', '::1', ['::1']],
])(
  'listens on %s',
  async (_, host, addresses) => {
    await using other = await LoneAgent.start({ KUBECTL_ETCD_LISTEN: host });
    await other.enroll();
    const person = await other.person('anna');
    for (const address of addresses) {
      const target = { node: other.node, addresses: [address], port: other.port };
      (await dialAgent(target, person, AbortSignal.timeout(2_000))).destroy();
    }
  },
  20_000,
);

test('reaches an agent although its first address never answers', async () => {
  await using other = await LoneAgent.start({ KUBECTL_ETCD_LISTEN: '127.0.0.1' });
  await other.enroll();
  const person = await other.person('anna');
  const silent = createServer((socket) => socket.on('error', () => undefined)).listen(other.port, '127.0.0.2');
  await once(silent, 'listening');
  const target = { node: other.node, addresses: ['127.0.0.2', '127.0.0.1'], port: other.port };
  const connection = await dialAgent(target, person, AbortSignal.timeout(2_000)).finally(() => silent.close());
  expect(connection.destroyed).toBe(false);
  connection.destroy();
}, 20_000);

test('reports a port that is in use, and binds it once it is free', async () => {
  await using other = await LoneAgent.start();
  const server = createServer().listen(other.port, '127.0.0.1');
  await once(server, 'listening');
  await other.enroll();
  const state = () => askAnyAgent(other.connection, accessApi.state.request(), AbortSignal.timeout(5_000));
  expect(await state()).toMatchObject({ listening: false, problem: { reason: 'port-unavailable', node: 'cp1' } });
  server.close();
  const endMs = Date.now() + 10_000;
  while (!(await state()).listening && Date.now() < endMs) await sleep(100);
  expect(await state()).toMatchObject({ listening: true });
  expect((await state()).problem).toBeUndefined();
}, 20_000);

describe('socket-only requests', () => {
  test('refuses network requests for the CA key, for updates to the node register and for one-off certificates', async () => {
    const target = { node: agent.node, addresses: ['127.0.0.1'], port: agent.port };
    using session = new RemoteSession(await dialAgent(target, anna, AbortSignal.timeout(5_000)), agent.node);
    const register = { nodes: [], certificates: [], revocations: [] };
    const told = session.ask(accessApi.mergeRegister.request({ body: register }), { timeoutMs: 2_000 });
    await expect(told).rejects.toMatchObject({ reason: 'socket-only' });
    const given = session.ask(accessApi.setAuthority.request({ body: { certificate: '', key: '', register } }), {
      timeoutMs: 2_000,
    });
    await expect(given).rejects.toMatchObject({ reason: 'socket-only' });
    const asked = session.ask(accessApi.getAuthority.request(), { timeoutMs: 2_000 });
    await expect(asked).rejects.toMatchObject({ reason: 'socket-only' });
    const around = session.ask(forwardedTo(agent.node, accessApi.getAuthority.request()), { timeoutMs: 2_000 });
    await expect(around).rejects.toMatchObject({ reason: 'socket-only' });
    const passed = session.ask(
      accessApi.issueTemporaryCertificate.request({ body: { publicKey: generatePemKeyPair().publicKey } }),
      { timeoutMs: 2_000 },
    );
    await expect(passed).rejects.toMatchObject({ reason: 'socket-only' });
    const all = session.ask(forwardedToAll(accessApi.getAuthority.request()), { timeoutMs: 2_000 });
    await expect(all).rejects.toMatchObject({ reason: 'socket-only' });
  });
});

describe('keeps serving with bounded memory despite', () => {
  const most = 150e6;

  test('200 silent connections', async () => {
    const silent = await Promise.all(Array.from({ length: 200 }, () => open()));
    await expectServed();
    const endMs = Date.now() + 8_000;
    while (silent.some((socket) => !socket.closed) && Date.now() < endMs) {
      await expectServed();
      await sleep(500);
    }
    expect(silent.every((socket) => socket.closed)).toBe(true);
    expect(agent.peakBytes).toBeLessThan(most);
  }, 20_000);

  test('a handshake that never ends', async () => {
    const sockets = await Promise.all(Array.from({ length: 50 }, () => open()));
    // Send the start of a 16 KiB ClientHello, then trickle single bytes.
    for (const socket of sockets) socket.write(Buffer.from('16030140000100', 'hex'));
    const endMs = Date.now() + 8_000;
    while (sockets.some((socket) => !socket.closed) && Date.now() < endMs) {
      for (const socket of sockets) if (!socket.closed) socket.write('x');
      await sleep(200);
    }
    expect(sockets.every((socket) => socket.closed)).toBe(true);
    await expectServed();
  }, 20_000);

  test('megabytes of garbage', async () => {
    const socket = await open();
    while (!socket.closed) {
      socket.write(Buffer.alloc(65_536, 'noise'));
      await sleep(1);
    }
    await expectServed();
  });

  test('endless headers from an authenticated client', async () => {
    const socket = await tls({ cert: anna.certificate, key: anna.key });
    socket.write(preface);
    socket.write(frame({ type: 1, flags: 0, stream: 1, payload: Buffer.from([0x82]) }));
    // Repeat a literal header without indexing, and never set END_HEADERS.
    const header = Buffer.concat([Buffer.from([0x00, 0x01, 0x61, 0x7f, 0x80, 0x1f]), Buffer.alloc(4_000, 'b')]);
    let sent = 0;
    while (!socket.closed && sent < 200 * 1024 ** 2) {
      const room = socket.write(frame({ type: 9, flags: 0, stream: 1, payload: header }));
      sent += header.length;
      if (!room) await movedOn(socket);
      else if (sent % (1024 * 1024) < header.length) await sleep(1);
    }
    expect(socket.closed).toBe(true);
    await expectServed();
    expect(agent.peakBytes).toBeLessThan(most);
  }, 20_000);

  test('a rapid-reset flood from an authenticated client', async () => {
    const socket = await tls({ cert: anna.certificate, key: anna.key });
    socket.write(preface);
    // GET https /v1/agent, encoded with HPACK's static table and one literal.
    const headers = Buffer.concat([Buffer.from([0x82, 0x87, 0x04, 9]), Buffer.from('/v1/agent')]);
    const cancel = Buffer.from([0, 0, 0, 8]);
    let opened = 0;
    while (!socket.closed && opened < 100_000) {
      const stream = 2 * opened + 1;
      const room = socket.write(
        Buffer.concat([
          frame({ type: 1, flags: 5, stream, payload: headers }),
          frame({ type: 3, flags: 0, stream, payload: cancel }),
        ]),
      );
      opened += 1;
      if (!room) await movedOn(socket);
      else if (opened % 100 === 0) await sleep(1);
    }
    expect(opened).toBeLessThan(20_000);
    await expectServed();
    expect(agent.peakBytes).toBeLessThan(most);
  }, 20_000);

  test('an endless request body from an authenticated client', async () => {
    const session = connectHttp2('https://agent', {
      ...announcingProtocol(),
      createConnection: () => connectTls(secure(anna)),
    });
    session.on('error', () => undefined);
    const stream = session.request({ ':method': 'POST', ':path': accessApi.issueCertificate.path });
    stream.on('error', () => undefined);
    let status: number | undefined;
    stream.on('response', (headers) => (status = headers[':status']));
    let sent = 0;
    while (!stream.closed && status === undefined && sent < 100 * 1024 ** 2) {
      sent += 65_536;
      if (!stream.write(Buffer.alloc(65_536, ' '))) await movedOn(stream, 'response');
    }
    session.destroy();
    expect(status).toBe(500);
    expect(sent).toBeLessThan(20 * 1024 ** 2);
    await expectServed();
    expect(agent.peakBytes).toBeLessThan(most);
  }, 20_000);

  test('more authenticated connections than the limit, without dropping existing ones', async () => {
    const first = await tls({ cert: anna.certificate, key: anna.key });
    const many = await Promise.all(
      Array.from({ length: 200 }, () => tls({ cert: anna.certificate, key: anna.key }).catch(() => undefined)),
    );
    await sleep(500);
    expect(many.filter((socket) => socket?.closed === false).length).toBeLessThan(130);
    expect(first.closed).toBe(false);
    for (const socket of [first, ...many]) socket?.destroy();
    await sleep(200);
    await expectServed();
    expect(agent.peakBytes).toBeLessThan(most);
  }, 20_000);
});

test('renews its own certificate without a restart', async () => {
  await using young = await LoneAgent.start({ KUBECTL_ETCD_CERTIFICATE_LIFE_SECONDS: '6' });
  await young.enroll();
  const person = await young.person('anna@laptop');
  const target = { node: young.node, addresses: ['127.0.0.1'], port: young.port };
  const serials = new Set<string>();
  // Run long enough to see three certificates. Each is used for four seconds, and stays valid for two more in case the
  // machine is busy.
  const endMs = Date.now() + 13_000;
  while (Date.now() < endMs) {
    const socket = await dialAgent(target, person, AbortSignal.timeout(10_000));
    serials.add(socket.getPeerX509Certificate()?.serialNumber ?? '');
    socket.destroy();
    await sleep(100);
  }
  expect(serials.size).toBeGreaterThanOrEqual(3);
}, 30_000);

/** Resolves when the stream drains or ends. */
function movedOn(stream: Duplex, other = 'close'): Promise<unknown> {
  return Promise.race(
    ['drain', 'close', 'error', other].map((event) => new Promise((done) => stream.once(event, done))),
  );
}

function secure(person: Person): ConnectionOptions {
  return {
    host: '127.0.0.1',
    port: agent.port,
    servername: `${agent.node}.agents.kubectl-etcd`,
    ca: [person.authority],
    cert: person.certificate,
    key: person.key,
    ALPNProtocols: ['h2'],
  };
}

async function tls(options: ConnectionOptions): Promise<TLSSocket> {
  const socket = connectTls({ ...secure(anna), ...options });
  socket.on('error', () => undefined);
  await once(socket, 'secureConnect');
  socket.resume();
  return socket;
}

async function open(): Promise<Socket> {
  const socket = connect(agent.port, '127.0.0.1');
  socket.on('error', () => undefined);
  await once(socket, 'connect');
  socket.resume();
  return socket;
}

function frame(options: { type: number; flags: number; stream: number; payload: Buffer }): Buffer {
  const head = Buffer.alloc(9);
  head.writeUIntBE(options.payload.length, 0, 3);
  head[3] = options.type;
  head[4] = options.flags;
  head.writeUInt32BE(options.stream, 5);
  return Buffer.concat([head, options.payload]);
}
