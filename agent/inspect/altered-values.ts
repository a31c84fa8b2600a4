/** Compares the database of a member that has no quorum with its log. Other members can't confirm its data then. */
import { stat } from 'node:fs/promises';
import { join } from 'node:path';
import { openDatabase } from '../../core/database/open-database.ts';
import { openFile } from '../../core/files/source.ts';
import { countAlteredValues } from '../../core/salvage/altered-values.ts';
import { sortedSegments } from '../../core/wal/segments.ts';
import { readMemberWalFolder, type MemberDataPaths } from '../data-dir/member-files.ts';
import { readIfUnchanged } from '../data-dir/read-unchanged.ts';

/** The last segment may be nearly empty, so this covers at least 64 MB. */
const mostSegments = 2;
const checkedWithinMs = 8_000;
/** A repair inspects each node several times in a row. The result expires, because a failing disk changes no mtime. */
const validForMs = 120_000;

let cached: { readonly key: string; readonly untilMs: number; readonly count: Promise<number | undefined> } | undefined;

/** @returns undefined if none was found, or if the check was not possible. */
export async function findAlteredValues(files: MemberDataPaths): Promise<number | undefined> {
  const found = await stat(join(files.member, 'snap/db'), { bigint: true }).catch(() => undefined);
  if (found === undefined) return undefined;
  const key = `${files.member} ${found.ino} ${found.ctimeNs}`;
  if (cached?.key !== key || performance.now() > cached.untilMs)
    cached = { key, untilMs: performance.now() + validForMs, count: compareWithLog(files).catch(() => undefined) };
  const count = await cached.count;
  return count === 0 ? undefined : count;
}

function compareWithLog(files: MemberDataPaths): Promise<number | undefined> {
  return readIfUnchanged(join(files.member, 'snap'), { isOpen: false }, async () => {
    await using source = await openFile(join(files.member, 'snap/db'));
    const log = await readMemberWalFolder(files);
    const newest = sortedSegments(log.files).slice(-mostSegments);
    const signal = AbortSignal.timeout(checkedWithinMs);
    return await countAlteredValues(
      await openDatabase(source),
      { ...log, files: newest.map(({ file }) => file) },
      signal,
    );
  });
}
