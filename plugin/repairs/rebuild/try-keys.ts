import { openDatabase } from '../../../core/database/open-database.ts';
import { openFile } from '../../../core/files/source.ts';
import type { AtRestEncryptionKeys } from '../../../core/keyspace/decrypt.ts';
import { readKeys, readValue } from '../../../core/keyspace/keyspace.ts';
import { parseEncryptedValueHeader } from '../../../core/kubernetes/encryption.ts';
import { decodeObject } from '../../../core/kubernetes/object.ts';

/** An API server doesn't become ready if it can't list these. */
const prefixes = ['/registry/secrets/', '/registry/configmaps/'];

/**
 * The names of the snapshot's encryption keys for which `keys` decrypts no object. A matching name proves little: most
 * guides call their key `key1`. A KMS can't be tried from here.
 */
export async function findWrongKeys(file: string, keys: AtRestEncryptionKeys, signal: AbortSignal): Promise<string[]> {
  await using source = await openFile(file);
  const database = await openDatabase(source);
  const works = new Map<string, boolean>();
  for await (const record of readKeys({ database, prefixes, signal })) {
    const value = await readValue(database, record);
    const header = parseEncryptedValueHeader(value);
    const name = `${header?.provider} ${header?.keyName}`;
    if (header === undefined || header.provider.startsWith('kms') || works.get(name) === true) continue;
    works.set(name, 'object' in decodeObject(keys.decrypt(Buffer.from(record.key), value) ?? value));
  }
  return [...works].flatMap(([name, isRight]) => (isRight ? [] : [name]));
}
