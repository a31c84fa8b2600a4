import { S3Client, type S3ClientConfig } from '@aws-sdk/client-s3';
import { omitUndefined } from '../../defined.ts';
import { advise } from '../../failure.ts';
import { withCredentialsFileErrors, readCredentialsFile } from '../credentials-file.ts';
import type { StoreConnectionConfig, StoreOptions } from '../definition.ts';
import { resolveUnderHostRoot } from '../path-here.ts';
import { parseSettings } from '../settings/parse-settings.ts';
import type { Setting } from '../settings/setting.ts';
import { credentialsMissingFailure } from '../store-failure.ts';
import { createHttpAgent } from '../web-agent.ts';
import {
  findAccessKeySettings,
  accessKeysFromSettings,
  selectS3ProfileSection,
  type S3CredentialsProvider,
  type S3AccessKeys,
} from './s3-keys.ts';
import { createSettingLookup, configuredEndpoint, configuredRegion } from './s3-server.ts';

/** The SDK refreshes keys 5 minutes before they expire, so this expiry makes it reread them after one minute. */
const rereadAfterMs = 6 * 60_000;

/**
 * The keys that Amazon's tools find here. Keys without an expiry, such as those in ~/.aws/credentials, are reread after
 * a minute.
 */
export function defaultAwsCredentialsProvider(config: S3ClientConfig): S3CredentialsProvider {
  // Otherwise the SDK caches the files.
  const anew = { ...config, ignoreCache: true };
  return async () => {
    const { expiration = new Date(Date.now() + rereadAfterMs), ...keys } = await new S3Client(
      anew,
    ).config.credentials();
    return { ...keys, expiration };
  };
}

export interface S3ConnectionSettings extends Pick<StoreOptions, 'endpoint' | 'region'> {
  /** Absent if the store has no keys. Amazon's default chain is then used. */
  readonly keys?: S3AccessKeys | S3CredentialsProvider;
}

/**
 * The store's keys. If they come from a file on the node and the store has no endpoint, also returns the server that
 * the file names.
 */
export async function readS3Credentials(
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
        advise`$ kubectl etcd store add --overwrite`,
      );
    case 'node-file': {
      const { path } = credentials;
      const read = async () =>
        selectS3ProfileSection(await parseSettings(await readCredentialsFile(path, { url, hostRoot }))).settings;
      return await withCredentialsFileErrors({ path, url }, async () => {
        const settings = await read();
        const identity = webIdentityProvider(settings, hostRoot);
        if (identity !== undefined) return { keys: identity };
        let named = findAccessKeySettings(settings);
        const keys = async () => {
          // Keep the old keys if the file is half written.
          named = await read()
            .then(findAccessKeySettings)
            .catch(() => named);
          return { ...accessKeysFromSettings(named), expiration: new Date() };
        };
        if (options?.endpoint !== undefined) return { keys };
        const beside = createSettingLookup(settings, named);
        const endpoint = configuredEndpoint(beside);
        return { keys, ...omitUndefined({ endpoint, region: options?.region ?? configuredRegion(beside, endpoint) }) };
      });
    }
  }
}

const nowhere = '/dev/null';
/** Otherwise the SDK logs to stderr. */
const silent = () => undefined;
const logger = { debug: silent, info: silent, warn: silent, error: silent };

/**
 * Provides keys for the role in an ~/.aws/config-style file with `role_arn` and `web_identity_token_file`. Whenever the
 * keys expire, the token is reread and exchanged at Amazon, or at the file's `endpoint_url`.
 * @returns undefined if the file names no such role.
 */
function webIdentityProvider(settings: readonly Setting[], hostRoot: string): S3CredentialsProvider | undefined {
  const {
    role_arn: roleArn,
    web_identity_token_file: tokenFile,
    role_session_name: roleSessionName = 'kubectl-etcd',
    region = process.env['AWS_REGION'] ?? 'us-east-1',
    endpoint_url: endpoint,
  } = Object.fromEntries(settings.filter(({ value }) => value !== '').map(({ name, value }) => [name, value]));
  if (roleArn === undefined || tokenFile === undefined) return undefined;
  const agent = createHttpAgent(endpoint ?? 'https://sts.amazonaws.com', undefined, endpoint !== undefined);
  const requestHandler = /^http:/i.test(endpoint ?? '') ? { httpAgent: agent } : { httpsAgent: agent };
  const clientConfig = { region, requestHandler, ...(endpoint === undefined ? {} : { endpoint }) };
  return async () => {
    const webIdentityTokenFile = await resolveUnderHostRoot(hostRoot, tokenFile);
    // Empty config files, so that other AWS settings on this machine are ignored.
    const only = { profile: 'default', filepath: nowhere, configFilepath: nowhere, ignoreCache: true };
    // Importing the provider's own package would bundle it twice.
    // oxlint-disable-next-line typescript/no-deprecated
    const provider = new S3Client({ region }).config.credentialDefaultProvider({
      ...only,
      roleArn,
      roleSessionName,
      webIdentityTokenFile,
      clientConfig,
      logger,
    });
    const { accessKeyId, secretAccessKey, sessionToken = '', expiration = new Date() } = await provider();
    return { accessKeyId, secretAccessKey, sessionToken, expiration };
  };
}
