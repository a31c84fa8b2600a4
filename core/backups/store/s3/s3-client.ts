import { Agent as HttpAgent } from 'node:http';
import { Agent as HttpsAgent } from 'node:https';
import { isIP } from 'node:net';
import { S3Client, type S3ClientConfig, ListObjectsV2Command, S3ServiceException } from '@aws-sdk/client-s3';
import { omitUndefined } from '../../../base/encoding/defined.ts';
import { advise } from '../../../base/errors/failure.ts';
import { keepPolling, pollUntil } from '../../../base/time/poll.ts';
import { isConnectionError } from '../../../base/errors/system-errors.ts';
import { hostOf } from '../../../base/network/url.ts';
import { withCredentialsFileErrors, readCredentialsFile } from '../credentials-file.ts';
import type { StoreConnectionConfig, StoreOptions } from '../definition.ts';
import type { StoreAddress } from '../connection-failure.ts';
import type { StoreUrl } from '../parse-store-url.ts';
import { resolveUnderHostRoot } from '../host-root.ts';
import { s3NodeFileNames, type S3Setting } from '../settings/names.ts';
import { parseSettings } from '../settings/parse-settings.ts';
import { findComment } from '../settings/setting.ts';
import { credentialsMissingFailure } from '../store-failure.ts';
import {
  endpointHostAndPort,
  tlsTrustOptions,
  withSlicedWrites,
  connectTimeoutMs,
  idleTimeoutMs,
  createTokenAgent,
} from '../http-agent.ts';
import { rejectNonS3Responses, NonS3ResponseError } from './non-s3-response.ts';
import { findAwsCredentials, loadDefaultAwsEndpoint } from './aws-defaults.ts';
import { createAmazonClient } from './bucket-region.ts';
import {
  findAccessKeySettings,
  accessKeysFromSettings,
  selectS3ProfileSection,
  type S3CredentialsProvider,
  type S3AccessKeys,
} from './s3-keys.ts';
import { createSettingLookup, configuredEndpoint, configuredRegion } from './s3-server.ts';

/**
 * How often the SDK tries each request. With backoff, this takes up to 13 s in total, or 50 s after a SlowDown error.
 */
const maxAttempts = 8;

/** The client and settings for one store. */
export interface S3Session extends StoreAddress {
  readonly client: S3Client;
  readonly prefix: string;
  readonly checksums: 'required' | 'supported';
  /** Set once the server has rejected a request without Content-MD5. */
  wantsMd5: boolean;
  readonly storageClass: string | undefined;
  readonly serverSideEncryption: string | undefined;
  /** Amazon is known to honour If-None-Match. Other servers may silently ignore it. */
  readonly isAmazon: boolean;
  /** Set if the server takes parts of only one size. */
  readonly requiredPartBytes: number | undefined;
  /** What looks wrong with the secret key. It is reported only if the server rejects the key. */
  readonly secretKeyProblem: string | undefined;
}

/**
 * Sets up the client for an S3 store, without sending any request. The client retries transient errors (500, 503,
 * SlowDown, broken connections, timeouts) with backoff, but doesn't retry refusals. Every request body is a buffer, so
 * it can be resent.
 * @throws {Failure} `store-credentials-missing` if the credentials file is unreadable.
 */
