import { expect, test } from '@jest/globals';
import { createHash, randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { connect } from 'node:http2';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import type { Routes } from '../../../core/api/server/route.ts';
import { createAgentServer } from '../../../agent/http/server.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';
import { stubRoute } from '../../support/local/raw-endpoints.ts';
import { announcingProtocol } from '../../../core/base/protocol/protocol-number.ts';

test('lets a client upload a megabyte per round trip, instead of the default 64 KiB', async () => {
  await using server = createAgentServer([stubRoute('/v1/n', () => Promise.resolve({ json: 1 }))], 'cp1').listen(
    0,
    '127.0.0.1',
  );
  await once(server, 'listening');
  const client = connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  try {
    await text(client.request({ ':path': '/v1/n' }));
    expect([client.state.remoteWindowSize, client.remoteSettings.initialWindowSize]).toEqual([2 ** 20, 2 ** 20]);
  } finally {
    client.destroy();
  }
});

test('frees a bulk upload as it is read, and leaves the connection usable', async () => {
  const upload = randomBytes(3 * 2 ** 20);
  const routes: Routes = [
    stubRoute({ method: 'PUT', path: '/v1/n', role: 'admin' }, async (request) => {
      const hash = createHash('sha256');
      let first: Buffer | undefined;
      for await (const chunk of request.bytes({ isBulk: true })) {
        first ??= chunk;
        hash.update(chunk);
      }
      return { json: { sha256: hash.digest('hex'), firstChunkBytes: first?.length } };
    }),
  ];
  await using server = createAgentServer(routes, 'cp1');
  const client = connect(`http://127.0.0.1:${await listenLocally(server)}`, announcingProtocol());
  const send = () => text(client.request({ ':method': 'PUT', ':path': '/v1/n' }).end(upload));
  const expected = JSON.stringify({ sha256: createHash('sha256').update(upload).digest('hex'), firstChunkBytes: 0 });
  try {
    expect([await send(), await send()]).toEqual([expected, expected]);
  } finally {
    client.destroy();
  }
});
