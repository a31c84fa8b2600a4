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
  immutable: v.nullish(v.boolean(), false),
  data: v.nullish(v.object({ token: v.nullish(v.string(), '') }), {}),
});
type Secret = v.InferOutput<typeof secret>;
const keySet = v.object({ keys: v.array(v.record(v.string(), v.string())) });
const reissuedWithinMs = 90_000;

/**
 * Removes each invalid token from its Secret, and waits until the controller-manager has written a new one.
 * @returns warnings.
 */
export async function reissueStoredTokens(api: KubernetesClient, context: StepContext): Promise<string[]> {
  const { progress, signal, node } = context;
  progress('reissuing the stored service-account tokens');
  const { invalid: all } = await checkStoredTokens(api);
  const fixed = all.filter(({ immutable }) => immutable);
  const warnings =
    fixed.length === 0 ? [] : [`these Secrets are immutable, so recreate them to get valid tokens: ${namesOf(fixed)}`];
  const invalid = all.filter((each) => !fixed.includes(each));
  if (invalid.length === 0) return warnings;
  for (const { metadata } of invalid)
    await api.patch(`/api/v1/namespaces/${metadata.namespace}/secrets/${metadata.name}`, { data: { token: null } });
  await pollUntil({ timeoutMs: reissuedWithinMs, intervalMs: 1_000, signal }, async (hasTimedOut) => {
    if ((await api.list(secretsPath, secret)).every(({ data, immutable }) => immutable || data.token !== ''))
      return undefined;
    if (!hasTimedOut()) return keepPolling;
    throw new Failure({ reason: 'records-not-updated', what: 'the controller-manager issues no tokens', node });
  });
  return [...warnings, `these Secrets have new tokens, so replace any copies outside the cluster: ${namesOf(invalid)}`];
}

/** `hasOtherKey` is set if there are tokens, and the API server's keys have signed none of them. */
export async function checkStoredTokens(
  api: KubernetesClient,
): Promise<{ readonly invalid: Secret[]; readonly hasOtherKey: boolean }> {
  const published = v.safeParse(keySet, await api.get('/openid/v1/jwks'));
  const keys = published.success ? published.output.keys.map((key) => createPublicKey({ key, format: 'jwk' })) : [];
  const all = await api.list(secretsPath, secret);
  const invalid = all.filter(({ data }) => !isSignedBy(atob(data.token), keys));
  return { invalid, hasOtherKey: keys.length > 0 && all.length > 0 && invalid.length === all.length };
}

function namesOf(secrets: readonly Secret[]): string {
  return listNames(secrets.map(({ metadata }) => `${metadata.namespace}/${metadata.name}`));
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
