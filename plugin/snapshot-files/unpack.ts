import { snapshotModifiedFailure } from '../../core/data/database/member-damaged.ts';
import { SnapshotHasher, type FileHashes } from '../../core/data/database/checksum.ts';
import type { DecryptionKeys } from '../../core/backups/seal/unseal.ts';
import { writeManifest, type SnapshotManifest } from '../../core/data/snapshot/manifest.ts';
import { backupName } from '../../core/backups/survey/describe.ts';
import { describeDeltasAfter, isCompanionFile, isNamedLikeSnapshot } from '../../core/backups/survey/names.ts';
import { isMemberDatabasePath, extractThirdPartySnapshot } from '../../core/backups/unpack/read-foreign.ts';
import { chainReadFailure } from '../../core/backups/unpack/unreadable-link.ts';
import type { Progress } from '../report/progress.ts';
import type { Dialog } from '../report/terminal.ts';
import { createPartFile } from './create-part-file.ts';
import { WalSegmentCollector } from './ignored-log.ts';
import { PrivateTempDirectory } from './private-folder.ts';
import { replayWalIfNeeded } from './salvaged.ts';

export interface UnpackOptions {
  readonly identities: DecryptionKeys;
  readonly progress: Progress;
  readonly terminal: Dialog;
  /** Leave a member's database as it is, without replaying its log. */
  readonly skipWalReplay?: boolean | undefined;
}

/** Collects what there is to say about how a snapshot was found. */
export interface Caveats {
  /** For something that can't make the snapshot the wrong one. */
  readonly remark: (text: string) => void;
  /** For a reason why the snapshot that we chose may not be the newest. Naming a snapshot must settle it. */
  readonly doubtChoice: (text: string) => void;
}

/**
 * Decrypts, decompresses and unpacks a stream into a private folder, and checks it against its manifest.
 * @throws {Failure} `disk-full`, `snapshot-altered`; the errors of `extractThirdPartySnapshot`.
 */
export async function unpackSnapshotStream(
  options: UnpackOptions &
    Partial<Caveats> & {
      readonly bytes: AsyncIterable<Buffer>;
      readonly name: string;
      readonly title: string;
      /** Selects one database in an archive. */
      readonly entry?: string | undefined;
      readonly manifest: SnapshotManifest | undefined;
      readonly signal?: AbortSignal;
    },
): Promise<PlainSnapshot> {
  const { bytes, name, entry, manifest, identities, progress, terminal, remark, doubtChoice } = options;
  const title = entry === undefined ? options.title : backupName({ path: options.title, entry });
  const storedFile = manifest?.stored;
  if (storedFile !== undefined && storedFile.name !== name) {
    throw snapshotModifiedFailure(name, `its manifest belongs to ${storedFile.name}`);
  }
  const expectedBytes = manifest?.sizeBytes ?? 0;
  await using cleanup = new AsyncDisposableStack();
  const folder = cleanup.use(await PrivateTempDirectory.create(expectedBytes));
  const file = folder.file('snapshot.db');
  await using partFile = await createPartFile(file, { expectedBytes, replace: false });
  const hasher = new SnapshotHasher();
  const walCollector = new WalSegmentCollector(folder);
  const otherFiles: string[] = [];
  const extraction = extractThirdPartySnapshot(bytes, {
    identities,
    entry,
    // The comparison with a manifest tells damage from a file that was never a snapshot.
    acceptsAnyContent: manifest !== undefined,
    requireRoom:
      manifest === undefined ? (neededBytes) => folder.requireRoom(neededBytes + walCollector.sizeBytes) : undefined,
    onLogFile: (segment) => walCollector.collect(segment),
    onOtherFile: (otherFile) => otherFiles.push(otherFile),
  });
  try {
    for await (const chunk of extraction.bytes) {
      if (hasher.sizeBytes + chunk.length > (manifest?.sizeBytes ?? Infinity)) {
        throw snapshotModifiedFailure(name, 'its unpacked content is longer than its manifest says');
      }
      await partFile.write(chunk);
      hasher.update(chunk);
      progress.bytes(hasher.sizeBytes, manifest?.sizeBytes);
    }
  } catch (error) {
    throw chainReadFailure(options.title, error);
  }
  const plainHashes = hasher.finish();
  if (storedFile !== undefined && extraction.stored().sha256 !== storedFile.sha256) {
    throw snapshotModifiedFailure(name, 'its content differs from what was stored');
  }
  if (manifest !== undefined && plainHashes.sha256 !== manifest.sha256) {
    throw snapshotModifiedFailure(name, 'its unpacked content does not match its manifest');
  }
  await partFile.commit({ replace: false });
  if (manifest !== undefined) await writeManifest(file, manifest);
  const omissions = describeOmissions(title, extraction.location().entry, otherFiles);
  for (const text of omissions) (entry === undefined ? doubtChoice : remark)?.(text);
  const { signal = new AbortController().signal, skipWalReplay } = options;
  const memberFiles = { title, database: file, snap: folder.path, logFolder: folder.path };
  const isMemberData = walCollector.hasSegments || isMemberDatabasePath(extraction.location().entry);
  const databaseFile = isMemberData
    ? await replayWalIfNeeded(memberFiles, cleanup, { progress, terminal, signal, skipWalReplay })
    : file;
  const resources = cleanup.move();
  const hashes = isMemberData ? undefined : plainHashes;
  return {
    file: databaseFile,
    // The entry's name is what settles the doubts about an archive.
    title: omissions.length === 0 ? title : backupName({ path: options.title, entry: extraction.location().entry }),
    hashes,
    timestampFile: file,
    [Symbol.asyncDispose]: () => resources.disposeAsync(),
  };
}

/** Names the other files of an archive that may have later data than its database `entry`. */
function describeOmissions(title: string, entry: string | undefined, otherFiles: readonly string[]): string[] {
  const deltas = describeDeltasAfter(entry ?? '', otherFiles);
  const unreadFile = otherFiles.findLast((file) => isNamedLikeSnapshot(file) && !isCompanionFile(file));
  return [
    ...(deltas === undefined ? [] : [`${title}: ${deltas}`]),
    ...(unreadFile === undefined
      ? []
      : [`${title} also has files that can't be read as snapshots, such as ${unreadFile}`]),
  ];
}

/** A snapshot as a plain file on this machine, with its manifest beside it if it has one. A temporary copy is deleted on disposal. */
export interface PlainSnapshot extends AsyncDisposable {
  readonly file: string;
  /** Set if the manifest beside `file` describes another snapshot. `readOwnManifest` then ignores it. */
  readonly hasStaleManifest?: boolean | undefined;
  /** The name to show. It equals `file` unless that is a temporary copy. */
  readonly title: string;
  /**
   * Set for a temporary copy that was hashed as it was written. The hashes stay valid, because nobody else can change a
   * file in our private folder.
   */
  readonly hashes?: FileHashes | undefined;
  /** The file whose modification time says when the snapshot was taken. */
  readonly timestampFile: string;
  /**
   * Used instead of the modification time of `timestampFile` if the snapshot came from a store or a redirected file.
   */
  readonly storedAt?: string | undefined;
  /** Set if the snapshot came through a pipe, so that neither `timestampFile` nor `storedAt` says when it was taken. */
  readonly isUndated?: boolean;
}
