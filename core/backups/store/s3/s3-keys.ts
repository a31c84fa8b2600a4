/** Chooses the S3 keys among the settings of a file, a Secret or the environment. */
import type { S3Field, S3Setting } from '../settings/names.ts';
import { badCredentialsFailure, chooseSection, findSetting, type SettingsSection } from '../settings/setting.ts';

export interface S3AccessKeys {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  readonly sessionToken?: string;
}

/** The settings that hold one set of keys. */
export interface S3KeySettings {
  readonly id: S3Setting;
  readonly secret: S3Setting;
  readonly token: S3Setting | undefined;
}

export type S3Section = SettingsSection<S3Field>;

/** Whether a setting is named like a key ID or a secret key. Its value may be empty. */
export function isKeySetting({ field }: S3Setting): boolean {
  return field === 'keyId' || field === 'secretKey';
}

/** Whether a setting is a way to sign in that needs Amazon's tools on the machine. */
function isIndirectLogin({ field }: S3Setting): boolean {
  return field === 'role' || field === 'toolLogin';
}

/** Whether a section is an S3 remote of rclone, or else has keys or another way to sign in. */
function hasS3Login({ name, settings }: S3Section): boolean {
  if (name === undefined) return settings.some(isKeySetting);
  const type = settings.find(({ field, prefix }) => field === 'remoteType' && prefix === '')?.value.toLowerCase();
  return type === undefined
    ? settings.some((setting) => isKeySetting(setting) || isIndirectLogin(setting))
    : type === 's3';
}

/**
 * The profile or remote to use: the requested one, else `default`, else the only one with credentials.
 * @throws {Failure} `bad-credentials` if that leaves a choice, or if there are several and none is the requested one.
 */
export function selectS3ProfileSection(sections: readonly S3Section[], profile?: string): S3Section {
  const logins = sections.filter(hasS3Login);
  const requested = sections.filter(({ name }) => name !== undefined && name === profile);
  const advice = 'choose one with AWS_PROFILE=NAME before the command, or copy it to a file of its own';
  // With a single login, AWS_PROFILE is probably meant for another file, such as the one that kubectl logs in with.
  if (profile !== undefined && requested.length === 0 && logins.length > 1 && logins[0]?.name !== undefined) {
    const names = logins.map(({ name }) => name).join(', ');
    throw badCredentialsFailure(`it has no profile ${profile} (AWS_PROFILE), only ${names}`, advice);
  }
  const section =
    chooseSection(requested.length === 0 ? logins : requested.filter(hasS3Login), advice) ??
    requested[0] ??
    sections[0];
  return section === undefined ? { settings: [] } : withProfileConfig(section, sections, profile);
}

/**
 * Adds a profile's settings from other sections with the same name. Amazon's tools have two files: `credentials` with
 * the keys, and `config` with the endpoint and region. Sections that have their own keys belong to another login, and
 * are skipped.
 */
function withProfileConfig(section: S3Section, sections: readonly S3Section[], profile = 'default'): S3Section {
  const extraSettings = sections
    .filter(({ name }) => name === (section.name ?? profile))
    .map(({ settings }) => settings.filter((setting) => !section.settings.includes(setting)))
    .filter((settings) => !settings.some(isKeySetting));
  return withFallbackSettings(section, extraSettings.flat());
}

/** Adds the settings that the section doesn't have yet. */
export function withFallbackSettings(section: S3Section, fallbacks: readonly S3Setting[]): S3Section {
  const isNew = ({ field, prefix }: S3Setting) =>
    field === undefined || !section.settings.some((setting) => setting.field === field && setting.prefix === prefix);
  return { ...section, settings: [...section.settings, ...fallbacks.filter(isNew)] };
}

/**
 * Finds a key ID and a secret that share a prefix. Like Amazon's tools, prefers AWS_ACCESS_KEY_ID to other names.
 * @throws {Failure} `bad-credentials` if there is no pair, half a pair, or no way to choose.
 */
export function findAccessKeySettings(settings: readonly S3Setting[]): S3KeySettings {
  const find = (prefix: string, field: S3Field) =>
    findSetting(
      settings.filter((setting) => setting.prefix === prefix),
      field,
    );
  const prefixes = [...new Set(settings.filter(isKeySetting).map(({ prefix }) => prefix))];
  const completePrefixes = prefixes.filter((prefix) => find(prefix, 'keyId') && find(prefix, 'secretKey'));
  const preferredPrefix = ['AWS_', ''].find((prefix) => find(prefix, 'keyId') ?? find(prefix, 'secretKey'));
  if (preferredPrefix === undefined && completePrefixes.length > 1) {
    const names = completePrefixes.map((prefix) => find(prefix, 'keyId')?.name).join(', ');
    throw badCredentialsFailure(`there are several sets of keys: ${names}`, 'keep only the one for this store');
  }
  const prefix = preferredPrefix ?? completePrefixes[0] ?? prefixes[0] ?? '';
  const [id, secret] = [find(prefix, 'keyId'), find(prefix, 'secretKey')];
  if (id === undefined || secret === undefined) throw incompleteKeysFailure(settings, prefix, id ?? secret);
  const token = find(prefix, 'sessionToken') ?? (id.name === 'access_key' ? find(prefix, 's3cmdToken') : undefined);
  return { id, secret, token };
}

export function accessKeysFromSettings({ id, secret, token }: S3KeySettings): S3AccessKeys {
  return {
    accessKeyId: id.value,
    secretAccessKey: secret.value,
    ...(token === undefined ? {} : { sessionToken: token.value }),
  };
}

function incompleteKeysFailure(
  settings: readonly S3Setting[],
  prefix: string,
  presentSetting: S3Setting | undefined,
): Error {
  const emptySetting = settings.find(
    (setting) => isKeySetting(setting) && setting.prefix === prefix && setting.value === '',
  );
  if (emptySetting !== undefined) return badCredentialsFailure(`${emptySetting.name} is empty`, 'fill in its value');
  if (presentSetting !== undefined) {
    return badCredentialsFailure(
      `${presentSetting.name} is only half of a key`,
      'add the other half, as in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY',
    );
  }
  const indirectLoginSetting = settings.find((setting) => isIndirectLogin(setting) && setting.value !== '');
  if (indirectLoginSetting !== undefined) return needsAwsToolsFailure(indirectLoginSetting);
  return badCredentialsFailure(
    'it has no S3 keys in a known format, such as AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=...',
    'write these two settings, each on a line of its own',
  );
}

export function needsAwsToolsFailure({ name }: S3Setting): Error {
  return badCredentialsFailure(
    `it signs in through ${name}, which the nodes cannot do`,
    'give the nodes keys of their own, or a role with a web identity token in a file that --node-credentials-file names',
  );
}

/**
 * Provides fresh keys before a request, if the previous keys have expired. This allows the credentials file to be
 * renewed during an upload.
 */
export type S3CredentialsProvider = () => Promise<S3AccessKeys & { readonly expiration: Date }>;
