import { Failure, messageOf } from '../../base/errors/failure.ts';
import { readTextFile } from '../../base/files/text-file.ts';
import { maxCredentialsFileBytes } from './definition.ts';
import { resolveUnderHostRoot } from './host-root.ts';
import { credentialsMissingFailure } from './store-failure.ts';

interface CredentialsFileContext {
  readonly url: string;
  readonly hostRoot?: string | undefined;
}

/** @throws {Failure} `store-credentials-missing` */
export async function readCredentialsFile(
  path: string,
  { url, hostRoot = '/' }: CredentialsFileContext,
): Promise<string> {
  try {
    return await readTextFile(await resolveUnderHostRoot(hostRoot, path), maxCredentialsFileBytes);
  } catch (cause) {
    throw credentialsMissingFailure(url, messageOf(cause), missingFileAdvice, cause);
  }
}

const missingFileAdvice = 'give the store other credentials, or put that file on every node';

/**
 * Runs `parse` on a credentials file on the node.
 * @throws {Failure} `store-credentials-missing`, with the parser's reason.
 */
export async function withCredentialsFileErrors<Parsed>(
  { path, url }: { readonly path: string; readonly url: string },
  parse: () => Parsed | Promise<Parsed>,
): Promise<Parsed> {
  try {
    return await parse();
  } catch (error) {
    if (!(error instanceof Failure) || error.reason !== 'bad-credentials') throw error;
    throw credentialsMissingFailure(url, `${path}: ${error.why}`, 'correct that file on every node');
  }
}

/**
 * Builds a value from a credentials file on the node, and rebuilds it whenever the file changes. Keeps the previous
 * value if the file is half written.
 * @throws {Failure} `store-credentials-missing`; any error from the first call of `buildValue`.
 */
export async function createCredentialsFileLoader<Value>(
  path: string,
  context: CredentialsFileContext,
  buildValue: (text: string) => Promise<Value>,
): Promise<() => Promise<Value>> {
  let text = await readCredentialsFile(path, context);
  let value = await buildValue(text);
  return async () => {
    const currentText = await readCredentialsFile(path, context).catch(() => text);
    if (currentText === text) return value;
    value = await buildValue(currentText).catch(() => value);
    text = currentText;
    return value;
  };
}
