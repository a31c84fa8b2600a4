import { readFileSync, realpathSync, statSync } from 'node:fs';
import { Agent } from 'node:https';
import * as v from 'valibot';
import { parseDocument } from 'yaml';
import { SerialQueue } from '../../../core/base/async/serial-queue.ts';
import { Deadline } from '../../../core/base/time/deadline.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { messageOf } from '../../../core/base/errors/failure.ts';
import { decodeText } from '../../../core/base/files/text-file.ts';
import { requestText } from '../../../core/base/network/http.ts';
import type { LoginContext } from './exec-plugin.ts';
import { trustedCaBundle } from './known-authorities.ts';
import { goYamlOptions, readKubeconfig, type UserEntry } from './kubeconfig-file.ts';
import { cachedLogin, type Credentials } from './logins.ts';
import { proxyForUrl } from '../../../core/base/network/proxy.ts';
import { replaceFile } from '../../../core/base/files/durable.ts';
import { requestTimeoutMs } from './request-json.ts';

export function isOidc({ authProvider }: UserEntry): boolean {
  return authProvider?.name === 'oidc';
}

/**
 * Returns the `oidc` auth provider's id-token, refreshed if it has expired. Writes new tokens back to the kubeconfig as
 * kubectl does, because many issuers accept a refresh-token only once.
 */
export async function oidcToken({ file = '', name }: UserEntry, context: LoginContext): Promise<Credentials> {
  return await cachedLogin(JSON.stringify([file, name]), () => logins.run(() => logIn(file, name, context)));
}

/** A second login must wait for the first one's tokens, or it would use the spent refresh-token. */
const logins = new SerialQueue();

async function logIn(file: string, name: string, context: LoginContext) {
  // Re-read the file, because kubectl may have refreshed the token.
  const settings = readKubeconfig(file).users.find((user) => user.name === name)?.authProvider?.config ?? {};
  const { 'id-token': idToken = '' } = settings;
  const expiresAtMs = idToken === '' ? 0 : expiryOf(idToken);
  if (Date.now() < expiresAtMs) return { credentials: { token: idToken }, expiresAtMs };
  const newTokens = await refreshTokens(settings, context);
  try {
    await writeSettings(file, name, newTokens);
  } catch (error) {
    context.terminal?.note(`Cannot write your new login to ${file}: ${messageOf(error)}`);
  }
  return { credentials: { token: newTokens['id-token'] }, expiresAtMs: expiryOf(newTokens['id-token']) };
}

const claimsSchema = v.object({ exp: v.number() });
/** Tokens are treated as expired this much early, to allow for clock skew and request latency. */
const expiryMarginMs = 10_000;

function expiryOf(token: string): number {
  try {
    const payload: unknown = JSON.parse(Buffer.from(token.split('.')[1] ?? '', 'base64url').toString());
    return v.parse(claimsSchema, payload).exp * 1000 - expiryMarginMs;
  } catch {
    // Drop the parser's error, which may quote the token.
    throw new Error('the id-token is not a JSON Web Token');
  }
}

const kubeconfigUsersSchema = v.object({ users: v.array(v.looseObject({ name: v.optional(v.string()) })) });

/** Updates the settings atomically, preserving the rest of the file including comments. */
async function writeSettings(file: string, name: string, settings: Readonly<Record<string, string>>): Promise<void> {
  const path = realpathSync(file);
  const document = parseDocument(decodeText(readFileSync(path)), goYamlOptions);
  const { users } = v.parse(kubeconfigUsersSchema, document.toJS());
  const configPath = ['users', users.findIndex((user) => user.name === name), 'user', 'auth-provider', 'config'];
  for (const [key, value] of Object.entries(settings)) document.setIn([...configPath, key], value);
  const mode = statSync(path).mode & 0o777;
  await replaceFile(path, document.toString({ lineWidth: 0 }), { mode, partPath: `${path}.${process.pid}` });
}

/** The auth provider's settings, keyed as in the kubeconfig. */
type Settings = Readonly<Record<string, string>>;
type Form = Readonly<Record<string, string>>;

interface IssuerReply {
  readonly status: number;
  readonly body: unknown;
}

