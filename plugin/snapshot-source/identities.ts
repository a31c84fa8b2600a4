import { Failure } from '../../core/failure.ts';
import { decryptAgeFileKey } from '../../core/seal/age-header.ts';
import type { DecryptionKeys } from '../../core/seal/unseal.ts';
import { listSavedAgeKeyFiles } from '../connect/agent/access-directory.ts';
import type { ReadContext } from '../connect/context.ts';
import { askSecret } from '../report/ask-secret.ts';
import { parseIdentities, readIdentityFile } from './identity-file.ts';

type Asking = Pick<ReadContext, 'terminal' | 'signal'>;
/** The input isn't echoed, so allow for typos. */
const mostTries = 3;

/**
 * The keys that decrypt a snapshot or bundle. `--identity` files are read immediately. If none were given, waits until
 * encrypted data is found, then tries the keys that `install` saved, and prompts once if none of them works.
 * @throws {Failure} the errors of readIdentityFile.
 */
export async function loadDecryptionKeys(files: readonly string[] = [], asking: Asking): Promise<DecryptionKeys> {
  if (files.length > 0) return (await Promise.all(files.map((file) => readFile(file, asking)))).flat();
  let saved: readonly string[] | undefined;
  let asked: Promise<readonly string[]> | undefined;
  return async (header) => {
    saved ??= await savedKeys(asking);
    if (saved.length > 0 && (header === undefined || (await fits(saved, header)))) return saved;
    return await (asked ??= askForIdentity(asking));
  };
}

/** Skips a file that cannot be used: it may belong to another cluster. */
async function savedKeys(asking: Asking): Promise<readonly string[]> {
  const keys: string[] = [];
  for (const file of await listSavedAgeKeyFiles())
    try {
      keys.push(...(await readFile(file, asking)));
    } catch (thrown) {
      asking.signal.throwIfAborted();
      if (!(thrown instanceof Failure)) throw thrown;
      asking.terminal.note(`warning: skipping a saved key: ${thrown.message}`);
    }
  return keys;
}

async function fits(keys: readonly string[], header: Buffer): Promise<boolean> {
  try {
    await decryptAgeFileKey(header, keys);
    return true;
  } catch (thrown) {
    if (thrown instanceof Failure && thrown.reason === 'seal-wrong-identity') return false;
    throw thrown;
  }
}

/**
 * Prompts for a key. Returns no keys if there is no terminal or no answer; decryption then fails and suggests
 * `--identity`.
 */
async function askForIdentity(asking: Asking): Promise<readonly string[]> {
  for (let tries = 1; ; tries += 1) {
    const answer = await askSecret(
      'It is encrypted. Enter the age identity file, or the identity itself (AGE-SECRET-KEY-1...; not shown): ',
      asking,
    );
    if (answer === undefined) return [];
    try {
      return /^AGE-/i.test(answer) ? await parseIdentities(answer, 'what was typed') : await readFile(answer, asking);
    } catch (thrown) {
      if (!(thrown instanceof Failure) || tries === mostTries) throw thrown;
      asking.terminal.prompts?.note(thrown.message);
    }
  }
}

async function readFile(file: string, asking: Asking): Promise<readonly string[]> {
  return await readIdentityFile(file, () => askSecret(`Passphrase of ${file}: `, asking));
}
