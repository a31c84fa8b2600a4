/** Chooses the Azure credentials among the settings of a file, a Secret or the environment. */
import { parse as parseConnectionString } from '@tediousjs/connection-string';
import {
  azureNames,
  isAccountKey,
  isConnectionString,
  isSas,
  type AzureField,
  type AzureSetting,
} from '../settings/names.ts';
import { parseSecret, parseSettings, unquote } from '../settings/parse-settings.ts';
import {
  badCredentialsFailure,
  chooseSection,
  findSetting,
  type NamedValue,
  type SettingsSection,
  type SettingValues,
} from '../settings/setting.ts';
import type { AzureCredentials } from './azure-keys.ts';

export interface FoundAzureCredentials {
  readonly credentials: AzureCredentials;
  /** The settings that the credentials were taken from. */
  readonly usedSettings: readonly AzureSetting[];
  /** All the settings in the same section, or the parts of a connection string. */
  readonly settings: readonly AzureSetting[];
  /** The URL that came with a SAS, without the SAS. */
  readonly sasAddress?: NamedValue;
}

/**
 * Finds Azure credentials in the environment variables that begin with AZURE_.
 * @returns undefined if those variables hold no credentials.
 */
export function azureCredentialsFromEnv(environment: SettingValues): FoundAzureCredentials | undefined {
  return findAzureCredentials(azureNames.settingsOf(environment).filter(({ name }) => /^AZURE_/i.test(name)));
}

/**
 * Parses a file that holds settings, or just a connection string, a SAS, a SAS URL or a key.
 * @throws {Failure} `bad-credentials`
 */
export function azureCredentialsFromText(text: string, names = azureNames): FoundAzureCredentials {
  const lines = text.split('\n').filter((line) => !/^\s*(#|;|\/\/ |$)/.test(line));
  const value = unquote(lines.join('\n').trim());
  const name = nameOfBareValue(value);
  return chooseCredentials(
    name === undefined ? parseSettings(text, names) : [{ settings: names.settingsOf({ [name]: value }) }],
  );
}

/** @throws {Failure} `bad-credentials` */
export function azureCredentialsFromSecret(data: SettingValues): FoundAzureCredentials {
  const sections = parseSecret(data, azureNames);
  // A connection string also parses as a NAME=VALUE line, so look into files only if the Secret's own values won't do.
  return findAzureCredentials(sections[0]?.settings ?? []) ?? chooseCredentials(sections);
}

export function noAzureCredentialsFailure(): Error {
  return badCredentialsFailure(
    'it has no Azure credentials in a known format, such as AZURE_STORAGE_KEY=...',
    'use that line, a connection string, AZURE_STORAGE_SAS_TOKEN, or AZURE_TENANT_ID, AZURE_CLIENT_ID and AZURE_CLIENT_SECRET',
  );
}

function nameOfBareValue(value: string): string | undefined {
  if (isConnectionString(value)) return 'connection string';
  if (isAccountKey(value)) return 'account key';
  return isSas(value) && !value.includes('\n') ? 'SAS' : undefined;
}

function chooseCredentials(sections: readonly SettingsSection<AzureField>[]): FoundAzureCredentials {
  const logins = sections.filter(({ settings }) => findAzureCredentials(settings) !== undefined);
  const section = chooseSection(logins, 'copy the right one to a file of its own');
  const credentials = section && findAzureCredentials(section.settings);
  if (credentials !== undefined) return credentials;
  throw noAzureCredentialsFailure();
}

function findAzureCredentials(allSettings: readonly AzureSetting[]): FoundAzureCredentials | undefined {
  const settings = connectionStringSettings(allSettings) ?? allSettings;
  const key = findSetting(settings, 'accountKey') ?? findSetting(settings, 'likelyAccountKey');
  if (key !== undefined) {
    return { credentials: { kind: 'azure', accountKey: key.value }, usedSettings: [key], settings };
  }
  const sas = findSetting(settings, 'sas') ?? findSetting(settings, 'likelySas');
  if (sas !== undefined) {
    const [, url, sasToken = ''] = /^(?:(https?:[^?]*)?\?)?(.*)$/s.exec(sas.value) ?? [];
    const address = url === undefined ? {} : { sasAddress: { name: 'SAS address', value: url } };
    return { credentials: { kind: 'azure', sasToken }, usedSettings: [sas], settings, ...address };
  }
  const [tenant, appId] = [findSetting(settings, 'tenant'), findSetting(settings, 'appId')];
  const client = appId ?? findSetting(settings, 'clientId');
  const secret = findSetting(settings, 'clientSecret') ?? (appId && findSetting(settings, 'appPassword'));
  if (tenant === undefined || client === undefined || secret === undefined) return undefined;
  const application = { tenantId: tenant.value, clientId: client.value, clientSecret: secret.value };
  return { credentials: { kind: 'azure', application }, usedSettings: [tenant, client, secret], settings };
}

/** The parts of the connection string, if there is one. It is self-contained, so the other settings don't count. */
function connectionStringSettings(settings: readonly AzureSetting[]): AzureSetting[] | undefined {
  // Go by the value alone, because the string may be under a name such as AZURE_STORAGE_KEY.
  const candidates = settings.filter(({ value }) => isConnectionString(value));
  const setting = findSetting(
    candidates.map((candidate) => ({ ...candidate, field: 'connectionString' })),
    'connectionString',
  );
  if (setting === undefined) return undefined;
  try {
    return azureNames.settingsOf(Object.fromEntries(parseConnectionString(setting.value)));
  } catch {
    throw badCredentialsFailure(
      `the value of ${setting.name} is not like AccountName=...;AccountKey=...`,
      'copy the connection string again',
    );
  }
}
