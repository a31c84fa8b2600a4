/** Encrypts an unencrypted backup on its way into a store that encrypts. */
import { publishSnapshot, type PublishOptions, type PublishedSnapshot } from '../../../core/backup/publish.ts';
import { ensureReadme } from '../../../core/backup/readme.ts';
import { snapshotModifiedFailure } from '../../../core/database/altered.ts';
import { encodedFileExtension, observeChunks, type BackupEncodingOptions } from '../../../core/seal/seal.ts';
import { decryptAndDecompress } from '../../../core/seal/unseal.ts';
import type { SnapshotManifest } from '../../../core/snapshot/manifest.ts';
import type { StoreFiles } from '../../stores/store-connection.ts';

export function encryptedName(name: string, seal: BackupEncodingOptions): string {
  if (name.endsWith('.age')) return name;
  return `${name.replace(/\.(zst|gz)$/, '')}${encodedFileExtension(seal)}`;
}

/**
 * The copy gets a new name and a new manifest. An increment then follows the encrypted copy of the backup before it.
 * @param how.signer pass it only if the original's signature is valid: we would otherwise vouch for unverified claims.
 * @throws {Failure} `snapshot-altered`; as `publishSnapshot`.
 */
export async function copyEncrypted(
  to: StoreFiles,
  source: {
    readonly name: string;
    readonly manifest: SnapshotManifest;
    readonly bytes: (signal: AbortSignal) => AsyncIterable<Buffer>;
  },
  how: Pick<PublishOptions, 'seal' | 'signer' | 'signal'> & {
    readonly onBytes: (doneBytes: number) => void;
    readonly onVerify: () => void;
  },
): Promise<PublishedSnapshot> {
  const { seal, signer, signal, onBytes } = how;
  const { stored, ...manifest } = source.manifest;
  delete manifest.signature;
  delete manifest.bundle;
  const { increment } = manifest;
  if (increment?.after !== undefined)
    manifest.increment = {
      ...increment,
      after: { ...increment.after, name: encryptedName(increment.after.name, seal) },
    };
  let doneBytes = 0;
  const bytes = observeChunks(source.bytes(signal), (piece) => onBytes((doneBytes += piece.length)));
  const published = await publishSnapshot({
    store: to,
    name: encryptedName(source.name, seal),
    writing: { expectedBytes: manifest.sizeBytes },
    plain: decryptAndDecompress(bytes, { identities: [] }).bytes,
    seal,
    keyIndex: stored?.keyIndex && Buffer.from(stored.keyIndex.data, 'base64'),
    describe: ({ sha256 }) => {
      if (sha256 === manifest.sha256) return manifest;
      throw snapshotModifiedFailure(source.name, 'its content does not match its manifest');
    },
    onReadBack: (readBytes) => (readBytes === 0 ? how.onVerify() : onBytes(readBytes)),
    signer,
    alteredReason: 'snapshot-altered-by-store',
    signal,
  });
  await ensureReadme(to, signal);
  return published;
}
