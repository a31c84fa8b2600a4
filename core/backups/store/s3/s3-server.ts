/** Finds the endpoint configured alongside S3 keys. Ignoring it would send the keys and the backups to Amazon. */
import { endpointProblem, redactedEndpoint } from '../endpoint.ts';
import type { S3Field, S3Setting } from '../settings/names.ts';
import { badCredentialsFailure, assertNoPlaceholders, findSetting } from '../settings/setting.ts';
import { isKeySetting, type S3KeySettings } from './s3-keys.ts';

/** Looks up a setting that belongs with the chosen access keys. */
export type SettingLookup = (field: S3Field) => S3Setting | undefined;

/** The prefixes whose settings go with any keys, from the most specific. */
const sharedPrefixes = ['S3_', '', 'AWS_S3_', 'AWS_', 'MINIO_'];

/**
 * Creates a lookup for the settings that belong with a set of access keys: those with the keys' prefix, or else with a
 * shared prefix that has no keys of its own.
 */
export function createSettingLookup(settings: readonly S3Setting[], { id }: S3KeySettings): SettingLookup {
  const hasOtherKeys = (prefix: string) =>
    prefix !== id.prefix &&
    settings.some((setting) => setting.prefix === prefix && isKeySetting(setting) && setting.value !== '');
  const groups = [`${id.prefix}S3_`, id.prefix, ...sharedPrefixes]
    .filter((prefix) => !hasOtherKeys(prefix))
    .map((prefix) => settings.filter((setting) => setting.prefix === prefix));
  return (field) => {
    for (const group of groups) {
      const setting = findSetting(group, field);
      if (setting !== undefined) return setting;
    }
    return undefined;
  };
}

export function isSettingTrue(setting: S3Setting | undefined): boolean {
  return /^(true|yes|on|1)$/i.test(setting?.value ?? '');
}

/** Finds the setting that names the S3 server, without validating its value. */
export function findS3EndpointSetting(lookup: SettingLookup): S3Setting | undefined {
  return lookup('s3Endpoint') ?? lookup('endpoint');
}

/**
 * The endpoint configured alongside the keys.
 * @returns undefined if there is none, or if it is Amazon's global endpoint, which is the default.
 * @throws {Failure} `bad-credentials` if the endpoint isn't valid for a store.
 */
export function configuredEndpoint(lookup: SettingLookup): string | undefined {
  const setting = findS3EndpointSetting(lookup);
  if (setting === undefined) return undefined;
  assertNoPlaceholders([setting]);
  const httpsSetting = lookup('usesHttps');
  const isPlainHttp = isSettingTrue(lookup('usesHttp')) || (httpsSetting !== undefined && !isSettingTrue(httpsSetting));
  // k3s, s3cmd and others leave out the scheme.
  const endpoint = setting.value.includes('://')
    ? setting.value
    : `${isPlainHttp ? 'http' : 'https'}://${setting.value}`;
  const problem = endpointProblem(endpoint);
  if (problem === undefined) return /^https:\/\/s3\.amazonaws\.com\/?$/i.test(endpoint) ? undefined : endpoint;
  throw badCredentialsFailure(
    `the endpoint ${redactedEndpoint(setting.value)} (${setting.name}) is not supported: ${problem.why}`,
    `if the server also answers without the rest, add --endpoint ${problem.suggestion}`,
  );
}

/** @throws {Failure} `bad-credentials` for an invalid region. */
export function configuredRegion(lookup: SettingLookup, endpoint: string | undefined): string | undefined {
  const setting = lookup('region') ?? lookup('defaultRegion') ?? lookup('bucketLocation');
  // "US" is s3cmd's default, and means that the region should be detected.
  if (setting === undefined || (setting.field === 'bucketLocation' && setting.value === 'US')) {
    return regionFromEndpoint(endpoint);
  }
  if (setting.field === 'bucketLocation' && setting.value === 'EU') return 'eu-west-1';
  if (/^[a-zA-Z0-9-]+$/.test(setting.value)) return setting.value;
  throw badCredentialsFailure(`the value of ${setting.name} is not a region`, 'correct it, or add --region NAME');
}

/**
 * Extracts the region from the host name of an Amazon regional or VPC endpoint. These endpoints accept only requests
 * that are signed for their region.
 */
function regionFromEndpoint(endpoint: string | undefined): string | undefined {
  return /[.-]([a-z]{2}(?:-[a-z]+)+-\d+)(?:\.vpce)?\.amazonaws\.com\b/.exec(endpoint ?? '')?.[1];
}
