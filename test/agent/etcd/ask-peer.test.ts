import { createServer } from 'node:http';
import { expect, test } from '@jest/globals';
import { probePeer } from '../../../agent/etcd/ask-peer.ts';
import { listenLocally } from '../../support/local/listen-locally.ts';

test("tests a silent peer's port while the request is still waiting", async () => {
  const events: string[] = [];
  await using server = createServer().on('connection', (socket) => {
    events.push('opened');
    socket.once('end', () => events.push('closed'));
  });
  const url = `http://127.0.0.1:${await listenLocally(server)}`;
  expect(await probePeer(url, {})).toMatchObject({ result: 'silent' });
  expect(events.slice(0, 3)).toEqual(['opened', 'opened', 'closed']);
});
