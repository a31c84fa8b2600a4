import { omitUndefined } from '../../../base/encoding/defined.ts';
import { badCredentialsFailure, findPlaceholder, type SettingValues } from '../settings/setting.ts';
import { describeUnsupportedKey } from '../sftp/private-key.ts';
import type { CredentialInputs, ParsedCredentials } from './source.ts';

type Login = Partial<Record<'privateKey' | 'passphrase' | 'password', string>>;

const privateKeyAdvice = 'use the private key (the file without .pub), or a file that holds only the password';

export function readSftpStoreCredentials(
  { user }: { readonly user: string },
  { source }: CredentialInputs,
): ParsedCredentials {
  if (source.kind === 'environment') {
    throw badCredentialsFailure(
      'SFTP credentials cannot come from variables',
      '--credentials-file with the private key',
    );
  }
  const login = source.kind === 'file' ? parseLoginFile(source.text) : parseLoginSecret(source.data, user);
  const { password } = login;
  const unsupportedKey = password === undefined ? undefined : describeUnsupportedKey(password);
  if (unsupportedKey !== undefined) throw badCredentialsFailure(`the password is ${unsupportedKey}`, privateKeyAdvice);
  const placeholderProblem = password === undefined || /^["']/.test(password) ? undefined : findPlaceholder(password);
  if (placeholderProblem !== undefined) {
    throw badCredentialsFailure(`the password ${placeholderProblem}`, 'write the actual password there');
  }
  const notes = password === password?.trim() ? [] : ['The password begins or ends with a space, which is kept'];
  return { credentials: { kind: 'sftp', ...login }, options: {}, notes };
}

function parseLoginFile(text: string): Login {
  if (/-----BEGIN [A-Z ]*PRIVATE KEY-----/.test(text)) return { privateKey: text };
  const unsupportedKey = describeUnsupportedKey(text);
  if (unsupportedKey !== undefined) throw badCredentialsFailure(`it is ${unsupportedKey}`, privateKeyAdvice);
  const [password, ...extraLines] = text.split('\n').filter((line) => line.trim() !== '');
  if (password === undefined || extraLines.length > 0) {
    throw badCredentialsFailure('it is neither a private key nor a password on one line', privateKeyAdvice);
  }
  if (
    /^(export\s+)?([\w-]*(password|passwd)|\w*_pass|sshpass)\s*[=:]|^\{".*\}$|^s?ftp:\/\/|^\S*\/\.ssh\/\S+$/i.test(
      password,
    )
  ) {
    throw badCredentialsFailure('it holds a setting, URL or path, not the password alone', privateKeyAdvice);
  }
  return { password };
}

function parseLoginSecret(data: SettingValues, user: string): Login {
  const readValue = (name: string) => data[name]?.replace(/\r?\n$/, '') || undefined;
  const keyName = ['ssh-privatekey', 'privateKey', 'id_ed25519', 'id_ecdsa', 'id_rsa', 'identity'].find(readValue);
  const password = readValue('password');
  if (keyName === undefined && password === undefined) {
    throw badCredentialsFailure('SFTP needs the key ssh-privatekey, or password');
  }
  if ((readValue('username') ?? user) !== user) {
    throw badCredentialsFailure(
      "its username is not the user in the store's URL",
      'write the URL as sftp://USERNAME@HOST/PATH',
    );
  }
  return omitUndefined({ privateKey: keyName && data[keyName], passphrase: readValue('passphrase'), password });
}
