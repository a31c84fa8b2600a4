/** Replaces the service-account tokens in Secrets that were signed with a lost key. */
import { createPublicKey, verify, type KeyObject } from 'node:crypto';
import * as v from 'valibot';
import { Failure } from '../../../core/failure.ts';
import { keepPolling, pollUntil } from '../../../core/poll.ts';
import type { KubernetesClient } from '../../api-server/kubernetes-client.ts';
import { listNames } from './cluster-records.ts';
import type { StepContext } from './step.ts';

const secretsPath = '/api/v1/secrets?fieldSelector=type%3Dkubernetes.io%2Fservice-account-token';
const secret = v.object({
  metadata: v.object({ namespace: v.string(), name: v.string() }),
  data: v.nullish(v.object({ token: v.nullish(v.string(), '') }), {}),
});
const keySet = v.object({ keys: v.array(v.record(v.string(), v.string())) });
const reissuedWithinMs = 90_000;

/**
 * Removes each invalid token from its Secret, and waits until the controller-manager has written a new one.
 * @returns warnings.
 */
export async function reissueStoredTokens(api: KubernetesClient, context: StepContext): Promise<string[]> {
  const { progress, signal, node } = context;
  progress('reissuing the stored service-account tokens');
  const published = v.safeParse(keySet, await api.get('/openid/v1/jwks'));
  const keys = published.success ? published.output.keys.map((key) => createPublicKey({ key, format: 'jwk' })) : [];
  const invalid = (await api.list(secretsPath, secret)).filter(({ data }) => !isSignedBy(atob(data.token), keys));
  if (invalid.length === 0) return [];
  for (const { metadata } of invalid)
    await api.patch(`/api/v1/namespaces/${metadata.namespace}/secrets/${metadata.name}`, { data: { token: null } });
  await pollUntil({ timeoutMs: reissuedWithinMs, intervalMs: 1_000, signal }, async (hasTimedOut) => {
    if ((await api.list(secretsPath, secret)).every(({ data }) => data.token !== '')) return undefined;
    if (!hasTimedOut()) return keepPolling;
    throw new Failure({ reason: 'records-not-updated', what: 'the controller-manager issues no tokens', node });
  });
  const names = listNames(invalid.map(({ metadata }) => `${metadata.namespace}/${metadata.name}`));
  return [`these Secrets have new tokens, so replace any copies outside the cluster: ${names}`];
}

const hashOfCurve: Readonly<Record<string, string>> = { secp384r1: 'sha384', secp521r1: 'sha512' };

function isSignedBy(token: string, keys: readonly KeyObject[]): boolean {
  const at = token.lastIndexOf('.');
  const [signed, signature] = [Buffer.from(token.slice(0, at)), Buffer.from(token.slice(at + 1), 'base64url')];
  return keys.some((key) => {
    const hash = hashOfCurve[key.asymmetricKeyDetails?.namedCurve ?? ''] ?? 'sha256';
    try {
      return verify(hash, signed, { key, dsaEncoding: 'ieee-p1363' }, signature);
    } catch {
      // The signature was made with another type of key.
      return false;
    }
  });
}
