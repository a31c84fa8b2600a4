import { GoogleAuth, IdentityPoolClient, UserRefreshClient, type AuthClient } from 'google-auth-library';
import type { Agent, IncomingMessage } from 'node:http';
import * as v from 'valibot';
import { advise } from '../../failure.ts';
import { sendRequest } from '../../http.ts';
import { createCredentialsFileLoader } from '../credentials-file.ts';
import type { StoreConnectionConfig } from '../definition.ts';
import type { StoreUrl } from '../parse-store-url.ts';
import { resolveUnderHostRoot } from '../path-here.ts';
import { credentialsMissingFailure } from '../store-failure.ts';
import { endpointHostAndPort, createHttpAgent } from '../web-agent.ts';
import { parseGoogleKey, type GoogleKey } from './google-key.ts';
import { tokenFailure, serviceAccountClient } from './token-server.ts';

const scope = 'https://www.googleapis.com/auth/devstorage.read_write';

export interface GoogleSession {
  readonly url: string;
  readonly bucket: string;
  readonly prefix: string;
  readonly endpoint: string;
  readonly address: string;
  readonly hasTls: boolean;
  readonly agent: Agent;
  /** Called before each request: the key file may have been renewed, or the token may have expired. */
  readonly authorization: () => Promise<string>;
}

/** Sends no request. @throws {Failure} `store-credentials-missing` if the credentials file is unreadable. */
export async function openGoogleSession(
  place: Extract<StoreUrl, { kind: 'google' }>,
  definition: StoreConnectionConfig,
  options: { readonly hostRoot?: string | undefined },
): Promise<GoogleSession> {
  const { url, bucket, prefix } = place;
  const { caBundle, endpoint: own } = definition.options ?? {};
  const endpoint = new URL(own ?? 'https://storage.googleapis.com').origin;
  const client = await clientOf(url, definition, options);
  const authorization = async () => {
    try {
      return (await (await client()).getRequestHeaders(endpoint)).get('authorization') ?? '';
    } catch (thrown) {
      throw tokenFailure({ url, bucket }, thrown);
    }
  };
  const agent = createHttpAgent(endpoint, caBundle, own !== undefined);
  const hasTls = endpoint.startsWith('https:');
  return { url, bucket, prefix, endpoint, agent, hasTls, authorization, address: endpointHostAndPort(endpoint) };
}

/** If the store has no credentials, uses Google's default chain, which ends with the pod's or machine's identity. */
async function clientOf(
  url: string,
  { credentials }: Pick<StoreConnectionConfig, 'credentials'>,
  { hostRoot = '/' }: { readonly hostRoot?: string | undefined },
): Promise<() => Promise<AuthClient>> {
  if (credentials === undefined) {
    const auth = new GoogleAuth({ scopes: scope });
    return () => auth.getClient();
  }
  if (credentials.kind !== 'google' && credentials.kind !== 'node-file')
    throw credentialsMissingFailure(
      url,
      `the ones it has are for ${credentials.kind}`,
      advise`$ kubectl etcd store add --overwrite`,
    );
  const make = async (text: string) => {
    const key = parseGoogleKey(text);
    if (key !== undefined) return ofKey(key);
    return await vouchedFor(text, hostRoot).catch(() => {
      const next =
        'use the JSON key of a service account, or a workload identity configuration whose token is in a file';
      // Omit the cause, because JSON.parse quotes the text in its error.
      throw credentialsMissingFailure(url, 'the file is not a Google key', next);
    });
  };
  if (credentials.kind === 'node-file')
    return await createCredentialsFileLoader(credentials.path, { url, hostRoot }, make);
  const client = await make(credentials.key);
  return () => Promise.resolve(client);
}

function ofKey(key: GoogleKey): AuthClient {
  if (key.type === 'authorized_user') {
    const { client_id: clientId, client_secret: clientSecret, refresh_token: refreshToken } = key;
    return new UserRefreshClient({ clientId, clientSecret, refreshToken });
  }
  return serviceAccountClient(key, scope);
}

const vouchedForKey = v.looseObject({
  type: v.literal('external_account'),
  audience: v.string(),
  subject_token_type: v.string(),
  token_url: v.string(),
  credential_source: v.looseObject({ file: v.string() }),
});

/** A client for a federated identity, whose token is in a file on the node. */
async function vouchedFor(text: string, hostRoot: string): Promise<AuthClient> {
  const key = v.parse(vouchedForKey, JSON.parse(text));
  const file = await resolveUnderHostRoot(hostRoot, key.credential_source.file);
  return new IdentityPoolClient({ ...key, scopes: [scope], credential_source: { ...key.credential_source, file } });
}

export interface GoogleRequest {
  readonly method: string;
  /** Absolute, or relative to the endpoint. */
  readonly url: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: Buffer | undefined;
}

/** Sends one request and resolves for any HTTP status. @throws system errors and `AbortError`. */
export async function sendGoogleRequest(
  session: GoogleSession,
  asked: GoogleRequest,
  signal: AbortSignal,
): Promise<IncomingMessage> {
  const { endpoint, agent, authorization } = session;
  const { method, body = Buffer.alloc(0) } = asked;
  const headers = { ...asked.headers, authorization: await authorization(), 'content-length': body.length };
  return await sendRequest(new URL(asked.url, endpoint), { method, headers, agent, signal, body });
}
