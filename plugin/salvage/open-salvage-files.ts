/** Opens the files that the user names for a salvage. */
import { existsSync } from 'node:fs';
import { realpath } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { advise, refusalFailure } from '../../core/base/errors/failure.ts';
import { streamFileChunks } from '../../core/base/files/file-bytes.ts';
import { isFolderAt } from '../../core/base/files/file-kind.ts';
import { openFile, type RandomAccessSource } from '../../core/base/files/source.ts';
import { openSalvageFiles } from '../../core/data/salvage/open-salvage-files.ts';
import { salvage, type SalvageFiles, type SalvageResult } from '../../core/data/salvage/salvage.ts';
import type { Progress } from '../report/progress.ts';
import { findOnlyBackup } from '../snapshot-source/choose/from-path.ts';
import type { DecryptionKeyFlags } from '../snapshot-source/flags.ts';
import { loadDecryptionKeys } from '../snapshot-source/identities.ts';
import { resolveLocalSnapshot, type LocalSnapshot } from '../snapshot-source/local-snapshot.ts';
import { resolveSnapshotInput } from '../snapshot-files/find-input.ts';
import { isLocked } from '../snapshot-files/live-database.ts';
import { openNodeSnapshotStream } from '../snapshot-files/node-input.ts';
import { needsUnpacking } from '../snapshot-files/open-input.ts';
import { salvageProgressReporter } from '../snapshot-files/salvaged.ts';
import { unpackSalvageFiles } from '../snapshot-files/unpack-salvage-files.ts';
import { hasPathSeparator, parseNodeLocation, parseSnapshotLocation } from '../stores/location.ts';
import type { StoreContext } from '../stores/store-connections.ts';

export interface SalvageContext extends StoreContext {
  readonly flags: StoreContext['flags'] & DecryptionKeyFlags & { readonly store?: string };
  /** Owns every file and folder that is opened. */
  readonly resources: AsyncDisposableStack;
  readonly progress: Progress;
}

/** @throws {Failure} `snapshot-not-found`, `not-a-file`, `data-in-use`; the errors of unpacking. */
export async function openLocalSalvageFiles(source: string, salvageContext: SalvageContext): Promise<SalvageFiles> {
  const { resources, flags, context } = salvageContext;
  const nodeLocation = parseNodeLocation(source);
  if (nodeLocation !== undefined) {
    const input = await openNodeSnapshotStream(nodeLocation, salvageContext);
    return await unpackSalvageFiles(input, {
      ...salvageContext,
      identities: await loadDecryptionKeys(flags.identity, context),
    });
  }
  if (parseSnapshotLocation(source, storeFor(source, flags)).kind === 'stored') {
    const { file, title } = await fetchSnapshot(source, salvageContext);
    return { name: title, database: resources.use(await openFile(file)), log: undefined };
  }
  const memberDirectory = await findMemberDirectory(source);
  if (memberDirectory === undefined) {
    const input = await resolveSnapshotInput(await findOnlyBackup(source, { ...salvageContext, ...context }), context);
    if (input.kind === 'file' && (await needsUnpacking(input.file)) !== true) {
      return { name: source, database: resources.use(await openFile(input.file)), log: undefined };
    }
    const packedInput =
      input.kind === 'file' ? { ...input, title: source, bytes: streamFileChunks(input.file, context.signal) } : input;
    return await unpackSalvageFiles(packedInput, {
      ...salvageContext,
      identities: await loadDecryptionKeys(flags.identity, context),
    });
  }
  if (await isLocked(join(memberDirectory, 'snap/db')).catch(() => false)) {
    throw refusalFailure({
      reason: 'data-in-use',
      what: `etcd is running on ${source}`,
      next: advise`take a snapshot instead: $ kubectl etcd snapshot save`,
    });
  }
  return resources.use(
    await openSalvageFiles({ name: source, snap: join(memberDirectory, 'snap'), wal: join(memberDirectory, 'wal') }),
  );
}

/** Provides a snapshot as a plain file, until the salvage ends. */
export async function fetchSnapshot(snapshotRef: string, salvageContext: SalvageContext): Promise<LocalSnapshot> {
  const { resources, progress } = salvageContext;
  const flags = { ...salvageContext.flags, store: storeFor(snapshotRef, salvageContext.flags) };
  return resources.use(await resolveLocalSnapshot(snapshotRef, { flags, storeContext: salvageContext, progress }));
}

/** One salvage may read both local files and backups, so `--store` doesn't apply to a path or a URL. */
function storeFor(snapshotRef: string, { store }: SalvageContext['flags']): string | undefined {
  return hasPathSeparator(snapshotRef) || existsSync(snapshotRef) ? undefined : store;
}

/** Finds the folder with `snap` and `wal`, above or below the given path. */
export async function findMemberDirectory(source: string): Promise<string | undefined> {
  const realPath = await realpath(source).catch(() => source);
  if (!(await isFolderAt(realPath))) {
    return basename(realPath) === 'db' && basename(dirname(realPath)) === 'snap' ? join(realPath, '../..') : undefined;
  }
  const parentFolders = ['snap', 'wal'].includes(basename(realPath)) ? [dirname(realPath)] : [];
  for (const folder of [join(realPath, 'member'), realPath, join(realPath, 'etcd/member'), ...parentFolders]) {
    if ((await isFolderAt(join(folder, 'snap'))) || (await isFolderAt(join(folder, 'wal')))) return folder;
  }
  return undefined;
}

/** Opens an older copy of the database to fill gaps from. The report refers to it by `title`. */
export async function openFallbackDatabase(
  { file, title }: { readonly file: string; readonly title: string },
  { resources }: SalvageContext,
): Promise<RandomAccessSource> {
  return Object.assign(resources.use(await openFile(file)), { name: title });
}

export async function salvageWithProgress(
  files: SalvageFiles,
  { resources, progress, context }: SalvageContext,
): Promise<SalvageResult> {
  return resources.use(await salvage(files, { signal: context.signal, onProgress: salvageProgressReporter(progress) }));
}