const discoverySchema = v.object({ token_endpoint: v.string() });
const tokenReplySchema = v.object({ id_token: v.string(), refresh_token: v.optional(v.string()) });
const errorReplySchema = v.object({ error: v.string() });

/**
 * Exchanges the refresh-token for a new id-token, and a new refresh-token if the issuer returns one.
 * @throws {Error} whose message contains no secret.
 */
async function refreshTokens(settings: Settings, context: LoginContext) {
  const {
    'idp-issuer-url': issuer,
    'client-id': clientId,
    'client-secret': clientSecret,
    'refresh-token': refreshToken,
  } = settings;
  if (!issuer || !clientId || !refreshToken) {
    throw new Error('the id-token has expired, and renewing it requires refresh-token, client-id and idp-issuer-url');
  }
  const request = (url: string, form?: Form, basicAuth?: string) =>
    sendIssuerRequest(url, { settings, context, form, login: basicAuth });
  const discoveryReply = await request(`${issuer.replace(/\/$/, '')}/.well-known/openid-configuration`);
  const endpoint = decodeReply(discoverySchema, discoveryReply, issuer).token_endpoint;
  const form = { grant_type: 'refresh_token', refresh_token: refreshToken };
  const formWithClient = { ...form, client_id: clientId, ...(clientSecret ? { client_secret: clientSecret } : {}) };
  // Some issuers accept the client secret only in a header, others only in the form.
  const headerAuthReply = clientSecret
    ? await request(endpoint, form, [clientId, clientSecret].map(encodeURIComponent).join(':'))
    : undefined;
  const reply =
    headerAuthReply === undefined || isClientRejected(headerAuthReply)
      ? await request(endpoint, formWithClient)
      : headerAuthReply;
  const { id_token: idToken, refresh_token: nextRefreshToken = refreshToken } = decodeReply(
    tokenReplySchema,
    reply,
    endpoint,
  );
  return { 'id-token': idToken, 'refresh-token': nextRefreshToken };
}

/** Whether the issuer rejected the client's credentials rather than the refresh-token. */
function isClientRejected({ status, body }: IssuerReply): boolean {
  return status >= 300 && !(v.is(errorReplySchema, body) && body.error === 'invalid_grant');
}

function decodeReply<Schema extends v.GenericSchema>(schema: Schema, { status, body }: IssuerReply, url: string) {
  const result = v.safeParse(schema, body);
  if (status < 300 && result.success) return result.output;
  if (v.is(errorReplySchema, body)) throw new Error(`${url} answers ${status}: ${body.error}`);
  const detail = status < 300 ? ' without what was asked for' : '';
  throw new Error(`${url} answers ${status}${detail}`);
}

async function sendIssuerRequest(
  url: string,
  options: {
    readonly settings: Settings;
    readonly context: LoginContext;
    /** The form to POST. Without one, the request is a GET. */
    readonly form: Form | undefined;
    readonly login: string | undefined;
  },
): Promise<IssuerReply> {
  const { settings, context, form, login: basicAuth } = options;
  const proxy = proxyForUrl(url, context.environment);
  using deadline = new Deadline(requestTimeoutMs, context.signal);
  // A refresh token must not travel in the clear.
  if (new URL(url).protocol !== 'https:') throw new Error(`${url} does not use HTTPS`);
  const { status, text } = await requestText(url, {
    method: form === undefined ? 'GET' : 'POST',
    ...(form === undefined ? {} : { headers: { 'content-type': 'application/x-www-form-urlencoded' } }),
    ...omitUndefined({ auth: basicAuth }),
    body: form && new URLSearchParams(form).toString(),
    agent: new Agent({ ca: readIssuerCa(settings), proxyEnv: omitUndefined({ HTTPS_PROXY: proxy }) }),
    signal: deadline.signal,
  });
  return { status, body: tryParseJson(text) };
}

function readIssuerCa({ 'idp-certificate-authority-data': data, 'idp-certificate-authority': file }: Settings) {
  if (data) return Buffer.from(data, 'base64');
  return file ? readFileSync(file) : trustedCaBundle();
}

function tryParseJson(body: string): unknown {
  try {
    return JSON.parse(body);
  } catch {
    return undefined;
  }
}
