import { createHash } from 'node:crypto';
import { readFileSync } from 'node:fs';
import type { ApiServer } from '../../../core/access/register.ts';
import type { KubeConfig } from './client-node.ts';

/** Identifies the kubeconfig's API server the way access files do: by URL and CA fingerprint. */
export function apiServerOf(config: KubeConfig): ApiServer {
  const { server = '', caData, caFile } = config.getCurrentCluster() ?? {};
  const pem = caData === undefined ? fileText(caFile) : Buffer.from(caData, 'base64').toString();
  const certificates = pem?.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? [];
  return certificates.length === 0 ? { url: server } : { url: server, caFingerprint: fingerprintOf(certificates) };
}

/** Hashes PEM certificates, ignoring whitespace because line endings vary. */
export function fingerprintOf(certificates: readonly string[]): string {
  const hash = createHash('sha256');
  for (const certificate of certificates) hash.update(certificate.replace(/\s/g, ''));
  return hash.digest('hex');
}

function fileText(path: string | undefined): string | undefined {
  if (path === undefined) return undefined;
  try {
    return readFileSync(path, 'utf8');
  } catch {
    // The error is reported when connecting.
    return undefined;
  }
}
