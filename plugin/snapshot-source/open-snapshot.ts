import { openFile, type RandomAccessSource } from '../../core/base/files/source.ts';
import { once } from '../../core/base/async/once.ts';
import type { CommandInput } from '../connect/context.ts';
import { Progress } from '../report/progress.ts';
import type { SnapshotFile } from '../snapshot-files/own-manifest.ts';
import { parseSnapshotLocation } from '../stores/location.ts';
import { isOwnStore } from './choose/from-path.ts';
import type { SnapshotFlags } from './flags.ts';
import { resolveLocalSnapshot, toPlainSnapshotFile } from './local-snapshot.ts';

/** Input of the commands that read a snapshot. They connect to the cluster only if the snapshot is in a store. */
export interface SnapshotReadInput extends CommandInput<SnapshotFlags> {
  /** A local file or folder, `-` for standard input, a snapshot's URL, or (with --store) its name or `latest`. */
  readonly file: string;
}

/**
 * Opens a snapshot for random access. A plain file is read in place. A compressed, encrypted, archived or stored
 * snapshot is unpacked into a private folder that is deleted on disposal, and is never cached in an index.
 * @returns the source, and the plain file for `readOwnManifest`.
 * @throws {Failure} any error from reading the store, or from unpacking or opening the file.
 */
export async function openSnapshot({
  file,
  flags,
  context,
  open,
}: SnapshotReadInput): Promise<RandomAccessSource & { readonly plain: SnapshotFile }> {
  const { terminal, signal } = context;
  await using cleanup = new AsyncDisposableStack();
  using progress = new Progress(terminal, `reading ${file}`);
  const location = parseSnapshotLocation(file, flags.store);
  const storeContext = { flags, context, open: once(open) };
  const plainSnapshot = cleanup.use(
    location.kind === 'file' && !(await isOwnStore(location.file))
      ? await toPlainSnapshotFile(location.file, { identity: flags.identity, storeContext, progress, terminal, signal })
      : await resolveLocalSnapshot(file, { flags, storeContext, progress }),
  );
  const source = cleanup.use(await openFile(plainSnapshot.file));
  const resources = cleanup.move();
  if (plainSnapshot.file === plainSnapshot.title) return Object.assign(source, { plain: plainSnapshot });
  return {
    plain: plainSnapshot,
    name: plainSnapshot.title,
    sizeBytes: source.sizeBytes,
    read: (offset, lengthBytes, buffer) => source.read(offset, lengthBytes, buffer),
    assertUnchanged: () => source.assertUnchanged(),
    [Symbol.asyncDispose]: () => resources.disposeAsync(),
  };
}
