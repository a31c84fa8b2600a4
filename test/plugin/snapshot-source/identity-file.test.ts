import { chmod, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { inspect } from 'node:util';
import { beforeEach, describe, expect, test } from '@jest/globals';
import { armor, Encrypter, generateX25519Identity, identityToRecipient } from 'age-encryption';
import { readIdentityFile } from '../../../plugin/snapshot-source/identity-file.ts';
import { temporaryFolder } from '../../support/local/temporary-folder.ts';

let directory: string;
let path: string;
beforeEach(() => {
  directory = temporaryFolder();
  path = join(directory, 'key');
});

const write = (text: string, mode = 0o600) => writeFile(path, text, { mode });

describe('an identity file', () => {
  test("is read in age-keygen's format, with several keys, comments and empty lines", async () => {
    const [one, other] = [await generateX25519Identity(), await generateX25519Identity()];
    await write(`# created: 2026-11-27T21:00:00Z\n# public key: age1…\n${one}\n\n  ${other}\r\n`);
    expect(await readIdentityFile(path)).toEqual([one, other]);
  });

  test("is read as UTF-16, which PowerShell's > operator writes", async () => {
    const key = await generateX25519Identity();
    await writeFile(path, Buffer.from(`\uFEFF# mine\r\n${key}\r\n`, 'utf16le'), { mode: 0o600 });
    expect(await readIdentityFile(path)).toEqual([key]);
  });

  test.each([0o640, 0o604, 0o620])('is refused if others can read or write it (mode %o)', async (mode) => {
    await write(await generateX25519Identity());
    await chmod(path, mode);
    await expect(readIdentityFile(path)).rejects.toMatchObject({ reason: 'identity-exposed', exit: 5 });
  });

  test.each([
    ['is empty', '', 'it contains none'],
    ['has only a comment', '# only a comment\n', 'it contains none'],
    ['holds a public key', 'age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p', 'public key'],
    ['holds an SSH key', '-----BEGIN OPENSSH PRIVATE KEY-----', 'SSH'],
    ['is an encrypted age file', '-----BEGIN AGE ENCRYPTED FILE-----', 'it is encrypted'],
    ['needs an age plugin', 'AGE-PLUGIN-YUBIKEY-1QQ', 'plugins'],
    ['holds a truncated key', 'AGE-SECRET-KEY-1QQQQQQQQ', 'it is incomplete'],
    ['holds arbitrary text', 'hunter2hunter2', 'does not start'],
    ['is too large', `#${'x'.repeat(70_000)}`, 'larger'],
  ])('is refused, with the reason, if it %s', async (_what, text, why) => {
    await write(text);
    const failure: unknown = await readIdentityFile(path).catch((error: unknown) => error);
    expect(failure).toMatchObject({ reason: 'bad-identity', why: expect.stringContaining(why) as unknown });
  });

  test("doesn't leak a truncated key into the error", async () => {
    const key = await generateX25519Identity();
    await write(`${key.slice(0, -2)}\n`);
    const failure: unknown = await readIdentityFile(path).catch((error: unknown) => error);
    expect(inspect(failure, { depth: 9 })).not.toContain(key.slice(18, 40));
  });

  test.each(['binary', 'armored', 'padded UTF-16'])(
    'is decrypted with its passphrase if age -p encrypted it in %s format',
    async (form) => {
      const key = await generateX25519Identity();
      const encrypter = new Encrypter();
      encrypter.setPassphrase('open sesame');
      encrypter.setScryptWorkFactor(10);
      const locked = await encrypter.encrypt(`# created: today\n${key}\n`);
      const padded = Buffer.from(`\uFEFF${armor.encode(locked).replaceAll('\n', '  \r\n')}`, 'utf16le');
      const armored = form === 'armored' ? armor.encode(locked) : padded;
      await writeFile(path, form === 'binary' ? locked : armored, { mode: 0o600 });
      const read = (passphrase: string | undefined) => readIdentityFile(path, () => Promise.resolve(passphrase));
      expect(await read('open sesame')).toEqual([key]);
      await expect(read('hunter2')).rejects.toMatchObject({
        reason: 'bad-identity',
        why: 'the passphrase does not match',
      });
      await expect(read(undefined)).rejects.toMatchObject({ why: expect.stringContaining('no terminal') as unknown });
    },
  );

  test('is refused without a passphrase prompt if it is encrypted to a recipient', async () => {
    const encrypter = new Encrypter();
    encrypter.addRecipient(await identityToRecipient(await generateX25519Identity()));
    await writeFile(path, await encrypter.encrypt('a snapshot'), { mode: 0o600 });
    const asked = () => Promise.reject(new Error('asked'));
    await expect(readIdentityFile(path, asked)).rejects.toMatchObject({
      why: expect.stringContaining('but is not one') as unknown,
    });
  });

  test('is reported as unreadable if it is missing', async () => {
    await expect(readIdentityFile(path)).rejects.toMatchObject({ reason: 'identity-unreadable' });
  });
});
