import { once } from 'node:events';
import { connect } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { connect as connectTls } from 'node:tls';
import { parseCertificates } from '../../core/cluster/certificates/identity.ts';
import { hostOf } from '../../core/base/network/url.ts';
import { explicitPortOf } from '../config-files/options.ts';
import { peerCredentials } from '../etcd/ask-peer.ts';
import type { TlsCredentials } from '../../core/cluster/grpc/session.ts';
import type { HostNode } from '../host/fs/root.ts';
import type { LocalEtcdAccessor } from '../setups/local-etcd.ts';
import { inspectPeers } from '../setups/peers.ts';

/** A machine that is off never responds, so a probe of it always takes this long. */
export const probeTimeoutMs = 1_500;
const probeIntervalMs = 200;
/** How long to keep probing after a check. If the next phase begins later, its check waits for a whole probe. */
const monitorDurationMs = 10_000;

/** OpenSSL's verdicts on a certificate that our CA hasn't signed, as opposed to one that is expired or unsuitable. */
const otherCaErrorPattern = /^UNABLE_TO_(?:VERIFY_LEAF|GET_ISSUER)|^CERT_SIGNATURE_FAILURE$|SELF_SIGNED_CERT/;

interface MonitoredUrl {
  readonly pendingProbes: Set<Promise<boolean>>;
  untilMs: number;
}

/**
 * Checks whether members that were declared dead respond. Several phases in a row check this, and each would wait for a
 * probe to time out. So we keep probing between the checks, and a check waits only for the next probe to end. Results
 * are never cached: a member counts as silent only if a probe fails during the check.
 */
export class DeadMemberMonitor {
  readonly #monitoredUrls = new Map<string, MonitoredUrl>();

  async respondsAt(url: string): Promise<boolean> {
    const ownProbe = probe(url);
    // Give the new probe a head start, because earlier probes may miss a member that has only just returned.
    const earlyResult = await Promise.race([ownProbe, sleep(probeIntervalMs, undefined)]);
    if (earlyResult !== undefined) return earlyResult;
    const monitored = this.#monitoredUrls.get(url) ?? { pendingProbes: new Set(), untilMs: 0 };
    const result = Promise.race([ownProbe, ...monitored.pendingProbes]);
    monitored.untilMs = performance.now() + monitorDurationMs;
    if (!this.#monitoredUrls.has(url)) void this.#monitor(url, monitored);
    return await result;
  }

  /** Probes until the time is up or the member responds. Either way, the next check starts from scratch. */
  async #monitor(url: string, monitored: MonitoredUrl): Promise<void> {
    const { pendingProbes } = monitored;
    const isActive = () => this.#monitoredUrls.get(url) === monitored;
    this.#monitoredUrls.set(url, monitored);
    while (isActive() && performance.now() < monitored.untilMs) {
      const pendingProbe: Promise<boolean> = probe(url).then((hasResponded) => {
        pendingProbes.delete(pendingProbe);
        if (hasResponded && isActive()) this.#monitoredUrls.delete(url);
        return hasResponded;
      });
      pendingProbes.add(pendingProbe);
      await sleep(probeIntervalMs, undefined, { ref: false });
    }
    if (isActive()) this.#monitoredUrls.delete(url);
  }
}

/** Notices that another cluster's machine has taken a dead member's address. In doubt, an answer is the member's. */
export class StrangerDetector {
  /** Kept, because an operation replaces the member list, and moves etcd's manifest aside. */
  readonly #credentialsByUrl = new Map<string, TlsCredentials>();

  /** Whether the server's certificate and the cluster's peer certificates come from different CAs. Never rejects. */
  async isAt(url: string, etcd: LocalEtcdAccessor, host: HostNode): Promise<boolean> {
    await this.#readCredentials(url, etcd, host).catch(() => undefined);
    const credentials = this.#credentialsByUrl.get(url);
    if (credentials?.ca === undefined || !url.startsWith('https:')) return false;
    return await hasOtherCa(url, credentials).catch(() => false);
  }

  async #readCredentials(url: string, etcd: LocalEtcdAccessor, host: HostNode): Promise<void> {
    // Our CA says something only about our own peers. A reinstalled node has a new CA, which no old member has.
    if (!(await inspectPeers(etcd, host)).others.some(({ urls }) => urls.includes(url))) return;
    this.#credentialsByUrl.set(url, await peerCredentials((await etcd.find()).tls, host.root));
  }
}

/**
 * Whether the server's certificate is from another CA, and no older than ours. An older one may belong to a member that
 * has missed a change of the CA.
 */
export async function hasOtherCa(url: string, { ca, certificate: cert, key }: TlsCredentials): Promise<boolean> {
  const address = { host: hostOf(url), port: Number(explicitPortOf(new URL(url))) };
  // Like etcd, accept an intermediate CA without its root.
  const socket = connectTls({ ...address, ca, cert, key, allowPartialTrustChain: true, rejectUnauthorized: false });
  try {
    await once(socket, 'secureConnect', { signal: AbortSignal.timeout(probeTimeoutMs) });
    if (socket.authorized || !otherCaErrorPattern.test(String(socket.authorizationError))) return false;
    const issuedAt = socket.getPeerX509Certificate()?.validFromDate;
    const authorities = parseCertificates(String(ca));
    return issuedAt !== undefined && authorities.every(({ validFromDate }) => validFromDate <= issuedAt);
  } catch {
    return false;
  } finally {
    socket.on('error', () => undefined).destroy();
  }
}

/**
 * Whether a process responds at the URL, even with an error. A successful TCP connection isn't enough, because the
 * kernel accepts connections even for a frozen process.
 */
async function probe(url: string): Promise<boolean> {
  if (!URL.canParse(url)) return false;
  const { hostname, port, protocol } = new URL(url);
  const isTls = protocol === 'https:';
  const host = hostname.replace(/^\[|\]$/g, '');
  const address = { host, port: Number(explicitPortOf({ port, protocol })) };
  const socket = isTls ? connectTls({ ...address, rejectUnauthorized: false }) : connect(address);
  const signal = AbortSignal.timeout(probeTimeoutMs);
  let isConnected = false as boolean;
  socket.once('connect', () => {
    isConnected = true;
    if (!isTls) socket.write('GET /version HTTP/1.0\r\n\r\n');
  });
  try {
    await Promise.race([once(socket, isTls ? 'secureConnect' : 'data', { signal }), once(socket, 'close', { signal })]);
    return isConnected;
  } catch {
    // An error after connecting, such as a TLS alert, counts as a response. A refused connection doesn't.
    return isConnected && !signal.aborted;
  } finally {
    socket.on('error', () => undefined);
    socket.destroy();
  }
}
