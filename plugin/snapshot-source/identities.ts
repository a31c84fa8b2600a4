import { homedir } from 'node:os';
import { Failure } from '../../core/base/errors/failure.ts';
import { decryptAgeFileKey } from '../../core/backups/seal/age-header.ts';
import type { DecryptionKeys } from '../../core/backups/seal/unseal.ts';
import { listSavedAgeKeyFiles } from '../connect/agent/access-directory.ts';
import type { ReadContext } from '../connect/context.ts';
import { askSecret } from '../report/ask-secret.ts';
import { parseIdentities, readIdentityFile } from './identity-file.ts';

type PromptContext = Pick<ReadContext, 'terminal' | 'signal'>;
/** How many times to prompt for the key. Typos are likely, because the input isn't echoed. */
const maxTries = 3;

/**
 * The keys that decrypt a snapshot or bundle. `--identity` files are read immediately. If none were given, waits until
 * encrypted data is found, then tries the keys that `install` saved, and prompts once if none of them works.
 * @throws {Failure} the errors of readIdentityFile.
 */
export async function loadDecryptionKeys(
  files: readonly string[] = [],
  context: PromptContext,
): Promise<DecryptionKeys> {
  if (files.length > 0) return (await Promise.all(files.map((file) => readKeyFile(file, context)))).flat();
  let cachedKeys: readonly string[] | undefined;
  let promptedKeys: Promise<readonly string[]> | undefined;
  return async (header) => {
    cachedKeys ??= await readSavedKeys(context);
    if (cachedKeys.length > 0 && (header === undefined || (await canDecrypt(cachedKeys, header)))) return cachedKeys;
    return await (promptedKeys ??= askForIdentity(context));
  };
}

/**
 * Reads the keys that `install` saved. An unusable file is only mentioned, because it may belong to another
 * cluster.
 */
async function readSavedKeys(context: PromptContext): Promise<readonly string[]> {
  const keys: string[] = [];
  for (const file of await listSavedAgeKeyFiles()) {
    try {
      keys.push(...(await readKeyFile(file, context)));
    } catch (error) {
      context.signal.throwIfAborted();
      if (!(error instanceof Failure)) throw error;
      context.terminal.note(`Skipping a saved key: ${error.message}`);
    }
  }
  return keys;
}

async function canDecrypt(keys: readonly string[], header: Buffer): Promise<boolean> {
  try {
    await decryptAgeFileKey(header, keys);
    return true;
  } catch (error) {
    if (error instanceof Failure && error.reason === 'seal-wrong-identity') return false;
    throw error;
  }
}

/**
 * Prompts for a key. Returns no keys if there is no terminal or no answer; decryption then fails and suggests
 * `--identity`.
 */
export async function askForIdentity(context: PromptContext): Promise<readonly string[]> {
  for (let tries = 1; ; tries += 1) {
    const answer = await askSecret(
      'It is encrypted. Enter the age identity file, or the identity itself (AGE-SECRET-KEY-1...; not shown): ',
      context,
    );
    if (answer === undefined) return [];
    // No shell has seen the answer, so expand `~` here.
    const file = answer.replace(/^~(?=[/\\])/, () => homedir());
    try {
      return /^AGE-/i.test(answer) ? await parseIdentities(answer, 'what was typed') : await readKeyFile(file, context);
    } catch (error) {
      if (!(error instanceof Failure) || tries === maxTries) throw error;
      context.terminal.prompts?.note(error.message);
    }
  }
}

async function readKeyFile(file: string, context: PromptContext): Promise<readonly string[]> {
  return await readIdentityFile(file, () => askSecret(`Passphrase of ${file}: `, context));
}
