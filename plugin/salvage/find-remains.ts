/** Opens the files that the user names for a salvage. */
import { realpath, stat } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { advise, refusalFailure } from '../../core/failure.ts';
import { streamFileChunks } from '../../core/files/file-bytes.ts';
import { openFile, type RandomAccessSource } from '../../core/files/source.ts';
import { openSalvageFiles } from '../../core/salvage/open-remains.ts';
import { salvage, type SalvageFiles, type SalvageResult } from '../../core/salvage/salvage.ts';
import type { Progress } from '../report/progress.ts';
import { findOnlyBackup } from '../snapshot-source/choose/from-path.ts';
import type { DecryptionKeyFlags } from '../snapshot-source/flags.ts';
import { loadDecryptionKeys } from '../snapshot-source/identities.ts';
import { resolveSnapshotInput } from '../snapshot-files/find-input.ts';
import { isLocked } from '../snapshot-files/live-database.ts';
import { openNodeSnapshotStream } from '../snapshot-files/node-input.ts';
import { needsUnpacking } from '../snapshot-files/open-input.ts';
import { salvageProgressReporter } from '../snapshot-files/salvaged.ts';
import { unpackSalvageFiles } from '../snapshot-files/unpack-remains.ts';
import { parseNodeLocation } from '../stores/place.ts';
import type { StoreContext } from '../stores/store-connections.ts';

export interface SalvageContext extends StoreContext {
  readonly flags: StoreContext['flags'] & DecryptionKeyFlags;
  /** Owns every file and folder that is opened. */
  readonly held: AsyncDisposableStack;
  readonly progress: Progress;
}

/** @throws {Failure} `snapshot-not-found`, `not-a-file`, `data-in-use`; the errors of unpacking. */
export async function openLocalSalvageFiles(source: string, parts: SalvageContext): Promise<SalvageFiles> {
  const { held, flags, context } = parts;
  const onNode = parseNodeLocation(source);
  if (onNode !== undefined) {
    const input = await openNodeSnapshotStream(onNode, parts);
    return await unpackSalvageFiles(input, { ...parts, identities: await loadDecryptionKeys(flags.identity, context) });
  }
  const member = await findMemberDirectory(source);
  if (member === undefined) {
    const input = await resolveSnapshotInput(await findOnlyBackup(source, { ...parts, ...context }), context);
    if (input.kind === 'file' && (await needsUnpacking(input.file)) !== true)
      return { name: source, database: held.use(await openFile(input.file)), log: undefined };
    const packed =
      input.kind === 'file' ? { ...input, title: source, bytes: streamFileChunks(input.file, context.signal) } : input;
    return await unpackSalvageFiles(packed, {
      ...parts,
      identities: await loadDecryptionKeys(flags.identity, context),
    });
  }
  if (await isLocked(join(member, 'snap/db')).catch(() => false))
    throw refusalFailure({
      reason: 'data-in-use',
      what: `etcd is running on ${source}`,
      next: advise`take a snapshot instead: $ kubectl etcd snapshot save`,
    });
  return held.use(await openSalvageFiles({ name: source, snap: join(member, 'snap'), wal: join(member, 'wal') }));
}

/** Finds the folder with `snap` and `wal`, above or below the given path. */
export async function findMemberDirectory(source: string): Promise<string | undefined> {
  const isFolder = async (path: string) => (await stat(path).catch(() => undefined))?.isDirectory() === true;
  const real = await realpath(source).catch(() => source);
  if (!(await isFolder(real)))
    return basename(real) === 'db' && basename(dirname(real)) === 'snap' ? join(real, '../..') : undefined;
  const above = ['snap', 'wal'].includes(basename(real)) ? [dirname(real)] : [];
  for (const folder of [join(real, 'member'), real, join(real, 'etcd/member'), ...above])
    if ((await isFolder(join(folder, 'snap'))) || (await isFolder(join(folder, 'wal')))) return folder;
  return undefined;
}

/** Opens an older copy, under the name that the report uses for it. */
export async function openFallbackDatabase(
  { file, title }: { readonly file: string; readonly title: string },
  { held }: SalvageContext,
): Promise<RandomAccessSource> {
  return Object.assign(held.use(await openFile(file)), { name: title });
}

export async function salvageWithProgress(
  remains: SalvageFiles,
  { held, progress, context }: SalvageContext,
): Promise<SalvageResult> {
  return held.use(await salvage(remains, { signal: context.signal, onProgress: salvageProgressReporter(progress) }));
}
