/** Finds the backups that another copy of the cluster may still count on. Pure. */
import {
  descendsFrom,
  findHeads,
  type BackupHistory,
  type DatedBackup,
  type ListedBackup,
} from '../snapshot/lineage.ts';
import type { SnapshotManifest } from '../snapshot/manifest.ts';
import { snapshotTimestampMs } from '../snapshot/taken-at.ts';

const dayMs = 86_400_000;
/** How long a rebuilt cluster leaves the inherited backups alone. If the original still runs, it shows itself by then. */
const inheritedForMs = 7 * dayMs;
/** A copy that has written nothing for this long is gone. Longer than a monthly schedule's period. */
const copyIsGoneAfterMs = 35 * dayMs;

/**
 * A clone and its original have the same ancestors, and each applies its own rules. So neither deletes those.
 * @param backups.own this cluster's backups, newest first.
 * @param backups.copies the backups that other copies of the cluster wrote.
 * @returns a function that says why one of this cluster's backups must stay.
 */
export function findSharedBackups(backups: {
  readonly own: readonly DatedBackup<ListedBackup>[];
  readonly copies: readonly ListedBackup[];
  readonly history: BackupHistory;
}): (manifest: SnapshotManifest) => string | undefined {
  const { own, copies, history } = backups;
  // Count from the newest backup, whose time the store has confirmed, because this machine's clock may be ahead.
  const nowMs = own[0]?.timeMs ?? 0;
  // The copy's clock may be behind, so the store's time counts too.
  const writtenMs = ({ manifest, modifiedAt }: ListedBackup) =>
    Math.max(snapshotTimestampMs(manifest, modifiedAt), new Date(modifiedAt).getTime());
  const alive = copies.filter((copy) => nowMs - writtenMs(copy) < copyIsGoneAfterMs);
  const heads = findHeads(alive);
  const { rebuilt } = history;
  const isJustRebuilt = rebuilt !== undefined && nowMs - Date.parse(rebuilt.at) < inheritedForMs;
  return ({ lineage }) => {
    if (isJustRebuilt && (lineage?.number ?? 0) <= rebuilt.number)
      return 'it is from before the rebuild, which was less than a week ago';
    const heir =
      lineage === undefined
        ? alive[0]
        : heads.find(({ manifest }) => manifest.lineage !== undefined && descendsFrom(manifest.lineage, lineage));
    return heir && `another copy of this cluster descends from it, and wrote ${heir.name}`;
  };
}
