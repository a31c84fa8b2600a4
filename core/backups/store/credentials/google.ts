import { createPrivateKey } from 'node:crypto';
import { advise, messageOf } from '../../../base/errors/failure.ts';
import { readTextFile } from '../../../base/files/text-file.ts';
import { maxCredentialsFileBytes } from '../definition.ts';
import { parseGoogleKey } from '../google/google-key.ts';
import { googleKeyIn, googleNames } from '../settings/names.ts';
import { parseSettings } from '../settings/parse-settings.ts';
import { badCredentialsFailure, assertNoPlaceholders, findSetting, type Setting } from '../settings/setting.ts';
import type { CredentialInputs, ParsedCredentials } from './source.ts';

export async function readGoogleStoreCredentials(inputs: CredentialInputs): Promise<ParsedCredentials> {
  const settings = await readSettings(inputs);
  const key = findSetting(
    settings.map((setting) => ({ ...setting, value: googleKeyIn(setting.value) ?? '' })),
    'key',
  )?.value;
  if (key === undefined) {
    throw badCredentialsFailure(
      'it has no complete JSON key of a service account, such as {"type": "service_account", "private_key": ...}',
      advise`create a key: $ gcloud iam service-accounts keys create FILE --iam-account ACCOUNT; for other kinds of credentials, put a file on the nodes and add --node-credentials-file`,
    );
  }
  checkKey(key, inputs);
  return { credentials: { kind: 'google', key }, options: {}, notes: [] };
}

async function readSettings({ source, environment }: CredentialInputs): Promise<readonly Setting<'key'>[]> {
  if (source.kind === 'secret') return googleNames.settingsOf(source.data);
  if (source.kind === 'file') {
    const fileSettings = parseSettings(source.text, googleNames).flatMap(({ settings }) => settings);
    return [...googleNames.settingsOf({ file: source.text }), ...fileSettings];
  }
  const path = environment['GOOGLE_APPLICATION_CREDENTIALS'] ?? '';
  if (path === '' || path.trimStart().startsWith('{')) {
    return googleNames.settingsOf(environment).filter(({ name }) => /^(GOOGLE|GCP|GCS|GCLOUD)_/i.test(name));
  }
  const fileText = await readTextFile(path, maxCredentialsFileBytes).catch((error: unknown) => {
    const why = messageOf(error).replace(/, \w+ '.*$/s, '');
    throw badCredentialsFailure(`cannot read the file that GOOGLE_APPLICATION_CREDENTIALS names: ${why}`);
  });
  return googleNames.settingsOf({ file: fileText });
}

function checkKey(text: string, { flagOptions }: CredentialInputs): void {
  const key = parseGoogleKey(text);
  if (key?.type !== 'service_account') return assertNoPlaceholders(googleNames.settingsOf({ ...key }));
  assertNoPlaceholders([{ name: 'client_email', value: key.client_email }]);
  try {
    createPrivateKey(key.private_key);
  } catch {
    throw badCredentialsFailure('its private_key is damaged or incomplete', 'use the file as it was downloaded');
  }
  if (flagOptions.endpoint === undefined && (key.universe_domain ?? 'googleapis.com') !== 'googleapis.com') {
    throw badCredentialsFailure(
      "its universe_domain is not Google's public cloud",
      `add --endpoint https://storage.${key.universe_domain}`,
    );
  }
}
