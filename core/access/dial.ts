/**
 * Connects to an agent with mutual TLS 1.3, trusting only the installation's CA. Used by both the plugin and the
 * agents.
 */
import { once } from 'node:events';
import type { Duplex } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect, type TLSSocket } from 'node:tls';
import { advise, Failure, messageOf } from '../failure.ts';
import { connectionAdvice } from '../system-advice.ts';
import { connectionCauseOf } from '../system-errors.ts';
import { clientTlsContext } from '../tls-context.ts';
import type { CertificateAndKey } from './certificates.ts';
import { agentServerName } from './names.ts';

export interface DialTarget {
  readonly node: string;
  /** Tried in parallel with staggered starts, since one may be on a network that is down. */
  readonly addresses: readonly string[];
  readonly port: number;
  /** One more way to the port, tried along with the addresses. */
  readonly tunnel?: ((signal: AbortSignal) => Promise<Duplex>) | undefined;
}

export interface DialCredentials extends CertificateAndKey {
  /** PEM. */
  readonly authority: string;
}

const nextAddressAfterMs = 250;
/** If a node loses its network during the handshake, the connection could otherwise stay open forever. */
const silentForMs = 20_000;

/**
 * Connects to an agent. Resolves once the agent has presented `node`'s certificate and accepted ours. Its HTTP/2
 * settings prove acceptance, since it sends them only to trusted clients.
 * @throws {Failure} `agent-unreachable`, `agent-untrusted`, `clocks-differ`, `access-refused`; or the signal's reason.
 */
export async function dialAgent(
  target: DialTarget,
  credentials: DialCredentials,
  signal: AbortSignal,
  answerWithinMs = silentForMs,
): Promise<TLSSocket> {
  signal.throwIfAborted();
  const settled = new AbortController();
  const either = AbortSignal.any([signal, settled.signal]);
  let first: TLSSocket | undefined;
  const attempt = async (address: string, through?: Duplex) => {
    const socket = await dialAddress({ target, address, through, credentials, signal: either, answerWithinMs });
    if (first !== undefined) socket.destroy();
    return (first ??= socket);
  };
  const attempts = target.addresses.map(async (address, index) => {
    if (index > 0) await sleep(index * nextAddressAfterMs, undefined, { signal: either });
    return await attempt(address);
  });
  const tunnel = target.tunnel?.(AbortSignal.any([either, AbortSignal.timeout(answerWithinMs)]));
  if (tunnel !== undefined) attempts.push(tunnel.then((through) => attempt(target.node, through)));
  try {
    return await Promise.any(attempts);
  } catch (thrown) {
    signal.throwIfAborted();
    throw mostTelling(thrown, target);
  } finally {
    settled.abort(new Error('a different address answered'));
  }
}

interface Attempt {
  readonly target: DialTarget;
  readonly address: string;
  readonly through: Duplex | undefined;
  readonly credentials: DialCredentials;
  readonly signal: AbortSignal;
  readonly answerWithinMs: number;
}

async function dialAddress({
  target,
  address,
  through,
  credentials,
  signal,
  answerWithinMs,
}: Attempt): Promise<TLSSocket> {
  signal.throwIfAborted();
  const { authority, certificate, key } = credentials;
  const socket = connect({
    ...(through === undefined ? { host: address, port: target.port } : { socket: through }),
    servername: agentServerName(target.node),
    secureContext: clientTlsContext({ ca: authority, cert: certificate, key, minVersion: 'TLSv1.3' }),
    // Explicit, because NODE_TLS_REJECT_UNAUTHORIZED can change Node's default.
    rejectUnauthorized: true,
    ALPNProtocols: ['h2'],
  });
  // Errors are handled below, and later by the code that uses the connection. This listener catches any that occur in
  // between.
  socket.on('error', () => undefined);
  const late = AbortSignal.timeout(answerWithinMs);
  try {
    await firstByte(socket, AbortSignal.any([signal, late]));
    return socket;
  } catch (cause) {
    socket.destroy();
    if (signal.aborted) throw cause;
    if (late.aborted)
      throw unreachable(target, `${shown(address, target.port)}: no answer within ${answerWithinMs / 1000} s`, cause);
    throw socket.authorized ? refused(target, address, cause) : notReached(target, address, cause);
  }
}

