import { expect, test } from '@jest/globals';
import { once } from 'node:events';
import { connect } from 'node:http2';
import { setTimeout as sleep } from 'node:timers/promises';
import { createAgentServer } from '../../../agent/http/server.ts';
import { TlsListener } from '../../../agent/http/tls-listener.ts';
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

const idleMs = 300;

test.each([
  ['keeps an idle connection that sends pings', 50, false],
  ['closes an idle connection that sends no pings', undefined, true],
])('%s', async (_, pingEveryMs, closed) => {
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
  await sleep(10 * idleMs, undefined, { ref: false });
  yield Buffer.alloc(0);
}
