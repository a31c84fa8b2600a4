import { openFile, type RandomAccessSource } from '../../core/files/source.ts';
import { once } from '../../core/once.ts';
import type { CommandInput } from '../connect/context.ts';
import { Progress } from '../report/progress.ts';
import { parseSnapshotLocation } from '../stores/place.ts';
import { isOwnStore } from './choose/from-path.ts';
import type { SnapshotFlags } from './flags.ts';
import { resolveLocalSnapshot, toPlainSnapshotFile } from './local-snapshot.ts';

/** Input of the commands that read a snapshot. They connect to the cluster only if the snapshot is in a store. */
export interface SnapshotReadInput extends CommandInput<SnapshotFlags> {
  /** A local file or folder, `-` for standard input, a snapshot's URL, or (with --store) its name or `latest`. */
  readonly file: string;
}

/**
 * Opens a snapshot for random access. A plain file is read in place. A compressed, encrypted, archived or stored one is
 * unpacked into a private folder that is deleted on disposal, and is never cached in an index.
 * @returns the source, and the path of the plain file, whose manifest is next to it.
 * @throws {Failure} the errors of the store, unsealing and opening.
 */
export async function openSnapshot({
  file,
  flags,
  context,
  open,
}: SnapshotReadInput): Promise<RandomAccessSource & { readonly plainFile: string }> {
  const { terminal, signal } = context;
  await using undo = new AsyncDisposableStack();
  using progress = new Progress(terminal, `reading ${file}`);
  const isFile = parseSnapshotLocation(file, flags.store).kind === 'file' && !(await isOwnStore(file));
  const parts = { flags, context, open: once(open) };
  const plain = undo.use(
    isFile
      ? await toPlainSnapshotFile(file, { identity: flags.identity, parts, progress, terminal, signal })
      : await resolveLocalSnapshot(file, { flags, parts, progress }),
  );
  const source = undo.use(await openFile(plain.file));
  const opened = undo.move();
  if (plain.file === plain.title) return Object.assign(source, { plainFile: plain.file });
  return {
    plainFile: plain.file,
    name: plain.title,
    sizeBytes: source.sizeBytes,
    read: (offset, lengthBytes, into) => source.read(offset, lengthBytes, into),
    assertUnchanged: () => source.assertUnchanged(),
    [Symbol.asyncDispose]: () => opened.disposeAsync(),
  };
}
