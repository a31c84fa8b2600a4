import { JWT } from 'google-auth-library';
import * as v from 'valibot';
import { advise, messageOf, type Failure } from '../../failure.ts';
import { isServerBusyStatus, serviceFailure } from '../objects/refusal.ts';
import { credentialsMissingFailure, storeUnreachableFailure } from '../store-failure.ts';
import { endpointHostAndPort, idleTimeoutMs, createHttpAgent } from '../web-agent.ts';
import type { GoogleKey } from './google-key.ts';

/**
 * Exchanges a signed JWT for an access token at the key's `token_uri`, as Google's C++ and Java clients do for Storage.
 * The JWT is used directly as the token only if there is no token server: outside the public cloud, or if the key names
 * none.
 */
export function serviceAccountClient(key: Extract<GoogleKey, { type: 'service_account' }>, scope: string): JWT {
  const { client_email: email, private_key: secret, private_key_id: keyId, token_uri: tokenUrl } = key;
  const client = new JWT({ email, key: secret, scopes: [scope], ...(keyId === undefined ? {} : { keyId }) });
  if (tokenUrl === undefined || (key.universe_domain ?? 'googleapis.com') !== 'googleapis.com') {
    client.useJWTAccessWithScope = true;
    return client;
  }
  const agent = createHttpAgent(tokenUrl, undefined, true);
  // The library ignores token_uri, which Private Service Connect needs, and has no timeout.
  client.transporter.interceptors.request.add({
    resolved: (request) =>
      Promise.resolve({ ...request, url: new URL(tokenUrl), agent, signal: AbortSignal.timeout(idleTimeoutMs) }),
  });
  return client;
}

const tokenRequestError = v.object({ config: v.object({ url: v.unknown() }), status: v.optional(v.number()) });

/**
 * The failure for a missing access token. It omits the library's error as a cause, because that error contains the
 * signed request.
 */
export function tokenFailure(place: { readonly url: string; readonly bucket: string }, thrown: unknown): Failure {
  const { url } = place;
  const why = messageOf(thrown).split('\n')[0] ?? '';
  const asked = v.is(tokenRequestError, thrown) ? thrown : undefined;
  const server = String(asked?.config.url);
  if (asked !== undefined && URL.canParse(server)) {
    const address = endpointHostAndPort(server);
    if (asked.status === undefined) return storeUnreachableFailure(url, address, `Google's token server: ${why}`);
    if (isServerBusyStatus(asked.status) || asked.status === 400 || asked.status === 401) {
      const status = asked.status === 400 ? 401 : asked.status;
      const where = { ...place, address, hasTls: server.startsWith('https:') };
      return serviceFailure(
        where,
        'get a token for',
        { status, code: '', message: why },
        { needs: '', cause: undefined },
      );
    }
  }
  const next = advise`set GOOGLE_APPLICATION_CREDENTIALS, or log in: $ gcloud auth application-default login; for the nodes, add the store with --credentials-file`;
  return credentialsMissingFailure(url, why, next);
}
