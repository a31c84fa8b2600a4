/** No connection survives `close`, whatever the store was doing. The servers are stand-ins that can be made to hang. */
import '../../../integration/stores/one-realm.ts';
import { afterEach, describe, expect, test } from '@jest/globals';
import { getEventListeners, once } from 'node:events';
import { createServer } from 'node:http';
import { connect, createServer as createTcpServer, type AddressInfo, type Server, type Socket } from 'node:net';
import { generateKeyPairSync } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import ssh2 from 'ssh2';
import type { StoreConnectionConfig } from '../../../../core/backups/store/definition.ts';
import { openStore } from '../../../../core/backups/store/open-store.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';
import { readAll } from '../../../support/suites/store.ts';

const never = new AbortController().signal;
let cleanup = new DisposableStack();
afterEach(() => {
  cleanup.dispose();
  cleanup = new DisposableStack();
});

async function listen(server: Server) {
  const sockets: Socket[] = [];
  server.on('connection', (socket) => sockets.push(socket.on('error', () => undefined)));
  cleanup.defer(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  await listenLocally(server);
  const untilAllClosed = async () => {
    while (sockets.some(({ destroyed }) => !destroyed)) await sleep(10);
  };
  return { port: (server.address() as AddressInfo).port, sockets, untilAllClosed };
}

const open = (definition: StoreConnectionConfig) => openStore(definition, { signal: never, onNode: true });

const googleKey = JSON.stringify({
  type: 'service_account',
  client_email: 'backup@project.iam.gserviceaccount.com',
  private_key: generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ type: 'pkcs8', format: 'pem' }),
});

test.each<StoreConnectionConfig>([
  { url: 's3://etcd/prod', credentials: { kind: 's3', accessKeyId: 'anna', secretAccessKey: 'hunter2' } },
  { url: 'azure://backups/etcd/prod', credentials: { kind: 'azure', accountKey: 'aHVudGVyMg==' } },
  { url: 'gs://etcd/prod', credentials: { kind: 'google', key: googleKey } },
])('a read from $url that is running fails on close, and does not reconnect', async (definition) => {
  const server = createServer();
  const { port, sockets, untilAllClosed } = await listen(server);
  const store = await open({ ...definition, options: { endpoint: `http://127.0.0.1:${port}`, region: 'eu' } });
  const reading = readAll(store, 'one').catch((error: unknown) => error);
  await once(server, 'request');
  await store.close();
  expect(await reading).toMatchObject({ reason: 'store-interrupted' });
  await expect(store.stat('one', never)).rejects.toMatchObject({ reason: 'store-interrupted' });
  await untilAllClosed();
  expect(sockets).toHaveLength(1);
  expect(getEventListeners(never, 'abort')).toEqual([]);
});

describe('SFTP', () => {
  const missing = { reason: 'store-file-missing' };

  /** Connects through a relay, which sees every socket. */
  async function openOnEmptyServer() {
    // Not Ed25519: ssh2 can't read about one in 256 of the Ed25519 keys that it generates.
    const { private: key, public: publicKey } = ssh2.utils.generateKeyPairSync('ecdsa', { bits: 256 });
    const sessions: ssh2.SFTPWrapper[] = [];
    const ssh = new ssh2.Server({ hostKeys: [key] }, (client) => {
      client.on('error', () => undefined);
      client.on('authentication', (login) => login.accept());
      client.on('session', (accept) =>
        accept().on('sftp', (begin) => {
          const sftp = begin();
          sftp.on('LSTAT', (request) => sftp.status(request, ssh2.utils.sftp.STATUS_CODE.NO_SUCH_FILE));
          sessions.push(sftp);
        }),
      );
    });
    await listenLocally(ssh);
    cleanup.defer(() => void ssh.close());
    const relay = await listen(
      createTcpServer({ allowHalfOpen: true }, (near) => {
        const far = connect((ssh.address() as AddressInfo).port, '127.0.0.1').on('error', () => undefined);
        near
          .on('close', () => far.destroy())
          .pipe(far)
          .pipe(near);
      }),
    );
    const store = await open({
      url: `sftp://backup@127.0.0.1:${relay.port}/backups`,
      credentials: { kind: 'sftp', password: 'x' },
      options: { hostKeys: [publicKey.split(' ').slice(0, 2).join(' ')] },
    });
    return { ...relay, store, sessions };
  }

  test('concurrent first calls share one login, which survives the abort of the call that began it', async () => {
    const { store, sockets, untilAllClosed } = await openOnEmptyServer();
    const [giveUp, reason] = [new AbortController(), new Error('enough')];
    const calls = [giveUp.signal, never, never].map((signal) =>
      store.stat('one', signal).catch((error: unknown) => error),
    );
    giveUp.abort(reason);
    expect(await Promise.all(calls)).toMatchObject([reason, missing, missing]);
    await store.close();
    await untilAllClosed();
    expect(sockets).toHaveLength(1);
  });

  test('closes the connection whose SFTP session the server has ended', async () => {
    const { store, sockets, sessions, untilAllClosed } = await openOnEmptyServer();
    await expect(store.stat('one', never)).rejects.toMatchObject(missing);
    sessions[0]?.end();
    while (sockets.length === 1) await store.stat('one', AbortSignal.timeout(100)).catch(() => undefined);
    await store.close();
    await untilAllClosed();
    expect(sockets).toHaveLength(2);
  });

  test('drops the connection to a server that no longer answers', async () => {
    const { store, sockets, untilAllClosed } = await openOnEmptyServer();
    await expect(store.stat('one', never)).rejects.toMatchObject(missing);
    sockets[0]?.unpipe().resume();
    await store.close();
    await sleep(1_200);
    // Only a socket that its owner has closed answers with a reset.
    const probing = setInterval(() => sockets[0]?.write('x'), 50);
    cleanup.defer(() => clearInterval(probing));
    await untilAllClosed();
    expect(sockets).toHaveLength(1);
  });
});
