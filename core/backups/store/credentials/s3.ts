import { homedir } from 'node:os';
import { basename, dirname, join, resolve } from 'node:path';
import * as v from 'valibot';
import { omitUndefined } from '../../../base/encoding/defined.ts';
import { systemErrorCode } from '../../../base/errors/failure.ts';
import { readTextFile } from '../../../base/files/text-file.ts';
import { maxCredentialsFileBytes, storeOptions } from '../definition.ts';
import {
  findAccessKeySettings,
  accessKeysFromSettings,
  needsAwsToolsFailure,
  selectS3ProfileSection,
  withFallbackSettings,
  type S3KeySettings,
  type S3Section,
} from '../s3/s3-keys.ts';
import {
  createSettingLookup,
  configuredEndpoint,
  findS3EndpointSetting,
  isSettingTrue,
  configuredRegion,
  type SettingLookup,
} from '../s3/s3-server.ts';
import { s3Names, type S3Setting } from '../settings/names.ts';
import { parseSecret, parseSettings } from '../settings/parse-settings.ts';
import { badCredentialsFailure, assertNoComments, assertNoPlaceholders, findComment } from '../settings/setting.ts';
import { extractPemCertificates, readCaBundle } from './ca-bundle.ts';
import {
  describeCredentialSource,
  type CredentialInputs,
  type ParsedCredentials,
  importedOptionNotes,
  type CredentialSource,
} from './source.ts';

export async function readS3StoreCredentials(bucket: Bucket, inputs: CredentialInputs): Promise<ParsedCredentials> {
  const sections = readSections(inputs);
  const { name, settings } = await selectProfile(sections, inputs);
  const keySettings = findAccessKeySettings(settings);
  // Reject a profile that names an IAM role, because its keys are meant only for assuming that role. Environment
  // variables are different: there, Amazon's tools prefer the keys to the role.
  const roleSetting = settings.find(({ field, prefix, value }) => field === 'role' && prefix === '' && value !== '');
  if (roleSetting !== undefined) throw needsAwsToolsFailure(roleSetting);
  checkKeys(keySettings);
  const { options, notes } = await resolveS3Options({ bucket, settings, keys: keySettings }, inputs);
  const sourceDescription = describeCredentialSource(inputs.source);
  // If the secret seems to contain a comment, warn instead of failing, because MinIO and others allow any character in
  // a secret key.
  const commentProblem = findComment(keySettings.secret.value);
  const origin = name === undefined ? `under ${keySettings.id.name}` : `of ${name}`;
  return {
    credentials: { kind: 's3', ...accessKeysFromSettings(keySettings) },
    options,
    notes: [
      ...(isObvious(sections, { name, id: keySettings.id }, inputs)
        ? []
        : [`From ${sourceDescription}: the keys ${origin}`]),
      ...notes,
    ],
    doubts: [
      ...(commentProblem === undefined ? [] : [`the value of ${keySettings.secret.name} ${commentProblem}`]),
      ...(keySettings.token === undefined
        ? []
        : [`these keys are temporary (${keySettings.token.name}): backups will fail once they expire`]),
    ],
  };
}

/** Whether these are the only keys, in the place where the user expects them. Otherwise we say which ones we took. */
function isObvious(
  sections: readonly S3Section[],
  { name, id }: { readonly name: string | undefined; readonly id: S3Setting },
  { source, environment }: CredentialInputs,
): boolean {
  const ids = sections
    .flatMap(({ settings }) => settings)
    .filter(({ field, value }) => field === 'keyId' && value !== '');
  if (ids.some(({ value }) => value !== id.value)) return false;
  if (source.kind === 'environment') return id.prefix === 'AWS_';
  return name === undefined || (name === 'default' && !environment['AWS_PROFILE']);
}

function readSections({ source, environment }: CredentialInputs): S3Section[] {
  if (source.kind === 'file') return parseSettings(source.text, s3Names);
  if (source.kind === 'secret') return parseSecret(source.data, s3Names);
  // Read only the S3 variables, because a shell may hold the keys of many services under similar names.
  return [{ settings: s3Names.settingsOf(environment).filter(({ name }) => /^(AWS|S3|MINIO)_/i.test(name)) }];
}