export async function openS3Session(
  storeUrl: Extract<StoreUrl, { kind: 's3' }>,
  definition: StoreConnectionConfig,
  options: { readonly hostRoot?: string | undefined },
): Promise<S3Session> {
  const { keys: credentials, ...fileOptions } = await readS3Credentials({ ...definition, url: storeUrl.url }, options);
  const settings = { ...fileOptions, ...definition.options };
  const { pathStyle, caBundle, checksums, storageClass, serverSideEncryption } = settings;
  // Look up the AWS defaults only if we need them. The SDK may query the instance metadata service, which takes a
  // second on machines that don't have that service.
  const awsDefaults =
    settings.endpoint !== undefined && settings.region !== undefined ? undefined : await loadDefaultAwsEndpoint();
  const endpoint = settings.endpoint ?? awsDefaults?.endpoint;
  const isAmazon = endpoint === undefined || /\.amazonaws\.com(\.cn)?(:\d+)?\/?$/i.test(endpoint);
  const checksumMode = checksums ?? (isAmazon ? 'supported' : 'required');
  const agentOptions = { keepAlive: true, maxSockets: 16, proxyEnv: process.env };
  const region = settings.region ?? awsDefaults?.region ?? 'us-east-1';
  const baseConfig: S3ClientConfig = {
    region,
    ...(endpoint === undefined ? {} : { endpoint }),
    forcePathStyle: pathStyle ?? !isAmazon,
    maxAttempts,
    requestChecksumCalculation: checksumMode === 'supported' ? 'WHEN_SUPPORTED' : 'WHEN_REQUIRED',
    // Response checksums aren't needed, because readers verify the sha256 of the whole file.
    responseChecksumValidation: 'WHEN_REQUIRED',
    requestHandler: {
      connectionTimeout: connectTimeoutMs,
      socketTimeout: idleTimeoutMs,
      httpAgent: new HttpAgent(agentOptions),
      httpsAgent: withSlicedWrites(
        new HttpsAgent({ ...agentOptions, ...tlsTrustOptions(caBundle, isAmazon ? undefined : endpoint) }),
      ),
    },
    // Without this silent logger, the SDK logs to stderr.
    logger: silentLogger,
  };
  const config = { ...baseConfig, credentials: credentials ?? defaultAwsCredentialsProvider(baseConfig) };
  const { url, bucket, prefix } = storeUrl;
  const client = isAmazon ? createAmazonClient(config, { region, bucket, prefix }) : new S3Client(config);
  rejectNonS3Responses(client);
  retryDuringOutage(client);
  if (!isAmazon && pathStyle === undefined) detectAddressingStyle(client, config, { endpoint, bucket, prefix });
  const address = endpoint === undefined ? 's3.amazonaws.com:443' : endpointHostAndPort(endpoint);
  const hasTls = endpoint?.toLowerCase().startsWith('http:') !== true;
  // UCloud's US3, according to its manual. It allows other sizes only on request.
  const requiredPartBytes = /\.ufileos\.com:\d+$/.test(address) ? 8 * 1024 ** 2 : undefined;
  const writeSettings = {
    checksums: checksumMode,
    wantsMd5: false,
    storageClass,
    serverSideEncryption,
    requiredPartBytes,
  };
  const secretKeyProblem = typeof credentials === 'object' ? findComment(credentials.secretAccessKey) : undefined;
  return { client, url, bucket, prefix, address, hasTls, isAmazon, secretKeyProblem, ...writeSettings };
}

function ignoreLog(): void {
  // Discard the SDK's log messages. Anything important is also thrown as an error.
}

/**
 * The timeout for each probe of the addressing style. It includes the DNS lookup, because some DNS servers never
 * respond for unknown names.
 */
const probeTimeoutMs = 5_000;

/**
 * Detects whether a server wants the bucket in the path, as most do, or only in the host name. Providers reject path
 * style with differing errors, and HEAD errors have no body. So if the first request is rejected, this tries listing
 * the bucket both ways.
 */
