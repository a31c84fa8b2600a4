import type { Agent } from 'node:http';
import { GoogleAuth, IdentityPoolClient, UserRefreshClient, type AuthClient, JWT } from 'google-auth-library';
import * as v from 'valibot';
import { advise, messageOf, type Failure } from '../../../base/errors/failure.ts';
import { createCredentialsFileLoader } from '../credentials-file.ts';
import type { StoreConnectionConfig } from '../definition.ts';
import type { StoreAddress } from '../connection-failure.ts';
import { isServerBusyStatus, serviceFailure } from '../objects/refusal.ts';
import type { StoreUrl } from '../parse-store-url.ts';
import { resolveUnderHostRoot } from '../host-root.ts';
import { credentialsMissingFailure, storeUnreachableFailure } from '../store-failure.ts';
import { endpointHostAndPort, createHttpAgent, createTokenAgent, idleTimeoutMs } from '../http-agent.ts';
import { parseGoogleKey, type GoogleKey } from './google-key.ts';

const storageScope = 'https://www.googleapis.com/auth/devstorage.read_write';

export interface GoogleSession extends StoreAddress {
  readonly prefix: string;
  readonly endpoint: string;
  readonly agent: Agent;
  /**
   * Returns the Authorization header. Call this before each request, because the key file may have been renewed or the
   * token may have expired.
   */
  readonly authorization: () => Promise<string>;
}

/**
 * Sets up the session for a Google Cloud Storage store, without sending any request.
 * @throws {Failure} `store-credentials-missing` if the credentials file is unreadable.
 */
export async function openGoogleSession(
  storeUrl: Extract<StoreUrl, { kind: 'google' }>,
  definition: StoreConnectionConfig,
  options: { readonly hostRoot?: string | undefined },
): Promise<GoogleSession> {
  const { url, bucket, prefix } = storeUrl;
  const { caBundle, endpoint: customEndpoint } = definition.options ?? {};
  const endpoint = new URL(customEndpoint ?? 'https://storage.googleapis.com').origin;
  const loadAuthClient = await createAuthClientLoader(url, definition, options);
  const getAuthorizationHeader = async () => {
    try {
      return (await (await loadAuthClient()).getRequestHeaders(endpoint)).get('authorization') ?? '';
    } catch (error) {
      throw tokenFailure({ url, bucket }, error);
    }
  };
  const agent = createHttpAgent(endpoint, caBundle, customEndpoint !== undefined);
  const hasTls = endpoint.startsWith('https:');
  return {
    url,
    bucket,
    prefix,
    endpoint,
    agent,
    hasTls,
    authorization: getAuthorizationHeader,
    address: endpointHostAndPort(endpoint),
  };
}

/** If the store has no credentials, uses Google's default chain, which ends with the pod's or machine's identity. */
async function createAuthClientLoader(
  url: string,
  { credentials }: Pick<StoreConnectionConfig, 'credentials'>,
  { hostRoot = '/' }: { readonly hostRoot?: string | undefined },
): Promise<() => Promise<AuthClient>> {
  if (credentials === undefined) {
    const auth = new GoogleAuth({ scopes: storageScope });
    return () => auth.getClient();
  }
  if (credentials.kind !== 'google' && credentials.kind !== 'node-file') {
    throw credentialsMissingFailure(
      url,
      `the ones it has are for ${credentials.kind}`,
      advise`$ kubectl etcd store add NAME URL --overwrite --credentials-file FILE`,
    );
  }
  const createAuthClient = async (text: string) => {
    const key = parseGoogleKey(text);
    if (key !== undefined) return authClientForKey(key);
    return await federatedAuthClient(text, hostRoot).catch(() => {
      const advice =
        'use the JSON key of a service account, or a workload identity configuration whose token is in a file';
      // Omit the cause, because a JSON.parse error quotes its input, which may contain a secret.
      throw credentialsMissingFailure(url, 'the file is not a Google key', advice);
    });
  };
  if (credentials.kind === 'node-file') {
    return await createCredentialsFileLoader(credentials.path, { url, hostRoot }, createAuthClient);
  }
  const client = await createAuthClient(credentials.key);
  return () => Promise.resolve(client);
}

