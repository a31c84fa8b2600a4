import { omitUndefined } from '../../../base/encoding/defined.ts';
import { findBlobEndpointSetting, azureEndpoint } from '../azure/azure-endpoint.ts';
import {
  azureCredentialsFromEnv,
  azureCredentialsFromSecret,
  azureCredentialsFromText,
  noAzureCredentialsFailure,
  type FoundAzureCredentials,
} from '../azure/azure-settings.ts';
import { badCredentialsFailure, assertNoComments, assertNoPlaceholders, findSetting } from '../settings/setting.ts';
import {
  importedOptionNotes,
  describeCredentialSource,
  type CredentialInputs,
  type ParsedCredentials,
} from './source.ts';

interface Container {
  readonly account: string;
  readonly bucket: string;
}

export function readAzureStoreCredentials(container: Container, inputs: CredentialInputs): ParsedCredentials {
  const { source, flagOptions } = inputs;
  const foundCredentials = findCredentials(inputs);
  const { credentials, usedSettings } = foundCredentials;
  assertNoPlaceholders(usedSettings);
  assertNoComments(usedSettings);
  if (
    credentials.accountKey !== undefined &&
    !/^([A-Za-z0-9+/]{4})+([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$/.test(credentials.accountKey)
  ) {
    throw badCredentialsFailure(
      `the value of ${usedSettings[0]?.name} is not an account key`,
      'copy it again: it is in base64',
    );
  }
  assertMatchesStoreUrl(foundCredentials, container);
  const expiry = credentials.sasToken === undefined ? undefined : checkSas(credentials.sasToken);
  const options = omitUndefined({
    endpoint: flagOptions.endpoint === undefined ? azureEndpoint(foundCredentials, container.account) : undefined,
  });
  const endpointSetting = findBlobEndpointSetting(foundCredentials);
  const isEndpointOverridden =
    flagOptions.endpoint !== undefined && endpointSetting?.value.startsWith(flagOptions.endpoint) === false;
  const isOtherCloud = credentials.application !== undefined && /chinacloud|usgovcloud/.test(options.endpoint ?? '');
  return {
    credentials,
    options,
    notes: [
      ...importedOptionNotes(options, source),
      ...(isEndpointOverridden
        ? [`${endpointSetting.name} in ${describeCredentialSource(source)} is not used: --endpoint overrides it`]
        : []),
      ...(isOtherCloud
        ? ["An application signs in to Azure's public cloud, unless the agents have AZURE_AUTHORITY_HOST"]
        : []),
      ...(expiry === undefined ? [] : [`The SAS expires at ${expiry.toISOString()}: replace it before then`]),
    ],
  };
}

function findCredentials({ source, environment }: CredentialInputs): FoundAzureCredentials {
  if (source.kind === 'file') return azureCredentialsFromText(source.text);
  if (source.kind === 'secret') return azureCredentialsFromSecret(source.data);
  const foundCredentials = azureCredentialsFromEnv(environment);
  if (foundCredentials === undefined) throw noAzureCredentialsFailure();
  return foundCredentials;
}

/**
 * Checks that the credentials match the store's URL. A key or SAS is valid for one account, and often one container. An
 * application's credentials may be valid for any account.
 */
function assertMatchesStoreUrl(
  { credentials, settings, sasAddress }: FoundAzureCredentials,
  { account, bucket }: Container,
): void {
  if (credentials.application !== undefined) return;
  const accountSetting = findSetting(settings, 'account');
  if (accountSetting !== undefined && accountSetting.value !== account) {
    throw badCredentialsFailure(
      `${accountSetting.name} is not ${account}, the account in the store's URL`,
      'correct one of them',
    );
  }
  const url = URL.parse(sasAddress?.value ?? '');
  const folders = url?.pathname.split('/').filter((part) => part !== '') ?? [];
  const container = folders[url?.hostname.startsWith(`${account}.`) === false && folders[0] === account ? 1 : 0];
  if (container !== undefined && container !== bucket) {
    throw badCredentialsFailure(
      `the SAS URL is for the container ${container}, not ${bucket}`,
      "correct the store's URL",
    );
  }
}

/**
 * Checks that a SAS is complete, unexpired and usable for a container.
 * @returns the token's expiry, if it has one.
 */
function checkSas(token: string): Date | undefined {
  const fields = new URLSearchParams(token);
  const advice = 'create a SAS for the container, with the permissions rwdlc';
  if (!fields.get('sig') || /\s/.test(token)) {
    throw badCredentialsFailure('the SAS is incomplete or has no signature', advice);
  }
  if (fields.get('ss')?.includes('b') === false) {
    throw badCredentialsFailure('the SAS does not allow the blob service', advice);
  }
  if (fields.get('sr')?.startsWith('b') === true) throw badCredentialsFailure('the SAS is for a single blob', advice);
  const expiry = new Date(fields.get('se') ?? '');
  if (expiry.getTime() < Date.now()) throw badCredentialsFailure(`the SAS expired at ${expiry.toISOString()}`, advice);
  return Number.isNaN(expiry.getTime()) ? undefined : expiry;
}
