/** Finds the encryption configuration that can read the chosen copy. */
import { advise, nothingTouched, offeredFlags, refusalFailure } from '../../../core/base/errors/failure.ts';
import { decodeFile } from '../../../core/base/files/text-file.ts';
import type { SnapshotFacts } from '../../../core/backups/examine.ts';
import { AtRestEncryptionKeys } from '../../../core/data/keyspace/decrypt.ts';
import { findMissingEncryptionKeys } from '../../../core/data/keyspace/decryptable.ts';
import { parseEncryptionConfiguration } from '../../../core/data/keyspace/encryption-configuration.ts';
import { findWrongKeys } from '../rebuild/read-backup.ts';
import type { SavedFiles } from '../rebuild/saved-files.ts';

/**
 * All nodes get the same file, so that each API server can read what the others write.
 * @returns undefined if nothing in the snapshot is encrypted.
 * @throws {Failure} `snapshot-undecryptable`.
 */
export async function chooseEncryptionFile(
  { file, encryption }: Pick<SnapshotFacts, 'file' | 'encryption'>,
  sources: readonly SavedFiles[],
  signal: AbortSignal,
): Promise<string | undefined> {
  const encrypted = findMissingEncryptionKeys(encryption, undefined);
  if (encrypted.length === 0) return undefined;
  const texts = new Set(sources.flatMap(({ files }) => [...files.values()].map(decodeFile)));
  for (const text of [...texts].filter((each) => each.includes('EncryptionConfig'))) {
    if (!namesAllKeys(text, encryption)) continue;
    if ((await findWrongKeys(file, new AtRestEncryptionKeys(text), signal)).length === 0) return text;
  }
  const keyNames = new Set(encrypted.map(({ provider, keyName }) => [provider, keyName].filter(Boolean).join(' ')));
  throw refusalFailure({
    reason: 'snapshot-undecryptable',
    what: 'the data is encrypted, and no EncryptionConfiguration on the nodes can read it',
    why: `it needs these keys: ${[...keyNames].join(', ')}`,
    next: advise`${nothingTouched}; find a copy of that file, and add ${offeredFlags(['--supply', '/etc/kubernetes/pki/encryption.yaml=FILE'])}`,
  });
}

function namesAllKeys(text: string, usages: SnapshotFacts['encryption']): boolean {
  try {
    return findMissingEncryptionKeys(usages, { file: '', resources: parseEncryptionConfiguration(text) }).length === 0;
  } catch {
    return false;
  }
}
