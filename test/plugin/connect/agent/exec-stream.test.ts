import { afterEach, describe, expect, jest, test } from '@jest/globals';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import type { Duplex } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import { WebSocketServer } from 'ws';
import type { WebSocket } from 'ws';
import { openExecStream } from '../../../../plugin/connect/agent/exec-stream.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';

/**
 * The far side is a real WebSocket server that speaks Kubernetes' channel protocol as the API server does: the same subprotocols, the channel
 * byte before every message, a Status object on channel 3. The lab's end-to-end tests run the same code against real API servers.
 */
interface FarSide {
  readonly url: string;
  readonly accepted: Promise<WebSocket>;
}

const servers: Server[] = [];
const accepting: WebSocketServer[] = [];
const upgraded: Duplex[] = [];
afterEach(() => {
  jest.useRealTimers();
  // The HTTP server doesn't close upgraded connections.
  for (const { clients } of accepting.splice(0)) clients.forEach((peer) => peer.terminate());
  for (const socket of upgraded.splice(0)) socket.destroy();
  for (const server of servers.splice(0)) {
    server.close();
    server.closeAllConnections();
  }
});

async function farSide(
  options: { protocols?: readonly string[]; refuse?: { code: number; body: string } } = {},
): Promise<FarSide> {
  const server = createServer();
  servers.push(server);
  const accept = new WebSocketServer({
    noServer: true,
    handleProtocols: (offered) =>
      (options.protocols ?? ['v4.channel.k8s.io']).find((protocol) => offered.has(protocol)) ?? false,
  });
  accepting.push(accept);
  const accepted = new Promise<WebSocket>((resolve) => {
    server.on('upgrade', (request, socket, head) => {
      if (options.refuse === undefined) return accept.handleUpgrade(request, socket, head, resolve);
      const { code, body } = options.refuse;
      upgraded.push(socket);
      socket.end(
        `HTTP/1.1 ${code} Refused\r\ncontent-length: ${Buffer.byteLength(body)}\r\nconnection: close\r\n\r\n${body}`,
      );
    });
  });
  return { url: `ws://127.0.0.1:${await listenLocally(server)}/exec`, accepted };
}

async function opened(far: FarSide): Promise<{ stream: Duplex; peer: WebSocket; failed: Promise<unknown> }> {
  const stream = await openExecStream({ url: far.url, options: {}, node: 'cp1' }, new AbortController().signal);
  const failed = new Promise((resolve) => stream.once('error', resolve));
  return { stream, peer: await far.accepted, failed };
}

/**
 * Opens a stream to a server that sends the handshake and its first message in one chunk, which is how a busy client
 * would receive them.
 */
async function openedWith(first: Buffer): Promise<{ stream: Duplex; failed: Promise<unknown> }> {
  const server = createServer();
  servers.push(server);
  server.on('upgrade', ({ headers }, socket) => {
    // Compute the handshake's accept value (RFC 6455, 4.2.2).
    const key = `${headers['sec-websocket-key'] ?? ''}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`;
    const acceptance = [
      'HTTP/1.1 101 Switching Protocols',
      'Upgrade: websocket',
      'Connection: Upgrade',
      `Sec-WebSocket-Accept: ${createHash('sha1').update(key).digest('base64')}`,
      'Sec-WebSocket-Protocol: v4.channel.k8s.io',
    ];
    // One final binary frame, with its length.
    const frame = Buffer.concat([Buffer.of(0x82, first.length), first]);
    socket
      .on('error', () => undefined)
      .write(Buffer.concat([Buffer.from(`${acceptance.join('\r\n')}\r\n\r\n`), frame]));
    upgraded.push(socket);
  });
  const url = `ws://127.0.0.1:${await listenLocally(server)}/`;
  const stream = await openExecStream({ url, options: {}, node: 'cp1' }, new AbortController().signal);
  return { stream, failed: new Promise((resolve) => stream.once('error', resolve)) };
}

function message(channel: number, body: string | Buffer): Buffer {
  return Buffer.concat([Buffer.of(channel), Buffer.from(body)]);
}

