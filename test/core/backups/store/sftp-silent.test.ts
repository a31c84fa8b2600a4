/** SSH servers that must not be trusted, and ones with a hung file system that answer only keepalives. */
import { afterEach, expect, jest, test } from '@jest/globals';
import ssh2 from 'ssh2';
import type { SFTPWrapper } from 'ssh2';
import { openStore } from '../../../../core/backups/store/open-store.ts';
import { listenLocally } from '../../../support/local/listen-locally.ts';
import { inPieces } from '../../../support/suites/store.ts';

const { STATUS_CODE: status } = ssh2.utils.sftp;
const never = new AbortController().signal;
let server: ssh2.Server | undefined;
const onLogin = jest.fn();
afterEach(() => {
  jest.useRealTimers();
  onLogin.mockClear();
  server?.close();
});

// Not Ed25519: ssh2 can't read about one in 256 of the Ed25519 keys that it generates.
const newHostKey = () => ssh2.utils.generateKeyPairSync('ecdsa', { bits: 256 });

/**
 * @param serve handles the client's SFTP request. It must call `begin` for SFTP to start.
 * @param pinnedKey the host key that the store expects. By default, the server's.
 */
async function storeOn(serve: (begin: () => SFTPWrapper) => void, pinnedKey?: string) {
  const { private: key, public: publicKey } = newHostKey();
  server = new ssh2.Server({ hostKeys: [key] }, (client) => {
    client.on('error', () => undefined);
    client.on('authentication', (login) => {
      onLogin();
      login.accept();
    });
    client.on('session', (accept) => {
      accept().on('sftp', serve);
    });
  });
  const url = `sftp://backup@127.0.0.1:${await listenLocally(server)}/backups`;
  const hostKeys = [(pinnedKey ?? publicKey).split(' ').slice(0, 2).join(' ')];
  return openStore(
    { url, credentials: { kind: 'sftp', password: 'x' }, options: { hostKeys } },
    { signal: never, onNode: true },
  );
}

test.each([
  ['key', newHostKey().public],
  ['fingerprint', `SHA256:${'A'.repeat(43)}`],
])("sends no password to a server whose host key doesn't match the pinned %s", async (_, pinnedKey) => {
  const store = await storeOn((begin) => begin().end(), pinnedKey);
  await expect(store.stat('one', never)).rejects.toMatchObject({ reason: 'store-host-key', exit: 5 });
  expect(onLogin).not.toHaveBeenCalled();
  await store.close();
});

test('ends an aborted write promptly when the rename hangs', async () => {
  const naming = Promise.withResolvers<unknown>();
  const store = await storeOn((begin) => {
    const sftp = begin();
    const done = (request: number) => sftp.status(request, status.OK);
    sftp.on('LSTAT', (request) => sftp.status(request, status.NO_SUCH_FILE));
    sftp.on('OPEN', (request) => sftp.handle(request, Buffer.from('h')));
    sftp.on('WRITE', done);
    sftp.on('CLOSE', done);
    sftp.on('REMOVE', done);
    sftp.on('RENAME', () => naming.resolve(undefined));
  });
  const [giveUp, reason] = [new AbortController(), new Error('that is long enough')];
  const writing = store.write('one', inPieces(Buffer.from('x')), {}, giveUp.signal);
  await Promise.race([naming.promise, writing]);
  giveUp.abort(reason);
  await expect(writing).rejects.toBe(reason);
  await store.close();
}, 15_000);

test('times out if the server accepts the login but never starts SFTP', async () => {
  jest.useFakeTimers({ advanceTimers: true, doNotFake: ['nextTick', 'queueMicrotask', 'setImmediate'] });
  const store = await storeOn(() => jest.advanceTimersByTime(10_000));
  const what = expect.stringContaining('does not start SFTP') as unknown;
  await expect(store.stat('one', never)).rejects.toMatchObject({ reason: 'store-failed', what });
  await store.close();
});