/** Amazon's tools keep the keys in a file `credentials`, and the endpoint and region in `config` next to it. */
async function selectProfile(sections: readonly S3Section[], inputs: CredentialInputs): Promise<S3Section> {
  const { source, environment } = inputs;
  const section = selectS3ProfileSection(sections, environment['AWS_PROFILE'] || undefined);
  if (source.kind !== 'file' || section.name === undefined || basename(source.path) !== 'credentials') return section;
  const path = environment['AWS_CONFIG_FILE'] ?? join(dirname(source.path), 'config');
  const text = await readTextFile(path, 16 * maxCredentialsFileBytes).catch((error: unknown) => {
    if (systemErrorCode(error) === 'ENOENT' || systemErrorCode(error) === 'EISDIR') return '';
    throw badCredentialsFailure(
      `${path}, which belongs to it, cannot be read`,
      'copy the profile to a file of its own',
    );
  });
  const profile = parseSettings(text, s3Names).find(({ name }) => name === section.name);
  return withFallbackSettings(section, profile?.settings ?? []);
}

/**
 * Rejects malformed or swapped keys. The ID must not contain a secret, because listings show it and every request sends
 * it in the clear.
 */
function checkKeys({ id, secret, token }: S3KeySettings): void {
  assertNoPlaceholders([id, secret, token]);
  assertNoComments([id, token]);
  if (!/^[!-~]{1,300}$/.test(id.value) || /=[^=]|[,;"']$/.test(id.value)) {
    throw badCredentialsFailure(`the value of ${id.name} is not a key ID`, 'put each setting on a line of its own');
  }
  if (/\s[\w-]+=/.test(secret.value)) {
    throw badCredentialsFailure(
      `the value of ${secret.name} runs into another setting`,
      'put each on a line of its own',
    );
  }
  const amazonKeyIdPattern = /^A[KS]IA[A-Z0-9]{16}$/;
  if (amazonKeyIdPattern.test(secret.value)) {
    throw badCredentialsFailure(`${secret.name} holds a key ID`, `check whether it was swapped with ${id.name}`);
  }
  if (amazonKeyIdPattern.test(id.value) && id.value.startsWith('ASIA') && token === undefined) {
    throw badCredentialsFailure(`${id.name} is a temporary key without its session token`, 'add AWS_SESSION_TOKEN');
  }
}

interface Bucket {
  readonly bucket: string;
  readonly prefix: string;
}

interface S3Profile {
  readonly bucket: Bucket;
  readonly settings: readonly S3Setting[];
  readonly keys: S3KeySettings;
}

/**
 * Derives store options from the settings. A setting that a flag overrides isn't read, so a flag can also work around a
 * rejected value.
 */
async function resolveS3Options(
  profile: S3Profile,
  inputs: CredentialInputs,
): Promise<Omit<ParsedCredentials, 'credentials'>> {
  const { flagOptions, source } = inputs;
  const lookup = createSettingLookup(profile.settings, profile.keys);
  const unlessOverridden = <Value>(flag: unknown, read: () => Value) => (flag === undefined ? read() : undefined);
  const endpoint = unlessOverridden(flagOptions.endpoint, () => configuredEndpoint(lookup));
  const options = omitUndefined({
    endpoint,
    region: unlessOverridden(flagOptions.region, () => configuredRegion(lookup, flagOptions.endpoint ?? endpoint)),
    caBundle: await unlessOverridden(flagOptions.caBundle, () => configuredCaBundle(lookup, source)),
    pathStyle: unlessOverridden(flagOptions.pathStyle, () => configuredPathStyle(lookup)),
    storageClass: unlessOverridden(flagOptions.storageClass, () => lookup('storageClass')?.value),
    serverSideEncryption: unlessOverridden(flagOptions.serverSideEncryption, () => configuredEncryption(lookup)),
  });
  const [issue] = v.safeParse(storeOptions, options).issues ?? [];
  if (issue !== undefined) {
    const flag = `--${v.getDotPath(issue)?.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;
    throw badCredentialsFailure(`its value for ${flag} is not valid: ${issue.message}`, `correct it, or add ${flag}`);
  }
  return { options, notes: [...importedOptionNotes(options, source), ...unusedSettingNotes(profile, lookup, inputs)] };
}

/** Accepts PEM, base64-encoded PEM (as Rancher stores it), or a file name. */
async function configuredCaBundle(lookup: SettingLookup, source: CredentialSource): Promise<string | undefined> {
  const setting = lookup('caBundle');
  if (setting === undefined) return undefined;
  const { name, value } = setting;
  const pem = [value, Buffer.from(value, 'base64').toString()].find((text) => text.includes('-----BEGIN '));
  try {
    if (pem !== undefined) return extractPemCertificates(pem);
    // Treat the value as a file name unless it came from a Secret, which must not be able to make us read local files.
    if (source.kind !== 'secret') {
      const folder = source.kind === 'file' ? dirname(source.path) : '.';
      return await readCaBundle(resolve(folder, value.replace(/^~(?=\/)/, homedir())), name);
    }
  } catch {
    // Fall through to the failure below, which doesn't reveal the value.
  }
  throw badCredentialsFailure(
    `${name} is neither a CA certificate nor a readable file with one`,
    'add --ca-bundle FILE',
  );
}

function configuredPathStyle(lookup: SettingLookup): boolean | undefined {
  const pathStyleSetting = lookup('pathStyle');
  if (pathStyleSetting !== undefined) return isSettingTrue(pathStyleSetting);
  const style = lookup('addressingStyle')?.value.toLowerCase();
  if (style === 'path') return true;
  return /^(virtual|dns|virtual-hosted)$/.test(style ?? '') || isSettingTrue(lookup('virtualHostedStyle'))
    ? false
    : undefined;
}

function configuredEncryption(lookup: SettingLookup): string | undefined {
  const kmsKeySetting = lookup('kmsKey');
  if (kmsKeySetting !== undefined) return `aws:kms:${kmsKeySetting.value}`;
  const encryptionSetting = lookup('encryption');
  // s3cmd writes True or False instead of an algorithm.
  if (isSettingTrue(encryptionSetting)) return 'AES256';
  return /^(false|no|off|0)$/i.test(encryptionSetting?.value ?? '') ? undefined : encryptionSetting?.value;
}

/** Names the settings that the other tool uses but the store ignores. */
function unusedSettingNotes(
  { bucket, settings }: S3Profile,
  lookup: SettingLookup,
  { source, flagOptions, environment }: CredentialInputs,
): string[] {
  const notes: string[] = [];
  const warn = (setting: S3Setting | undefined, why: string) => {
    if (setting !== undefined) {
      notes.push(`${setting.name} in ${describeCredentialSource(source)} is not used: ${why}`);
    }
  };
  const endpointSetting = findS3EndpointSetting(lookup);
  if (
    flagOptions.endpoint !== undefined &&
    endpointSetting !== undefined &&
    !flagOptions.endpoint.includes(endpointSetting.value.replace(/\/$/, ''))
  ) {
    warn(endpointSetting, '--endpoint overrides it');
  }
  if (flagOptions.endpoint === undefined && endpointSetting === undefined) {
    const advice = 'without an endpoint the store is at Amazon; for another server add --endpoint URL';
    for (const setting of settings) {
      if (setting.value !== '' && /(endpoints?|url|host|server|repository)$/i.test(setting.name)) warn(setting, advice);
    }
    const emptyEndpoint = settings.find(
      ({ field, value }) => value === '' && (field === 'endpoint' || field === 's3Endpoint'),
    );
    if (emptyEndpoint !== undefined) {
      notes.push(`${emptyEndpoint.name} in ${describeCredentialSource(source)} is empty: ${advice}`);
    }
    const variable = ['AWS_ENDPOINT_URL_S3', 'AWS_ENDPOINT_URL'].find((name) => environment[name]);
    if (variable !== undefined) notes.push(`The nodes do not get ${variable} from this shell: ${advice}`);
  }
  const skipVerifySetting = lookup('skipsVerification');
  if (isSettingTrue(skipVerifySetting)) {
    warn(skipVerifySetting, "the server's certificate is always checked; add --ca-bundle FILE");
  }
  warn(lookup('proxy'), 'the agents take their proxy from HTTPS_PROXY');
  warn(lookup('customerKey'), 'encrypt with --encrypt-to instead');
  const [bucketSetting, folderSetting] = [lookup('bucket'), lookup('folder')];
  if (bucketSetting?.value !== bucket.bucket) warn(bucketSetting, "the bucket comes from the store's URL");
  if (folderSetting?.value.replace(/^\/|\/?$/g, '') !== bucket.prefix.slice(0, -1)) {
    warn(folderSetting, "the prefix comes from the store's URL");
  }
  return notes;
}
