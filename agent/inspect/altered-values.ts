/** Compares the database of a member that has no quorum with its log, since no other member can confirm its data. */
import { stat } from 'node:fs/promises';
import { join } from 'node:path';
import { openDatabase } from '../../core/database/open-database.ts';
import { openFile } from '../../core/files/source.ts';
import { findAlteredValues } from '../../core/salvage/altered-values.ts';
import { readMemberWalFolder, type MemberDataPaths } from '../data-dir/member-files.ts';
import { readIfUnchanged } from '../data-dir/read-unchanged.ts';

const checkedWithinMs = 8_000;
/** A repair inspects each node several times in a row. The result expires, because a failing disk changes no ctime. */
const validForMs = 120_000;

let cached: { readonly key: string; readonly untilMs: number; readonly count: Promise<number | undefined> } | undefined;
/** A database that is being written gets a new key with every request, and must not start a scan each time. */
let isScanning = false;

/** @returns undefined if there are none, or if the check was not possible. */
export async function countAlteredValues(files: MemberDataPaths): Promise<number | undefined> {
  const found = await stat(join(files.member, 'snap/db'), { bigint: true }).catch(() => undefined);
  if (found === undefined) return undefined;
  const key = `${files.member} ${found.ino} ${found.ctimeNs}`;
  if (cached?.key !== key || performance.now() > cached.untilMs) {
    if (isScanning) return undefined;
    isScanning = true;
    const count = compareWithLog(files)
      .catch(() => undefined)
      .finally(() => (isScanning = false));
    cached = { key, untilMs: performance.now() + validForMs, count };
  }
  return await cached.count;
}

function compareWithLog(files: MemberDataPaths): Promise<number | undefined> {
  return readIfUnchanged(join(files.member, 'snap'), { isOpen: false }, async () => {
    await using source = await openFile(join(files.member, 'snap/db'));
    const [database, log] = [await openDatabase(source), await readMemberWalFolder(files)];
    const { length } = await findAlteredValues(database, log, AbortSignal.timeout(checkedWithinMs));
    return length === 0 ? undefined : length;
  });
}
