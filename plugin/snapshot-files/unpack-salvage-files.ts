import { openFile } from '../../core/base/files/source.ts';
import { openSalvageFiles } from '../../core/data/salvage/open-salvage-files.ts';
import type { SalvageFiles } from '../../core/data/salvage/salvage.ts';
import type { DecryptionKeys } from '../../core/backups/seal/unseal.ts';
import { isMemberDatabasePath, extractThirdPartySnapshot } from '../../core/backups/unpack/read-foreign.ts';
import { chainReadFailure } from '../../core/backups/unpack/unreadable-link.ts';
import type { Progress } from '../report/progress.ts';
import { createPartFile } from './create-part-file.ts';
import { PrivateTempDirectory } from './private-folder.ts';
import { WalSegmentCollector } from './ignored-log.ts';

/**
 * Unpacks a damaged snapshot or an archived data directory into a private folder, without checking the database.
 * @param options.resources deletes the folder when disposed.
 * @throws {Failure} `disk-full`; the errors of `extractThirdPartySnapshot`.
 */
export async function unpackSalvageFiles(
  {
    bytes,
    title,
    entry,
  }: { readonly bytes: AsyncIterable<Buffer>; readonly title: string; readonly entry?: string | undefined },
  options: {
    readonly resources: AsyncDisposableStack;
    readonly identities: DecryptionKeys;
    readonly progress: Progress;
  },
): Promise<SalvageFiles> {
  const { resources, identities, progress } = options;
  const folder = resources.use(await PrivateTempDirectory.create(0));
  const walCollector = new WalSegmentCollector(folder);
  const extraction = extractThirdPartySnapshot(bytes, {
    identities,
    entry,
    acceptsAnyContent: true,
    requireRoom: (neededBytes) => folder.requireRoom(neededBytes + walCollector.sizeBytes),
    onLogFile: (segment) => walCollector.collect(segment),
  });
  await using partFile = await createPartFile(folder.file('db'), { expectedBytes: 0, replace: false });
  try {
    for await (const chunk of extraction.bytes) {
      await partFile.write(chunk);
      progress.bytes(partFile.writtenBytes);
    }
  } catch (error) {
    throw chainReadFailure(title, error);
  }
  await partFile.commit({ replace: false });
  return walCollector.hasSegments || isMemberDatabasePath(extraction.location().entry)
    ? resources.use(await openSalvageFiles({ name: title, snap: folder.path, wal: folder.path }))
    : { name: title, database: resources.use(await openFile(folder.file('db'))), log: undefined };
}
