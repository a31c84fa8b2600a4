import { advise, wrongUsageFailure } from '../../core/failure.ts';
import { readCaBundle } from '../../core/store/credentials/ca-bundle.ts';
import type { StoreUrlNeedingCredentials } from '../../core/store/credentials/read-credentials.ts';
import type { StoreConnectionConfig } from '../../core/store/definition.ts';
import { parseStoreUrl } from '../../core/store/parse-store-url.ts';

/**
 * Describes a store given only by URL, using this machine's AWS variables and files. Credentials are resolved when the
 * store is opened, because they may need renewing while it is open.
 * @throws {Failure} `bad-store-url`, `wrong-usage`; exit code 2.
 */
export async function storeDefinitionFromUrl(
  given: string,
  environment: NodeJS.ProcessEnv,
): Promise<StoreConnectionConfig> {
  const place = parseStoreUrl(given);
  if (place.kind !== 's3') return { url: place.url };
  const { loadDefaultAwsEndpoint } = await import('../../core/store/s3/own-settings.ts');
  const { endpoint, region } = await loadDefaultAwsEndpoint();
  const caFile = environment['AWS_CA_BUNDLE'];
  return {
    url: place.url,
    options: {
      ...(endpoint === undefined ? {} : { endpoint }),
      ...(region === undefined ? {} : { region }),
      ...(caFile ? { caBundle: await readCaBundle(caFile, 'AWS_CA_BUNDLE') } : {}),
    },
  };
}

/**
 * Adds this machine's credentials, so that an agent can open the store. They are sent to the agent but never saved. If
 * this machine has none, the node may have its own role.
 * @throws {Failure} `bad-credentials` if the configured credentials don't exist; exit code 2.
 */
export async function storeDefinitionForAgent(
  store: StoreConnectionConfig,
  environment: NodeJS.ProcessEnv,
): Promise<StoreConnectionConfig> {
  const place = parseStoreUrl(store.url);
  if (place.kind === 'sftp') {
    // Send the host keys, but never the user's private key. If the node has no key of its own, this machine does the
    // transfer.
    const { readKnownHostsFingerprints } = await import('../../core/store/sftp/sftp-credentials.ts');
    const hostKeys = await readKnownHostsFingerprints(place);
    return hostKeys.length === 0 ? store : { ...store, options: { hostKeys } };
  }
  if (place.kind === 'azure') {
    const { azureCredentialsFromEnv } = await import('../../core/store/azure/azure-settings.ts');
    return azureCredentialsFromEnv(environment) === undefined ? store : await withVariables(store, place, environment);
  }
  if (place.kind === 'google')
    return environment['GOOGLE_APPLICATION_CREDENTIALS'] ? await withVariables(store, place, environment) : store;
  if (place.kind !== 's3') return store;
  const profile = environment['AWS_PROFILE'];
  // The AWS SDK would silently ignore an incomplete key pair and use other credentials.
  if ((environment['AWS_ACCESS_KEY_ID'] || environment['AWS_SECRET_ACCESS_KEY']) && !profile) {
    const variables = Object.entries(environment).filter(([name]) => /^AWS_(.*_KEY(_ID)?|.*_TOKEN)$/.test(name));
    return await withVariables(store, place, Object.fromEntries(variables));
  }
  const { loadDefaultAwsCredentials } = await import('../../core/store/s3/own-settings.ts');
  const found = await loadDefaultAwsCredentials();
  if (found !== undefined) return { ...store, credentials: { kind: 's3', ...found } };
  if (!profile) return store;
  throw wrongUsageFailure({
    reason: 'bad-credentials',
    what: `the AWS profile ${profile} (AWS_PROFILE) provides no credentials`,
    why: 'it is not in ~/.aws/credentials or ~/.aws/config, or its login has expired',
    next: advise`$ aws configure list-profiles; $ aws sso login --profile ${profile}`,
  });
}

async function withVariables(
  store: StoreConnectionConfig,
  place: StoreUrlNeedingCredentials,
  environment: NodeJS.ProcessEnv,
): Promise<StoreConnectionConfig> {
  const { readCredentials } = await import('../../core/store/credentials/read-credentials.ts');
  const given = store.options ?? {};
  const { credentials, options } = await readCredentials(place, {
    source: { kind: 'environment' },
    given,
    environment,
  });
  return { ...store, credentials, options: { ...options, ...given } };
}
