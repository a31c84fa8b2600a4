import { basename, dirname, join } from 'node:path';
import { systemErrorCode } from '../../failure.ts';
import { readTextFile } from '../../files/text-file.ts';
import { maxCredentialsFileBytes } from '../definition.ts';
import {
  findAccessKeySettings,
  accessKeysFromSettings,
  needsAwsToolsFailure,
  selectS3ProfileSection,
  type S3KeySettings,
} from '../s3/s3-keys.ts';
import { parseSecret, parseSettings } from '../settings/parse-settings.ts';
import {
  badCredentialsFailure,
  matchingSettings,
  assertNoPlaceholders,
  settingsFromValues,
  type SettingsSection,
  type Setting,
} from '../settings/setting.ts';
import { resolveS3Options, type Bucket } from './s3-options.ts';
import { describeCredentialSource, type CredentialInputs, type ParsedCredentials } from './source.ts';

export async function readS3StoreCredentials(bucket: Bucket, reading: CredentialInputs): Promise<ParsedCredentials> {
  const { name, settings } = await sectionOf(reading);
  const keys = findAccessKeySettings(settings);
  // Reject a role: the keys would only serve to assume it. (In environment variables, Amazon's tools prefer the keys to
  // the role.)
  const [role] = matchingSettings(settings, /^rolearn$/);
  if (role !== undefined) throw needsAwsToolsFailure(role);
  checkKeys(keys);
  const { options, notes } = await resolveS3Options({ bucket, settings, keys }, reading);
  const from = describeCredentialSource(reading.source);
  const isObvious = name === undefined || name === 'default';
  return {
    credentials: { kind: 's3', ...accessKeysFromSettings(keys) },
    options,
    notes: [
      ...(isObvious ? [] : [`From ${from}: the keys of ${name}`]),
      ...(reading.source.kind === 'environment' && keys.prefix !== 'aws' ? [`From ${from}: ${keys.id.name}`] : []),
      ...notes,
      ...(keys.token === undefined
        ? []
        : [`warning: these keys are temporary (${keys.token.name}): backups will fail once they expire`]),
    ],
  };
}

async function sectionOf({ source, environment }: CredentialInputs): Promise<SettingsSection> {
  // Read only the S3 variables, because a shell may hold the keys of many services under similar names.
  if (source.kind === 'environment')
    return { settings: settingsFromValues(environment).filter(({ name }) => /^(AWS|S3|MINIO)_/i.test(name)) };
  const sections = source.kind === 'file' ? await parseSettings(source.text) : await parseSecret(source.data);
  const section = selectS3ProfileSection(sections, environment['AWS_PROFILE']);
  if (source.kind === 'secret' || section.name === undefined || basename(source.path) !== 'credentials') return section;
  const config = await profileInConfig(environment['AWS_CONFIG_FILE'] ?? join(dirname(source.path), 'config'), section);
  return { ...section, settings: [...section.settings, ...config] };
}

/** Amazon's tools keep a profile's keys in `credentials`, and its endpoint and region in `config` beside it. */
async function profileInConfig(path: string, { name, settings }: SettingsSection): Promise<Setting[]> {
  const text = await readTextFile(path, 16 * maxCredentialsFileBytes).catch((thrown: unknown) => {
    if (systemErrorCode(thrown) === 'ENOENT' || systemErrorCode(thrown) === 'EISDIR') return '';
    throw badCredentialsFailure(
      `${path}, which belongs to it, cannot be read`,
      'copy the profile to a file of its own',
    );
  });
  const profile = (await parseSettings(text)).find((section) => section.name === name);
  return profile?.settings.filter(({ key }) => !settings.some((own) => own.key === key)) ?? [];
}

/**
 * Rejects malformed or swapped keys. The ID must not contain a secret, because listings show it and every request sends
 * it in the clear.
 */
function checkKeys({ id, secret, token }: S3KeySettings): void {
  assertNoPlaceholders([id, secret, token]);
  if (!/^[!-~]{1,300}$/.test(id.value) || /=[^=]|[,;"']$/.test(id.value))
    throw badCredentialsFailure(`the value of ${id.name} is not a key ID`, 'put each setting on a line of its own');
  if (/\s[\w-]+=/.test(secret.value))
    throw badCredentialsFailure(
      `the value of ${secret.name} runs into another setting`,
      'put each on a line of its own',
    );
  const amazonId = /^A[KS]IA[A-Z0-9]{16}$/;
  if (amazonId.test(secret.value))
    throw badCredentialsFailure(`${secret.name} holds a key ID`, `check whether it was swapped with ${id.name}`);
  if (amazonId.test(id.value) && id.value.startsWith('ASIA') && token === undefined)
    throw badCredentialsFailure(`${id.name} is a temporary key without its session token`, 'add AWS_SESSION_TOKEN');
}
