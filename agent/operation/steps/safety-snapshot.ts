/** Writes the files in which an operation saves the data that it found. */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import * as v from 'valibot';
import type { PageCheckResult } from '../../../core/data/database/check-pages.ts';
import type { SnapshotHasher } from '../../../core/data/database/checksum.ts';
import { readSummary } from '../../../core/data/database/summary.ts';
import { omitUndefined } from '../../../core/base/encoding/defined.ts';
import { AtomicFileWriter, syncAndRename } from '../../../core/base/files/durable.ts';
import { openFile } from '../../../core/base/files/source.ts';
import { verifySnapshot } from '../../../core/data/snapshot/verify.ts';
import { copyEtcdFolder } from '../../data-dir/copy-member.ts';
import { pathExists } from '../../host/fs/paths.ts';
import type { StepContext } from './step.ts';

/** What the member said about itself when its snapshot was put off. The file is written to `postponedPathOf`. */
export const postponedSnapshot = v.object({ clusterId: v.string(), revision: v.number() });

export const postponedPathOf = (file: string): string => `${file}.postponed`;
const damagedPathOf = (file: string): string => `${file}.damaged`;
const copyPathOf = (file: string): string => `${file}.copy`;

/** The names that the saved data can have. While it is being written, `.part` follows. */
export const safetySnapshotNames = (file: string): string[] => [file, copyPathOf(file), damagedPathOf(file)];

/** The step's result if an earlier attempt has saved the data; otherwise undefined. */
export async function findEarlierAttempt(file: string, { node, folder }: StepContext): Promise<object | undefined> {
  const path = join(folder, file);
  if ((await pathExists(path)) || (await pathExists(copyPathOf(path)))) return {};
  return (await pathExists(damagedPathOf(path))) ? { warning: damageWarning(node, file) } : undefined;
}

interface SnapshotToSave {
  readonly clusterId: string;
  readonly sizeBytes: number;
  /** The database and etcd's checksum. */
  readonly bytes: AsyncIterable<Buffer>;
  /** Gets each chunk before the next is requested. */
  readonly hasher: SnapshotHasher;
  /** Called after the last chunk. @returns the page check's result, if the pages were checked on the way. */
  readonly finish?: () => PageCheckResult | undefined;
}

/**
 * Saves a snapshot and checks its pages. A damaged one doesn't stop the operation, which may be repairing that very
 * damage. It is saved under another name, and is never offered for a restore.
 */
export async function saveSafetySnapshot(
  file: string,
  { clusterId, sizeBytes, bytes, hasher, finish }: SnapshotToSave,
  { node, folder, signal, progress }: StepContext,
): Promise<object> {
  const path = join(folder, file);
  await using writer = await AtomicFileWriter.create({ path, partPath: `${path}.part` });
  for await (const chunk of bytes) {
    signal.throwIfAborted();
    // Hash while another thread writes.
    const pendingWrite = writer.write(chunk);
    hasher.update(chunk);
    await pendingWrite;
    progress('saving the old data', hasher.sizeBytes, sizeBytes);
  }
  const verdict = finish?.();
  await using source = await openFile(writer.partPath);
  const damage =
    verdict === undefined
      ? (await verifySnapshot({ source, hashes: hasher.finish(), signal })).problems[0]?.text
      : 'damage' in verdict && verdict.damage;
  if (typeof damage === 'string') {
    const summary = await readSummary(source).catch(() => undefined);
    await writer.commit({ replace: true, path: damagedPathOf(path) });
    // Omit `file`, so that no version of the plugin offers this snapshot for a restore.
    const warning = `${damageWarning(node, file)} (${damage})`;
    return { warning, clusterId, ...omitUndefined({ revision: summary?.revision }) };
  }
  const { revision } = await readSummary(source);
  await writer.commit({ replace: true });
  return { file, sizeBytes: hasher.sizeBytes, revision, clusterId };
}

function damageWarning(node: string, file: string): string {
  return `the database of ${node} was damaged before this operation, so its safety snapshot ${damagedPathOf(file)} cannot be restored`;
}

/** Copies a member's files instead. Copies the WAL too, because the database alone may lack the latest entries. */
export async function copyMemberFiles(
  file: string,
  from: { readonly dataDir: string; readonly walDir?: string | undefined; readonly because: string },
  { root, folder, progress }: StepContext,
): Promise<object> {
  const { dataDir, walDir, because } = from;
  const memberDirectory = await root.localPath(`${dataDir}/member`);
  if (!(await pathExists(memberDirectory))) return { nothing: `${dataDir} has no member` };
  progress('copying the old data');
  const copyPath = join(folder, copyPathOf(file));
  const partialPath = `${copyPath}.part`;
  await rm(partialPath, { recursive: true, force: true });
  const options = { preserveTimestamps: true };
  await copyEtcdFolder(memberDirectory, join(partialPath, 'member'), options);
  if (walDir !== undefined) await copyEtcdFolder(await root.localPath(walDir), join(partialPath, 'wal'), options);
  await syncAndRename(partialPath, copyPath);
  return { file: copyPathOf(file), because };
}