/** Resolves when the agent has sent data, and leaves that data in the socket for HTTP/2 to read. */
async function firstByte(socket: TLSSocket, signal: AbortSignal): Promise<void> {
  // A tunnel may close without an end or an error.
  await Promise.race([once(socket, 'readable', { signal }), once(socket, 'close', { signal })]);
  // `readable` also fires at the end of the stream.
  if (socket.readableLength === 0) throw new Error('it closed the connection');
}

/**
 * The failure for a certificate that the agent rejected. In TLS 1.3, that happens after our side of the handshake has
 * completed.
 */
function refused(target: DialTarget, address: string, cause: unknown): Failure {
  return new Failure({
    reason: 'access-refused',
    what: `the agent at ${shown(address, target.port)} rejects this certificate`,
    node: target.node,
    why: "the certificate was revoked, or has expired according to that node's clock",
    next: advise`get a new access file through the API server or on a control-plane node: $ kubectl etcd access save; to list the existing access files: $ kubectl etcd access list`,
    cause,
  });
}

function notReached(target: DialTarget, address: string, cause: unknown): Failure {
  const at = shown(address, target.port);
  const kind = connectionCauseOf(cause);
  if (kind === 'tls-expired' || kind === 'tls-not-yet-valid')
    return new Failure({
      reason: 'clocks-differ',
      what: `the certificate of the agent at ${at} is not valid at this time`,
      node: target.node,
      why: `the time here is ${new Date().toISOString()}; agents renew their certificates automatically, so one of the two clocks is wrong`,
      next: advise`compare the clocks of this machine and the node: $ date -u`,
      cause,
    });
  if (kind === 'tls-untrusted' || kind === 'tls-wrong-name' || kind === 'tls-not-spoken')
    return new Failure({
      reason: 'agent-untrusted',
      what: `the server at ${at} is not this node's agent`,
      node: target.node,
      why:
        kind === 'tls-wrong-name'
          ? 'its certificate belongs to another node'
          : kind === 'tls-untrusted'
            ? 'its certificate is from another installation'
            : messageOf(cause),
      next: advise`if the access file is from an earlier installation, replace it through the API server or on a control-plane node: $ kubectl etcd access save`,
      cause,
    });
  return unreachable(target, `${at}: ${messageOf(cause)}`, cause);
}

function unreachable(target: DialTarget, why: string, cause?: unknown): Failure {
  return new Failure({
    reason: 'agent-unreachable',
    what: 'the agent does not answer',
    node: target.node,
    why,
    next: advise`${connectionAdvice(connectionCauseOf(cause), 'the agent') ?? 'check that the node is up, its agent is running, and no firewall blocks the port'}; see which nodes answer: $ kubectl etcd status`,
    cause,
  });
}

/** Picks one failure for all addresses, preferring an actual response over "unreachable". */
function mostTelling(thrown: unknown, target: DialTarget): Failure {
  const errors: readonly unknown[] = thrown instanceof AggregateError ? thrown.errors : [thrown];
  const telling = errors.find((each) => each instanceof Failure && each.reason !== 'agent-unreachable');
  if (telling instanceof Failure) return telling;
  const whys = errors.map((each) => (each instanceof Failure ? each.why : messageOf(each))).filter(Boolean);
  return unreachable(target, whys.length === 0 ? 'it has no known address' : whys.join('; '), thrown);
}

function shown(address: string, port: number): string {
  return address.includes(':') ? `[${address}]:${port}` : `${address}:${port}`;
}
