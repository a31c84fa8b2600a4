import { S3Client, type S3ClientConfig } from '@aws-sdk/client-s3';
import { omitUndefined } from '../../defined.ts';
import { advise } from '../../failure.ts';
import { withCredentialsFileErrors, readCredentialsFile } from '../credentials-file.ts';
import type { StoreConnectionConfig, StoreOptions } from '../definition.ts';
import { parseSettings } from '../settings/parse-settings.ts';
import { credentialsMissingFailure } from '../store-failure.ts';
import {
  findAccessKeySettings,
  accessKeysFromSettings,
  selectS3ProfileSection,
  type S3CredentialsProvider,
  type S3AccessKeys,
} from './s3-keys.ts';
import { createSettingLookup, configuredEndpoint, configuredRegion } from './s3-server.ts';
import { webIdentityProvider } from './web-identity.ts';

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
