import { expect, test } from '@jest/globals';
import { once } from 'node:events';
import { createServer } from 'node:http2';
import type { AddressInfo } from 'node:net';
import { setImmediate } from 'node:timers/promises';
import { openSession } from '../../../agent/grpc/session.ts';

test("doesn't throw if a session is destroyed just as it connects", async () => {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const thrown: unknown[] = [];
  const catchIt = (error: unknown) => thrown.push(error);
  const { port } = server.address() as AddressInfo;
  const session = openSession({ url: `http://127.0.0.1:${port}`, credentials: {} }, 64 * 1024);
  session.prependOnceListener('connect', () => session.destroy());
  session.emit = catching(session.emit.bind(session), catchIt);
  await once(session, 'close');
  await setImmediate();
  server.close();
  expect(thrown).toEqual([]);
});

/** Catches errors from listeners, which would otherwise crash the test process. */
function catching<Arguments extends unknown[]>(
  emit: (...given: Arguments) => boolean,
  catchIt: (error: unknown) => void,
): (...given: Arguments) => boolean {
  return (...given) => {
    try {
      return emit(...given);
    } catch (error) {
      catchIt(error);
      return true;
    }
  };
}
