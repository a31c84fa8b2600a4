/**
 * Finds the endpoint configured alongside Azure credentials. Ignoring it would send the backups to the public cloud.
 */
import { redactedEndpoint } from '../endpoint.ts';
import type { AzureSetting } from '../settings/names.ts';
import { badCredentialsFailure, assertNoPlaceholders, findSetting, type NamedValue } from '../settings/setting.ts';
import type { FoundAzureCredentials } from './azure-settings.ts';

const publicSuffix = 'core.windows.net';
const suffixByCloud: Readonly<Record<string, string>> = {
  azurecloud: publicSuffix,
  azurepubliccloud: publicSuffix,
  azurechinacloud: 'core.chinacloudapi.cn',
  azureusgovernment: 'core.usgovcloudapi.net',
  azureusgovernmentcloud: 'core.usgovcloudapi.net',
};

/** Finds the setting that holds the blob service's address. */
export function findBlobEndpointSetting({ sasAddress, settings }: FoundAzureCredentials): NamedValue | undefined {
  return sasAddress ?? findSetting(settings, 'endpoint');
}

/**
 * The endpoint of a store for this account.
 * @returns undefined for the public cloud.
 * @throws {Failure} `bad-credentials` for an address that is not this account's, or an unknown cloud.
 */
export function azureEndpoint(credentials: FoundAzureCredentials, account: string): string | undefined {
  const endpointSetting = findBlobEndpointSetting(credentials);
  const endpoint =
    endpointSetting === undefined
      ? endpointOfCloud(credentials.settings, account)
      : validatedOrigin(endpointSetting, account, credentials);
  return endpoint === `https://${account}.blob.${publicSuffix}` ? undefined : endpoint;
}

function validatedOrigin(endpointSetting: NamedValue, account: string, { sasAddress }: FoundAzureCredentials): string {
  assertNoPlaceholders([endpointSetting]);
  const url = URL.parse(endpointSetting.value);
  const [firstSegment = '', ...otherSegments] = url?.pathname.split('/').filter((part) => part !== '') ?? [];
  // A SAS URL's path also includes the container.
  const isSas = sasAddress !== undefined;
  const matchesAccount = url?.hostname.startsWith(`${account}.`)
    ? isSas || firstSegment === ''
    : firstSegment === account && (isSas || otherSegments.length === 0);
  if (
    url !== null &&
    /^https?:$/.test(url.protocol) &&
    matchesAccount &&
    !/\.(file|queue|table|dfs)\.core\./.test(url.hostname)
  ) {
    return url.origin;
  }
  throw badCredentialsFailure(
    `the endpoint ${redactedEndpoint(endpointSetting.value)} (${endpointSetting.name}) is not the blob service of the account ${account}`,
    `check the account in the store's URL. An endpoint is https://${account}.HOST or https://HOST/${account}; --endpoint overrides it`,
  );
}

function endpointOfCloud(settings: readonly AzureSetting[], account: string): string {
  const suffixSetting =
    findSetting(settings, 'endpointSuffix') ??
    settings.find(({ field, value }) => field === 'gardenerDomain' && value.startsWith('blob.'));
  const otherService = settings.find(({ field, value }) => field === 'otherEndpoint' && value !== '');
  if (suffixSetting === undefined && otherService !== undefined) {
    throw badCredentialsFailure(
      `the connection string has a ${otherService.name}, but no BlobEndpoint`,
      'use one that allows the blob service, or add --endpoint URL',
    );
  }
  const cloudSetting = findSetting(settings, 'cloud') ?? findAksCloudSetting(settings);
  const suffix =
    suffixSetting?.value.replace(/^blob\./, '') ?? suffixByCloud[cloudSetting?.value.toLowerCase() ?? 'azurecloud'];
  if (suffix === undefined || !/^[a-z0-9.-]+(:\d+)?$/i.test(suffix)) {
    throw badCredentialsFailure(
      `${(suffixSetting ?? cloudSetting)?.name} names no known Azure cloud`,
      'correct it, or add --endpoint URL',
    );
  }
  const isPlainHttp = findSetting(settings, 'protocol')?.value.toLowerCase() === 'http';
  return `${isPlainHttp ? 'http' : 'https'}://${account}.blob.${suffix}`;
}

/**
 * The setting that names the Azure cloud in AKS's azure.json. Checks the value too, because Velero's Secret uses the
 * same name, `cloud`, for a whole file.
 */
function findAksCloudSetting(settings: readonly AzureSetting[]): AzureSetting | undefined {
  return settings.find(({ field, value }) => field === 'aksCloud' && /^Azure\w+$/.test(value));
}
