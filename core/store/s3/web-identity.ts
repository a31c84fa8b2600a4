import { S3Client } from '@aws-sdk/client-s3';
import { join } from 'node:path';
import { pathOnHost } from '../../files/host-path.ts';
import type { Setting } from '../settings/setting.ts';
import type { KeysNow } from './s3-keys.ts';

const nowhere = '/dev/null';
/** Amazon's client would speak to standard error. */
const silent = () => undefined;
const logger = { debug: silent, info: silent, warn: silent, error: silent };

/**
 * The keys of a role that a file in the format of ~/.aws/config names, with `role_arn` and `web_identity_token_file`: the token is read and exchanged for keys each time that the
 * last ones expire. At Amazon, or at the file's `endpoint_url`.
 * @returns undefined where it names none.
 */
export function webIdentityIn(settings: readonly Setting[], hostRoot: string): KeysNow | undefined {
  const {
    role_arn: roleArn,
    web_identity_token_file: tokenFile,
    role_session_name: roleSessionName = 'kubectl-etcd',
    region = process.env['AWS_REGION'] ?? 'us-east-1',
    endpoint_url: endpoint,
  } = Object.fromEntries(settings.filter(({ value }) => value !== '').map(({ name, value }) => [name, value]));
  if (roleArn === undefined || tokenFile === undefined) return undefined;
  const clientConfig = { region, ...(endpoint === undefined ? {} : { endpoint }) };
  return async () => {
    const webIdentityTokenFile = join(hostRoot, await pathOnHost(hostRoot, tokenFile));
    // A profile of no file: whatever else this machine has for Amazon's tools is passed over.
    const only = { profile: 'default', filepath: nowhere, configFilepath: nowhere, ignoreCache: true };
    // The same in a package of its own would be in the program twice.
    // eslint-disable-next-line @typescript-eslint/no-deprecated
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
