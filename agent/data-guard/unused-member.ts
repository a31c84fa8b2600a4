import { readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { readSummary } from '../../core/database/summary.ts';
import { systemErrorCode } from '../../core/failure.ts';
import { openFile } from '../../core/files/source.ts';
import { summarizeWal } from '../../core/wal/outline.ts';
import type { WalFolder } from '../../core/wal/read-wal.ts';
import { sortedSegments } from '../../core/wal/segments.ts';

/** A larger database isn't worth opening. An empty one is about a tenth of this size. */
const emptyDatabaseBytes = 1024 ** 2;

/**
 * Whether a `member` folder holds only what etcd creates before it logs its first entry. The guard deletes such a
 * folder in the end, so any file that can't be shown to be empty counts as data.
 */
export async function isUnusedMemberFolder(member: string, log: WalFolder): Promise<boolean> {
  const isOnly = async (folder: string, expected: readonly string[]) =>
    (await filesIn(folder)).every((file) => expected.includes(file));
  if (!(await isOnly(member, ['snap', 'wal', 'wal.tmp'])) || !(await isOnly(join(member, 'snap'), ['db'])))
    return false;
  return (await isDatabaseEmpty(join(member, 'snap/db'))) && (await isLogEmpty(log));
}

/** @throws if `folder` is a file, which must not count as empty. */
async function filesIn(folder: string): Promise<string[]> {
  try {
    return await readdir(folder);
  } catch (thrown) {
    if (systemErrorCode(thrown) === 'ENOENT') return [];
    throw thrown;
  }
}

async function isDatabaseEmpty(file: string): Promise<boolean> {
  try {
    const { size } = await stat(file);
    if (size === 0 || size > emptyDatabaseBytes) return size === 0;
    await using source = await openFile(file);
    return (await readSummary(source)).revision === 0;
  } catch (thrown) {
    return systemErrorCode(thrown) === 'ENOENT';
  }
}

async function isLogEmpty(log: WalFolder): Promise<boolean> {
  const first = sortedSegments(log.files).find(({ sequence }) => sequence === 0);
  // etcd preallocates its next segment as 0.tmp or 1.tmp.
  if (log.files.some((file) => file !== first?.file && !/^[01]\.tmp$/.test(file))) return false;
  // A log with a damaged start looks empty to a reader that stops at the damage.
  return ((await summarizeWal(log, { appliedIndex: 0, isLive: false }))?.lastEntry.index ?? 0) === 0;
}