function detectAddressingStyle(
  client: S3Client,
  config: S3ClientConfig,
  target: { readonly endpoint: string; readonly bucket: string; readonly prefix: string },
): void {
  // An IP address supports only path style, because a bucket name can't be prefixed to it.
  if (isIP(hostOf(target.endpoint)) !== 0) return;
  const canList = async (forcePathStyle: boolean) => {
    // Shares the main client's connections, so it needs no cleanup.
    const probeClient = new S3Client({ ...config, forcePathStyle, maxAttempts: 1 });
    rejectNonS3Responses(probeClient);
    const request = new ListObjectsV2Command({ Bucket: target.bucket, Prefix: target.prefix, MaxKeys: 1 });
    return await probeClient.send(request, { abortSignal: AbortSignal.timeout(probeTimeoutMs) }).then(
      () => true,
      () => false,
    );
  };
  let detection: Promise<unknown> | undefined;
  client.middlewareStack.add(
    (next) => async (args) => {
      if (detection !== undefined) {
        await detection;
        return await next(args);
      }
      try {
        const response = await next(args);
        detection ??= Promise.resolve();
        return response;
      } catch (error) {
        if (!isRefusal(error)) throw error;
        detection ??= (async () => {
          if (!(await canList(true)) && (await canList(false))) client.config.forcePathStyle = false;
        })();
        await detection;
        if (client.config.forcePathStyle) throw error;
        return await next(args);
      }
    },
    { step: 'initialize', name: 'findAddressing' },
  );
}

function isRefusal(error: unknown): boolean {
  if (!(error instanceof S3ServiceException || error instanceof NonS3ResponseError)) return false;
  return (error.$metadata.httpStatusCode ?? 500) < 500;
}

/**
 * How long to retry during an outage: enough for a server restart or a brief network failure. The SDK's own retries end
 * after about 6 s.
 */
const outageTimeoutMs = 70_000;
const retryIntervalMs = 1_000;

/**
 * Keeps retrying while a server that has responded before is down, so that a one-minute outage doesn't fail a large
 * upload. A server that has never responded fails at once, because its address may be wrong. Every body is a buffer, so
 * requests can be replayed.
 */
export function retryDuringOutage(client: S3Client): void {
  let hasAnswered = false;
  client.middlewareStack.add(
    (next) => async (args) => {
      return await pollUntil({ timeoutMs: outageTimeoutMs, intervalMs: retryIntervalMs }, async (hasTimedOut) => {
        try {
          const response = await next(args);
          hasAnswered = true;
          return response;
        } catch (error) {
          if (!hasAnswered || !isServerDown(error) || hasTimedOut()) throw error;
          return keepPolling;
        }
      });
    },
    { step: 'initialize', name: 'outlastOutage' },
  );
}

/** Whether the connection failed, or a gateway reported that its backend is unavailable. */
function isServerDown(error: unknown): boolean {
  if (isConnectionError(error)) return true;
  if (!(error instanceof S3ServiceException || error instanceof NonS3ResponseError)) return false;
  return [502, 503, 504].includes(error.$metadata.httpStatusCode ?? 0);
}

/** The SDK refreshes keys 5 minutes before they expire, so this expiry makes it reread them after one minute. */
const defaultKeyLifetimeMs = 6 * 60_000;

/**
 * The keys that Amazon's tools find here. Keys without an expiry, such as those in ~/.aws/credentials, are reread after
 * a minute.
 */
function defaultAwsCredentialsProvider(config: S3ClientConfig): S3CredentialsProvider {
  // Disable the SDK's cache, so that the credentials files are really read again.
  const uncachedConfig = { ...config, ignoreCache: true };
  return async () => {
    const { expiration = new Date(Date.now() + defaultKeyLifetimeMs), ...keys } =
      await findAwsCredentials(uncachedConfig);
    return { ...keys, expiration };
  };
}

interface S3ConnectionSettings extends Pick<StoreOptions, 'endpoint' | 'region'> {
  /** Absent if the store has no keys. Amazon's default chain is then used. */
  readonly keys?: S3AccessKeys | S3CredentialsProvider;
}

/**
 * The store's keys. If they come from a file on the node and the store has no endpoint, also returns the server that
 * the file names.
 */
