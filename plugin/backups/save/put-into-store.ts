import { publishSnapshot, type PublishedSnapshot } from '../../../core/backup/publish.ts';
import { snapshotModifiedFailure } from '../../../core/database/altered.ts';
import { streamFileChunks } from '../../../core/files/file-bytes.ts';
import { observeChunks, encodedFileExtension, type BackupEncodingOptions } from '../../../core/seal/seal.ts';
import type { SnapshotManifest } from '../../../core/snapshot/manifest.ts';
import { formatBackupFileName } from '../../../core/snapshot/store-names.ts';
import type { StoreFiles } from '../../stores/store-connection.ts';

/** The certificate and key of an access file, which sign a manifest. */
export interface SigningCredentials {
  readonly certificate: string;
  readonly key: string;
}

export interface StoreUploadOptions {
  readonly store: StoreFiles;
  /** A plain snapshot on this machine whose pages have been checked. */
  readonly file: string;
  readonly manifest: SnapshotManifest;
  /** The snapshot's name, if the user chose one. */
  readonly name?: string;
  readonly replace?: boolean;
  readonly seal: BackupEncodingOptions;
  /** Undefined without an access file: the manifest is then unsigned. */
  readonly signer: SigningCredentials | undefined;
  readonly signal: AbortSignal;
  readonly onBytes: (doneBytes: number) => void;
  readonly onVerify: () => void;
}

/** Publishes a file. @throws {Failure} `snapshot-altered` if the file is not the one that was checked; as `publishSnapshot`. */
export async function uploadSnapshotToStore(put: StoreUploadOptions): Promise<PublishedSnapshot> {
  const { store, file, manifest, seal, signer, signal, onBytes } = put;
  const usualName = {
    cluster: manifest.cluster.name,
    time: new Date(manifest.time),
    suffix: encodedFileExtension(seal),
  };
  async function* read(): AsyncGenerator<Buffer, void, undefined> {
    let doneBytes = 0;
    const pieces = streamFileChunks(file);
    yield* observeChunks(pieces, (piece) => onBytes((doneBytes += piece.length)));
  }
  return await publishSnapshot({
    store,
    name: put.name ?? formatBackupFileName(usualName),
    writing: { expectedBytes: manifest.sizeBytes, replace: put.replace },
    plain: read(),
    seal,
    describe: ({ sha256 }) => {
      if (sha256 !== manifest.sha256) throw snapshotModifiedFailure(file, 'it was written to after it was checked');
      return { ...manifest, pagesChecked: true };
    },
    onReadBack: (doneBytes) => (doneBytes === 0 ? put.onVerify() : onBytes(doneBytes)),
    signer,
    alteredReason: 'snapshot-altered-by-store',
    signal,
  });
}
