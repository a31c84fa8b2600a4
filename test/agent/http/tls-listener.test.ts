import fc from 'fast-check';
import { describe, expect, test } from '@jest/globals';
import { once } from 'node:events';
import { connect } from 'node:http2';
import { setTimeout as sleep } from 'node:timers/promises';
import { createAgentServer } from '../../../agent/http/server.ts';
import { PendingHandshakes, TlsListener } from '../../../agent/http/tls-listener.ts';
import { createCertificateAuthority } from '../../../core/cluster/access/certificates.ts';
import { dialAgent } from '../../../core/cluster/access/dial.ts';
import { readCertificate } from '../../../core/cluster/access/read-certificate.ts';
import { issueCredentials } from '../../support/local/agent-credentials.ts';
import { stubRoute } from '../../support/local/raw-endpoints.ts';
import { until } from '../../support/local/until.ts';

const authority = createCertificateAuthority({ clusterName: 'x' });
const credentials = (role: 'agent' | 'plugin', by = authority) => issueCredentials(by, role);

type Options = ConstructorParameters<typeof TlsListener>[0];

async function listen(options: Partial<Options> & Pick<Options, 'credentials'>) {
  const [node, host, http2] = ['cp1', '127.0.0.1', createAgentServer([], 'cp1')];
  const listener = new TlsListener({ node, host, port: 0, http2, isRevoked: () => false, ...options });
  listener.refresh();
  await until(() => listener.port !== undefined);
  return { listener, target: { node, addresses: [host], port: listener.port ?? 0 } };
}

// The pings come from this process, so the limit must outlast any stall of its event loop on a busy machine.
test.each([
  ['keeps an idle connection that sends pings', 50, 1_500, false],
  ['closes an idle connection that sends no pings', undefined, 300, true],
])('%s', async (_, pingEveryMs, idleMs, closed) => {
  const own = credentials('agent');
  const { listener, target } = await listen({
    http2: createAgentServer(
      [stubRoute('/v1/follow', () => Promise.resolve({ headers: {}, bytes: silence() }))],
      'cp1',
    ),
    credentials: () => own,
    idleMs,
  });
  const socket = await dialAgent(target, credentials('plugin'), AbortSignal.timeout(2_000));
  const session = connect('https://agent', { createConnection: () => socket });
  session.on('error', () => undefined);
  const stream = session.request({ ':path': '/v1/follow' });
  stream.on('error', () => undefined).resume();
  const pings =
    pingEveryMs === undefined
      ? undefined
      : setInterval(() => session.destroyed || session.ping(() => undefined), pingEveryMs);
  await sleep(4 * idleMs);
  clearInterval(pings);
  expect(socket.destroyed).toBe(closed);
  session.destroy();
  await listener.close();
});

test('keeps a connection open for the response when a user revokes their own certificate, but refuses new connections', async () => {
  const own = credentials('agent');
  const person = credentials('plugin');
  const { serial } = readCertificate(person.certificate);
  let isWithdrawn = false;
  const { listener, target } = await listen({ credentials: () => own, isRevoked: () => isWithdrawn });
  const dial = () => dialAgent(target, person, AbortSignal.timeout(10_000));
  const socket = await dial();
  const gone = once(socket.resume(), 'close');
  const end = listener.spare(serial);
  isWithdrawn = true;
  listener.refresh();
  await expect(dial()).rejects.toMatchObject({ reason: 'access-refused' });
  expect(socket.destroyed).toBe(false);
  end();
  await gone;
  await listener.close();
}, 30_000);

test('makes users, but not agents, wait until revocations are synced from the other agents', async () => {
  const own = credentials('agent');
  const person = credentials('plugin');
  const ready = Promise.withResolvers<unknown>();
  let isWithdrawn = false;
  const { listener, target } = await listen({
    credentials: () => own,
    isRevoked: () => isWithdrawn,
    readyForUsers: ready.promise,
  });
  const asked = dialAgent(target, person, AbortSignal.timeout(10_000));
  (await dialAgent(target, credentials('agent'), AbortSignal.timeout(10_000))).destroy();
  isWithdrawn = true;
  ready.resolve(undefined);
  await expect(asked).rejects.toMatchObject({ reason: 'access-refused' });
  await listener.close();
}, 30_000);

test('closes existing connections when the CA is replaced', async () => {
  let own = credentials('agent');
  const { listener, target } = await listen({ credentials: () => own });
  const socket = await dialAgent(target, credentials('agent'), AbortSignal.timeout(10_000));
  const gone = once(socket.resume(), 'close');
  own = credentials('agent', createCertificateAuthority({ clusterName: 'x' }));
  listener.refresh();
  await gone;
  await listener.close();
}, 30_000);

async function* silence(): AsyncGenerator<Buffer, void, undefined> {
  await sleep(15_000, undefined, { ref: false });
  yield Buffer.alloc(0);
}

class Connection {
  destroyed = false;
  destroy() {
    this.destroyed = true;
  }
}
const limits = { softLimit: 3, hardLimit: 5, graceMs: 1_000 };

/**
 * Simulates connections written as `a@0 a@100 b@1200` (address@arrival time).
 * @returns the evicted connections, in order.
 */
function gone(line: string): string[] {
  const list = new PendingHandshakes<Connection>(limits);
  const came = line.split(' ').map((word, index) => {
    const [address = '', at = '0'] = word.split('@');
    const connection = new Connection();
    list.add(connection, { address, key: String(index) }, Number(at));
    return { word, connection };
  });
  return came.filter(({ connection }) => connection.destroyed).map(({ word }) => word);
}

describe('limiting unauthenticated connections:', () => {
  test.each([
    ['a@0 a@0 a@0', [], 'the soft limit is not exceeded'],
    ['a@0 a@1 a@2 a@3 a@4', [], 'all are within the grace period'],
    ['a@0 a@1 a@2 a@3 a@4 a@5', ['a@0'], 'the hard limit is exceeded'],
    ['a@0 a@1 a@2 b@1500', ['a@0'], 'its grace period is over'],
    ['b@0 a@1 a@2 a@3 b@1500', ['a@1'], 'the busiest address loses a connection first'],
    ['b@0 a@1 a@2 a@900 a@901 a@902 a@903', ['a@1', 'a@2'], 'a flooding address evicts only its own connections'],
  ])('given the arrivals %s (address@ms), evicts %j, because %s', (line, expected) => {
    expect(gone(line)).toEqual(expected);
  });
});

test('unauthenticated connections never exceed the hard limit, and the newest is never evicted', () => {
  fc.assert(
    fc.property(fc.array(fc.record({ from: fc.constantFrom('a', 'b', 'c'), waitMs: fc.nat(2_000) })), (comers) => {
      const list = new PendingHandshakes<Connection>(limits);
      let nowMs = 0;
      for (const [index, { from: address, waitMs }] of comers.entries()) {
        const connection = new Connection();
        nowMs += waitMs;
        list.add(connection, { address, key: String(index) }, nowMs);
        expect(list.size).toBeLessThanOrEqual(limits.hardLimit);
        expect(connection.destroyed).toBe(false);
      }
    }),
  );
});

test("doesn't evict an authenticated connection, or confuse connections that share a key", () => {
  const list = new PendingHandshakes<Connection>(limits);
  const [first, second] = [new Connection(), new Connection()];
  list.add(first, { address: 'a', key: 'k' }, 0);
  list.admit('k');
  list.add(second, { address: 'a', key: 'k' }, 0);
  list.remove('k', first);
  expect(list.size).toBe(1);
  list.clear();
  expect([first.destroyed, second.destroyed, list.size]).toEqual([false, true, 0]);
});