function authClientForKey(key: GoogleKey): AuthClient {
  if (key.type === 'authorized_user') {
    const { client_id: clientId, client_secret: clientSecret, refresh_token: refreshToken } = key;
    return new UserRefreshClient({ clientId, clientSecret, refreshToken });
  }
  return serviceAccountClient(key, storageScope);
}

const externalAccountSchema = v.looseObject({
  type: v.literal('external_account'),
  audience: v.string(),
  subject_token_type: v.string(),
  token_url: v.string(),
  credential_source: v.looseObject({ file: v.string() }),
});

/** A client for a federated identity, whose token is in a file on the node. */
async function federatedAuthClient(text: string, hostRoot: string): Promise<AuthClient> {
  const key = v.parse(externalAccountSchema, JSON.parse(text));
  const file = await resolveUnderHostRoot(hostRoot, key.credential_source.file);
  return new IdentityPoolClient({
    ...key,
    scopes: [storageScope],
    credential_source: { ...key.credential_source, file },
  });
}

/**
 * Exchanges a signed JWT for an access token at the key's `token_uri`, as Google's C++ and Java clients do for Storage.
 * The JWT is used directly as the token only if there is no token server: outside the public cloud, or if the key names
 * none.
 */
function serviceAccountClient(key: Extract<GoogleKey, { type: 'service_account' }>, scope: string): JWT {
  const { client_email: email, private_key: privateKey, private_key_id: keyId, token_uri: tokenUrl } = key;
  const client = new JWT({ email, key: privateKey, scopes: [scope], ...(keyId === undefined ? {} : { keyId }) });
  if (tokenUrl === undefined || (key.universe_domain ?? 'googleapis.com') !== 'googleapis.com') {
    client.useJWTAccessWithScope = true;
    return client;
  }
  const agent = createTokenAgent(tokenUrl, true);
  // Send token requests to `token_uri`, with a timeout. The library has no timeout, and ignores `token_uri` even though
  // Private Service Connect needs it.
  client.transporter.interceptors.request.add({
    resolved: (request) =>
      Promise.resolve({ ...request, url: new URL(tokenUrl), agent, signal: AbortSignal.timeout(idleTimeoutMs) }),
  });
  return client;
}

const tokenRequestErrorSchema = v.object({ config: v.object({ url: v.unknown() }), status: v.optional(v.number()) });

/**
 * The failure for a missing access token. It omits the library's error as a cause, because that error contains the
 * signed request.
 */
function tokenFailure(storeUrl: { readonly url: string; readonly bucket: string }, error: unknown): Failure {
  const { url } = storeUrl;
  const why = messageOf(error).split('\n')[0] ?? '';
  const requestError = v.is(tokenRequestErrorSchema, error) ? error : undefined;
  const tokenServerUrl = String(requestError?.config.url);
  if (requestError !== undefined && URL.canParse(tokenServerUrl)) {
    const address = endpointHostAndPort(tokenServerUrl);
    if (requestError.status === undefined) {
      return storeUnreachableFailure(url, address, `Google's token server: ${why}`);
    }
    if (isServerBusyStatus(requestError.status) || requestError.status === 400 || requestError.status === 401) {
      const status = requestError.status === 400 ? 401 : requestError.status;
      const storeAddress = { ...storeUrl, address, hasTls: tokenServerUrl.startsWith('https:') };
      return serviceFailure(
        storeAddress,
        'get a token for',
        { status, code: '', message: why },
        { requiredPermissions: '', cause: undefined },
      );
    }
  }
  const advice = advise`set GOOGLE_APPLICATION_CREDENTIALS, or log in: $ gcloud auth application-default login; for the nodes, add the store with --credentials-file`;
  return credentialsMissingFailure(url, why, advice);
}
