import { openFile, type RandomAccess } from '../../core/files/source.ts';
import type { CommandInput } from '../connect/context.ts';
import { Progress } from '../report/progress.ts';
import type { SnapshotFlags } from './flags.ts';
import { localSnapshot, plainFile } from './local-snapshot.ts';
import { parseSnapshotPlace } from './store/place.ts';
import { once } from './store/reach-store.ts';

/** What the commands that look into a snapshot have in common. For one in a store alone they connect to the cluster. */
export interface SnapshotToRead extends CommandInput<SnapshotFlags> {
  /** A file or folder of this machine, `-` for standard input, one in a store by its URL, or with --store a name there or `latest`. */
  readonly file: string;
}

/**
 * Opens a snapshot for reading anywhere in it: a plain one as it is; a compressed or encrypted one, one in an archive, and one out of a store, unsealed into
 * a private folder that is gone when this is disposed of. Nothing of those is kept in an index.
 * @returns also the file that is read: its manifest lies beside it.
 * @throws {Failure} what the store, unsealing and opening throw.
 */
export async function openSnapshot({
  file,
  flags,
  context,
  open,
}: SnapshotToRead): Promise<RandomAccess & { readonly plainFile: string }> {
  const { terminal, signal } = context;
  await using undo = new AsyncDisposableStack();
  using progress = new Progress(terminal, `reading ${file}`);
  const isFile = parseSnapshotPlace(file, flags.store).kind === 'file';
  const plain = undo.use(
    isFile
      ? await plainFile(file, { identity: flags.identity, progress, terminal, signal })
      : await localSnapshot(file, { flags, parts: { flags, context, open: once(open) }, progress }),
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
