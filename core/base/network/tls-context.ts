import { createSecureContext, type SecureContext, type SecureVersion } from 'node:tls';
import { memoize } from '../async/once.ts';

type Pem = Buffer | string | undefined;

/** Enough for `doctor`, which connects to etcd, its peers and the other agents, and logs in with every kubeconfig. */
const cacheSize = 16;

const getCachedContext = memoize(cacheSize, (json) => createSecureContext(JSON.parse(json) as object));

/**
 * A client's TLS context. Parsing the key and certificates costs more than a handshake, so it is cached by their
 * content. Each connection still has a full handshake, which notices an expired certificate.
 * @throws if the key or a certificate is unusable.
 */
export function clientTlsContext({
  ca,
  cert,
  key,
  minVersion,
  allowPartialTrustChain,
}: {
  readonly ca?: Pem;
  readonly cert?: Pem;
  readonly key?: Pem;
  readonly minVersion?: SecureVersion | undefined;
  /** Trusts an intermediate CA in `ca` without its root, as Go programs do. */
  readonly allowPartialTrustChain?: boolean;
}): SecureContext {
  // Append a newline so that the text is never empty. Node treats an empty string as unset, and would trust the public
  // CAs instead of none.
  const toPemText = (pem: Pem) => (pem === undefined ? undefined : `${pem.toString()}\n`);
  return getCachedContext(
    JSON.stringify({
      ca: toPemText(ca),
      cert: toPemText(cert),
      key: toPemText(key),
      minVersion,
      allowPartialTrustChain,
    }),
  );
}
