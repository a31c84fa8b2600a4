/** Reads a store's credentials from another tool's file, a Secret, or the environment. */
import { advise, Failure, messageOf, wrongUsageFailure } from '../../../base/errors/failure.ts';
import { readTextFile } from '../../../base/files/text-file.ts';
import { maxCredentialsFileBytes } from '../definition.ts';
import type { StoreUrl } from '../parse-store-url.ts';
import { badCredentialsFailure } from '../settings/setting.ts';
import { readAzureStoreCredentials } from './azure.ts';
import { readGoogleStoreCredentials } from './google.ts';
import { readS3StoreCredentials } from './s3.ts';
import { readSftpStoreCredentials } from './sftp.ts';
import {
  describeCredentialSource,
  type CredentialInputs,
  type CredentialSource,
  type ParsedCredentials,
} from './source.ts';

export { readCaBundle } from './ca-bundle.ts';
export type { CredentialSource } from './source.ts';

export type StoreUrlNeedingCredentials = Extract<StoreUrl, { kind: 's3' | 'azure' | 'google' | 'sftp' }>;

/**
 * Loads a credentials file into memory. The file may be a pipe, so it must be read only once.
 * @throws {Failure} `bad-credentials`, exit code 2.
 */
export async function readCredentialFileSource(path: string): Promise<CredentialSource> {
  try {
    return { kind: 'file', path, text: await readTextFile(path, maxCredentialsFileBytes) };
  } catch (error) {
    // Don't show the path or the system's error if the path looks like a file's content. `--credentials-file "$(cat
    // FILE)"` passes the secret itself as the path.
    const isContent = /\n|(key|secret|sig)\w*"?\s*[=:]/i.test(path);
    throw wrongUsageFailure({
      reason: 'bad-credentials',
      what: `cannot read the credentials${isContent ? '' : ` in ${path}`}`,
      why: isContent ? "expected a file name, not the file's content" : messageOf(error),
      next: advise`$ kubectl etcd store add --help`,
    });
  }
}

/**
 * Extracts a store's credentials and options from the source. Every setting about the store's location or login is
 * either used, rejected, or mentioned in a note.
 * @throws {Failure} `bad-credentials`, exit code 2. The message names settings, but never shows a secret.
 */
export async function readCredentials(
  storeUrl: StoreUrlNeedingCredentials,
  inputs: CredentialInputs,
): Promise<ParsedCredentials> {
  try {
    if (inputs.source.kind === 'file' && inputs.source.text.trim() === '') {
      throw badCredentialsFailure('the file is empty');
    }
    switch (storeUrl.kind) {
      case 's3':
        return await readS3StoreCredentials(storeUrl, inputs);
      case 'azure':
        return readAzureStoreCredentials(storeUrl, inputs);
      case 'google':
        return await readGoogleStoreCredentials(inputs);
      case 'sftp':
        return readSftpStoreCredentials(storeUrl, inputs);
    }
  } catch (error) {
    if (!(error instanceof Failure) || error.reason !== 'bad-credentials') throw error;
    const { reason, why, advice: next } = error;
    throw wrongUsageFailure({
      reason,
      what: `cannot use the credentials in ${describeCredentialSource(inputs.source)}`,
      why,
      next,
    });
  }
}
