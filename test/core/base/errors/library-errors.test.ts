import { once } from 'node:events';
import { connect as connectHttp2 } from 'node:http2';
import { createServer, type Server, type Socket } from 'node:net';
import { connect as connectTls } from 'node:tls';
import { gunzipSync, gzipSync, zstdDecompressSync } from 'node:zlib';
import { afterAll, expect, test } from '@jest/globals';
import { messageOf } from '../../../../core/base/errors/failure.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';

const servers: Server[] = [];
afterAll(() => servers.forEach((server) => server.close()));

async function listen(onData: (socket: Socket) => void): Promise<number> {
  const server = createServer((socket) => socket.on('error', () => undefined).once('data', () => onData(socket)));
  servers.push(server);
  return listenLocally(server);
}

async function errorOf(emitter: NodeJS.EventEmitter): Promise<string> {
  const [error] = (await once(emitter, 'error')) as [Error];
  return messageOf(error);
}

test.each<[string, (socket: Socket) => void, string]>([
  ['answers in plain text', (socket) => socket.end('HTTP/1.1 400\r\n\r\n'), 'the server does not use TLS on this port'],
  ['hangs up', (socket) => socket.end(), 'the connection was closed during the TLS handshake'],
])('a cancelled HTTP/2 request reports the cause when the server %s', async (_, onData, expected) => {
  const session = connectHttp2(`https://127.0.0.1:${await listen(onData)}`).on('error', () => undefined);
  expect(await errorOf(session.request())).toBe(expected);
});

test('gives a readable error if the HTTP/2 session is closed while connecting', async () => {
  const session = connectHttp2(`http://127.0.0.1:${await listen((socket) => socket.end())}`);
  const failed = errorOf(session.request());
  session.destroy();
  expect(await failed).toBe('the connection was closed before the request was sent');
});

test.each([
  [40, /^the TLS connection failed: [\w/]+ alert handshake failure$/],
  [42, /^the server rejected the client certificate$/],
  [45, /^the server rejected the client certificate as expired/],
  [48, /^the server does not trust the client certificate's CA$/],
])('translates TLS alert %i into a readable error', async (alert, expected) => {
  const port = await listen((socket) => socket.end(Buffer.from([21, 3, 3, 0, 2, 2, alert])));
  expect(await errorOf(connectTls(port, '127.0.0.1'))).toMatch(expected);
});

test.each([
  ['truncated gzip', () => gunzipSync(gzipSync('text').subarray(0, 12)), 'the compressed data is truncated'],
  ['invalid gzip', () => gunzipSync('plain text'), 'the compressed data is damaged'],
  ['invalid zstd', () => zstdDecompressSync('plain text'), 'the compressed data is damaged'],
])('gives a readable error for %s data', async (_, decompress, expected) => {
  expect(await Promise.resolve().then(decompress).catch(messageOf)).toBe(expected);
});

test('keeps the message of a system error', () => {
  expect(messageOf(Object.assign(new Error('read ECONNRESET'), { code: 'ECONNRESET' }))).toBe('read ECONNRESET');
});

test('drops the advice to pass a flag to Node.js', () => {
  const hint = 'if the root CA is installed locally, try running Node.js with --use-system-ca';
  expect(messageOf(new Error(`self-signed certificate; ${hint}`))).toBe('self-signed certificate');
});
