import { join } from 'node:path';
import { Failure, messageOf } from '../failure.ts';
import { pathOnHost } from '../files/host-path.ts';
import { readTextFile } from '../files/text-file.ts';
import { credentialsFileBytes } from './definition.ts';
import { credentialsMissing } from './store-failure.ts';

interface Place {
  readonly url: string;
  readonly hostRoot?: string | undefined;
}

/** @throws {Failure} `store-credentials-missing` */
export async function readCredentialsFile(path: string, { url, hostRoot = '/' }: Place): Promise<string> {
  try {
    // As the node's own root means the path.
    return await readTextFile(join(hostRoot, await pathOnHost(hostRoot, path)), credentialsFileBytes);
  } catch (cause) {
    throw credentialsMissing(url, messageOf(cause), otherFile, cause);
  }
}

const otherFile = 'give the store other credentials, or put that file on every node';

/** Runs a parser on a node's file. @throws {Failure} `store-credentials-missing`, with the parser's reason. */
export async function parsedOnNode<Parsed>(
  { path, url }: { readonly path: string; readonly url: string },
  parse: () => Promise<Parsed>,
): Promise<Parsed> {
  try {
    return await parse();
  } catch (thrown) {
    if (!(thrown instanceof Failure) || thrown.reason !== 'bad-credentials') throw thrown;
    throw credentialsMissing(url, `${path}: ${thrown.why}`, 'correct that file on every node');
  }
}

/**
 * What is made of a file of a node, made anew whenever that was renewed. One that is half written counts for nothing.
 * @throws {Failure} `store-credentials-missing`; what `make` throws the first time.
 */
export async function credentialsFile<Made>(
  path: string,
  place: Place,
  make: (text: string) => Promise<Made>,
): Promise<() => Promise<Made>> {
  let text = await readCredentialsFile(path, place);
  let made = await make(text);
  return async () => {
    const now = await readCredentialsFile(path, place).catch(() => text);
    if (now === text) return made;
    made = await make(now).catch(() => made);
    text = now;
    return made;
  };
}
