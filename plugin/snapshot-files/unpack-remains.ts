import { openFile } from '../../core/files/source.ts';
import { openSalvageFiles } from '../../core/salvage/open-remains.ts';
import type { SalvageFiles } from '../../core/salvage/salvage.ts';
import type { DecryptionKeys } from '../../core/seal/unseal.ts';
import { isMemberDatabasePath, extractThirdPartySnapshot } from '../../core/unpack/read-foreign.ts';
import type { Progress } from '../report/progress.ts';
import { createPartFile } from './create-part-file.ts';
import { PrivateTempDirectory } from './private-folder.ts';
import { WalSegmentCollector } from './ignored-log.ts';

/**
 * Unpacks a damaged snapshot or an archived data directory into a private folder, without checking the database.
 * @param parts.held deletes the folder.
 * @throws {Failure} `disk-full`; the errors of `extractThirdPartySnapshot`.
 */
export async function unpackSalvageFiles(
  {
    bytes,
    title,
    entry,
  }: { readonly bytes: AsyncIterable<Buffer>; readonly title: string; readonly entry?: string | undefined },
  parts: { readonly held: AsyncDisposableStack; readonly identities: DecryptionKeys; readonly progress: Progress },
): Promise<SalvageFiles> {
  const { held, identities, progress } = parts;
  const folder = held.use(await PrivateTempDirectory.create(0));
  const log = new WalSegmentCollector(folder.path);
  const unpacked = extractThirdPartySnapshot(bytes, { identities, entry, onLogFile: (segment) => log.keep(segment) });
  await using part = await createPartFile(folder.file('db'), { expectedBytes: 0, replace: false });
  for await (const piece of unpacked.bytes) {
    await part.write(piece);
    progress.bytes(part.writtenBytes);
  }
  await part.commit({ replace: false });
  return log.isSeen || isMemberDatabasePath(unpacked.found().entry)
    ? held.use(await openSalvageFiles({ name: title, snap: folder.path, wal: folder.path }))
    : { name: title, database: held.use(await openFile(folder.file('db'))), log: undefined };
}
