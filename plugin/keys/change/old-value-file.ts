/** The file in which `put` and `del` save a key's old value: its bytes and nothing else, perhaps encrypted with age. */
import { readFile } from 'node:fs/promises';
import { basename } from 'node:path';
import { decryptBytes, type DecryptionKeys } from '../../../core/backups/seal/unseal.ts';
import { asFailure } from '../../../core/base/errors/failure.ts';

const fileNamePattern = /^(.*)\.\d+(?:-\d+)?(\.plain)?\.value(\.age)?$/;

/** Leaves room for the rest of the name within the 255 bytes that file systems allow. */
const maxStemLength = 220;

function keyToFileStem(key: string): string {
  return key.replaceAll(/[^\w.-]+/g, '-').replace(/^-+/, '');
}

/** @param isPlain marks a value that was stored in plain text although its resource is encrypted. */
export function oldValueFileName(key: string, modRevision: number, isPlain: boolean): string {
  return `${keyToFileStem(key).slice(0, maxStemLength) || 'key'}.${modRevision}${isPlain ? '.plain' : ''}.value`;
}

/**
 * Checks whether the file's name identifies it as an old value of this key. Returns undefined if not, and `plain` if
 * the name says that etcd stored the value unencrypted. Our first release saved all values decrypted, but never added
 * the `.plain` suffix.
 */
export function oldValueFileKind(file: string | undefined, key: string): 'value' | 'plain' | undefined {
  const [, stem, plainSuffix] = fileNamePattern.exec(basename(file ?? '')) ?? [];
  if (stem?.slice(0, maxStemLength) !== keyToFileStem(key).slice(0, maxStemLength)) return undefined;
  return plainSuffix === undefined ? 'value' : 'plain';
}

/**
 * Reads the value for `put`. Decrypts only old values that we have encrypted: any other age file is itself the value.
 * @throws {Failure} `value-unreadable`; the errors of decryption.
 */
export async function readValueFile(file: string, identities: DecryptionKeys): Promise<Buffer> {
  const content = await readFile(file).catch((error: unknown) => {
    throw asFailure(error, { reason: 'value-unreadable', what: `cannot read ${file}` });
  });
  const [, , , ageSuffix] = fileNamePattern.exec(basename(file)) ?? [];
  return ageSuffix === undefined ? content : await decryptBytes(content, identities);
}
