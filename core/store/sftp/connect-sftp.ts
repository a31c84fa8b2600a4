import { createConnection } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import ssh2 from 'ssh2';
import type { AnyAuthMethod, ServerHostKeyAlgorithm } from 'ssh2';
import { advise, Failure, messageOf } from '../../failure.ts';
import { isConnectionError } from '../../system-errors.ts';
import type { StoreUrl } from '../parse-store-url.ts';
import { storeUnreachableFailure } from '../store-failure.ts';
import {
  hostKeyAlgorithms,
  keyTypeForAlgorithm,
  keyTypeOf,
  untrustedHostKeyFailure,
  type KnownHostKey,
} from './host-keys.ts';
import { SftpConnection } from './sftp-connection.ts';
import { ciphers } from './ciphers.ts';

export interface SftpServer {
  readonly place: Extract<StoreUrl, { kind: 'sftp' }>;
  readonly ways: readonly AnyAuthMethod[];
  readonly known: readonly KnownHostKey[];
}

const readyMs = 20_000;
const beginsWithinMs = 10_000;
/** After three unanswered keepalives the server counts as gone, and pending requests fail. */
const keepaliveMs = 10_000;
const pausesMs = [300, 1_500];

/**
 * Connects and starts SFTP. Network errors get three attempts; a wrong host key or a refused login gets one.
 * @throws {Failure} `store-host-key`, `store-credentials-refused`, `store-unreachable`, `store-failed`; the signal's
 * reason.
 */
export async function connectSftp(server: SftpServer, signal: AbortSignal): Promise<SftpConnection> {
  for (const pauseMs of [...pausesMs, undefined]) {
    try {
      return await connectToKnown(server, signal);
    } catch (thrown) {
      signal.throwIfAborted();
      const passes = thrown instanceof Failure && thrown.reason === 'store-unreachable';
      if (!passes || pauseMs === undefined) throw thrown;
      await sleep(pauseMs, undefined, { signal }).catch(() => undefined);
      signal.throwIfAborted();
    }
  }
  throw new Error('not reached');
}

/**
 * A server presents only one host key per connection, and a fingerprint doesn't reveal the key type. So if a
 * fingerprint is pinned, try the other key types before rejecting the server.
 */
async function connectToKnown(server: SftpServer, signal: AbortSignal): Promise<SftpConnection> {
  const { known } = server;
  const shownTypes = new Set<string>();
  const isFingerprintAlone = known.some(({ type, revoked }) => type === undefined && !revoked);
  let stranger: Failure | undefined;
  for (;;) {
    const algorithms = hostKeyAlgorithms(known).filter((algorithm) => !shownTypes.has(keyTypeForAlgorithm(algorithm)));
    if (stranger !== undefined && (algorithms.length === 0 || !isFingerprintAlone)) throw stranger;
    try {
      return await connectOnce({ ...server, algorithms, onHostKey: (type) => shownTypes.add(type) }, signal);
    } catch (thrown) {
      signal.throwIfAborted();
      const reason = thrown instanceof Failure ? thrown.reason : undefined;
      // The server has no key of another type.
      if (stranger !== undefined && reason === 'store-failed') throw stranger;
      if (!(thrown instanceof Failure) || reason !== 'store-host-key') throw thrown;
      stranger ??= thrown;
    }
  }
}

async function connectOnce(
  {
    place,
    ways,
    known,
    algorithms,
    onHostKey,
  }: SftpServer & { readonly algorithms: ServerHostKeyAlgorithm[]; readonly onHostKey: (type: string) => void },
  signal: AbortSignal,
): Promise<SftpConnection> {
  signal.throwIfAborted();
  const client = new ssh2.Client();
  const { promise, resolve, reject } = Promise.withResolvers<SftpConnection>();
  let untrusted: Failure | undefined;
  let withoutAgent: string | undefined;
  const abort = () => {
    reject(signal.reason as Error);
  };
  signal.addEventListener('abort', abort, { once: true });
  let beginning: NodeJS.Timeout | undefined;
  client
    .on('ready', () => {
      // A server with a hung disk may accept the login and answer keepalives, but never start SFTP.
      beginning = setTimeout(() => {
        reject(
          new Failure({
            reason: 'store-failed',
            what: `the server of ${place.url} accepts the login, but does not start SFTP`,
            why: `no answer within ${beginsWithinMs / 1000} s`,
            next: "check that the directory's disk responds on the server",
          }),
        );
      }, beginsWithinMs);
      client.sftp((error, sftp) => {
        if (error === undefined) resolve(new SftpConnection(client, sftp));
        else
          reject(
            new Failure({
              reason: 'store-failed',
              what: `${place.url} supports SSH, but not SFTP`,
              why: error.message,
              next: "add this line to the server's sshd_config: Subsystem sftp internal-sftp",
              cause: error,
            }),
          );
      });
    })
    // Never remove this listener: an unhandled 'error' event would crash the process.
    .on('error', (error: Error & { level?: string }) => {
      // A dead or empty ssh-agent isn't fatal: ssh2 tries the next method.
      if (error.level === 'agent') withoutAgent = `the ssh-agent at SSH_AUTH_SOCK: ${messageOf(error)}`;
      else reject(untrusted ?? connectFailure(place, error, withoutAgent));
    })
    .on('close', () => {
      reject(
        untrusted ?? storeUnreachableFailure(place.url, `${place.host}:${place.port}`, 'it closed the connection'),
      );
    });
  // Read requests are small, so Nagle's algorithm would delay each window by 40 ms.
  const socket = createConnection({ host: place.host, port: place.port, noDelay: true });
  client.connect({
    sock: socket,
    username: ways[0]?.username ?? place.user,
    authHandler: [...ways],
    hostVerifier: (key: Buffer) => {
      onHostKey(keyTypeOf(key));
      untrusted = untrustedHostKeyFailure(place, known, key);
      return untrusted === undefined;
    },
    readyTimeout: readyMs,
    keepaliveInterval: keepaliveMs,
    keepaliveCountMax: 3,
    algorithms: { serverHostKey: algorithms, cipher: [...ciphers] },
  });
  try {
    return await promise;
  } catch (thrown) {
    client.destroy();
    throw thrown;
  } finally {
    clearTimeout(beginning);
    signal.removeEventListener('abort', abort);
  }
}

function connectFailure(
  place: SftpServer['place'],
  error: Error & { level?: string },
  withoutAgent: string | undefined,
): Failure {
  const why = [messageOf(error), withoutAgent].filter(Boolean).join('\n');
  if (error.level === 'client-authentication')
    return new Failure({
      reason: 'store-credentials-refused',
      what: `${place.url} refuses this user's login`,
      why,
      next: "check that the public key is in that user's authorized_keys, and read the SSH server's log",
      cause: error,
    });
  const passes =
    isConnectionError(error) || ['client-timeout', 'client-dns', 'client-socket'].includes(error.level ?? '');
  if (passes) return storeUnreachableFailure(place.url, `${place.host}:${place.port}`, why, error);
  return new Failure({
    reason: 'store-failed',
    what: `cannot agree on encryption with the server of ${place.url}`,
    why,
    next: advise`the server may only support outdated ciphers; to see what it offers: $ ssh -v HOST`,
    cause: error,
  });
}
