import { S3Client } from '@aws-sdk/client-s3';
import type { S3ClientConfig } from '@aws-sdk/client-s3';
import { defined } from '../../defined.ts';
import { parsedOnNode, readCredentialsFile } from '../credentials-file.ts';
import type { OpenableStore, StoreOptions } from '../definition.ts';
import { parseSettings } from '../settings/parse-settings.ts';
import { credentialsMissing } from '../store-failure.ts';
import { keysAmong, keysOf, s3Section, type KeysNow, type S3Keys } from './s3-keys.ts';
import { besideKeys, endpointBeside, regionBeside } from './s3-server.ts';
import { webIdentityIn } from './web-identity.ts';

/** Amazon's client asks again 5 minutes before keys expire. */
const rereadAfterMs = 6 * 60_000;

/** The keys that Amazon's tools find here. Where nobody says how long they are good, as of ~/.aws/credentials, they are looked for again after a minute. */
export function ownKeysNow(config: S3ClientConfig): KeysNow {
  // Its client would read no file twice.
  const anew = { ...config, ignoreCache: true };
  return async () => {
    const { expiration = new Date(Date.now() + rereadAfterMs), ...keys } = await new S3Client(
      anew,
    ).config.credentials();
    return { ...keys, expiration };
  };
}

export interface S3Access extends Pick<StoreOptions, 'endpoint' | 'region'> {
  /** Left out if the store has none: they are then looked for where Amazon's tools do. */
  readonly keys?: S3Keys | KeysNow;
}

/** The store's keys, and the server that their file on the node names, unless the store has an endpoint of its own. */
export async function readS3Credentials(
  { url, credentials, options }: OpenableStore,
  { hostRoot = '/' }: { readonly hostRoot?: string | undefined },
): Promise<S3Access> {
  switch (credentials?.kind) {
    case undefined:
      return {};
    case 's3': {
      const { accessKeyId, secretAccessKey, sessionToken } = credentials;
      return { keys: { accessKeyId, secretAccessKey, ...defined({ sessionToken }) } };
    }
    case 'sftp':
    case 'azure':
    case 'google':
      throw credentialsMissing(
        url,
        `the ones it has are for ${credentials.kind}`,
        'kubectl etcd store add --overwrite',
      );
    case 'node-file': {
      const { path } = credentials;
      const read = async () =>
        s3Section(await parseSettings(await readCredentialsFile(path, { url, hostRoot }))).settings;
      return await parsedOnNode({ path, url }, async () => {
        const settings = await read();
        const identity = webIdentityIn(settings, hostRoot);
        if (identity !== undefined) return { keys: identity };
        let named = keysAmong(settings);
        const keys = async () => {
          // A file that is just being written is complete the next time.
          named = await read()
            .then(keysAmong)
            .catch(() => named);
          return { ...keysOf(named), expiration: new Date() };
        };
        if (options?.endpoint !== undefined) return { keys };
        const beside = besideKeys(settings, named);
        const endpoint = endpointBeside(beside);
        return { keys, ...defined({ endpoint, region: options?.region ?? regionBeside(beside, endpoint) }) };
      });
    }
  }
}
