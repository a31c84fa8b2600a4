import { createServer } from 'node:net';
import { expect, test } from '@jest/globals';
import { testServer } from '../../../agent/control-plane/evidence/test-server.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';

test('names a proxy that refuses the request, without showing its password', async () => {
  await using server = createServer((socket) => socket.once('data', () => socket.end('HTTP/1.1 403 No\r\n\r\n')));
  const host = `127.0.0.1:${await listenLocally(server)}`;
  const result = await testServer('https://cp1:6443', { proxy: `http://anna:hunter2@${host}` });
  expect(result).toEqual({ result: 'proxy', why: `${host}: it answers HTTP 403` });
});
