/** Writes the copy of one backup to a store, unchanged or encrypted. */
import {
  putManifest,
  deleteFailedUpload,
  publishSnapshot,
  type PublishOptions,
  type PublishedSnapshot,
} from '../../../core/backups/publish.ts';
import { verifyByReadingBack, type WritableStore } from '../../../core/backups/read-back.ts';
import { ensureReadme } from '../../../core/backups/readme.ts';
import { snapshotModifiedFailure } from '../../../core/data/database/member-damaged.ts';
import { Failure } from '../../../core/base/errors/failure.ts';
import {
  SizeAndSha256Hasher,
  observeChunks,
  encodedFileExtension,
  type BackupEncodingOptions,
} from '../../../core/backups/seal/seal.ts';
import { decryptAndDecompress } from '../../../core/backups/seal/unseal.ts';
import { manifestPath, type SnapshotManifest, type NamedBackup } from '../../../core/data/snapshot/manifest.ts';
import { recoveryBundleFileName } from '../../../core/data/snapshot/store-names.ts';

/** A snapshot to copy, in its stored form. */
export interface SourceBackup extends NamedBackup {
  readonly sizeBytes: number | undefined;
  readonly bytes: (signal: AbortSignal) => AsyncIterable<Buffer>;
  /** The snapshot's path, if it is on this machine. */
  readonly file?: string;
  /** The recovery bundle, if the manifest names one. */
  readonly bundle: ((signal: AbortSignal) => AsyncIterable<Buffer>) | undefined;
}

interface CopyOptions {
  readonly signal: AbortSignal;
  readonly onBytes: (doneBytes: number) => void;
  readonly onVerify: () => void;
  /** Delays the manifest. If it throws, the copy is deleted. */
  readonly beforeManifest: () => Promise<void>;
}

/**
 * Tells whether the store already has a complete copy of the snapshot. Checking the manifest is enough, because it is
 * written last.
 */
export async function hasManifest(store: WritableStore, name: string, signal: AbortSignal): Promise<boolean> {
  try {
    const chunks = store.read(manifestPath(name), undefined, signal)[Symbol.asyncIterator]();
    await chunks.next();
    await chunks.return?.();
    return true;
  } catch (error) {
    if (error instanceof Failure && error.reason === 'store-file-missing') return false;
    throw error;
  }
}

/**
 * Copies a snapshot and its bundle, then the manifest. The signed manifest says "verified" and can't be changed, so
 * both files are read back before it is written.
 * @throws {Failure} `snapshot-altered`, `snapshot-altered-by-store`; store failures. Partial copies are deleted.
 */
export async function copySnapshotToStore(
  targetStore: WritableStore,
  { name, manifest, sizeBytes, bytes: readSnapshot, bundle: readBundle }: SourceBackup,
  options: CopyOptions,
): Promise<void> {
  const { signal, onBytes } = options;
  const { sha256 } = manifest.stored ?? manifest;
  assertManifestMatchesName(name, manifest);
  let doneBytes = 0;
  const countedBytes = observeChunks(readSnapshot(signal), (chunk) => onBytes((doneBytes += chunk.length)));
  const writeOptions = sizeBytes === undefined ? {} : { expectedBytes: sizeBytes };
  await targetStore.write(name, withChecksumCheck(countedBytes, name, sha256), writeOptions, signal);
  const readBackOptions = { store: targetStore, alteredReason: 'snapshot-altered-by-store', signal } as const;
  const writtenNames = [name];
  try {
    if (readBundle !== undefined && manifest.bundle !== undefined) {
      const { name: bundleName, sha256: bundleSha256 } = manifest.bundle;
      await targetStore.write(bundleName, withChecksumCheck(readBundle(signal), bundleName, bundleSha256), {}, signal);
      writtenNames.unshift(bundleName);
      await verifyByReadingBack({ ...readBackOptions, name: bundleName, expected: manifest.bundle });
    }
    options.onVerify();
    await verifyByReadingBack({ ...readBackOptions, name, expected: { sha256 }, onBytes });
    await options.beforeManifest();
    await putManifest(targetStore, name, manifest, signal);
    await ensureReadme(targetStore, signal);
  } catch (error) {
    await deleteFailedUpload(targetStore, name, writtenNames);
    throw error;
  }
}

/** Rejects a manifest that belongs to another snapshot, or names another bundle. */
export function assertManifestMatchesName(name: string, { stored, bundle }: SnapshotManifest): void {
  if (stored !== undefined && stored.name !== name) {
    throw snapshotModifiedFailure(name, `its manifest belongs to ${stored.name}`);
  }
  if (bundle !== undefined && bundle.name !== recoveryBundleFileName(name)) {
    throw snapshotModifiedFailure(name, `its manifest names the bundle ${bundle.name}`);
  }
}

/** Passes the bytes through and throws if their checksum is wrong. That aborts the write, so the file never appears. */
async function* withChecksumCheck(
  bytes: AsyncIterable<Buffer>,
  name: string,
  sha256: string,
): AsyncGenerator<Buffer, void, undefined> {
  const hash = new SizeAndSha256Hasher();
  yield* observeChunks(bytes, (chunk) => hash.update(chunk));
  if (hash.finish().sha256 !== sha256) throw snapshotModifiedFailure(name, 'its content does not match its manifest');
}

export function encryptedName(name: string, encryption: BackupEncodingOptions): string {
  if (name.endsWith('.age')) return name;
  return `${name.replace(/\.(zst|gz)$/, '')}${encodedFileExtension(encryption)}`;
}

/**
 * Writes an encrypted copy of a backup, with a new name and a new manifest. An increment's new manifest refers to the
 * encrypted copy of the previous backup.
 * @param options.signer signs the new manifest. Pass it only if the original's signature is valid, or we would be
 * signing unverified claims.
 * @throws {Failure} `snapshot-altered`, and the failures of `publishSnapshot`.
 */
export async function copyEncrypted(
  targetStore: WritableStore,
  source: Pick<SourceBackup, 'name' | 'manifest' | 'bytes'>,
  options: Pick<PublishOptions, 'seal' | 'signer'> & CopyOptions,
): Promise<PublishedSnapshot> {
  const { seal: encryption, signer, signal, onBytes } = options;
  const { stored, ...manifest } = source.manifest;
  delete manifest.signature;
  delete manifest.bundle;
  const { increment } = manifest;
  if (increment?.after !== undefined) {
    manifest.increment = {
      ...increment,
      after: { ...increment.after, name: encryptedName(increment.after.name, encryption) },
    };
  }
  let doneBytes = 0;
  const bytes = observeChunks(source.bytes(signal), (chunk) => onBytes((doneBytes += chunk.length)));
  const publishedSnapshot = await publishSnapshot({
    store: targetStore,
    name: encryptedName(source.name, encryption),
    writeOptions: { expectedBytes: manifest.sizeBytes },
    plain: decryptAndDecompress(bytes, { identities: [] }).bytes,
    seal: encryption,
    keyIndex: stored?.keyIndex && Buffer.from(stored.keyIndex.data, 'base64'),
    describe: ({ sha256 }) => {
      if (sha256 === manifest.sha256) return manifest;
      throw snapshotModifiedFailure(source.name, 'its content does not match its manifest');
    },
    onReadBack: (readBytes) => (readBytes === 0 ? options.onVerify() : onBytes(readBytes)),
    complete: (verifiedManifest) => options.beforeManifest().then(() => verifiedManifest),
    signer,
    alteredReason: 'snapshot-altered-by-store',
    signal,
  });
  await ensureReadme(targetStore, signal);
  return publishedSnapshot;
}
