import { stat } from 'node:fs/promises';
import { readSummary } from '../database/summary.ts';
import { Failure, catchFailure } from '../failure.ts';
import { openFile } from '../files/source.ts';

/**
 * Finds the database of a data directory, of its `member` or `snap` folder, or of the `db` folder of k3s and RKE2.
 * Whoever names such a folder means that
 * member, even if it is damaged. A database that was never written to doesn't count: `etcdctl backup` leaves one beside
 * the real snapshot in Kubespray's folders.
 * @param resolve turns a path inside the folder into one that this process can open.
 * @throws {Failure} `snapshot-unreadable`.
 */
export async function findMemberDatabase(
  resolve: (path: string) => string | Promise<string>,
): Promise<string | undefined> {
  for (const path of ['member/snap/db', 'snap/db', 'db', 'etcd/member/snap/db']) {
    const file = await resolve(path);
    if ((await stat(file).catch(() => undefined))?.isFile() !== true) continue;
    await using source = await openFile(file);
    const summary = await catchFailure(readSummary(source));
    if (summary instanceof Failure || summary.revision > 0) return file;
  }
  return undefined;
}
