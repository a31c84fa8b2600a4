import { join } from 'node:path';
import type { FetchProgress, FetchRequest, BackupFileWithKey } from '../../../core/backups/fetch-messages.ts';
import { type FileHashes, SnapshotHasher } from '../../../core/data/database/checksum.ts';
import { ageHeaderByteRange } from '../../../core/backups/seal/open-appendix.ts';
import { type FileKey, ageHeaderOf } from '../../../core/backups/seal/unseal.ts';
import type { Store } from '../../../core/backups/store/store.ts';
import {
  decodeAndVerifyBackup,
  maxParallelFetches,
  mergeBackupChain,
} from '../../../core/backups/unpack/join-links.ts';
import { chainReadFailure } from '../../../core/backups/unpack/unreadable-link.ts';
import type { BackupService } from '../backup-service.ts';
import { writeDatabase } from '../drill/write-database.ts';

interface DownloadContext {
  readonly backups: BackupService;
  readonly folder: string;
  readonly emit?: (event: FetchProgress) => void;
  readonly signal: AbortSignal;
}

export function uncompressedSizeOf(links: readonly BackupFileWithKey[]): number {
  return links.reduce((sum, { manifest }) => sum + manifest.sizeBytes, 0);
}

/**
 * Writes a backup into `folder` as one decrypted, uncompressed file. Checks each file of the chain against the hash
 * that the plugin sent.
 * @throws {Failure} an `UnreadableChainFileFailure`, or the store's error.
 */
export async function downloadBackup(
  request: Pick<FetchRequest, 'store' | 'links' | 'manifest' | 'cut'>,
  { backups, folder, emit, signal }: DownloadContext,
): Promise<{ readonly file: string; readonly hashes: FileHashes }> {
  const { links, manifest } = request;
  await using openedStore = await backups.stores.open(request.store, signal);
  const { store } = openedStore;
  using holds = new DisposableStack();
  for (const { name } of links) holds.use(backups.stores.hold(store.url, name));
  const read = ({ name }: BackupFileWithKey) => store.read(name, undefined, signal);
  const totalBytes = uncompressedSizeOf(links);
  const progressReporterFor = (part: FetchProgress['part']) => (doneBytes: number) =>
    emit?.({ event: 'progress', part, doneBytes, totalBytes });
  const [file, hasher] = [join(folder, 'snapshot.db'), new SnapshotHasher()];
  const write = (plaintext: AsyncIterable<Buffer>, part: FetchProgress['part']) =>
    writeDatabase({
      plain: plaintext,
      file,
      expectedBytes: totalBytes,
      host: backups,
      onProgress: progressReporterFor(part),
      signal,
    });
  const options = { identities: [], signal };
  if (links.length > 1) {
    const plaintext = mergeBackupChain(links.map(withDecodedFileKey), {
      ...options,
      read,
      folder,
      hash: hasher,
      untilRevision: request.cut?.revision,
      onFetched: progressReporterFor('fetch'),
    });
    await write(plaintext, 'join');
  } else {
    const [link] = links;
    const plaintext = decodeAndVerifyBackup({ ...withDecodedFileKey(link), manifest }, read(link), options, hasher);
    await write(plaintext, 'fetch').catch((error: unknown) => {
      throw chainReadFailure(link.name, error);
    });
  }
  return { file, hashes: hasher.finish() };
}

export function withDecodedFileKey(link: BackupFileWithKey): BackupFileWithKey & { readonly key: FileKey | undefined } {
  return { ...link, key: link.fileKey === undefined ? undefined : { fileKey: Buffer.from(link.fileKey, 'base64') } };
}

/** Each file's age header in base64, or null if the file isn't encrypted. */
export async function readAgeHeaders(
  store: Store,
  names: readonly string[],
  signal: AbortSignal,
): Promise<(string | null)[]> {
  const headers: (string | null)[] = [];
  for (let start = 0; start < names.length; start += maxParallelFetches) {
    const batch = names
      .slice(start, start + maxParallelFetches)
      .map((name) => ageHeaderOf(store.read(name, ageHeaderByteRange, signal)));
    for (const header of await Promise.all(batch)) headers.push(header?.toString('base64') ?? null);
  }
  return headers;
}