async function readS3Credentials(
  { url, credentials, options }: StoreConnectionConfig,
  { hostRoot = '/' }: { readonly hostRoot?: string | undefined },
): Promise<S3ConnectionSettings> {
  switch (credentials?.kind) {
    case undefined:
      return {};
    case 's3': {
      const { accessKeyId, secretAccessKey, sessionToken } = credentials;
      return { keys: { accessKeyId, secretAccessKey, ...omitUndefined({ sessionToken }) } };
    }
    case 'sftp':
    case 'azure':
    case 'google':
      throw credentialsMissingFailure(
        url,
        `the ones it has are for ${credentials.kind}`,
        advise`$ kubectl etcd store add NAME URL --overwrite --credentials-file FILE`,
      );
    case 'node-file': {
      const { path } = credentials;
      const readSettings = async () =>
        selectS3ProfileSection(parseSettings(await readCredentialsFile(path, { url, hostRoot }), s3NodeFileNames))
          .settings;
      return await withCredentialsFileErrors({ path, url }, async () => {
        const settings = await readSettings();
        const identityProvider = webIdentityProvider(settings, hostRoot);
        if (identityProvider !== undefined) return { keys: identityProvider };
        let keySettings = findAccessKeySettings(settings);
        const reloadKeys = async () => {
          // Keep the old keys if the file is half written.
          keySettings = await readSettings()
            .then(findAccessKeySettings)
            .catch(() => keySettings);
          return { ...accessKeysFromSettings(keySettings), expiration: new Date() };
        };
        if (options?.endpoint !== undefined) return { keys: reloadKeys };
        const lookup = createSettingLookup(settings, keySettings);
        const endpoint = configuredEndpoint(lookup);
        return {
          keys: reloadKeys,
          ...omitUndefined({ endpoint, region: options?.region ?? configuredRegion(lookup, endpoint) }),
        };
      });
    }
  }
}

const emptyFile = '/dev/null';
/** A logger that discards everything. Without it, the SDK logs to stderr. */
const silentLogger = { debug: ignoreLog, info: ignoreLog, warn: ignoreLog, error: ignoreLog };

/**
 * Provides keys for the role in an ~/.aws/config-style file with `role_arn` and `web_identity_token_file`. Whenever the
 * keys expire, the token is reread and exchanged at Amazon, or at the file's `endpoint_url`.
 * @returns undefined if the file names no such role.
 */
function webIdentityProvider(settings: readonly S3Setting[], hostRoot: string): S3CredentialsProvider | undefined {
  const {
    role_arn: roleArn,
    web_identity_token_file: tokenFile,
    role_session_name: roleSessionName = 'kubectl-etcd',
    region = process.env['AWS_REGION'] ?? 'us-east-1',
    endpoint_url: endpoint,
  } = Object.fromEntries(settings.filter(({ value }) => value !== '').map(({ name, value }) => [name, value]));
  if (roleArn === undefined || tokenFile === undefined) return undefined;
  const agent = createTokenAgent(endpoint ?? 'https://sts.amazonaws.com', endpoint !== undefined);
  const requestHandler = /^http:/i.test(endpoint ?? '') ? { httpAgent: agent } : { httpsAgent: agent };
  const clientConfig = { region, requestHandler, ...(endpoint === undefined ? {} : { endpoint }) };
  return async () => {
    const webIdentityTokenFile = await resolveUnderHostRoot(hostRoot, tokenFile);
    // Empty config files, so that other AWS settings on this machine are ignored.
    const isolatedProfile = { profile: 'default', filepath: emptyFile, configFilepath: emptyFile, ignoreCache: true };
    // Importing the provider's own package would bundle it twice.
    // oxlint-disable-next-line typescript/no-deprecated
    const provider = new S3Client({ region }).config.credentialDefaultProvider({
      ...isolatedProfile,
      roleArn,
      roleSessionName,
      webIdentityTokenFile,
      clientConfig,
      logger: silentLogger,
    });
    const { accessKeyId, secretAccessKey, sessionToken = '', expiration = new Date() } = await provider();
    return { accessKeyId, secretAccessKey, sessionToken, expiration };
  };
}
