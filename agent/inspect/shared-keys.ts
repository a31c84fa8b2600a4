/** Finds the key pairs that all control-plane nodes share: the CAs, and the key that signs service account tokens. */
import { createHash, createPublicKey, X509Certificate } from 'node:crypto';
import { findCertificateForKey } from '../../core/cluster/certificates/authority.ts';
import { parseCertificates } from '../../core/cluster/certificates/identity.ts';
import { omitUndefined } from '../../core/base/encoding/defined.ts';
import type { SharedKey } from '../../core/base/protocol/inspection.ts';
import type { DetectedApiServerConfig } from '../api-server/api-server.ts';
import { findCaKey } from '../config-files/read-certificates.ts';
import { pathExists } from '../host/fs/paths.ts';
import type { HostFilesystem } from '../host/fs/root.ts';
import type { DetectedEtcdConfig } from '../setups/driver.ts';

/**
 * Inspects the shared key pairs, skipping any that can't be read. Returns an empty list for distributions that manage
 * their own keys.
 */
export async function inspectSharedKeys(
  { etcd, tls }: Partial<Pick<DetectedEtcdConfig, 'etcd' | 'tls'>>,
  apiServer: DetectedApiServerConfig | undefined,
  root: HostFilesystem,
): Promise<SharedKey[]> {
  if (etcd?.managedBy !== undefined) return [];
  const { clientCa, frontProxyCa, serviceAccount } = apiServer?.pki ?? {};
  const locations = [
    { role: 'etcd-ca', file: tls?.trustedCaFile },
    { role: 'etcd-peer-ca', file: tls?.peer?.trustedCaFile },
    { role: 'kubernetes-ca', file: clientCa },
    { role: 'front-proxy-ca', file: frontProxyCa },
    { role: 'service-account', ...serviceAccount },
  ].filter(({ file }, index, all) => all.findIndex((other) => other.file === file) === index);
  return (await Promise.all(locations.map((location) => inspectPair(location, root).catch(() => [])))).flat();
}

async function inspectPair(
  { role, file: certFile, ...location }: { role: string; file?: string | undefined; keyFile?: string },
  root: HostFilesystem,
): Promise<SharedKey[]> {
  const keyFile = location.keyFile ?? (certFile && (await findCaKey(certFile, root, true)));
  if (certFile === undefined || keyFile === undefined) return [];
  const missingFiles: string[] = [];
  for (const file of new Set([certFile, keyFile])) {
    if (!(await pathExists(await root.localPath(file)))) missingFiles.push(file);
  }
  const [publicPem = '', key = ''] = await Promise.all(
    [certFile, keyFile].map(async (file) => (await root.readTextIfExists(file)) ?? ''),
  );
  const certificate = certificateFor(key, publicPem);
  const publicKeyHashes = [certificate, key].flatMap((text) => publicKeyHashOf(text) ?? []);
  return [
    {
      role,
      certFile,
      keyFile,
      missing: missingFiles,
      publicKeys: publicKeyHashes,
      ...omitUndefined({ fingerprint: fingerprintOf(certificate) }),
    },
  ];
}

/** The certificate in a bundle that belongs to `key`, or else the first. Returns any other text as it is. */
export function certificateFor(key: string, pem: string): string {
  try {
    return findCertificateForKey(parseCertificates(pem), key)?.toString() ?? pem;
  } catch {
    return pem;
  }
}

/** The sha256 of the first certificate in `pem` or, if there is none, of its public key. */
export function fingerprintOf(pem: string): string | undefined {
  try {
    return createHash('sha256').update(new X509Certificate(pem).raw).digest('hex');
  } catch {
    return publicKeyHashOf(pem);
  }
}

/** Returns the same hash for a certificate, its public key and its private key. */
export function publicKeyHashOf(pem: string): string | undefined {
  try {
    return createHash('sha256')
      .update(createPublicKey(pem).export({ type: 'spki', format: 'der' }))
      .digest('hex');
  } catch {
    // Drop the parser's error: its message could quote the key.
    return undefined;
  }
}
