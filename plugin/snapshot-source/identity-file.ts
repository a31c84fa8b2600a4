/** Reads age identities (private keys) from a file. They are never printed. */
import { open } from 'node:fs/promises';
import {
  advise,
  asFailure,
  exitCode,
  messageOf,
  refusalFailure,
  wrongUsageFailure,
  type Failure,
} from '../../core/base/errors/failure.ts';
import { decodeText } from '../../core/base/files/text-file.ts';
import { isReadableByOthers } from '../connect/agent/file-owner.ts';

/** The size limit for an identity file. It is enough for hundreds of identities with their comments. */
const maxFileBytes = 64 * 1024;

/**
 * Reads identities from a file written by age-keygen, which may be encrypted with `age -p`.
 * @param askPassphrase called if the file is encrypted.
 * @throws {Failure} `identity-unreadable`, `identity-exposed`, `bad-identity`; never shows the content.
 */
export async function readIdentityFile(
  path: string,
  askPassphrase?: () => Promise<string | undefined>,
): Promise<readonly string[]> {
  let bytes: Buffer;
  try {
    await using handle = await open(path, 'r');
    const stats = await handle.stat();
    // A pipe, as with `--identity <(…)`, is private regardless of its mode.
    if (stats.isFile() && isReadableByOthers(stats.mode)) throw identityExposedFailure(path, stats.mode);
    bytes = await readBounded(handle.createReadStream({ autoClose: false, end: maxFileBytes }), path);
  } catch (error) {
    throw asFailure(error, {
      reason: 'identity-unreadable',
      what: `cannot read the identity file ${path}`,
      next: 'use the file that age-keygen created: --identity FILE',
      exit: exitCode.usage,
    });
  }
  const text = decodeIdentityFile(bytes, path);
  if (!isPassphraseProtected(text)) return await parseIdentities(text, path);
  const passphrase = await askPassphrase?.();
  if (passphrase === undefined) {
    throw badIdentityFailure(
      path,
      'it is encrypted, and there is no terminal to ask for its passphrase; to decrypt it: age -d FILE',
    );
  }
  return await parseIdentities(await decryptWithPassphrase(bytes, path, passphrase), path);
}

const binaryHeader = 'age-encryption.org/';
const armoredHeader = '-----BEGIN AGE ENCRYPTED FILE-----';

/** Decodes the file as text in any common encoding, unless it is a binary age file. */
function decodeIdentityFile(bytes: Buffer, path: string): string {
  if (bytes.toString('latin1', 0, binaryHeader.length) === binaryHeader) return bytes.toString('latin1');
  try {
    return decodeText(bytes);
  } catch (error) {
    throw badIdentityFailure(path, messageOf(error));
  }
}

/**
 * Whether the file was encrypted with `age -p`. An armored file hides its recipients, so assume that it uses a
 * passphrase.
 */
function isPassphraseProtected(text: string): boolean {
  return (text.startsWith(binaryHeader) && /^-> scrypt /m.test(text)) || text.trimStart().startsWith(armoredHeader);
}

async function decryptWithPassphrase(bytes: Buffer, path: string, passphrase: string): Promise<string> {
  const { armor, Decrypter } = await import('age-encryption');
  const decrypter = new Decrypter();
  decrypter.addPassphrase(passphrase);
  try {
    const isBinary = bytes.toString('latin1', 0, binaryHeader.length) === binaryHeader;
    // Text that is copied from a terminal often has spaces at the ends of its lines.
    const encrypted = isBinary ? bytes : armor.decode(decodeText(bytes).replace(/[ \t]+$/gm, ''));
    return await decrypter.decrypt(encrypted, 'text');
  } catch (error) {
    const isWrongPassphrase = /no identity matched/.test(messageOf(error));
    throw badIdentityFailure(
      path,
      isWrongPassphrase ? 'the passphrase does not match' : 'it is encrypted, and damaged',
    );
  }
}

async function readBounded(stream: AsyncIterable<Buffer>, path: string): Promise<Buffer> {
  const chunks: Buffer[] = [];
  for await (const chunk of stream) chunks.push(chunk);
  const bytes = Buffer.concat(chunks);
  if (bytes.length > maxFileBytes) throw badIdentityFailure(path, `it is larger than ${maxFileBytes} bytes`);
  return bytes;
}

/** @param sourceName where the text came from, for error messages. @throws {Failure} `bad-identity`. */
export async function parseIdentities(text: string, sourceName: string): Promise<readonly string[]> {
  const lines = text.split(/\r?\n/).map((line, index) => ({ line: line.trim(), number: index + 1 }));
  const identities = lines.filter(({ line }) => line !== '' && !line.startsWith('#'));
  if (identities.length === 0) throw badIdentityFailure(sourceName, 'it contains none');
  const { Decrypter } = await import('age-encryption');
  for (const { line, number } of identities) {
    try {
      new Decrypter().addIdentity(line);
    } catch {
      // Don't attach the error as the cause: its message may quote the key.
      throw badIdentityFailure(sourceName, `line ${number}: ${whyInvalidIdentity(line)}`);
    }
  }
  return identities.map(({ line }) => line);
}

function whyInvalidIdentity(line: string): string {
  if (line.startsWith('age1')) return 'it is a public key; decryption needs the private one';
  if (line.startsWith(binaryHeader)) return 'it was encrypted for an identity, but is not one';
  if (line.startsWith('-----BEGIN')) return 'SSH keys are not supported here';
  if (line.startsWith('AGE-PLUGIN-')) return 'age plugins are not supported here: decrypt the snapshot with age -d';
  return line.startsWith('AGE-SECRET-KEY-') ? 'it is incomplete' : 'it does not start with AGE-SECRET-KEY-';
}

function badIdentityFailure(sourceName: string, why: string): Failure {
  return wrongUsageFailure({
    reason: 'bad-identity',
    what: `${sourceName} is not an age identity`,
    why,
    next: advise`to create an identity file: $ age-keygen -o FILE`,
  });
}

function identityExposedFailure(path: string, mode: number): Failure {
  return refusalFailure({
    reason: 'identity-exposed',
    what: `other users can read the identity file ${path}`,
    why: `its mode is ${(mode & 0o777).toString(8).padStart(4, '0')}, and it decrypts every snapshot`,
    next: advise`$ chmod 600 ${path}; if someone may have read it, use another key from now on`,
  });
}
