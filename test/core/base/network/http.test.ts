import { createServer } from 'node:http';
import { afterAll, expect, test } from '@jest/globals';
import { requestText } from '../../../../core/base/network/http.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';

const server = createServer((request, response) => {
  if (request.url === '/echo') request.pipe(response.writeHead(418));
  if (request.url === '/large') response.write(Buffer.alloc(2048));
  if (request.url === '/cut') response.write('half', () => response.destroy());
});
const base = `http://127.0.0.1:${await listenLocally(server)}`;
afterAll(() => server.close().closeAllConnections());

test('sends the body, and returns the response regardless of its status', async () => {
  const answer = await requestText(`${base}/echo`, { method: 'POST', body: 'größe' });
  expect(answer).toMatchObject({ status: 418, text: 'größe' });
});

test.each([
  {
    fault: 'the response exceeds the size limit',
    path: '/large',
    options: { limitBytes: 1024 },
    says: 'larger than 1024 bytes',
  },
  { fault: 'the response is cut off', path: '/cut', options: {}, says: 'aborted' },
  { fault: 'the server never responds', path: '/silent', options: { timeout: 20 }, says: 'no answer within 0.02 s' },
])('a request fails if $fault', async ({ path, options, says }) => {
  await expect(requestText(`${base}${path}`, options)).rejects.toThrow(says);
});
