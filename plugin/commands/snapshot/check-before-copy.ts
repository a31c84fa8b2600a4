import { checkPages } from '../../../core/database/check-pages.ts';
import { advise, refusalFailure } from '../../../core/failure.ts';
import { openFile } from '../../../core/files/source.ts';
import type { SnapshotManifest } from '../../../core/snapshot/manifest.ts';
import type { Progress } from '../../report/progress.ts';
import { unpackSnapshotStream } from '../../snapshot-files/unpack.ts';
import { toPlainSnapshotFile } from '../../snapshot-source/local-snapshot.ts';
import type { StoreContext } from '../../stores/store-connections.ts';

interface ToCheck {
  readonly name: string;
  readonly manifest: SnapshotManifest;
  readonly bytes: (signal: AbortSignal) => AsyncIterable<Buffer>;
  /** The snapshot's path, if it is on this machine. */
  readonly file?: string;
}

/**
 * Checks a snapshot's pages before it is copied, unless its signed manifest says that they were checked. Older versions
 * marked damaged databases as verified, and such a copy could push good backups out of the new store.
 * @throws {Failure} `snapshot-not-sound`, exit code 5; `snapshot-altered`; `disk-full` without room to unpack it.
 */
export async function checkBeforeCopy(
  { name, manifest, bytes, file }: ToCheck,
  { context, progress }: Pick<StoreContext, 'context'> & { readonly progress: Progress },
): Promise<void> {
  const { pagesChecked, signature, stored, increment } = manifest;
  if (increment !== undefined || (pagesChecked === true && signature !== undefined)) return;
  if ((stored?.encryptTo ?? []).length > 0) {
    if (pagesChecked !== true)
      context.terminal.note(
        advise`warning: the pages of ${name} were never checked, and it is encrypted; to check them: $ kubectl etcd snapshot verify --identity KEY`,
      );
    return;
  }
  const { terminal, signal } = context;
  await using local = await (file === undefined
    ? unpackSnapshotStream({ bytes: bytes(signal), name, title: name, manifest, identities: [], progress, terminal })
    : toPlainSnapshotFile(file, { progress, terminal, signal }));
  await using source = await openFile(local.file);
  progress.wait(`checking every page of ${name}`);
  const verdict = await checkPages(source, signal);
  if ('damage' in verdict)
    throw refusalFailure({
      reason: 'snapshot-not-sound',
      what: `${name} is damaged`,
      why: verdict.damage,
      next: advise`it was not copied; use another snapshot`,
    });
}