describe('exec over WebSocket', () => {
  test.each([[['v4.channel.k8s.io']], [['v5.channel.k8s.io', 'v4.channel.k8s.io']]])(
    'transfers bytes both ways over %s',
    async (protocols) => {
      const { stream, peer } = await opened(await farSide({ protocols }));
      expect(peer.protocol).toBe(protocols[0]);
      // The API server opens each channel with an empty message.
      for (const channel of [1, 2, 3]) if (channel !== 3) peer.send(message(channel, ''));
      peer.send(message(1, 'from the pod'));
      expect(String((await once(stream, 'data'))[0])).toBe('from the pod');
      stream.write('to the pod');
      expect((await once(peer, 'message'))[0]).toEqual(message(0, 'to the pod'));
      stream.destroy();
      await once(peer, 'close');
    },
  );

  test.each([
    [401, 'unauthorized'],
    [403, 'forbidden'],
    [404, 'agent-gone'],
    [500, 'exec-refused'],
  ])("maps HTTP %d to %s, with the API server's message", async (code, reason) => {
    const body = JSON.stringify({ kind: 'Status', status: 'Failure', message: 'pods "agent" is not for you' });
    const { url } = await farSide({ refuse: { code, body } });
    await expect(openExecStream({ url, options: {}, node: 'cp1' }, new AbortController().signal)).rejects.toMatchObject(
      { reason, why: 'pods "agent" is not for you' },
    );
  });

  test.each([
    [
      'the user is not bound to the Role',
      'pods "agent" is forbidden: User "anna" cannot create resource "pods/exec" in API group "" in the namespace "kubectl-etcd"',
      { why: expect.stringContaining('User "anna" cannot create'), next: expect.stringContaining('--user=anna') },
    ],
    [
      'the user has only the verb get, which Kubernetes 1.35 refuses without a reason',
      'pods "agent" is forbidden: ',
      { why: expect.stringContaining('the verb get is not enough'), next: expect.stringContaining('--user=USER') },
    ],
  ])('explains how to get exec permission if %s', async (_, message, expected) => {
    const { url } = await farSide({ refuse: { code: 403, body: JSON.stringify({ kind: 'Status', message }) } });
    const opening = openExecStream({ url, options: {}, node: 'cp1' }, new AbortController().signal);
    await expect(opening).rejects.toMatchObject({ reason: 'forbidden', ...expected });
  });

  test('fails with api-unreachable when nothing is listening', async () => {
    const target = { url: 'ws://127.0.0.1:1/exec', options: {}, node: 'cp1' };
    await expect(openExecStream(target, new AbortController().signal)).rejects.toMatchObject({
      reason: 'api-unreachable',
    });
  });

  test('rejects with the abort reason when aborted while opening', async () => {
    const server = createServer();
    servers.push(server);
    server.on('upgrade', (_, socket) => upgraded.push(socket));
    await listenLocally(server);
    const abort = new AbortController();
    const url = `ws://127.0.0.1:${(server.address() as AddressInfo).port}/`;
    const opening = openExecStream({ url, options: {}, node: 'cp1' }, abort.signal);
    setTimeout(() => abort.abort(new Error('Ctrl-C')), 50);
    await expect(opening).rejects.toThrow('Ctrl-C');
  });

  test('keeps a message that arrives in the same chunk as the handshake', async () => {
    const { stream } = await openedWith(message(1, 'settings'));
    expect(String((await once(stream, 'data'))[0])).toBe('settings');
    stream.destroy();
    const { failed } = await openedWith(message(3, JSON.stringify({ message: 'container not found ("agent")' })));
    expect(await failed).toMatchObject({ reason: 'agent-not-answering', why: 'container not found ("agent")' });
  });

  test('keeps an open stream when the timeout for opening expires', async () => {
    const far = await farSide();
    const opening = new AbortController();
    const stream = await openExecStream({ url: far.url, options: {}, node: 'cp1' }, opening.signal);
    const peer = await far.accepted;
    opening.abort(new Error('ten seconds are over'));
    peer.send(message(1, 'still here'));
    expect(String((await once(stream, 'data'))[0])).toBe('still here');
    stream.destroy();
  });

  test('reports the standard error of a process that exits by itself', async () => {
    const { peer, failed } = await opened(await farSide());
    peer.send(message(2, 'the agent does not answer on /run/x.sock'));
    peer.send(message(3, JSON.stringify({ status: 'Failure', message: 'command terminated with exit code 1' })));
    expect(await failed).toMatchObject({
      reason: 'agent-not-answering',
      node: 'cp1',
      why: 'the agent does not answer on /run/x.sock',
    });
  });

  test('reports a cut connection as an error, not as the end of the data', async () => {
    const { stream, peer, failed } = await opened(await farSide());
    let ended = false;
    stream.on('end', () => (ended = true)).resume();
    peer.terminate();
    expect(await failed).toMatchObject({ reason: 'link-lost', node: 'cp1' });
    expect(ended).toBe(false);
  });

  test('reports a close without an exit status as an error', async () => {
    const { peer, failed } = await opened(await farSide());
    peer.close(1000);
    expect(await failed).toMatchObject({ reason: 'link-lost' });
  });

  test("gives up on a peer that doesn't answer pings", async () => {
    jest.useFakeTimers({ advanceTimers: true, doNotFake: ['nextTick', 'queueMicrotask', 'setImmediate'] });
    const { peer, failed } = await opened(await farSide());
    // `ws` answers pings automatically, so pause the socket to simulate a dead host.
    peer.pause();
    jest.advanceTimersByTime(16_000);
    expect(await failed).toMatchObject({ reason: 'link-lost' });
  });

  test('applies back-pressure to the sender when the reader stops', async () => {
    const { stream, peer } = await opened(await farSide());
    const chunk = message(1, Buffer.alloc(32 * 1024));
    for (let sent = 0; sent < 4096; sent += 1) peer.send(chunk);
    await sleep(500);
    const heldBack = peer.bufferedAmount;
    expect(stream.readableLength).toBeLessThan(1024 * 1024);
    // Of the 128 MiB sent, everything beyond the kernel's buffers and ours must still be with the sender.
    expect(heldBack).toBeGreaterThan(100 * 1024 * 1024);
    let received = 0;
    for await (const data of stream as AsyncIterable<Buffer>) {
      received += data.length;
      if (received === 4096 * 32 * 1024) break;
    }
    expect(received).toBe(4096 * 32 * 1024);
  }, 120_000);
});

test("reports the kubelet's refusal, although the API server has closed the connection before the first write", async () => {
  const { stream, peer, failed } = await opened(await farSide());
  const status = { status: 'Failure', message: 'unable to upgrade connection: Forbidden' };
  peer.send(Buffer.concat([Buffer.of(3), Buffer.from(JSON.stringify(status))]));
  peer.terminate();
  for (const frame of ['preface', 'settings', 'request']) stream.write(frame);
  expect(await failed).toMatchObject({ reason: 'exec-refused', message: expect.stringContaining('Forbidden') });
});
